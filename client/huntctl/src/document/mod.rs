//! Text formats of events and definitions: the JSON that is read and printed, and the
//! TOML or JSON of a hunt's definition. Field names are those of the .proto files.

mod definition;
mod definition_file;
mod event;
mod ruling;
mod source;

use huntlog_client::proto;
use huntlog_client::proto::event::Kind;
use serde_json::{Value, json};

use crate::time::{format_time, format_time_if, parse_signed_duration, parse_time};
pub(crate) use definition::Definition;
pub(crate) use definition_file::DefinitionFile;
pub(crate) use event::Event;
pub(crate) use source::parse_events;

/// A part of a document that cannot be converted to a message.
#[derive(Debug)]
pub struct DocumentError {
    /// The field, such as `clues[3].points`; empty for the whole document.
    path: String,
    message: String,
}

impl DocumentError {
    fn new(path: &str, message: impl ToString) -> Self {
        Self {
            path: path.to_owned(),
            message: message.to_string(),
        }
    }

    /// Puts the field that holds this one in front of the path.
    fn within(self, outer: &str) -> Self {
        Self::new(&format!("{outer}.{}", self.path), self.message)
    }
}

impl std::fmt::Display for DocumentError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let colon = if self.path.is_empty() { "" } else { ": " };
        write!(f, "{}{colon}{}", self.path, self.message)
    }
}

fn time(
    field: &str,
    text: Option<String>,
) -> Result<Option<prost_types::Timestamp>, DocumentError> {
    text.map(|text| parse_time(&text).map_err(|error| DocumentError::new(field, error)))
        .transpose()
}

fn duration(
    field: &str,
    text: Option<String>,
) -> Result<Option<prost_types::Duration>, DocumentError> {
    let parse = |text: String| {
        let duration = std::time::Duration::try_from(parse_signed_duration(&text)?).ok();
        let duration = duration.and_then(|it| it.try_into().ok());
        duration.ok_or_else(|| format!("{text:?} is negative"))
    };
    (text.map(parse).transpose()).map_err(|message| DocumentError::new(field, message))
}

fn format_duration(duration: Option<prost_types::Duration>) -> Option<String> {
    duration.map(|it| format!("{:#}", jiff::SignedDuration::new(it.seconds, it.nanos)))
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn bytes(field: &str, text: &str) -> Result<Vec<u8>, DocumentError> {
    hex::decode(text).map_err(|error| DocumentError::new(field, error))
}

/// Returns the field name of the event's kind.
pub(crate) fn kind_name(event: &proto::Event) -> &'static str {
    match &event.kind {
        Some(Kind::HuntCreated(_)) => "hunt_created",
        Some(Kind::HuntOpened(_)) => "hunt_opened",
        Some(Kind::HuntStarted(_)) => "hunt_started",
        Some(Kind::HuntPaused(_)) => "hunt_paused",
        Some(Kind::HuntResumed(_)) => "hunt_resumed",
        Some(Kind::HuntFinished(_)) => "hunt_finished",
        Some(Kind::HuntCancelled(_)) => "hunt_cancelled",
        Some(Kind::PlayerRegistered(_)) => "player_registered",
        Some(Kind::PlayerWithdrawn(_)) => "player_withdrawn",
        Some(Kind::PlayerDisqualified(_)) => "player_disqualified",
        Some(Kind::ClueAttempted(_)) => "clue_attempted",
        Some(Kind::TreasureClaimed(_)) => "treasure_claimed",
        Some(Kind::HintTaken(_)) => "hint_taken",
        Some(Kind::Custom(_)) => "custom",
        Some(Kind::Announced(_)) => "announced",
        Some(Kind::AnswersChanged(_)) => "answers_changed",
        Some(Kind::ClueChanged(_)) => "clue_changed",
        Some(Kind::ClueCredited(_)) => "clue_credited",
        Some(Kind::ClueRevoked(_)) => "clue_revoked",
        Some(Kind::PointsAdjusted(_)) => "points_adjusted",
        Some(Kind::AttemptsGranted(_)) => "attempts_granted",
        Some(Kind::PlayerVisibilityChanged(_)) => "player_visibility_changed",
        Some(Kind::ScoreboardFrozen(_)) => "scoreboard_frozen",
        Some(Kind::ScoreboardThawed(_)) => "scoreboard_thawed",
        Some(Kind::ClueReleased(_)) => "clue_released",
        Some(Kind::PlayerReinstated(_)) => "player_reinstated",
        Some(Kind::ProgressCorrected(_)) => "progress_corrected",
        Some(Kind::TreasureCorrected(_)) => "treasure_corrected",
        Some(Kind::HuntRescheduled(_)) => "hunt_rescheduled",
        Some(Kind::DefinitionReplaced(_)) => "definition_replaced",
        None => "unknown",
    }
}

/// Converts an effect of an event to JSON.
pub(crate) fn effect(effect: &proto::Effect) -> Value {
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
        None => json!({"unknown": {}}),
    }
}

/// Converts a committed event to JSON, as readers see it.
pub(crate) fn committed(event: &proto::CommittedEvent) -> Value {
    let origin = match event.origin() {
        proto::Origin::Client => "client",
        proto::Origin::Clock => "clock",
        proto::Origin::Unspecified => "unknown",
    };
    json!({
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
    })
}

/// Converts the outcome of an event to JSON.
pub(crate) fn outcome(outcome: Option<&proto::EventOutcome>) -> Value {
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

/// Returns a reason's name without its prefix, in lower case.
pub(crate) fn reject_reason(reason: proto::RejectReason) -> String {
    short_name(reason.as_str_name(), "REJECT_REASON_")
}

/// Returns the name of a kind of event, as a field of an event has it.
pub(crate) fn event_type(kind: proto::EventType) -> String {
    short_name(kind.as_str_name(), "EVENT_TYPE_")
}

/// Returns a state's name without its prefix, in lower case.
pub(crate) fn hunt_state(state: i32) -> String {
    let state = proto::HuntState::try_from(state).unwrap_or_default();
    short_name(state.as_str_name(), "HUNT_STATE_")
}

/// Returns the name of an enum's value without its prefix, in lower case.
pub(crate) fn short_name(name: &str, prefix: &str) -> String {
    name.trim_start_matches(prefix).to_ascii_lowercase()
}
