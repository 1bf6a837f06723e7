//! The invariants that a history can break, and their violations.

use std::fmt;

use serde::Serialize;

/// An invariant that can be judged from a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub enum Invariant {
    I2,
    I3,
    I4,
    I5,
    I6,
    I8,
    I9,
    I10,
}

impl Invariant {
    /// The number and short name, for people.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::I2 => "I2 not lost",
            Self::I3 => "I3 not duplicated",
            Self::I4 => "I4 fenced",
            Self::I5 => "I5 ordered",
            Self::I6 => "I6 linearizable",
            Self::I8 => "I8 one winner",
            Self::I9 => "I9 atomic",
            Self::I10 => "I10 honest errors",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Violation {
    pub invariant: Invariant,
    pub what: String,
    /// The indexes of the events that show the violation.
    pub events: Vec<u64>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} (events", self.invariant.name(), self.what)?;
        for (position, index) in self.events.iter().enumerate() {
            write!(f, "{} {index}", if position == 0 { "" } else { "," })?;
        }
        f.write_str(")")
    }
}
