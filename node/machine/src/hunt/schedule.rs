//! The clues that are open to a player, and the events that the clock brings.

use super::rules::{ClueIndex, Rules, has_bit};
use super::{Freeze, Hunt, Player};
use crate::workflow::{self, Clock};
use crate::{EventType, HuntState, Timestamp};

/// The part of a hunt's state that concerns its start, its end, and clues unlocked for everybody.
#[derive(Debug, Clone, Default)]
pub(crate) struct Schedule {
    /// The log's time of the hunt's start. Kept from feature level 6 on.
    pub(crate) started_ms: Option<u64>,
    /// The clues that were released by hand, as a bit set.
    pub(crate) released: Vec<u64>,
    /// The number of [`Rules::timed`] clues that the clock has released.
    pub(crate) timed_released: usize,
    /// Whether the finish came before `ends_at`. Kept from feature level 11 on.
    pub(crate) is_finished_by_hand: bool,
}

impl Schedule {
    /// Returns whether `clue` is unlocked for `player` at log time `time_ms`. One reason is
    /// enough: the player's solves, the time, or a release by hand.
    pub(crate) fn is_unlocked(
        &self,
        rules: &Rules,
        player: &Player,
        clue: ClueIndex,
        time_ms: u64,
    ) -> bool {
        let after_ms = rules.definition.clues[clue].unlock_after_ms;
        let by_solves =
            (after_ms.is_none() || rules.has_prerequisites(clue)) && rules.is_earned(clue, player);
        let is_due = |after_ms| self.elapsed_ms(rules, player, time_ms) >= Some(after_ms);
        by_solves || has_bit(&self.released, clue) || after_ms.is_some_and(is_due)
    }

    /// Returns the time since the start as it counts for `player`: with the head start of a
    /// tester, and the credit for each solve. `None` before the start.
    fn elapsed_ms(&self, rules: &Rules, player: &Player, time_ms: u64) -> Option<u64> {
        let planned_ms = rules
            .definition
            .starts_at
            .map_or(time_ms, Timestamp::due_ms);
        let start_ms = self
            .started_ms
            .or((player.early_by_ms > 0).then_some(planned_ms))?;
        let credit_ms = rules
            .definition
            .time_per_solve_ms
            .saturating_mul(player.solved.len() as u64);
        let since_ms = time_ms
            .saturating_add(player.early_by_ms)
            .checked_sub(start_ms)?;
        Some(since_ms.saturating_add(credit_ms))
    }

    /// Returns the log time at which the clock releases the next clue, and that clue.
    pub(super) fn next_release(&self, rules: &Rules) -> Option<(u64, ClueIndex)> {
        let &(after_ms, clue) = rules.timed().get(self.timed_released)?;
        Some((self.started_ms?.saturating_add(after_ms), clue))
    }
}

impl Hunt {
    /// Returns the time and the type of the next event that the clock brings.
    pub(crate) fn due(&self) -> Option<(u64, EventType)> {
        // A start, a freeze or a release would act on a hunt that is half amended.
        if self.amending.is_some() {
            return None;
        }
        let (clock, kind) = workflow::awaited(self.state)?;
        let definition = &self.rules.definition;
        let scheduled = |time: Option<Timestamp>, kind| Some((time?.due_ms(), kind));
        match clock {
            Clock::StartsAt => scheduled(definition.starts_at, kind),
            Clock::EndsAt => {
                let release = self.schedule.next_release(&self.rules);
                let freeze_at = definition
                    .freeze_at
                    .filter(|_| matches!(self.freeze, Freeze::Ahead));
                let candidates = [
                    release.map(|(due_ms, _)| (due_ms, EventType::ClueReleased)),
                    scheduled(freeze_at, EventType::ScoreboardFrozen),
                    scheduled(definition.ends_at, kind),
                ];
                candidates
                    .into_iter()
                    .flatten()
                    .min_by_key(|(due_ms, _)| *due_ms)
            }
        }
    }

    /// Returns whether `player` may see an unsolved `clue` at `time_ms`. No clue is open before the
    /// player's start. A pause or the finish closes none.
    pub(crate) fn is_open(&self, player: &Player, clue: ClueIndex, time_ms: u64) -> bool {
        let (rules, schedule) = (&self.rules, &self.schedule);
        let has_started = (HuntState::Running..=HuntState::Finished).contains(&self.state)
            || schedule.elapsed_ms(rules, player, time_ms).is_some();
        has_started
            && !player.has_solved(clue)
            && schedule.is_unlocked(rules, player, clue, time_ms)
    }

    /// Returns whether spectators may know of a clue. After the start, that is so if the clue is
    /// unlocked for everybody, or if a player who is not hidden has solved it.
    #[must_use]
    pub fn is_clue_public(&self, id: &str) -> bool {
        let (rules, schedule) = (&self.rules, &self.schedule);
        let has_started = (HuntState::Running..=HuntState::Finished).contains(&self.state)
            || schedule.started_ms.is_some();
        rules.clue(id).filter(|_| has_started).is_some_and(|clue| {
            let next_timed = rules.timed().get(schedule.timed_released);
            let is_unlocked = match rules.definition.clues[clue].unlock_after_ms {
                Some(after_ms) => next_timed.is_none_or(|next| (after_ms, clue) < *next),
                None => !rules.has_prerequisites(clue),
            };
            let (_, solves) = self.clues[clue];
            is_unlocked || has_bit(&schedule.released, clue) || solves > 0
        })
    }

    pub(super) fn has_end_passed(&self, time_ms: u64) -> bool {
        (self.rules.definition.ends_at).is_some_and(|it| it.due_ms() <= time_ms)
    }

    /// Returns whether `player` is a tester who may play at `time_ms`, before the hunt's start.
    pub(super) fn plays_early(&self, player: &str, time_ms: u64) -> bool {
        let is_early = |player: &Player| {
            self.schedule
                .elapsed_ms(&self.rules, player, time_ms)
                .is_some()
        };
        self.state == HuntState::Open
            && self
                .players
                .get(player)
                .is_some_and(|player| is_early(player))
    }
}
