//! The result of judging a hunt's history by another definition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::amendment::Amendment;
use super::{Archive, ChangedOutcome, Comparison, Past, PastError, Point, Question, Verdict};
use crate::hunt::Player;
use crate::{EventType, Hunt};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    pub rank: u64,
    /// The points; 0 if they are negative.
    pub points: u64,
    /// The points with their sign.
    pub signed_points: i64,
    pub solved: usize,
}

/// A player whose place would be another. `None` stands for no place on the scoreboard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RankChange {
    pub player: Arc<str>,
    /// The real place.
    pub before: Option<Place>,
    /// The place under the changed definition.
    pub after: Option<Place>,
}

#[derive(Debug, Clone)]
pub struct WhatIf {
    /// The number of events by kind, outcome before and outcome after. It has all attempts, and
    /// the other events whose outcome changes. It is empty if the change needs no replay.
    pub matrix: BTreeMap<(EventType, Verdict, Verdict), u64>,
    /// The requested part of the changed outcomes, in the order of the log.
    pub outcomes: Vec<ChangedOutcome>,
    pub outcome_count: u64,
    /// The changed places, by the rank after.
    pub ranks: Vec<RankChange>,
    /// The events that bring the difference about.
    pub amendment: Amendment,
}

impl<A: Archive> Past<A> {
    /// Judges the history up to `point` by another definition. `real` is the hunt at that point.
    ///
    /// # Errors
    /// When the definition has faults, or the hunt's creation is no longer kept. Otherwise as
    /// [`Self::fold_to`].
    pub fn what_if(
        &mut self,
        point: Point,
        real: &Hunt,
        question: &Question,
    ) -> Result<WhatIf, PastError<A::Error>> {
        let mut comparison = self.begin_comparison(point, real, question)?;
        self.advance_comparison(&mut comparison, point, real)?;
        Ok(comparison.what_if())
    }
}

impl Comparison {
    /// Returns the result at the point that the comparison has reached.
    #[must_use]
    pub fn what_if(&self) -> WhatIf {
        WhatIf {
            matrix: self.outcomes.matrix.clone(),
            outcomes: self.outcomes.listed.clone(),
            outcome_count: self.outcomes.count,
            ranks: rank_changes(&self.real, self.target.hunt(), &self.differences.affected),
            amendment: self.amendment(),
        }
    }
}

fn rank_changes(real: &Hunt, other: &Hunt, affected: &BTreeSet<Arc<str>>) -> Vec<RankChange> {
    if affected.is_empty() {
        return Vec::new();
    }
    let places = |players: &mut dyn Iterator<Item = &Arc<Player>>| {
        let mut ranked: Vec<_> = players.filter(|player| player.is_ranked()).collect();
        ranked.sort_by_cached_key(|player| player.standing());
        let place = |(player, rank): (&Arc<Player>, u64)| {
            (
                Arc::clone(&player.id),
                Place {
                    rank,
                    points: player.unsigned_points(),
                    signed_points: player.signed_points(),
                    solved: player.solved.len(),
                },
            )
        };
        ranked
            .into_iter()
            .zip(1..)
            .map(place)
            .collect::<BTreeMap<_, _>>()
    };
    let before = places(&mut real.game.players.values());
    let unaffected = real
        .game
        .players
        .values()
        .filter(|player| !affected.contains(&player.id));
    let after =
        places(&mut unaffected.chain(affected.iter().filter_map(|id| other.game.players.get(id))));

    let everybody: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let change = |id: &Arc<str>| RankChange {
        player: Arc::clone(id),
        before: before.get(id).copied(),
        after: after.get(id).copied(),
    };
    let mut changes: Vec<_> = everybody
        .into_iter()
        .map(change)
        .filter(|it| it.before != it.after)
        .collect();
    changes.sort_by_key(|change| change.after.map_or(u64::MAX, |place| place.rank));
    changes
}
