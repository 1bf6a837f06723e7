//! The changes of a definition that no events can bring about. One of them refuses the whole
//! amendment (I36).

use std::collections::BTreeSet;

use crate::HuntState::{Cancelled, Finished, Open, Running};
use crate::{Hunt, HuntDefinition, Timestamp};

/// Returns whether `definition` admits everybody whom `real` has admitted.
pub(super) fn admits_all(real: &Hunt, definition: &HuntDefinition) -> bool {
    let (old, new) = (real.rules.definition.max_players, definition.max_players);
    new == 0 || (1..=new).contains(&old) || real.player_count() <= new.into()
}

/// Returns those of the changed `keys` that keep `real` from becoming `target`, each with the reason.
pub(super) fn refusals(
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
