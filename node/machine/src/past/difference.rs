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
    is_ranked: bool,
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
            is_ranked: player.is_ranked(),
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

impl Difference {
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
    /// The players whose results the change alters. Everybody else stays as in the real hunt, so
    /// that a what-if never takes back an unrelated amendment.
    pub(super) affected: BTreeSet<Arc<str>>,
    /// Those of them who still need corrections.
    pub(super) pending: BTreeMap<Arc<str>, Difference>,
}

impl Differences {
    /// Compares a player in the real hunt, under its own definition, and under the changed one.
    ///
    /// Corrections follow the event that changes the whole definition, and can take several batches.
    /// So if the hunt `is_redefined`, every deviation counts, and an interrupted amendment can be
    /// completed.
    pub(super) fn update<'a>(
        &mut self,
        id: &Arc<str>,
        hunts: [&'a Hunt; 3],
        is_redefined: bool,
        changed: &Settings,
        time_ms: u64,
    ) {
        let [real, own, wanted] = hunts.map(|hunt| Results::of(hunt, id, time_ms));
        // An interrupted amendment may have left solves that neither definition explains.
        let changed_solves = |results: &Option<Results<'a>>| {
            results.as_ref().map(|results| results.solves_at(changed))
        };
        if own != wanted
            || real != wanted && (is_redefined || changed_solves(&real) != changed_solves(&wanted))
        {
            self.affected.insert(Arc::clone(id));
        }
        match (real, wanted) {
            (Some(real), Some(wanted)) if real != wanted && self.affected.contains(id) => {
                let difference = Difference::between(&real, &wanted, [hunts[0], hunts[2]], id);
                self.pending.insert(Arc::clone(id), difference)
            }
            _ => self.pending.remove(id),
        };
    }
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
