//! An event as JSON.

use std::collections::BTreeMap;

use huntlog_proto::v1::{self as proto, event::Kind};
use huntlog_util::time::format_time_if;
use schemars::transform::RecursiveTransform;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::error::FieldError;
use crate::field::time;
use crate::payload;

/// Defines [`Event`] with one field for each kind, whose type is the one of that name in
/// [`payload`], and the conversions from and to protobuf.
macro_rules! kinds {
    ($($field:ident: $kind:ident,)*) => {
        /// The JSON form of an event. Exactly one of the kinds is set.
        #[derive(Debug, Default, Serialize, Deserialize, schemars::JsonSchema)]
        #[serde(deny_unknown_fields, default)]
        pub struct Event {
            hunt: String,
            #[serde(skip_serializing_if = "String::is_empty")]
            player: String,
            #[serde(skip_serializing_if = "Option::is_none")]
            occurred_at: Option<String>,
            /// The application's own notes, such as a W3C `traceparent`.
            #[serde(skip_serializing_if = "BTreeMap::is_empty")]
            metadata: BTreeMap<String, String>,
            $(#[serde(skip_serializing_if = "Option::is_none")]
            $field: Option<payload::$kind>,)*
        }

        /// Returns the name of the field that holds the event's kind, such as `clue_attempted`.
        pub fn kind_name(event: &proto::Event) -> &'static str {
            match &event.kind {
                $(Some(Kind::$kind(_)) => stringify!($field),)*
                None => "unknown",
            }
        }

        impl TryFrom<Event> for proto::Event {
            type Error = FieldError;

            fn try_from(document: Event) -> Result<Self, FieldError> {
                let mut kinds = Vec::new();
                $(if let Some(it) = document.$field {
                    kinds.push(Kind::$kind(it.try_into()?));
                })*
                Ok(Self {
                    kind: Some(exactly_one(kinds)?),
                    hunt: document.hunt,
                    player: document.player,
                    occurred_at: time("occurred_at", document.occurred_at)?,
                    metadata: document.metadata,
                })
            }
        }

        impl From<&proto::Event> for Event {
            fn from(event: &proto::Event) -> Self {
                let mut document = Self {
                    hunt: event.hunt.clone(),
                    player: event.player.clone(),
                    occurred_at: format_time_if(event.occurred_at.as_ref()),
                    metadata: event.metadata.clone(),
                    ..Self::default()
                };
                match event.kind.clone() {
                    $(Some(Kind::$kind(it)) => document.$field = Some(it.into()),)*
                    None => {}
                }
                document
            }
        }
    };
}

kinds! {
    hunt_created: HuntCreated,
    hunt_opened: HuntOpened,
    hunt_started: HuntStarted,
    hunt_paused: HuntPaused,
    hunt_resumed: HuntResumed,
    hunt_finished: HuntFinished,
    hunt_cancelled: HuntCancelled,
    player_registered: PlayerRegistered,
    player_withdrawn: PlayerWithdrawn,
    player_disqualified: PlayerDisqualified,
    clue_attempted: ClueAttempted,
    treasure_claimed: TreasureClaimed,
    hint_taken: HintTaken,
    custom: Custom,
    announced: Announced,
    answers_changed: AnswersChanged,
    clue_changed: ClueChanged,
    clue_credited: ClueCredited,
    clue_revoked: ClueRevoked,
    points_adjusted: PointsAdjusted,
    attempts_granted: AttemptsGranted,
    player_visibility_changed: PlayerVisibilityChanged,
    scoreboard_frozen: ScoreboardFrozen,
    scoreboard_thawed: ScoreboardThawed,
    clue_released: ClueReleased,
    player_reinstated: PlayerReinstated,
    progress_corrected: ProgressCorrected,
    treasure_corrected: TreasureCorrected,
    hunt_rescheduled: HuntRescheduled,
    definition_replaced: DefinitionReplaced,
    definition_amended: DefinitionAmended,
    player_renamed: PlayerRenamed,
    hunt_reopened: HuntReopened,
    player_erased: PlayerErased,
    hunt_deleted: HuntDeleted,
    player_reassessed: PlayerReassessed,
    amendment_begun: AmendmentBegun,
    amendment_ended: AmendmentEnded,
}

/// Returns the JSON Schemas of [`Event`] and its parts by name, for `/components/schemas` of an
/// OpenAPI document.
pub fn event_schemas() -> serde_json::Map<String, serde_json::Value> {
    let mut settings = schemars::generate::SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    // Generators make a field with a default required.
    let without_defaults = RecursiveTransform(|schema: &mut schemars::Schema| {
        schema.remove("default");
    });
    let mut generator = settings.with_transform(without_defaults).into_generator();
    generator.subschema_for::<Event>();
    let mut schemas = generator.take_definitions(true);
    // The parser checks these rules after serde, so they are not derived. A `oneOf` could also demand
    // exactly one kind, but generators turn it into types that no event satisfies.
    schemas["Event"]["required"] = json!(["hunt"]);
    schemas["Event"]["properties"]["hunt"] = json!({"type": "string", "minLength": 1});
    schemas
}

fn exactly_one(mut kinds: Vec<Kind>) -> Result<Kind, FieldError> {
    let count = kinds.len();
    kinds.pop().filter(|_| count == 1).ok_or_else(|| {
        let needed = r#"an event needs exactly one kind, such as "clue_attempted""#;
        FieldError::new("", format!("{needed}; this one has {count}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_events_are_refused_with_the_reason() {
        let fault = |text: &str| {
            let document = serde_json::from_str::<Event>(text).map_err(|e| e.to_string())?;
            proto::Event::try_from(document).map_err(|e| e.to_string())
        };
        for (text, words) in [
            (r#"{"hunt":"h"}"#, "this one has 0"),
            (
                r#"{"hunt":"h","hunt_opened":{},"hunt_started":{}}"#,
                "this one has 2",
            ),
            (
                r#"{"hunt":"h","clue_atempted":{}}"#,
                "unknown field `clue_atempted`",
            ),
            (r#"{"hunt":"h","custom":{"hex":"0"}}"#, "custom.hex"),
            (
                r#"{"hunt":"h","occurred_at":"noon","hunt_opened":{}}"#,
                "occurred_at: \"noon\"",
            ),
        ] {
            let error = fault(text).expect_err(text);
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
