//! Definitions of hunts: mirrors of `huntlog.v1.HuntDefinition` and its parts, with the
//! answers already hashed.

mod faults;
mod keys;

pub(crate) use faults::DefinitionFault;
pub use keys::Setting;
pub(crate) use keys::{Key, Part};

use bytes::Bytes;

use crate::{
    AnswerRule, Extensions, FIRST_LEVEL, LEVEL_EVENT_LOG, LEVEL_RANKS, LEVEL_RULINGS, Timestamp,
};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HuntDefinition {
    pub title: String,
    /// The clues: at least one, unless `has_no_clues` is set.
    pub clues: Vec<Clue>,
    /// Treasures that can be won besides points for clues.
    pub treasures: Vec<Treasure>,
    /// The log time at which the hunt starts by itself (from DRAFT or OPEN).
    pub starts_at: Option<Timestamp>,
    /// The log time at which the hunt finishes by itself (from RUNNING or PAUSED). Later
    /// than `starts_at`.
    pub ends_at: Option<Timestamp>,
    /// The most players that may register, including those who withdraw later; 0 means no
    /// limit. In hunts created from feature level 8 on, hidden and disqualified ones do not count.
    pub max_players: u32,
    /// The rule for comparing attempts with the right answers.
    pub answer_rule: AnswerRule,
    /// The log time at which the public's view of the hunt freezes.
    pub freeze_at: Option<Timestamp>,
    /// The time by which each solve brings a player's timed clues forward, in milliseconds.
    pub time_per_solve_ms: u64,
    /// Whether a player's points can fall below 0.
    pub allow_negative_points: bool,
    /// Whether the hunt has no clues on purpose.
    pub has_no_clues: bool,
    pub extensions: Extensions,
}

impl HuntDefinition {
    /// Returns the lowest feature level at which a log may hold the definition.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.level_of_fields()
            .max(self.answer_rule.level())
            .max(self.extensions.level())
    }

    /// Returns the feature level of the newest field that is set, which decides the encoding. Extensions
    /// do not count.
    pub(crate) fn level_of_fields(&self) -> u32 {
        if self.has_no_clues {
            return LEVEL_EVENT_LOG;
        }
        if self.allow_negative_points || self.clues.iter().any(|clue| clue.is_exact) {
            return LEVEL_RANKS;
        }
        let has_later_fields = |clue: &Clue| {
            clue.lockout.is_some()
                || clue.unlock_after_ms.is_some()
                || clue.requires_count.is_some()
        };
        match self.freeze_at.is_some()
            || self.time_per_solve_ms > 0
            || self.clues.iter().any(has_later_fields)
        {
            true => LEVEL_RULINGS,
            false => FIRST_LEVEL,
        }
    }
}

/// A question, its answers, and its place in the hunt.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Clue {
    /// The clue's id, unique in the hunt; 1 to 128 bytes.
    pub id: String,
    pub title: String,
    /// Clues to be solved before this one can be attempted. No cycles.
    pub requires: Vec<String>,
    /// Points given to each player who solves the clue.
    pub points: u32,
    /// The salt of `answer_hashes`.
    pub answer_salt: Bytes,
    /// The hashes of the right answers by [`AnswerRule::hash`], at least one.
    pub answer_hashes: Vec<[u8; 32]>,
    /// The most attempts a player has; 0 means no limit.
    pub max_attempts: u32,
    /// Hints that players can buy with points.
    pub hints: Vec<Hint>,
    /// The pauses after wrong attempts.
    pub lockout: Option<Lockout>,
    /// The time after the hunt's start at which the clue unlocks, in milliseconds. A clue with
    /// prerequisites unlocks earlier for a player who meets them.
    pub unlock_after_ms: Option<u64>,
    /// A number of solves that the clue requires, besides `requires`.
    pub requires_count: Option<RequiredCount>,
    /// Whether answers are compared by [`AnswerRule::Exact`] instead of the hunt's rule.
    pub is_exact: bool,
}

impl Clue {
    /// Returns the rule for this clue's answers, in a hunt with the rule `of_hunt`.
    #[must_use]
    pub fn answer_rule(&self, of_hunt: AnswerRule) -> AnswerRule {
        match self.is_exact {
            true => AnswerRule::Exact,
            false => of_hunt,
        }
    }
}

/// Pauses that grow with each wrong attempt at a clue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lockout {
    /// The number of the wrong attempt that the first pause follows, at least 1.
    pub after: u32,
    /// The first pause, in milliseconds.
    pub initial_ms: u64,
    /// The factor from one pause to the next, at least 1.
    pub factor: u32,
    /// The longest pause, in milliseconds.
    pub max_ms: u64,
}

impl Lockout {
    /// Returns the pause after the `wrong`-th wrong attempt.
    pub(crate) fn duration_ms(self, wrong: u32) -> Option<u64> {
        let growth = u64::from(self.factor).saturating_pow(wrong.checked_sub(self.after)?);
        Some(self.initial_ms.saturating_mul(growth).min(self.max_ms))
    }
}

/// A prerequisite that any `count` of some clues meet.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RequiredCount {
    /// The number of solves, at least 1.
    pub count: u32,
    /// The clues that count; empty for all.
    pub of: Vec<String>,
}

/// Help with a clue.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Hint {
    /// The hint's id, unique in the clue; 1 to 128 bytes.
    pub id: String,
    /// Points taken from a player who takes the hint.
    pub cost: u32,
}

/// Something that a limited number of players can win.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Treasure {
    /// The treasure's id, unique in the hunt; 1 to 128 bytes.
    pub id: String,
    /// The display name.
    pub title: String,
    /// The most players that can win the treasure, at least 1.
    pub limit: u32,
    pub points: u32,
    /// Clues a player must have solved to claim it.
    pub requires: Vec<String>,
}
