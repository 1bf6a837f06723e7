//! Outcomes, effects and committed events as JSON.

use huntlog_proto::v1 as proto;
use serde_json::{Value, json};

use crate::event::Event;
use crate::names::{hunt_state, reject_reason};
use crate::time::{format_time, format_time_if};

/// Converts an effect of an event to JSON.
pub fn effect(effect: &proto::Effect) -> Value {
    use proto::effect::Effect;
    match &effect.effect {
        Some(Effect::AnswerWrong(e)) => json!({"answer_wrong": {"clue": e.clue}}),
        Some(Effect::ClueSolved(e)) => {
            json!({"clue_solved": {"clue": e.clue, "rank": e.rank, "points": e.points}})
        }
        Some(Effect::ClueUnlocked(e)) => json!({"clue_unlocked": {"clue": e.clue}}),
        Some(Effect::TreasureWon(e)) => {
            json!({"treasure_won": {"treasure": e.treasure, "rank": e.rank, "points": e.points}})
        }
        Some(Effect::HuntWon(e)) => json!({"hunt_won": {"rank": e.rank}}),
        Some(Effect::HuntStateChanged(e)) => json!({"hunt_state_changed": {
            "from_state": hunt_state(e.from_state), "to_state": hunt_state(e.to_state)}}),
        Some(Effect::HintRevealed(e)) => {
            json!({"hint_revealed": {"clue": e.clue, "hint": e.hint, "cost": e.cost}})
        }
        Some(Effect::FurtherCluesUnlocked(e)) => {
            json!({"further_clues_unlocked": {"count": e.count}})
        }
        Some(Effect::DeductionCut(e)) => {
            json!({"deduction_cut": {"requested": e.requested, "applied": e.applied}})
        }
        Some(Effect::ClueLocked(e)) => json!({"clue_locked": {"clue": e.clue}}),
        Some(Effect::FurtherCluesLocked(e)) => json!({"further_clues_locked": {"count": e.count}}),
        Some(Effect::SolveRevoked(e)) => json!({"solve_revoked": {"clue": e.clue}}),
        Some(Effect::WinRevoked(_)) => json!({"win_revoked": {}}),
        None => json!({"unknown": {}}),
    }
}

/// Converts a committed event to JSON, as readers see it.
pub fn committed(event: &proto::CommittedEvent) -> Value {
    let origin = match event.origin() {
        proto::Origin::Client => "client",
        proto::Origin::Clock => "clock",
        proto::Origin::Unspecified => "unknown",
    };
    let mut document = json!({
        "partition": event.partition,
        "offset": event.offset,
        "revision": event.revision,
        "log_index": event.log_index,
        "committed_at": event.committed_at.as_ref().map(format_time),
        "origin": origin,
        "session": event.session,
        "sequence": event.sequence,
        "event": event.event.as_ref().map(Event::from),
        "effects": event.effects.iter().map(effect).collect::<Vec<_>>(),
    });
    if event.erased {
        document["erased"] = true.into();
    }
    document
}

/// Converts the outcome of an event to JSON.
pub fn outcome(outcome: Option<&proto::EventOutcome>) -> Value {
    use proto::event_outcome::Outcome;
    match outcome.and_then(|outcome| outcome.outcome.as_ref()) {
        Some(Outcome::Accepted(accepted)) => json!({"accepted": {
            "offset": accepted.offset,
            "revision": accepted.revision,
            "effects": accepted.effects.iter().map(effect).collect::<Vec<_>>(),
        }}),
        Some(Outcome::Rejected(rejected)) => {
            let mut fields = json!({"reason": reject_reason(rejected.reason())});
            if let Some(until) = format_time_if(rejected.until.as_ref()) {
                fields["until"] = until.into();
            }
            json!({"rejected": fields})
        }
        None => Value::Null,
    }
}
