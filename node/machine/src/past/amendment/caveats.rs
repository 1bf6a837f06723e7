//! The warnings that come with an amendment.

use super::Trial;
use crate::HuntState;

/// Something that an organiser should know before an amendment.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Caveat {
    /// Some players need a repair, which this amendment does not make.
    #[error(
        "{0} players have results that the definition does not explain, as after an amendment that an older release has left unfinished; they stay, until an amendment without a change repairs them"
    )]
    Unexplained(usize),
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
        let unexplained = self.comparison.differences.unexplained.len();
        let reaches = |state| {
            self.is_redefined && real.state < state && own.state < state && target.state >= state
        };
        let caveats = [
            reaches(HuntState::Running).then_some(Caveat::StartsHunt),
            reaches(HuntState::Finished).then_some(Caveat::FinishesHunt),
            (unexplained > 0 && real.game.amending.is_none())
                .then_some(Caveat::Unexplained(unexplained)),
            (self.comparison.solves_kept > 0)
                .then_some(Caveat::SolvesKept(self.comparison.solves_kept)),
        ];
        caveats.into_iter().flatten().collect()
    }
}
