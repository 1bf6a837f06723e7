//! The operations of all workloads. The fields of an answer are `None` unless the
//! operation was answered.

use serde::{Deserialize, Serialize};

/// An operation, with its answer if there is one.
#[derive(Debug, Clone, PartialEq)]
pub enum Op {
    Append(Append),
    /// A repeated append: the producer resends a batch that was already applied.
    Resend(Append),
    /// A linearizable read of a key's entries.
    Read(Read),
    /// A read of one node's own copy.
    StaleRead(StaleRead),
    /// A request for the new entries of a subscription to a key.
    Poll(Poll),
    /// A call that opens a session. It fences the session's previous producer.
    Open(Open),
    Claim(Claim),
    /// A linearizable read of a treasure's winners.
    Who(Who),
    /// A write that is no append, such as a change of the members or of a group.
    Change(Change),
    /// A read that has shown the effect of a change.
    Saw(Change),
    Fault(Fault),
}

/// The name of a session in a history. Sessions with the same name in two partitions have separate
/// epochs and sequences, so they count as two producers. A key lives in one partition and has its
/// own offsets, so the checkers need to know nothing else about partitions.
#[must_use]
pub fn producer_name(session: &str, partition: u32) -> String {
    match partition {
        0 => session.to_owned(),
        _ => format!("{session}@{partition}"),
    }
}

/// The prefix of a producer's name that stands for an idempotency key. Such a producer has one
/// batch, with the sequence 0.
pub const KEYED_PREFIX: &str = "key/";

/// An append of one value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Append {
    /// The hunt.
    pub key: String,
    /// The session, by its [`producer_name`], or the idempotency key after [`KEYED_PREFIX`].
    pub producer: String,
    /// The batch's sequence in its session, from 1; 0 with an idempotency key.
    pub seq: u64,
    /// The value, unique in its key.
    pub v: u64,
    /// The epoch of the session, in workloads that reopen sessions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// The number of values in the batch, if there is more than one. All values go to the same
    /// key, and each is recorded as a separate operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch: Option<u64>,
    /// Answer: the position among the key's entries, from 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// Answer, only with an idempotency key: whether the response is marked as a duplicate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duplicate: Option<bool>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Read {
    /// The hunt.
    pub key: String,
    /// The first offset wanted.
    pub from: u64,
    /// The node that was asked, if the client chose one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// Whether retention has deleted the entries before `from`. The read then covers everything
    /// that is left.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
    /// Answer: the (offset, value) pairs, starting at the offset `from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entries: Option<Vec<(u64, u64)>>,
    /// Answer: the number of entries of the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<u64>,
}

/// A read of one node's own copy, which may be stale.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StaleRead {
    /// The hunt.
    pub key: String,
    /// The first offset wanted.
    pub from: u64,
    /// The node answers only once it has all entries below this offset.
    pub min_offset: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// Answer: the (offset, value) pairs, starting at the offset `from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entries: Option<Vec<(u64, u64)>>,
    /// Answer: the number of entries on the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<u64>,
}

/// A poll of a subscription: the entries delivered since the previous poll. The
/// subscription is identified by its name, because another process can continue it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Poll {
    /// The hunt.
    pub key: String,
    /// The subscription.
    pub sub: String,
    /// Answer: the (offset, value) pairs, in the order of delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entries: Option<Vec<(u64, u64)>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Open {
    /// The session, by its [`producer_name`].
    pub producer: String,
    /// Answer: the session's epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// Answer: the last sequence that was applied, or 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<u64>,
    /// Answer: whether the session was new to the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fresh: Option<bool>,
}

/// A claim of a treasure. Each player claims a key at most once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Claim {
    /// The treasure.
    pub key: String,
    pub player: String,
    /// The number of players that can win the treasure; 1 when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// Answer: whether the player won.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub won: Option<bool>,
    /// Answer: the first winner, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub winner: Option<String>,
}

/// A read of a treasure's winners.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Who {
    /// The treasure.
    pub key: String,
    /// Answer: the winners, in the order of winning.
    pub winners: Option<Vec<String>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Change {
    /// The effect. Only changes with this key can bring it about.
    pub key: String,
}

/// The beginning or end of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    Start,
    /// The fault was healed.
    Stop,
}

/// The name of the nemesis event which says that a run could not finish its final reads.
pub(crate) const UNFINISHED: &str = "unfinished";

/// A fault. `name` is the event's `f`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    #[serde(skip)]
    pub name: String,
    pub phase: Phase,
    pub nodes: Vec<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

impl Op {
    /// The operation's name in the file format.
    #[must_use]
    pub fn f(&self) -> &str {
        match self {
            Self::Append(_) => "append",
            Self::Resend(_) => "resend",
            Self::Read(_) => "read",
            Self::StaleRead(_) => "stale",
            Self::Poll(_) => "poll",
            Self::Open(_) => "open",
            Self::Claim(_) => "claim",
            Self::Who(_) => "who",
            Self::Change(_) => "change",
            Self::Saw(_) => "saw",
            Self::Fault(fault) => &fault.name,
        }
    }

    /// The first missing field of an answer, if any.
    pub(super) fn missing_answer(&self) -> Option<&'static str> {
        let missing = |there: bool, name| (!there).then_some(name);
        match self {
            Self::Append(op) | Self::Resend(op) => missing(op.offset.is_some(), "offset"),
            Self::Read(Read { entries, end, .. })
            | Self::StaleRead(StaleRead { entries, end, .. }) => {
                missing(entries.is_some(), "entries").or(missing(end.is_some(), "end"))
            }
            Self::Poll(op) => missing(op.entries.is_some(), "entries"),
            Self::Open(op) => missing(op.epoch.is_some(), "epoch")
                .or(missing(op.last.is_some(), "last"))
                .or(missing(op.fresh.is_some(), "fresh")),
            Self::Claim(op) => missing(op.won.is_some(), "won"),
            Self::Who(op) => missing(op.winners.is_some(), "winner"),
            Self::Change(_) | Self::Saw(_) | Self::Fault(_) => None,
        }
    }

    /// The operation as it was invoked, without the fields of the answer.
    #[must_use]
    pub fn invocation(&self) -> Self {
        let mut op = self.clone();
        match &mut op {
            Self::Append(op) | Self::Resend(op) => (op.offset, op.duplicate) = (None, None),
            Self::Read(Read { entries, end, .. })
            | Self::StaleRead(StaleRead { entries, end, .. }) => {
                (*entries, *end) = (None, None);
            }
            Self::Poll(op) => op.entries = None,
            Self::Open(op) => (op.epoch, op.last, op.fresh) = (None, None, None),
            Self::Claim(op) => (op.won, op.winner) = (None, None),
            Self::Who(op) => op.winners = None,
            Self::Change(_) | Self::Saw(_) | Self::Fault(_) => {}
        }
        op
    }
}
