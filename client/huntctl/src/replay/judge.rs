//! Comparison of the cluster's outcomes with the recorded verdicts, Y (right) or N (wrong).
//!
//! A guess that solves its clue must have verdict Y, and a wrong guess must have N. If the team
//! has already solved the clue, the cluster rejects the guess without judging it (CLUE_SOLVED).
//! That is no agreement. It is a disagreement if the verdict is N and the text is one of the
//! puzzle's answers. Every other rejection counts as a disagreement.

use std::collections::HashSet;

use huntlog_client::proto;
use huntlog_client::proto::event_outcome::Outcome;
use serde_json::{Value, json};

use super::plan::Part;
use crate::failure::Failure;
use crate::replay::recording::{Guess, Recording};

const TOLD: usize = 20;

/// The cluster's outcome of an event.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Observed {
    Solved,
    Wrong,
    /// Accepted without being judged: the event is not a guess.
    Accepted,
    /// The reason; None when the rejection is known only from the event's absence from
    /// the log.
    Rejected(Option<proto::RejectReason>),
}

impl Observed {
    pub(super) fn of(outcome: &proto::EventOutcome) -> Self {
        match &outcome.outcome {
            Some(Outcome::Accepted(accepted)) => Self::of_effects(&accepted.effects),
            Some(Outcome::Rejected(rejected)) => Self::Rejected(Some(rejected.reason())),
            None => Self::Rejected(Some(proto::RejectReason::Unspecified)),
        }
    }

    pub(super) fn of_effects(effects: &[proto::Effect]) -> Self {
        use proto::effect::Effect;
        effects
            .iter()
            .find_map(|effect| match effect.effect {
                Some(Effect::ClueSolved(_)) => Some(Self::Solved),
                Some(Effect::AnswerWrong(_)) => Some(Self::Wrong),
                _ => None,
            })
            .unwrap_or(Self::Accepted)
    }

    fn words(self) -> String {
        match self {
            Self::Solved => "solved".to_owned(),
            Self::Wrong => "wrong".to_owned(),
            Self::Accepted => "accepted without effect".to_owned(),
            Self::Rejected(Some(reason)) => {
                format!("rejected: {}", huntlog_json::reject_reason(reason))
            }
            Self::Rejected(None) => "rejected".to_owned(),
        }
    }
}

/// The agreements and disagreements so far. Outcomes are taken in the recording's order.
pub(super) struct Judge<'a> {
    recording: &'a Recording,
    solved: HashSet<(usize, usize)>,
    /// The number of guesses whose outcome matches the verdict.
    pub agreements: u64,
    /// The number of guesses whose outcome does not.
    pub disagreements: u64,
    /// The number of the other guesses, at clues that their teams had solved already.
    pub rejected_as_already_solved: u64,
    /// The first disagreements, each with `line`, `team`, `puzzle`, `guess`, `verdict`, `outcome`.
    pub first_disagreements: Vec<Value>,
}

impl<'a> Judge<'a> {
    pub(super) fn new(recording: &'a Recording) -> Self {
        Self {
            recording,
            solved: HashSet::new(),
            agreements: 0,
            disagreements: 0,
            rejected_as_already_solved: 0,
            first_disagreements: Vec::new(),
        }
    }

    /// Checks the outcomes of one batch. A rejected setup event ends the replay; a guess is
    /// only counted as an agreement or a disagreement.
    pub(super) fn compare_verdicts(
        &mut self,
        part: &Part,
        observed: impl Iterator<Item = Observed>,
    ) -> Result<(), Failure> {
        match part {
            Part::Setup => {
                for observed in observed {
                    if let Observed::Rejected(_) = observed {
                        let why = format!("the hunt could not be set up: {}", observed.words());
                        return Err(Failure::Refused(why));
                    }
                }
            }
            Part::Guesses(range) => {
                for (index, observed) in range.clone().zip(observed) {
                    self.judge(&self.recording.guesses[index], observed);
                }
            }
        }
        Ok(())
    }

    fn judge(&mut self, guess: &Guess, observed: Observed) {
        let key = (guess.team, guess.puzzle);
        let agrees = match observed {
            Observed::Solved => {
                self.solved.insert(key);
                guess.right
            }
            Observed::Wrong => !guess.right,
            Observed::Rejected(Some(proto::RejectReason::ClueSolved) | None)
                if self.solved.contains(&key) =>
            {
                let answers = &self.recording.puzzles[guess.puzzle].answers;
                if guess.right == answers.contains(&guess.text) {
                    self.rejected_as_already_solved += 1;
                    return;
                }
                false
            }
            Observed::Accepted | Observed::Rejected(_) => false,
        };
        if agrees {
            self.agreements += 1;
            return;
        }
        self.disagreements += 1;
        if self.first_disagreements.len() < TOLD {
            self.first_disagreements.push(json!({
                "line": guess.line,
                "team": self.recording.teams[guess.team].name,
                "puzzle": self.recording.puzzles[guess.puzzle].named.name,
                "guess": guess.text,
                "verdict": if guess.right { "Y" } else { "N" },
                "outcome": observed.words(),
            }));
        }
    }
}
