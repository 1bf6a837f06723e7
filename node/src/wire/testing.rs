//! Builders of events and batches for the tests of this module, and a state machine to apply them.

use bytes::Bytes;
use huntlog_machine::{
    Applied, EncodedCommand, EntryBuilder, Limits, LogId, Machine, encode_open_session,
    encode_raise_level,
};
use huntlog_proto::v1::{self, event::Kind};
use huntlog_raft::{NodeId, PartitionId};

/// A state machine and the end of its log.
pub(super) struct Replica {
    pub(super) machine: Machine,
    /// The stamp of the next entries.
    pub(super) time_ms: u64,
    next_index: u64,
}

impl Replica {
    /// Raises the feature level at index 0, and opens the sessions at index 1, which is their epoch.
    pub(super) fn new(level: u32, time_ms: u64, sessions: &[impl AsRef<str>]) -> Self {
        let mut replica = Self {
            machine: Machine::new(PartitionId(0), Limits::default()),
            time_ms,
            next_index: 0,
        };
        replica.apply([&encode_raise_level(level)]);
        let openings: Vec<_> = sessions
            .iter()
            .map(|session| encode_open_session(session.as_ref(), b"12345678"))
            .collect();
        replica.apply(&openings);
        replica
    }

    /// Applies one entry with these commands, and returns it with its result. This must succeed,
    /// since a failure would stop every replica.
    pub(super) fn apply<'a>(
        &mut self,
        commands: impl IntoIterator<Item = &'a EncodedCommand>,
    ) -> (Bytes, Applied) {
        let mut entry = EntryBuilder::new(self.time_ms, None);
        for command in commands {
            entry.push(command);
        }
        let entry = entry.finish();
        let log_id = LogId {
            term: 1,
            node_id: NodeId(1),
            index: self.next_index,
        };
        self.next_index += 1;
        let applied = self.machine.apply(log_id, &entry);
        (entry, applied.expect("the entry applies"))
    }
}

/// Returns a batch with the epoch of a [`Replica`]'s sessions.
pub(super) fn batch_of(session: &str, sequence: u64, events: Vec<v1::Event>) -> v1::Batch {
    v1::Batch {
        session: session.to_owned(),
        epoch: 1,
        sequence,
        events,
        ..v1::Batch::default()
    }
}

/// Returns an event of the hunt `h`.
pub(super) fn event(player: &str, kind: Kind) -> v1::Event {
    event_in("h", player, kind)
}

pub(super) fn event_in(hunt: &str, player: &str, kind: Kind) -> v1::Event {
    v1::Event {
        hunt: hunt.to_owned(),
        player: player.to_owned(),
        occurred_at: None,
        kind: Some(kind),
        metadata: Default::default(),
    }
}

/// Returns a definition with one clue.
pub(super) fn definition(clue: &str) -> v1::HuntDefinition {
    let clue = v1::Clue {
        id: clue.to_owned(),
        answers: vec!["Straße".to_owned()],
        ..v1::Clue::default()
    };
    v1::HuntDefinition {
        clues: vec![clue],
        ..v1::HuntDefinition::default()
    }
}

pub(super) fn hunt_created(definition: v1::HuntDefinition) -> Kind {
    let definition = Some(definition);
    Kind::HuntCreated(v1::HuntCreated { definition })
}

pub(super) fn player_registered(display_name: &str) -> Kind {
    Kind::PlayerRegistered(v1::PlayerRegistered {
        display_name: display_name.to_owned(),
        ..Default::default()
    })
}

pub(super) fn clue_attempted(clue: &str, answer: &str) -> Kind {
    let (clue, answer) = (clue.to_owned(), answer.to_owned());
    Kind::ClueAttempted(v1::ClueAttempted { clue, answer })
}

pub(super) fn hint_taken(clue: &str, hint: &str) -> Kind {
    let (clue, hint) = (clue.to_owned(), hint.to_owned());
    Kind::HintTaken(v1::HintTaken { clue, hint })
}

pub(super) fn custom_kind(type_name: &str, payload: &[u8]) -> Kind {
    Kind::Custom(v1::Custom {
        r#type: type_name.to_owned(),
        payload: Bytes::copy_from_slice(payload),
    })
}
