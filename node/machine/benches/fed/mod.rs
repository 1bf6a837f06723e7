//! A machine under load, for the benchmark of apply and the examples that measure
//! memory.
#![allow(dead_code, reason = "each of them uses a part of it")]

use bytes::Bytes;
use huntlog_machine::{
    Applied, Batch, Clue, CommandResult, EncodedCommand, EntryBuilder, Event, EventKind,
    HuntDefinition, Limits, LogId, Machine, NodeId, PartitionId, answer_hash, encode_batch,
    encode_open_session,
};

/// A machine, and the index of its next log entry.
pub(crate) struct Fed {
    pub machine: Machine,
    index: u64,
}

impl Fed {
    pub(crate) fn new() -> Self {
        Self {
            machine: Machine::new(PartitionId(0), Limits::default()),
            index: 0,
        }
    }

    pub(crate) fn entry(&self, commands: &[EncodedCommand]) -> Bytes {
        let mut entry = EntryBuilder::new(self.index, self.machine.view().digest());
        commands.iter().for_each(|command| entry.push(command));
        entry.finish()
    }

    pub(crate) fn apply(&mut self, entry: &Bytes) -> Applied {
        let log_id = LogId {
            term: 1,
            node_id: NodeId(1),
            index: self.index,
        };
        self.index += 1;
        self.machine.apply(log_id, entry).expect("a sound log")
    }

    /// Applies `count` entries without commands.
    pub(crate) fn skip(&mut self, count: u64) {
        for _ in 0..count {
            self.apply(&self.entry(&[]));
        }
    }

    /// Opens sessions, and returns the epoch of each.
    pub(crate) fn open(&mut self, names: &[String]) -> Vec<u64> {
        let mut epochs = Vec::new();
        for names in names.chunks(4_096) {
            let commands: Vec<_> = names
                .iter()
                .map(|name| encode_open_session(name, name.as_bytes()))
                .collect();
            let entry = self.entry(&commands);
            for result in self.apply(&entry).results {
                let CommandResult::SessionOpened { epoch, .. } = result else {
                    panic!("{result:?}");
                };
                epochs.push(epoch);
            }
        }
        epochs
    }

    /// Creates hunts `h0`, `h1`, ... and starts them.
    pub(crate) fn start_hunts(&mut self, hunts: usize) {
        let epoch = self.open(&["organiser".into()])[0];
        let mut events = Vec::new();
        for hunt in 0..hunts {
            let clue = Clue {
                id: "c".into(),
                answer_hashes: vec![answer_hash(b"", "never")],
                ..Clue::default()
            };
            let definition = HuntDefinition {
                clues: vec![clue],
                ..HuntDefinition::default()
            };
            events.push(event(
                hunt,
                "",
                EventKind::HuntCreated(Box::new(definition)),
            ));
            events.push(event(hunt, "", EventKind::HuntStarted));
        }
        let entry = self.entry(&[encode_batch(&batch("organiser", epoch, 1, events))]);
        self.apply(&entry);
    }
}

pub(crate) fn event(hunt: usize, player: &str, kind: EventKind) -> Event {
    Event {
        hunt: format!("h{hunt}"),
        player: player.into(),
        occurred_at: None,
        kind,
        metadata: Default::default(),
    }
}

pub(crate) fn batch(session: &str, epoch: u64, sequence: u64, events: Vec<Event>) -> Batch {
    Batch {
        session: session.into(),
        epoch,
        sequence,
        expected: Vec::new(),
        events,
    }
}

pub(crate) fn report(hunt: usize, player: &str) -> Event {
    let kind = EventKind::Custom {
        type_name: "position".into(),
        payload: Bytes::from_static(&[7; 232]),
    };
    event(hunt, player, kind)
}

pub(crate) fn names(count: usize) -> Vec<String> {
    (0..count)
        .map(|session| format!("session-{session}"))
        .collect()
}

/// Returns the resident memory in bytes, for pages of 4 KiB; 0 where /proc is missing.
pub(crate) fn resident_bytes() -> usize {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = statm
        .split(' ')
        .nth(1)
        .and_then(|pages| pages.parse::<usize>().ok());
    pages.unwrap_or_default() * 4_096
}
