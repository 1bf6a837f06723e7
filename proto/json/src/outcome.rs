//! Outcomes, effects and committed events as JSON.

use huntlog_proto::v1 as proto;
use huntlog_util::time::{Time, format_time_if};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::event::Event;
use crate::names::{hunt_state, reject_reason};
use crate::shape::{Array, object};

/// Converts an effect of an event to JSON.
pub fn effect(effect: &proto::Effect) -> Value {
    json!(EffectShape(effect))
}

struct EffectShape<'a>(&'a proto::Effect);

impl Serialize for EffectShape<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use proto::effect::Effect;
        macro_rules! tagged {
            ($kind:ident $fields:tt) => {
                object! { $kind: object! $fields }.serialize(serializer)
            };
        }
        let Some(effect) = &self.0.effect else {
            return tagged! { unknown {} };
        };
        match effect {
            Effect::AnswerWrong(e) => tagged! { answer_wrong { clue: &e.clue } },
            Effect::ClueSolved(e) => {
                tagged! { clue_solved { clue: &e.clue, points: e.points, rank: e.rank } }
            }
            Effect::ClueUnlocked(e) => tagged! { clue_unlocked { clue: &e.clue } },
            Effect::TreasureWon(e) => {
                tagged! { treasure_won { points: e.points, rank: e.rank, treasure: &e.treasure } }
            }
            Effect::HuntWon(e) => tagged! { hunt_won { rank: e.rank } },
            Effect::HuntStateChanged(e) => tagged! { hunt_state_changed {
                from_state: hunt_state(e.from_state), to_state: hunt_state(e.to_state)
            } },
            Effect::HintRevealed(e) => {
                tagged! { hint_revealed { clue: &e.clue, cost: e.cost, hint: &e.hint } }
            }
            Effect::FurtherCluesUnlocked(e) => {
                tagged! { further_clues_unlocked { count: e.count } }
            }
            Effect::DeductionCut(e) => {
                tagged! { deduction_cut { applied: e.applied, requested: e.requested } }
            }
            Effect::ClueLocked(e) => tagged! { clue_locked { clue: &e.clue } },
            Effect::FurtherCluesLocked(e) => tagged! { further_clues_locked { count: e.count } },
            Effect::SolveRevoked(e) => tagged! { solve_revoked { clue: &e.clue } },
            Effect::WinRevoked(_) => tagged! { win_revoked {} },
            Effect::TreasureRevoked(e) => tagged! { treasure_revoked { treasure: &e.treasure } },
        }
    }
}

/// Converts a committed event to JSON, as readers see it.
pub fn committed(event: &proto::CommittedEvent) -> Value {
    json!(committed_shape(event, false))
}

/// Returns a committed event as the HTTP API sends it, with flags that say what is missing from it.
pub fn event_response(event: &proto::CommittedEvent) -> impl Serialize {
    committed_shape(event, true)
}

/// Returns a page of events as the HTTP API sends it. `next` is the cursor of the next page.
pub fn events_response(page: &[proto::CommittedEvent], next: &str, at_end: bool) -> impl Serialize {
    object! { at_end: at_end, events: Array(page.iter().map(event_response)), next: next }
}

fn committed_shape(event: &proto::CommittedEvent, with_flags: bool) -> impl Serialize {
    let origin = match event.origin() {
        proto::Origin::Client => "client",
        proto::Origin::Clock => "clock",
        proto::Origin::Unspecified => "unknown",
    };
    object! {
        committed_at: event.committed_at.map(Time),
        effects: Array(event.effects.iter().map(EffectShape)),
        erased if (event.erased): true,
        // A value sorts the keys. The order of `Event`'s own fields is released too.
        event: json!(event.event.as_ref().map(Event::from)),
        log_index: event.log_index,
        offset: event.offset,
        origin: origin,
        partition: event.partition,
        redacted if (with_flags && event.redacted): true,
        revision: event.revision,
        sequence: event.sequence,
        session: &event.session,
        texts_cut if (with_flags && event.texts_cut): true,
    }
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
