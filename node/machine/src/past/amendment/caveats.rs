//! The warnings that come with an amendment.

use super::Trial;
use crate::HuntState;
use crate::hunt::Player;

/// A part of a what-if that no event brings about, or a side effect of the events.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Caveat {
    /// Some players have points that an amendment below feature level 11 gave them without changing
    /// the definition, or lack the corrections of an interrupted one.
    #[error(
        "{0} players have points that the definition does not explain, as after an unfinished amendment, a `definition_amended` appended by hand, or an amendment of treasures or times below feature level 11; these are recomputed, so include such a change here to keep it"
    )]
    PointsComputedAnew(u64),
    /// Some rows cannot be reached, such as those of players who were never admitted.
    #[error("no event can give {0} players the scoreboard row that is shown for them")]
    RowsDiffer(u64),
    /// Solves stay although the changed definition rejects their attempts.
    #[error(
        "{0} solves are kept, although attempts that count only now would have used up the clue's limit or caused a lockout"
    )]
    SolvesKept(u64),
    /// The new `starts_at` has passed.
    #[error(
        "this starts the hunt, since its new start has passed; a hunt can be paused, but a start cannot be undone"
    )]
    StartsHunt,
    /// The new `ends_at` has passed.
    #[error("this finishes the hunt, since its new end has passed; `hunt reopen` undoes that")]
    FinishesHunt,
}

impl Trial<'_> {
    /// Returns the caveats of a trial that has run to its end.
    pub(super) fn caveats(&self) -> Vec<Caveat> {
        let (real, own) = (&self.comparison.real, self.comparison.own.hunt());
        let target = self.target;
        let affected = &self.comparison.differences.affected;
        let players: Vec<&Player> = self.wanted_players().collect();
        let reached = self.folded.hunt();
        let count = |differs: &dyn Fn(&Player, &Player) -> bool| {
            players
                .iter()
                .filter(|wanted| differs(&reached.players[&wanted.id], wanted))
                .count() as u64
        };
        let row = |it: &Player| (it.is_ranked(), it.points, it.solved.len(), it.last_solve());
        let other_rows = count(&|a, b| row(a) != row(b)) + (affected.len() - players.len()) as u64;
        let other_points = count(&|_, wanted| {
            let is_explained = |it: &Player| it.points == real.players[&wanted.id].points;
            !is_explained(wanted)
                && !own
                    .players
                    .get(&wanted.id)
                    .is_none_or(|it| is_explained(it))
        });
        let reaches = |state| {
            self.is_redefined && real.state < state && own.state < state && target.state >= state
        };
        let caveats = [
            reaches(HuntState::Running).then_some(Caveat::StartsHunt),
            reaches(HuntState::Finished).then_some(Caveat::FinishesHunt),
            (other_points > 0).then_some(Caveat::PointsComputedAnew(other_points)),
            (other_rows > 0).then_some(Caveat::RowsDiffer(other_rows)),
            (self.comparison.solves_kept > 0)
                .then_some(Caveat::SolvesKept(self.comparison.solves_kept)),
        ];
        caveats.into_iter().flatten().collect()
    }
}
