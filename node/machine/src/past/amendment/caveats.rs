//! The warnings that come with an amendment.

use super::Trial;
use crate::HuntState;
use crate::hunt::Player;
use crate::past::difference::{claims_of, progress_of};

/// A part of a what-if that no event brings about, or a side effect of the events.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Caveat {
    /// The definition differs in more than the rulings below feature level 11 can change.
    #[error(
        "below feature level 11, or with a client before 0.11.0, events can change only a clue's answers, points and attempts, and an end time that is still in the future: the rest of the hunt's definition is unchanged, and applies to later play"
    )]
    DefinitionStays,
    #[error(
        "{0} players get the points of other treasures, but the lists of winners stay as they are, so ties follow the recorded claims, and a claim that succeeds later is paid again"
    )]
    WinnersStay(u64),
    /// Some players have points that an amendment with one of these caveats gave them, or lack the
    /// corrections of an interrupted one.
    #[error(
        "{0} players have points that the definition does not explain, as after an unfinished amendment, a `definition_amended` appended by hand, or an amendment of treasures or times below feature level 11; these are recomputed, so include such a change here to keep it"
    )]
    PointsComputedAnew(u64),
    /// Some rows cannot be reached, such as those of players who were never admitted.
    #[error("no event can give {0} players the scoreboard row that is shown for them")]
    RowsDiffer(u64),
    /// The events that would correct attempts and hints are not available.
    #[error(
        "{0} players keep their attempts and hints as recorded, so later play may differ; correcting those needs feature level 8, in the cluster and in the request"
    )]
    ProgressStays(u64),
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
        let (target, at) = (self.target, self.at);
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
        let other_treasures =
            count(&|a, b| claims_of(reached, a).keys().ne(claims_of(target, b).keys()));
        let record = |hunt, player: &Player| {
            let progress = progress_of(hunt, player, at.time_ms).into_iter();
            let record = progress.map(|(clue, it)| (clue, it.attempts, it.hints));
            Vec::from_iter(record.filter(|it| it.1 > 0 || !it.2.is_empty()))
        };
        let other_progress =
            count(&|a, b| !at.has_ranks && record(reached, a) != record(target, b));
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
            (!self.has_definition()).then_some(Caveat::DefinitionStays),
            (other_treasures > 0).then_some(Caveat::WinnersStay(other_treasures)),
            (other_points > 0).then_some(Caveat::PointsComputedAnew(other_points)),
            (other_rows > 0).then_some(Caveat::RowsDiffer(other_rows)),
            (other_progress > 0).then_some(Caveat::ProgressStays(other_progress)),
            (self.comparison.solves_kept > 0)
                .then_some(Caveat::SolvesKept(self.comparison.solves_kept)),
        ];
        caveats.into_iter().flatten().collect()
    }
}
