//! The record of the clients' requests and the cluster's answers. Each event is the beginning
//! or end of one operation. Events are in the order in which the harness saw them. The file has
//! one Jepsen op map per line, as JSON, so that independent checkers can judge it too.

mod edn;
mod format;
mod op;
mod recorder;
mod retries;
#[cfg(test)]
mod tests;

use std::collections::HashSet;

pub use edn::EdnForm;
pub use format::{HistoryError, LineError};
pub(crate) use op::UNFINISHED;
pub use op::{
    Append, Change, Claim, Fault, KEYED_PREFIX, Op, Open, Phase, Poll, Read, StaleRead, Who,
    producer_name,
};
pub use recorder::{Client, OpenOp, Recorder};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Process {
    /// A client, which has at most one operation in flight. Its number is retired after an
    /// operation with an unknown outcome.
    Client(u64),
    /// The process that injects the faults.
    Nemesis,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    Invoke,
    /// The operation has happened, and the event carries the answer.
    Ok,
    /// The operation has not happened and never will.
    Fail,
    /// The operation may have happened, or may still happen. For the nemesis: a fault
    /// was injected or healed.
    Info,
}

/// One line of a history.
#[derive(Debug, Clone, PartialEq)]
pub struct Event {
    /// The event's position in the history, from 0.
    pub index: u64,
    /// The nanoseconds since the start of the run. All events use the harness's clock.
    pub time_ns: u64,
    pub process: Process,
    /// The type: invoke, ok, fail or info.
    pub kind: Kind,
    pub op: Op,
    /// The reason for a failure or an unknown outcome, for people.
    pub error: Option<String>,
}

/// The events of a whole run.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct History {
    events: Vec<Event>,
    /// The indexes of the `fail` events that a file does not mark as final.
    unmarked_fails: HashSet<u64>,
}

impl History {
    /// Makes a history of `events`.
    ///
    /// # Errors
    /// When an event breaks one of these rules. Indexes are 0, 1, 2 and so on, and time never
    /// goes back. Each process has at most one open operation, and invokes nothing more after
    /// an unknown outcome. No value is appended to a key twice.
    pub fn new(events: Vec<Event>) -> Result<Self, HistoryError> {
        let mut order = format::Order::default();
        for (position, event) in events.iter().enumerate() {
            order
                .admit(event)
                .map_err(|fault| fault.at(position as u64 + 1))?;
        }
        Ok(Self {
            events,
            ..Self::default()
        })
    }

    #[must_use]
    pub fn events(&self) -> &[Event] {
        &self.events
    }
}
