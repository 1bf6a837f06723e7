//! The reasons to refuse an amendment. One of them refuses all of it (I36).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Comparison, Form};
use crate::HuntState::{Cancelled, Finished, Open, Running};
use crate::definition::Key;
use crate::hunt::has_bit;
use crate::limits::REFUSAL_PLAYERS_NAMED_MAX;
use crate::{Hunt, HuntDefinition, Timestamp};

const OVERRULE: &str = "if you mean that, give --overrule (`overrule` in the API)";

/// Returns whether `definition` admits everybody whom `real` has admitted.
pub(super) fn admits_all(real: &Hunt, definition: &HuntDefinition) -> bool {
    let (old, new) = (real.rules.definition.max_players, definition.max_players);
    new == 0 || (1..=new).contains(&old) || real.player_count() <= new.into()
}

impl Comparison {
    /// Returns the refusals of an amendment that has not begun, each as a key and its reason. `paths` are
    /// those of the changed keys.
    pub(super) fn refusals(&self, paths: &[String]) -> Vec<String> {
        let (real, wanted) = (&self.real, &self.question.definition);
        let mut refusals = impossible(real, self.target.hunt(), wanted, paths, self.end().time_ms);
        if self.has_clash() {
            let why = "definition: the change does not fit the definition that the hunt had before a `definition_amended` by hand; make it by hand too, and correct single players";
            refusals.push(why.to_owned());
        }
        let differences = &self.differences;
        let unexplained = differences.unexplained.iter();
        let altered = unexplained.filter(|id| differences.pending.contains_key(*id));
        refusals.extend(named(altered).map(|players| {
            format!("players: the definition does not explain the results of {players}; repair them first, by an amendment without a change")
        }));
        if !self.question.overrules {
            refusals.extend(self.overruled_corrections());
        }
        refusals
    }

    fn overruled_corrections(&self) -> Vec<String> {
        let (present, wanted) = (self.real.definition(), &self.question.definition);
        let (survey, mut refusals) = (&self.survey, Vec::new());
        let mut keys = BTreeSet::from_iter(present.changed_keys(wanted));
        keys.append(&mut self.question.restated(&present));
        let pending = self.differences.pending.iter();
        let losers = named(pending.filter_map(|(id, it)| it.is_loss(&self.real).then_some(id)));
        let loss = losers.as_ref().map_or(String::new(), |players| {
            format!(", and the change takes results from {players}")
        });

        for clue in steered_clues(&self.real, self.target.hunt()) {
            refusals.push(format!(
                "clues[{clue}] (removed): it has a release or grants, which no undo could restore; {OVERRULE}"
            ));
        }
        for key in &keys {
            // Only the hashes of earlier answers are known, so they cannot be hashed in another way.
            let is_rehashed = key.clue_of_answer().is_some_and(|clue| {
                let was_corrected = survey.with_corrected_answers.contains(clue);
                let is_other =
                    |key| was_corrected && keys.contains(key) || survey.timeline.is_by_hand(key);
                Key::of_hashing(clue).iter().any(is_other)
            });
            let why = if is_rehashed {
                "they cannot be compared with the clue's earlier answers, which were matched in another way"
            } else if self.question.form == Form::File && survey.corrected.contains(key) {
                "the file reverts an earlier correction"
            } else if survey.timeline.is_by_hand(key) && losers.is_some() {
                // No later amendment might restore the values that the key has had over time.
                "its change by hand would no longer count"
            } else {
                continue;
            };
            let path = key.path(wanted);
            refusals.push(format!("{path}: {why}{loss}; {OVERRULE}"));
        }
        refusals.dedup();
        refusals
    }
}

/// Counts `players`, and names the first few. Returns `None` if there are none.
pub(super) fn named<'p>(mut players: impl Iterator<Item = &'p Arc<str>>) -> Option<String> {
    let first = Vec::from_iter(players.by_ref().take(REFUSAL_PLAYERS_NAMED_MAX));
    Some(match players.count() {
        _ if first.is_empty() => return None,
        0 => format!("{first:?}"),
        more => format!("{first:?} and {more} more"),
    })
}

/// Returns the clues of `hunt` that `other` lacks, and that have a release or a grant. A removal loses
/// those, and no correction gives them back.
fn steered_clues<'h>(hunt: &'h Hunt, other: &Hunt) -> impl Iterator<Item = &'h String> {
    let clues = hunt.rules.definition.clues.iter().enumerate();
    let steered = clues.filter(|(index, clue)| {
        let is_granted = || (hunt.game.players.values()).any(|it| it.allowance(*index).extra > 0);
        !other.has_clue(&clue.id) && (has_bit(&hunt.schedule.released, *index) || is_granted())
    });
    steered.map(|(_, clue)| &clue.id)
}

/// Returns those of the changed `keys` that keep `real` from becoming `target`, each with the reason.
fn impossible(
    real: &Hunt,
    target: &Hunt,
    definition: &HuntDefinition,
    keys: &[String],
    time_ms: u64,
) -> Vec<String> {
    let (has_started, would_have_started) = (real.state > Open, target.state > Open);
    // The clock starts and finishes a hunt whose new times have passed.
    let is_state_reached = real.state == target.state
        || matches!(target.state, Running | Finished) && real.state < target.state;
    let is_end_too_late =
        real.state == Finished && would_have_started && keys.iter().any(|it| it == "ends_at");
    let [frozen, would_be_frozen] = [real, target].map(|it| it.frozen().map(|it| it.end_offset));
    let has_passed = |time: Timestamp| time.due_ms() <= time_ms;
    let starts_later = (target.rules.definition.starts_at).is_some_and(|it| !has_passed(it));
    let would_freeze_late =
        real.state < Finished && target.rules.definition.freeze_at.is_some_and(has_passed);
    let solved = real.clue_stats().filter(|it| has_started && it.solves > 0);
    let solved_keys = BTreeSet::from_iter(solved.map(|it| format!("clues[{}] (removed)", it.clue)));
    let won = real.treasure_stats(0).filter(|it| it.winner_count > 0);
    let won_keys =
        BTreeSet::from_iter(won.map(|it| format!("treasures[{}] (removed)", it.treasure)));
    let added = steered_clues(target, real).map(|id| format!("clues[{id}] (added)"));
    let steered_added = BTreeSet::from_iter(added);

    let reason = |key: &str| {
        Some(match key {
            _ if real.state == Cancelled => "the hunt is cancelled",
            "max_players" if has_started && !admits_all(real, definition) => {
                "the hunt has started, and has more players than that"
            }
            "starts_at" if has_started && (!would_have_started || starts_later) => {
                "the hunt has started already"
            }
            // An id that is mistyped in the file would otherwise revoke every solve.
            _ if solved_keys.contains(key) => "players have solved it; give it 0 points instead",
            _ if has_started && won_keys.contains(key) => {
                "players have won it; give it 0 points instead"
            }
            _ if steered_added.contains(key) => {
                "its removal has lost a release or grants; add it under another id"
            }
            "ends_at" if !is_state_reached && is_end_too_late => {
                "the hunt is finished; give an end that has passed, or reopen the hunt"
            }
            "starts_at" if !is_state_reached && !is_end_too_late => {
                "the hunt was paused or finished before that time"
            }
            "freeze_at" if frozen.is_some() && frozen != would_be_frozen => {
                "the scoreboard is frozen already; thaw it first"
            }
            "freeze_at" if frozen.is_none() && (would_be_frozen.is_some() || would_freeze_late) => {
                "that time has passed, and the public has seen the later standings"
            }
            _ => return None,
        })
    };
    let refusal = |key: &String| Some(format!("{key}: {}", reason(key)?));
    keys.iter().filter_map(refusal).collect()
}
