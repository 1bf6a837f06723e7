//! The names of enum values in JSON.

use huntlog_proto::v1 as proto;

/// Returns a reason's name without its prefix, in lower case.
pub fn reject_reason(reason: proto::RejectReason) -> String {
    short_name(reason.as_str_name(), "REJECT_REASON_")
}

/// Returns the name of a kind of event, as a field of an event has it.
pub fn event_type(kind: proto::EventType) -> String {
    short_name(kind.as_str_name(), "EVENT_TYPE_")
}

/// Parses the name of a kind of event, such as `clue_attempted`.
pub fn parse_event_type(name: &str) -> Option<proto::EventType> {
    proto::EventType::from_str_name(&long_name(name, "EVENT_TYPE_"))
        .filter(|it| *it != proto::EventType::Unspecified)
}

/// Parses the name of a kind of effect, such as `clue_solved`.
pub fn parse_effect_type(name: &str) -> Option<proto::EffectType> {
    proto::EffectType::from_str_name(&long_name(name, "EFFECT_TYPE_"))
        .filter(|it| *it != proto::EffectType::Unspecified)
}

fn long_name(name: &str, prefix: &str) -> String {
    prefix.to_owned() + &name.to_ascii_uppercase().replace('-', "_")
}

/// Returns a state's name without its prefix, in lower case.
pub fn hunt_state(state: i32) -> String {
    let state = proto::HuntState::try_from(state).unwrap_or_default();
    short_name(state.as_str_name(), "HUNT_STATE_")
}

/// Returns the name of an enum's value without its prefix, in lower case.
pub fn short_name(name: &str, prefix: &str) -> String {
    name.trim_start_matches(prefix).to_ascii_lowercase()
}
