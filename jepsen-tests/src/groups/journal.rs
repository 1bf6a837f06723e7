//! The notes of a group's clients.

use huntlog_client::proto::{self, Receipt, SettlementOutcome};

/// A note, with the time at which it was written. The journal is in the order of time.
#[derive(Debug, Clone)]
pub(super) struct Noted {
    pub(super) time_ns: u64,
    pub(super) note: Note,
}

/// A worker's life from its start to its end, named by the position of its [`Note::Start`].
pub(super) type Life = usize;

#[derive(Debug, Clone)]
pub(super) enum Note {
    /// A worker starts in a slot. A twin takes the name of one that still runs.
    Start {
        slot: u64,
        twin_of: Option<Life>,
    },
    /// A worker is told to leave.
    Leave {
        life: Life,
    },
    /// A worker has left, has died, or was fenced.
    Stop {
        life: Life,
        is_fenced: bool,
    },
    /// The workers of a slot stand still for a while.
    Standstill {
        slot: u64,
    },
    Attached {
        life: Life,
        partition: u32,
        epoch: u64,
    },
    LeaseLost {
        life: Life,
        partition: u32,
    },
    Begin {
        life: Life,
        partition: u32,
        receipt: Receipt,
        offsets: Vec<u64>,
    },
    /// The handler that began at this position ends; without an outcome if it was cancelled.
    End {
        begin: usize,
        outcome: Option<SettlementOutcome>,
    },
    Confirmed {
        life: Life,
        partition: u32,
        receipt: Receipt,
        outcome: SettlementOutcome,
    },
    /// A batch with an acknowledgement is refused, as it had to be.
    Refused,
    /// The operator asks for a key's release, which can take effect at any later time.
    Release {
        hunt: String,
        player: String,
    },
    /// The operator has asked for the group's state when the journal had `asked` notes.
    Seen {
        asked: usize,
        state: proto::GroupPartition,
    },
}

/// The end of a run.
#[derive(Debug, Clone, Default)]
pub(super) struct FinalState {
    /// The events of the group's hunts, up to the point at which nothing was left to do.
    pub(super) log: Vec<proto::CommittedEvent>,
    /// The partition and the offset of each event that a filter on an effect has returned.
    pub(super) by_index: Vec<(u32, u64)>,
}
