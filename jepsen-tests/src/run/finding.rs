//! Findings: problems in a run that are not visible in its history.

use std::fmt;

use serde::Serialize;

/// The maximum number of clients or keys that a message lists. The rest are only counted.
const NAMED: usize = 10;

/// A failure of the cluster or the harness that the history does not show.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", content = "what", rename_all = "kebab-case")]
pub enum Finding {
    /// The cluster made no progress during a fault that allows it, or did not recover fully in time
    /// after healing.
    NotLive(String),
    /// Nodes differ in what they have applied (I7).
    Diverged(String),
    /// A node logged an error that no fault explains.
    UnexpectedError(String),
    /// A node ended in a way that no fault explains.
    Ended(String),
    /// A node carried on despite a problem that has to stop it, such as a failed sync (I12).
    Accepted(String),
    /// A refusal lacks the information that its client needs (I10), or an answer breaks
    /// the contract.
    Answer(String),
    /// A linearizable read has missed an acknowledged write (I6), as the text says.
    StaleRead(String),
    /// A durable group has broken one of I16 to I20, which the text names.
    Group(String),
    /// The bank's accounts have broken one of I55 to I57, which the text names.
    Bank(String),
    Harness(String),
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLive(what) => write!(f, "not live: {what}"),
            Self::Diverged(what) => write!(f, "I7 deterministic: {what}"),
            Self::UnexpectedError(what) => write!(f, "unexpected error: {what}"),
            Self::Ended(what) => write!(f, "ended by itself: {what}"),
            Self::Accepted(what) => write!(f, "I12 damage reported: {what}"),
            Self::Answer(what) => write!(f, "an answer: {what}"),
            Self::StaleRead(what) | Self::Group(what) | Self::Bank(what) => f.write_str(what),
            Self::Harness(what) => write!(f, "the harness: {what}"),
        }
    }
}

/// Lists the first [`NAMED`] names, and says how many more there are.
pub(super) fn names(all: &[String]) -> String {
    let (named, more) = all.split_at(all.len().min(NAMED));
    let named = named.join(", ");
    match more.len() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
