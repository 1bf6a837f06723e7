//! The players whose results a change of the definition alters, and the corrections that they need.
//!
//! Comparing a player takes all of the player's clues. So the differences are kept, and a player is
//! compared again only after an event of that player.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::hunt::{ClueIndex, LogOrder, Player, Solve};
use crate::{Hunt, Progress};

/// All that an amendment can correct of one player at one clue.
#[derive(PartialEq, Default)]
struct ClueResult {
    is_solved: bool,
    /// The place of the solve in the log, if that is known.
    order: Option<LogOrder>,
    progress: Progress,
}

impl ClueResult {
    fn of(hunt: &Hunt, player: &Player, clue: Option<ClueIndex>, time_ms: u64) -> Self {
        clue.map_or_else(Self::default, |clue| Self {
            is_solved: player.has_solved(clue),
            order: player.position(clue).map(Solve::order),
            progress: player.progress(clue, &hunt.rules, time_ms),
        })
    }
}

/// Returns the index that a clue of the hunt `from` has in the hunt `to`.
fn same_clue(clue: ClueIndex, from: &Hunt, to: &Hunt) -> Option<ClueIndex> {
    let id = &from.rules.definition.clues[clue].id;
    // Most amendments move no clue.
    match to.rules.definition.clues.get(clue) {
        Some(other) if other.id == *id => Some(clue),
        _ => to.rules.clue(id),
    }
}

/// Some of a wanted player's solves: the place of each in the log, and its index in [`Player::solved`].
type Solves = Vec<(LogOrder, usize)>;

/// The way from a real player to the `wanted` one.
#[derive(Debug)]
pub(super) struct Difference {
    pub(super) wanted: Arc<Player>,
    pub(super) lost_solves: Vec<String>,
    pub(super) lost_treasures: Vec<String>,
    has_other_claims: bool,
    /// The wanted solves that are missing or in another place. If there are any, the wanted last solve
    /// is among them, because a win is reported there.
    pub(super) solves: Solves,
    /// Those of them that move to a later attempt.
    postponed: Solves,
    /// The target's clues at which the solve or the progress differs.
    pub(super) clues: Vec<ClueIndex>,
    /// The memory that correcting the player takes besides this.
    pub(super) trial_bytes: usize,
}

impl Difference {
    /// Returns `None` if the player has the same results in both hunts, or if one lacks the player.
    pub(super) fn between(id: &str, [real, target]: [&Hunt; 2], time_ms: u64) -> Option<Self> {
        let (player, wanted) = (real.game.players.get(id)?, target.game.players.get(id)?);
        let real_result = |clue| ClueResult::of(real, player, clue, time_ms);

        // Find what differs.
        let (mut clues, mut loses_clue) = (Vec::from_iter(wanted.touched_clues()), false);
        for clue in player.touched_clues() {
            match same_clue(clue, real, target) {
                Some(clue) => clues.push(clue),
                None => loses_clue |= real_result(Some(clue)) != ClueResult::default(),
            }
        }
        clues.sort();
        clues.dedup();
        clues.retain(|&clue| {
            real_result(same_clue(clue, target, real))
                != ClueResult::of(target, wanted, Some(clue), time_ms)
        });
        clues.shrink_to_fit();
        let (claims, wanted_claims) = (claims_of(real, player), claims_of(target, wanted));
        if clues.is_empty()
            && !loses_clue
            && claims == wanted_claims
            && player.points == wanted.points
        {
            return None;
        }

        // List the solves to give or to move.
        let (mut solves, mut postponed, mut is_any_moved) = (Vec::new(), Solves::new(), false);
        for (number, (_, solve)) in wanted.solves(&target.rules).enumerate() {
            let solved = same_clue(wanted.solved[number], target, real)
                .filter(|&clue| player.has_solved(clue));
            let known = solved
                .and_then(|clue| player.position(clue))
                .map(Solve::order);
            let is_moved = solved.is_none() || known != solve.map(Solve::order);
            is_any_moved |= is_moved;
            let Some(order) = solve.map(Solve::order) else {
                continue;
            };
            if is_moved || is_any_moved && solve == wanted.positions.last() {
                solves.push((order, number));
            }
            if known.is_some_and(|known| known < order) {
                postponed.push((order, number));
            }
        }

        let is_lost = |clue: &&ClueIndex| {
            same_clue(**clue, real, target).is_none_or(|clue| !wanted.has_solved(clue))
        };
        let lost_solves = player.solved.iter().filter(is_lost);
        let lost_treasures = claims
            .keys()
            .filter(|treasure| !wanted_claims.contains_key(*treasure));
        Some(Self {
            wanted: Arc::clone(wanted),
            lost_solves: lost_solves
                .map(|&clue| real.rules.definition.clues[clue].id.clone())
                .collect(),
            lost_treasures: lost_treasures.map(ToString::to_string).collect(),
            has_other_claims: claims != wanted_claims,
            solves,
            postponed,
            clues,
            trial_bytes: 0,
        })
    }

    fn size_bytes(&self) -> u64 {
        let ids = self.lost_solves.iter().chain(&self.lost_treasures);
        let ids: usize = ids.map(|id| 2 * size_of::<String>() + id.len() + 8).sum();
        // The solves of all players are also sorted in one list.
        let solves = 3 * (self.solves.capacity() + self.postponed.capacity());
        let lists = solves * size_of::<(LogOrder, usize)>() + 2 * size_of_val(&self.clues[..]);
        (2 * size_of::<Self>() + ids + lists + self.trial_bytes) as u64
    }

    /// Returns whether the player of the `real` hunt loses a solve, a treasure or points.
    pub(super) fn is_loss(&self, real: &Hunt) -> bool {
        !self.lost_solves.is_empty()
            || !self.lost_treasures.is_empty()
            || self.wanted.points < real.game.players[&self.wanted.id].points
    }

    /// Returns whether the player's points, solves or treasures differ, and not only their details.
    pub(super) fn is_of_standing(&self, real: &Hunt) -> bool {
        let counts = |it: &Player| (it.points, it.solved.len(), it.treasures.len());
        self.is_loss(real) || counts(&self.wanted) != counts(&real.game.players[&self.wanted.id])
    }
}

#[derive(Debug, Default)]
pub(super) struct Differences {
    /// The players whose places the change alters, or has done so during this comparison.
    pub(super) affected: BTreeSet<Arc<str>>,
    /// Those of them who still need corrections.
    pub(super) pending: BTreeMap<Arc<str>, Difference>,
    /// The players whose results neither the hunt's definition nor the changed one explains.
    pub(super) unexplained: BTreeSet<Arc<str>>,
    /// The estimated memory of `pending`.
    pub(super) size_bytes: u64,
}

impl Differences {
    pub(super) fn set_pending(&mut self, id: &Arc<str>, difference: Option<Difference>) {
        self.size_bytes += difference.as_ref().map_or(0, Difference::size_bytes);
        let replaced = match difference {
            Some(difference) => self.pending.insert(Arc::clone(id), difference),
            None => self.pending.remove(id),
        };
        self.size_bytes -= replaced.as_ref().map_or(0, Difference::size_bytes);
    }

    pub(super) fn with_lost_solves(&self) -> impl Iterator<Item = &Difference> {
        (self.pending.values()).filter(|difference| !difference.lost_solves.is_empty())
    }

    pub(super) fn with_other_claims(&self) -> impl Iterator<Item = &Difference> {
        (self.pending.values()).filter(|difference| difference.has_other_claims)
    }

    /// Returns the pending solves, earliest first, each with its player and its clue.
    pub(super) fn solves<'a>(&'a self, target: &'a Hunt) -> impl Iterator<Item = WantedSolve<'a>> {
        self.in_order(|difference| &difference.solves, target)
    }

    /// Returns those of [`Self::solves`] that move to a later attempt, latest first.
    pub(super) fn postponed<'a>(
        &'a self,
        target: &'a Hunt,
    ) -> impl Iterator<Item = WantedSolve<'a>> {
        self.in_order(|difference| &difference.postponed, target)
            .rev()
    }

    fn in_order<'a>(
        &'a self,
        solves_of: fn(&Difference) -> &Solves,
        target: &'a Hunt,
    ) -> impl DoubleEndedIterator<Item = WantedSolve<'a>> {
        let mut all = Vec::new();
        for difference in self.pending.values() {
            let solves = solves_of(difference).iter();
            all.extend(solves.map(|&(order, number)| (order, &*difference.wanted, number)));
        }
        all.sort_by_key(|(order, ..)| *order);
        all.into_iter().filter_map(|(_, wanted, number)| {
            let (clue, solve) = wanted.solves(&target.rules).nth(number)?;
            Some((wanted, clue, solve?))
        })
    }
}

/// A solve, with its player and the id of its clue.
pub(super) type WantedSolve<'a> = (&'a Player, &'a str, &'a Solve);

pub(super) fn set_membership(players: &mut BTreeSet<Arc<str>>, id: &Arc<str>, is_member: bool) {
    if is_member {
        players.insert(Arc::clone(id));
    } else {
        players.remove(id);
    }
}

/// Returns the ids of a player's treasures, each with its claim if that matters for ties.
fn claims_of<'a>(hunt: &'a Hunt, player: &Player) -> BTreeMap<&'a str, Option<LogOrder>> {
    let treasures = &hunt.rules.definition.treasures;
    let claim = |&index: &usize| (treasures[index].id.as_str(), player.claim(index));
    player.treasures.iter().map(claim).collect()
}
