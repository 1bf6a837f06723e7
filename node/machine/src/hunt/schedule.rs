//! The clues that are open to a player, and the events that the clock brings.

use std::ops::RangeInclusive;

use super::rules::{ClueIndex, Rules, has_bit};
use super::{Freeze, Hunt, Player};
use crate::codec::event::{EventRef, KindRef};
use crate::workflow::{self, Clock};
use crate::{EventType, HuntState, Timestamp};

/// The time by which a doubt at the start may bring timed clues forward.
const START_DOUBT_MAX_MS: u64 = 60_000;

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

    /// Returns the clues that `player`, who has not solved `clue`, may unlock by solving it.
    pub(super) fn affected_by(
        &self,
        rules: &Rules,
        player: &Player,
        clue: ClueIndex,
        time_ms: u64,
    ) -> Vec<ClueIndex> {
        let elapsed_ms = self.elapsed_ms(rules, player, time_ms);
        rules.affected_by(clue, player.solved.len(), elapsed_ms)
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
        if self.game.amending.is_some() {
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
                    .filter(|_| matches!(self.game.freeze, Freeze::Ahead));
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

    /// Returns whether it matters to `event` at which of the `times_ms` it is applied. The clock has
    /// brought its events up to the first of them.
    pub(crate) fn depends_on_time(
        &self,
        event: &EventRef<'_>,
        times_ms: &RangeInclusive<u64>,
    ) -> bool {
        let kind = event.kind.event_type();
        if kind == EventType::HuntStarted {
            // Timed clues count from the start's stamp, so an early one would release them early.
            let is_wide = times_ms.end() - times_ms.start() > START_DOUBT_MAX_MS;
            return is_wide && self.state < HuntState::Running && !self.rules.timed().is_empty();
        }
        if !kind.is_play() || self.state >= HuntState::Finished {
            return false;
        }
        if self
            .due()
            .is_some_and(|(due_ms, _)| due_ms <= *times_ms.end())
        {
            return true;
        }

        // A tester's head start, the credit for solves and a lockout give a player times of their own.
        let Some(player) = self.game.players.get(event.player) else {
            return false;
        };
        let clue = match event.kind {
            KindRef::ClueAttempted { clue, .. } | KindRef::HintTaken { clue, .. } => {
                self.rules.clue(clue)
            }
            _ => None,
        };
        let rights_at = |time_ms: u64| {
            let is_unlocked = |clue| {
                self.schedule
                    .is_unlocked(&self.rules, player, clue, time_ms)
            };
            let is_locked_out = |clue| {
                kind == EventType::ClueAttempted && time_ms < player.allowance(clue).locked_until_ms
            };
            let plays_early = self.plays_early(event.player, time_ms);
            (plays_early, clue.map(is_unlocked), clue.map(is_locked_out))
        };
        rights_at(*times_ms.start()) != rights_at(*times_ms.end())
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
            let (_, solves) = self.game.clues[clue];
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
                .game
                .players
                .get(player)
                .is_some_and(|player| is_early(player))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::{collection, option};

    use super::*;
    use crate::{Clue, HuntDefinition, RequiredCount};

    const CLUES: usize = 8;

    fn clue(number: usize, count: Option<u32>, of: Vec<usize>) -> Clue {
        let of = of.iter().map(ToString::to_string).collect();
        Clue {
            id: number.to_string(),
            answer_hashes: vec![[0; 32]],
            requires_count: count.map(|count| RequiredCount { count, of }),
            ..Clue::default()
        }
    }

    /// Returns a clue that depends only on those before it.
    fn any_clue(number: usize) -> impl Strategy<Value = Clue> {
        let earlier = || {
            collection::vec(any::<bool>(), number)
                .prop_map(|picks| Vec::from_iter((0..picks.len()).filter(|at| picks[*at])))
        };
        let parts = (
            earlier(),
            earlier(),
            any::<[bool; 2]>(),
            0..4_usize,
            option::of(1..50_u64),
        );
        parts.prop_map(
            move |(requires, mut of, [has_requires, has_of], count, unlock_after_ms)| {
                of.retain(|_| has_of);
                let count = count.min(if of.is_empty() { number } else { of.len() });
                let count = u32::try_from(count).ok().filter(|count| *count > 0);
                let requires = requires.iter().filter(|_| has_requires);
                Clue {
                    requires: requires.map(ToString::to_string).collect(),
                    unlock_after_ms,
                    ..clue(number, count, of)
                }
            },
        )
    }

    proptest! {
        #[test]
        fn a_solve_unlocks_only_the_clues_that_it_affects(
            clues in Vec::from_iter((0..CLUES).map(any_clue)),
            order in Just(Vec::from_iter(0..CLUES)).prop_shuffle(),
            time_per_solve_ms in 0..10_u64,
            started_ms in option::of(0..5_u64),
            time_ms in 0..20_u64,
        ) {
            let has_times = clues.iter().any(|clue| clue.unlock_after_ms.is_some());
            let time_per_solve_ms = time_per_solve_ms * u64::from(has_times);
            let definition = HuntDefinition { clues, time_per_solve_ms, ..HuntDefinition::default() };
            let rules = Rules::new(definition).expect("sound");
            let schedule = Schedule { started_ms, ..Schedule::default() };
            let mut player = Player::new("p".into(), "", 0);
            for solved in order {
                let before = player.clone();
                player.add_solved(solved);
                let changes = |clue: &usize| {
                    schedule.is_unlocked(&rules, &before, *clue, time_ms)
                        != schedule.is_unlocked(&rules, &player, *clue, time_ms)
                };
                let mut affected = schedule.affected_by(&rules, &before, solved, time_ms);
                affected.retain(changes);
                prop_assert_eq!(affected, Vec::from_iter((0..CLUES).filter(changes)));
            }
        }
    }

    #[test]
    fn a_solve_affects_only_the_clues_whose_count_it_reaches() {
        let counted =
            |number: u32| clue(number as usize, (number > 0).then_some(number), Vec::new());
        let definition = HuntDefinition {
            clues: (0..1_000).map(counted).collect(),
            ..HuntDefinition::default()
        };
        let rules = Rules::new(definition).expect("sound");
        assert_eq!(rules.affected_by(6, 6, Some(0)), [7]);
    }
}
