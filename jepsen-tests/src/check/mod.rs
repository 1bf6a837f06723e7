//! Checkers of the cluster's guarantees: one file for each invariant that can be judged
//! from a history. They are pure functions from a history to its violations.
//!
//! The invariants are those of `docs/internals/invariants.md`. A run has no verdict if it did too
//! little, or if its data was not read to the end. That is not a pass.

mod atomic;
mod counts;
mod fenced;
mod index;
mod invariant;
mod linearizable;
mod no_aborted_reads;
mod not_duplicated;
mod not_lost;
mod one_winner;
mod ordered;
#[cfg(test)]
mod porcupine;
#[cfg(test)]
mod script;
#[cfg(test)]
mod tests;

use std::fmt;

use serde::Serialize;

pub use counts::{Counts, Minimum, Outcomes};
pub use invariant::{Invariant, Violation};

use crate::history::History;
use index::Index;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The history breaks no invariant.
    Valid,
    /// The history breaks an invariant.
    Invalid,
    /// The history has too little in it to judge.
    NoVerdict,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Valid => "valid",
            Self::Invalid => "INVALID",
            Self::NoVerdict => "no verdict",
        })
    }
}

#[derive(Debug, Clone, Serialize)]
pub struct Judgement {
    pub counts: Counts,
    /// The violations, by invariant and then in order of time.
    pub violations: Vec<Violation>,
    /// The reasons why the history is not enough for a verdict.
    pub insufficient: Vec<String>,
}

impl Judgement {
    /// The verdict. A violation makes a history invalid even if it has too few operations.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        if !self.violations.is_empty() {
            Verdict::Invalid
        } else if !self.insufficient.is_empty() {
            Verdict::NoVerdict
        } else {
            Verdict::Valid
        }
    }
}

/// Judges `history` by every invariant.
#[must_use]
pub fn judge(history: &History, minimum: Minimum) -> Judgement {
    let index = Index::new(history);
    let counts = Counts::new(history);
    let mut insufficient = counts.below(minimum);
    let mut violations = Vec::new();
    not_lost::check(&index, &mut violations, &mut insufficient);
    not_duplicated::check(&index, &mut violations);
    fenced::check(&index, &mut violations);
    ordered::check(&index, &mut violations);
    linearizable::check(&index, &mut violations);
    one_winner::check(&index, &mut violations, &mut insufficient);
    atomic::check(&index, &mut violations);
    no_aborted_reads::check(&index, &mut violations);
    violations.sort_by_key(|violation| (violation.invariant, violation.events.clone()));
    Judgement {
        counts,
        violations,
        insufficient,
    }
}
