//! The players whose results a change of the definition alters, and the corrections that they need.
//!
//! Comparing a player takes all of the player's clues. So the differences are kept, and a player is
//! compared again only after an event of that player.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::settings::{Setting, Settings};
use crate::hunt::{LogOrder, Player, Solve};
use crate::{Hunt, Progress};

/// All that an amendment can correct of one player.
#[derive(PartialEq)]
struct Results<'a> {
    points: i128,
    /// The place of each solve in the log, if that is known.
    solves: BTreeMap<&'a str, Option<LogOrder>>,
    progress: BTreeMap<&'a str, Progress>,
    claims: BTreeMap<&'a str, Option<LogOrder>>,
}

impl<'a> Results<'a> {
    fn of(hunt: &'a Hunt, id: &str, time_ms: u64) -> Option<Self> {
        let player = hunt.players.get(id)?;
        let solves = player.solves(&hunt.rules);
        Some(Self {
            points: player.points,
            solves: solves
                .map(|(clue, solve)| (clue, solve.map(Solve::order)))
                .collect(),
            progress: progress_of(hunt, player, time_ms),
            claims: claims_of(hunt, player),
        })
    }

    /// Returns the solves of the `changed` clues, each with its worth if the clue's points change.
    fn solves_at(&self, changed: &Settings) -> Vec<(&'a str, Option<u32>)> {
        let worth = |clue| {
            changed.value(clue, Setting::Points)?;
            Some(self.progress.get(clue)?.solve_points)
        };
        let solved = self
            .solves
            .keys()
            .copied()
            .filter(|clue| changed.has_clue(clue));
        solved.map(|clue| (clue, worth(clue))).collect()
    }
}

/// The way from a real player to the `wanted` one.
#[derive(Debug)]
pub(super) struct Difference {
    pub(super) wanted: Arc<Player>,
    pub(super) lost_solves: Vec<String>,
    pub(super) lost_treasures: Vec<String>,
    pub(super) has_other_claims: bool,
    /// The wanted solves that are missing or in another place, each with its clue and that place.
    /// If there are any, the wanted last solve is among them, because a win is reported there.
    pub(super) solves: Vec<(String, Solve, Option<LogOrder>)>,
    /// The clues at which the progress may differ, once the solves are corrected.
    pub(super) clues: BTreeSet<String>,
}

/// A wanted solve: its place in the log, its player, and its index in [`Difference::solves`].
type SolveKey = (LogOrder, Arc<str>, usize);

impl Difference {
    /// Returns the key of each wanted solve, and whether the real solve is earlier.
    fn solve_keys(&self) -> impl Iterator<Item = (SolveKey, bool)> {
        let solves = self.solves.iter().enumerate();
        solves.map(|(index, (_, solve, known))| {
            let key = (solve.order(), Arc::clone(&self.wanted.id), index);
            (key, known.is_some_and(|known| known < solve.order()))
        })
    }

    fn between(
        real: &Results<'_>,
        wanted: &Results<'_>,
        [real_hunt, target]: [&Hunt; 2],
        id: &str,
    ) -> Self {
        let player = &target.players[id];
        let is_moved = |clue: &str| real.solves.get(clue) != wanted.solves.get(clue);
        let is_any_moved = wanted.solves.keys().any(|clue| is_moved(clue));
        let solves = player
            .solves(&target.rules)
            .filter(|(clue, solve)| {
                is_any_moved && (is_moved(clue) || *solve == player.positions.last())
            })
            .filter_map(|(clue, solve)| {
                Some((
                    clue.to_owned(),
                    *solve?,
                    real.solves.get(clue).copied().flatten(),
                ))
            });
        let solved = real_hunt.players[id]
            .solves(&real_hunt.rules)
            .map(|(clue, _)| clue);
        let claimed = real.claims.keys().copied();
        let clues = real.progress.keys().chain(wanted.progress.keys()).copied();
        Self {
            wanted: Arc::clone(player),
            lost_solves: solved
                .filter(|clue| !wanted.solves.contains_key(clue))
                .map(str::to_owned)
                .collect(),
            lost_treasures: claimed
                .filter(|treasure| !wanted.claims.contains_key(treasure))
                .map(str::to_owned)
                .collect(),
            has_other_claims: real.claims != wanted.claims,
            solves: solves.collect(),
            clues: clues
                .filter(|clue| real.progress.get(clue) != wanted.progress.get(clue))
                .chain(wanted.solves.keys().copied().filter(|clue| is_moved(clue)))
                .map(str::to_owned)
                .collect(),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Differences {
    /// The players who differ from the target, or have done so during this comparison.
    pub(super) affected: BTreeSet<Arc<str>>,
    /// Those of them who still need corrections.
    pub(super) pending: BTreeMap<Arc<str>, Difference>,
    /// The solves of `pending` in order, so that a batch need not look at those of later batches.
    solves: BTreeSet<SolveKey>,
    /// Those of them that move to a later attempt.
    postponed: BTreeSet<SolveKey>,
}

impl Differences {
    /// Compares a player in the `real` hunt with the `target`.
    pub(super) fn update(&mut self, id: &Arc<str>, [real, target]: [&Hunt; 2], time_ms: u64) {
        if let Some(old) = self.pending.remove(id) {
            for (key, _) in old.solve_keys() {
                self.solves.remove(&key);
                self.postponed.remove(&key);
            }
        }
        let [present, wanted] = [real, target].map(|hunt| Results::of(hunt, id, time_ms));
        let is_ranked = |hunt: &Hunt| hunt.players.get(id).map(|player| player.is_ranked());
        if present != wanted || is_ranked(real) != is_ranked(target) {
            self.affected.insert(Arc::clone(id));
        }
        if let (Some(present), Some(wanted)) = (present, wanted)
            && present != wanted
        {
            let difference = Difference::between(&present, &wanted, [real, target], id);
            for (key, is_postponed) in difference.solve_keys() {
                self.postponed.extend(is_postponed.then(|| key.clone()));
                self.solves.insert(key);
            }
            self.pending.insert(Arc::clone(id), difference);
        }
    }

    /// Returns the pending solves, earliest first, each with its player and its clue.
    pub(super) fn solves(&self) -> impl Iterator<Item = (&Player, &str, &Solve)> {
        self.solves.iter().map(|key| self.solve(key))
    }

    /// Returns those of [`Self::solves`] that move to a later attempt, latest first.
    pub(super) fn postponed(&self) -> impl Iterator<Item = (&Player, &str, &Solve)> {
        self.postponed.iter().rev().map(|key| self.solve(key))
    }

    fn solve(&self, (_, id, index): &SolveKey) -> (&Player, &str, &Solve) {
        let difference = &self.pending[id];
        let (clue, solve, _) = &difference.solves[*index];
        (&difference.wanted, clue, solve)
    }
}

/// Returns whether the change alters a player's results, given the `real` hunt, the hunt under its `own`
/// definition, and the `target`. It also counts solves that an interrupted amendment may have left.
pub(super) fn is_altered<'a>(
    id: &str,
    hunts: [&'a Hunt; 3],
    changed: &Settings,
    time_ms: u64,
) -> bool {
    let [real, own, target] = hunts.map(|hunt| Results::of(hunt, id, time_ms));
    let changed_solves =
        |results: &Option<Results<'a>>| results.as_ref().map(|results| results.solves_at(changed));
    own != target || changed_solves(&real) != changed_solves(&target)
}

/// Returns a player's progress at log time `time_ms`, by the id of each clue that has any.
pub(super) fn progress_of<'a>(
    hunt: &'a Hunt,
    player: &Player,
    time_ms: u64,
) -> BTreeMap<&'a str, Progress> {
    let clues = BTreeSet::from_iter(player.touched_clues()).into_iter();
    let progress = clues.map(|clue| {
        let id = hunt.rules.definition.clues[clue].id.as_str();
        (id, player.progress(clue, &hunt.rules, time_ms))
    });
    progress
        .filter(|(_, progress)| *progress != Progress::default())
        .collect()
}

/// Returns the ids of a player's treasures, each with its claim if that matters for ties.
pub(super) fn claims_of<'a>(
    hunt: &'a Hunt,
    player: &Player,
) -> BTreeMap<&'a str, Option<LogOrder>> {
    let treasures = &hunt.rules.definition.treasures;
    let claim = |&index: &usize| (treasures[index].id.as_str(), player.claim(index));
    player.treasures.iter().map(claim).collect()
}
