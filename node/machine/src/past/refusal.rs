//! The reasons to refuse an amendment. One of them refuses all of it (I36).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Comparison, Form};
use crate::HuntState::{Cancelled, Finished, Open, Running};
use crate::hunt::has_bit;
use crate::limits::REFUSAL_PLAYERS_NAMED_MAX;
use crate::{Hunt, HuntDefinition, Timestamp};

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
            let why = "definition: the change does not fit the definition that the hunt had before a `definition_amended` by hand";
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
        let mut keys = BTreeSet::from_iter(present.changed_keys(wanted));
        let reverted = keys.intersection(&self.survey.corrected);
        let reverted = reverted.filter(|_| self.question.form == Form::File);
        let mut refusals = Vec::from_iter(reverted.map(|key| {
            let path = key.path(wanted);
            format!(
                "{path}: the file reverts an earlier correction; bring it up to date, or {OVERRULE}"
            )
        }));
        refusals.dedup();

        // No later amendment could restore the values that such a key has had over time.
        keys.append(&mut self.question.restated(&present));
        let pending = self.differences.pending.iter();
        let losers = pending.filter_map(|(id, it)| it.is_loss(&self.real).then_some(id));
        if let Some(key) = self.survey.timeline.find_overruling(&keys)
            && let Some(players) = named(losers)
        {
            let path = key.path(wanted);
            refusals.push(format!(
                "{path}: this replaces a change by hand for all earlier play, and takes results from {players}; if you mean that, {OVERRULE}"
            ));
        }
        refusals
    }
}

const OVERRULE: &str = "give --overrule (`overrule` in the API)";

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
        let is_granted = || (hunt.players.values()).any(|it| it.allowance(*index).extra > 0);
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
    let removed = steered_clues(real, target).map(|id| format!("clues[{id}] (removed)"));
    let added = steered_clues(target, real).map(|id| format!("clues[{id}] (added)"));
    let [steered_removed, steered_added]: [BTreeSet<_>; 2] = [removed.collect(), added.collect()];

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
            _ if steered_removed.contains(key) => {
                "no undo could restore its release or its grants; give it 0 points instead"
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
