//! A replica with its log, and helpers that write commands.

use bytes::Bytes;
use huntlog_ids::{NodeId, PartitionId};
use huntlog_machine::{
    Applied, ApplyError, Batch, BatchOutcome, BatchResult, Clue, CommandResult, EncodedCommand,
    EntryBuilder, Event, EventKind, HuntDefinition, Limits, LogId, Machine, Treasure, answer_hash,
    encode_batch, encode_open_session, record,
};

/// A log entry as a node stores it: its bytes (`None` for one of Raft's own entries), and
/// its record.
#[derive(Debug, Clone)]
pub(crate) struct Logged {
    pub log_id: LogId,
    pub entry: Option<Bytes>,
    pub record: Bytes,
}

/// A machine, and its log from the beginning.
pub(crate) struct Replica {
    pub machine: Machine,
    pub log: Vec<Logged>,
    /// The decisions as text, if the test records them.
    pub decided: Vec<String>,
}

impl Replica {
    pub(crate) fn new() -> Self {
        Self::with_limits(Limits::default())
    }

    pub(crate) fn with_limits(limits: Limits) -> Self {
        Self {
            machine: Machine::new(PartitionId(0), limits),
            log: Vec::new(),
            decided: Vec::new(),
        }
    }

    pub(crate) fn next_log_id(&self) -> LogId {
        LogId {
            term: 1,
            node_id: NodeId(1),
            index: self.log.len() as u64,
        }
    }

    pub(crate) fn apply_entry(&mut self, entry: Bytes) -> Result<Applied, ApplyError> {
        let log_id = self.next_log_id();
        let applied = self.machine.apply(log_id, &entry)?;
        self.log.push(Logged {
            log_id,
            entry: Some(entry),
            record: applied.record.clone(),
        });
        Ok(applied)
    }

    pub(crate) fn entry(&self, stamp_ms: u64, commands: &[EncodedCommand]) -> Bytes {
        let mut builder = EntryBuilder::new(stamp_ms, self.machine.view().digest());
        commands.iter().for_each(|command| builder.push(command));
        let announced = builder.len_bytes();
        let entry = builder.finish();
        assert!((announced..=announced + 20).contains(&entry.len()));
        entry
    }

    pub(crate) fn apply(&mut self, stamp_ms: u64, commands: &[EncodedCommand]) -> Applied {
        let entry = self.entry(stamp_ms, commands);
        self.apply_entry(entry).expect("a sound log")
    }

    pub(crate) fn blank(&mut self) {
        let log_id = self.next_log_id();
        let applied = self.machine.apply_blank(log_id).expect("the next entry");
        self.log.push(Logged {
            log_id,
            entry: None,
            record: applied.record,
        });
    }

    pub(crate) fn open(&mut self, stamp_ms: u64, session: &str, nonce: &str) -> CommandResult {
        let command = encode_open_session(session, nonce.as_bytes());
        self.apply(stamp_ms, &[command]).results.remove(0)
    }

    /// Opens a session, which must succeed, and returns its epoch.
    pub(crate) fn epoch(&mut self, session: &str, nonce: &str) -> u64 {
        match self.open(0, session, nonce) {
            CommandResult::SessionOpened { epoch, .. } => epoch,
            result => panic!("{result:?}"),
        }
    }

    pub(crate) fn append(&mut self, stamp_ms: u64, batch: &Batch) -> BatchResult {
        match self
            .apply(stamp_ms, &[encode_batch(batch)])
            .results
            .remove(0)
        {
            CommandResult::Batch(result) => result,
            result => panic!("{result:?}"),
        }
    }

    /// Reads the outcome of `command` from the log entry at `log_index` and its record.
    pub(crate) fn recorded(
        &self,
        log_index: u64,
        command: &EncodedCommand,
    ) -> Option<BatchOutcome> {
        let position = usize::try_from(log_index).expect("a short log");
        let logged = &self.log[position];
        let entry = logged.entry.as_ref().expect("not one of Raft's own");
        record::batch_outcome(log_index, entry, &logged.record, command).expect("sound")
    }

    /// Applies the same log to another machine, from that machine's position on.
    pub(crate) fn replay_into(&self, machine: &mut Machine) {
        let from = machine
            .view()
            .last_applied()
            .map_or(0, |last| last.index + 1);
        for logged in self.log.iter().filter(|logged| logged.log_id.index >= from) {
            let applied = match &logged.entry {
                Some(entry) => machine.apply(logged.log_id, entry),
                None => machine.apply_blank(logged.log_id),
            };
            assert_eq!(applied.expect("a sound log").record, logged.record, "I7");
        }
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

pub(crate) fn event(hunt: &str, player: &str, kind: EventKind) -> Event {
    Event {
        hunt: hunt.into(),
        player: player.into(),
        occurred_at: None,
        kind,
        metadata: Default::default(),
    }
}

pub(crate) fn custom(hunt: &str, payload: &[u8]) -> Event {
    let kind = EventKind::Custom {
        type_name: "position".into(),
        payload: Bytes::copy_from_slice(payload),
    };
    event(hunt, "", kind)
}

pub(crate) fn announce(hunt: &str, clue: &str, text: &str) -> Event {
    let (clue, text) = (clue.into(), text.into());
    event(hunt, "", EventKind::Announced { clue, text })
}

pub(crate) fn register(hunt: &str, player: &str) -> Event {
    let display_name = player.to_uppercase();
    event(
        hunt,
        player,
        EventKind::PlayerRegistered {
            display_name,
            hidden: false,
            early_by_ms: 0,
        },
    )
}

pub(crate) fn attempt(hunt: &str, player: &str, clue: &str, answer: &str) -> Event {
    let kind = EventKind::ClueAttempted {
        clue: clue.into(),
        answer: answer.into(),
    };
    event(hunt, player, kind)
}

pub(crate) fn claim(hunt: &str, player: &str, treasure: &str) -> Event {
    let treasure = treasure.into();
    event(hunt, player, EventKind::TreasureClaimed { treasure })
}

/// Defines a clue whose answer is its own id.
pub(crate) fn clue(id: &str, requires: &[&str]) -> Clue {
    Clue {
        id: id.into(),
        title: format!("clue {id}"),
        requires: requires.iter().map(|&id| id.into()).collect(),
        points: 10,
        answer_salt: Bytes::from_static(b"salt"),
        answer_hashes: vec![answer_hash(b"salt", id)],
        ..Clue::default()
    }
}

pub(crate) fn treasure(id: &str, limit: u32, requires: &[&str]) -> Treasure {
    Treasure {
        id: id.into(),
        title: format!("treasure {id}"),
        limit,
        points: 5,
        requires: requires.iter().map(|&id| id.into()).collect(),
    }
}

pub(crate) fn create(hunt: &str, definition: HuntDefinition) -> Event {
    event(hunt, "", EventKind::HuntCreated(Box::new(definition)))
}

/// Defines a small hunt: clues `a`, `b` after `a`, `c` after both; one treasure.
pub(crate) fn small_definition() -> HuntDefinition {
    HuntDefinition {
        title: "small".into(),
        clues: vec![clue("a", &[]), clue("b", &["a"]), clue("c", &["a", "b"])],
        treasures: vec![treasure("gold", 1, &["a"])],
        ..HuntDefinition::default()
    }
}
