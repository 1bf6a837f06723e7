//! The fields of each kind of event, as JSON.

use huntlog_proto::v1 as proto;
use huntlog_util::time::format_time_if;
use serde::{Deserialize, Serialize};

use crate::definition::Definition;
use crate::error::FieldError;
use crate::field::{bytes, duration, format_duration, is_default, mirror, time};

// Fields without an attribute are required, and always printed.
mirror! {
    HuntOpened {};
    HuntStarted {};
    HuntPaused {};
    HuntResumed {};
    HuntFinished {};
    HuntCancelled { #[serde(default)] reason: String };
    PlayerWithdrawn {};
    PlayerRenamed { display_name: String };
    PlayerDisqualified { #[serde(default)] reason: String };
    ClueAttempted { clue: String, answer: String };
    TreasureClaimed { treasure: String };
    HintTaken { clue: String, hint: String };
    Announced { #[serde(default, skip_serializing_if = "is_default")] clue: String, text: String };
}

/// Defines payloads that have the fields of the message of the same name. Every field is optional,
/// and is printed only if it is set. A field after the braces is a time.
macro_rules! rulings {
    ($($name:ident { $($field:ident: $type:ty),* } $($time:ident)?;)*) => {$(
        #[derive(Debug, Default, Serialize, Deserialize, schemars::JsonSchema)]
        #[serde(deny_unknown_fields, default)]
        pub(super) struct $name {
            $(#[serde(skip_serializing_if = "is_default")]
            $field: $type,)*
            $(#[serde(skip_serializing_if = "is_default")]
            $time: Option<String>,)?
        }

        impl TryFrom<$name> for proto::$name {
            type Error = FieldError;

            fn try_from($name { $($field,)* $($time)? }: $name) -> Result<Self, FieldError> {
                $(let $time = time(stringify!($time), $time)?;)?
                Ok(Self { $($field,)* $($time)? })
            }
        }

        impl From<proto::$name> for $name {
            fn from(proto::$name { $($field,)* $($time)? }: proto::$name) -> Self {
                $(let $time = format_time_if($time.as_ref());)?
                Self { $($field,)* $($time)? }
            }
        }
    )*};
}

rulings! {
    ClueChanged { clue: String, points: Option<u32>, max_attempts: Option<u32>, of_amendment: bool };
    ClueCredited {
        clue: String, attempt_offset: Option<u64>, rejected_position: u32, without_points: bool,
        reason: String, of_amendment: bool
    } solved_at;
    ClueRevoked { clue: String, reason: String, of_amendment: bool };
    PointsAdjusted { delta: i64, reason: String, of_amendment: bool };
    AttemptsGranted { clue: String, extra: u32 };
    PlayerVisibilityChanged { hidden: bool };
    ScoreboardFrozen {};
    ScoreboardThawed {};
    PlayerErased {};
    HuntDeleted {};
    AmendmentEnded {};
    PlayerReassessed { clues: Vec<String>, win: bool };
    ClueReleased { clue: String };
    PlayerReinstated { reason: String };
    ProgressCorrected {
        clue: String, attempts: u32, hints: Vec<String>, solve_points: u32, reason: String,
        of_amendment: bool
    } locked_until;
    TreasureCorrected {
        treasure: String, won: bool, place: u32, claim_offset: u64, rejected_position: u32,
        reason: String, of_amendment: bool
    };
    HuntRescheduled { reason: String, of_amendment: bool } ends_at;
    HuntReopened { reason: String } ends_at;
}

#[derive(Debug, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct AnswersChanged {
    clue: String,
    #[serde(skip_serializing_if = "is_default")]
    add: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    remove: Vec<String>,
    /// The hashes, in hexadecimal.
    #[serde(skip_serializing_if = "is_default")]
    add_hashes: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    remove_hashes: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    of_amendment: bool,
}

impl TryFrom<AnswersChanged> for proto::AnswersChanged {
    type Error = FieldError;

    fn try_from(document: AnswersChanged) -> Result<Self, FieldError> {
        let hashes = |field, hashes: &[String]| -> Result<_, FieldError> {
            hashes
                .iter()
                .map(|hash| Ok(bytes(field, hash)?.into()))
                .collect()
        };
        Ok(Self {
            add_hashes: hashes("add_hashes", &document.add_hashes)?,
            remove_hashes: hashes("remove_hashes", &document.remove_hashes)?,
            clue: document.clue,
            add: document.add,
            remove: document.remove,
            of_amendment: document.of_amendment,
        })
    }
}

impl From<proto::AnswersChanged> for AnswersChanged {
    fn from(changed: proto::AnswersChanged) -> Self {
        Self {
            add_hashes: changed.add_hashes.iter().map(hex::encode).collect(),
            remove_hashes: changed.remove_hashes.iter().map(hex::encode).collect(),
            clue: changed.clue,
            add: changed.add,
            remove: changed.remove,
            of_amendment: changed.of_amendment,
        }
    }
}

/// Defines payloads that hold a definition. The path is that of the definition within the event.
macro_rules! definitions {
    ($($name:ident at $path:literal $(with $text:ident, $time:ident)?;)*) => {$(
        #[derive(Debug, Serialize, Deserialize, schemars::JsonSchema)]
        #[serde(deny_unknown_fields)]
        pub(super) struct $name {
            definition: Definition,
            $(#[serde(default, skip_serializing_if = "is_default")]
            $text: String,
            #[serde(default, skip_serializing_if = "is_default")]
            $time: Option<String>,)?
        }

        impl TryFrom<$name> for proto::$name {
            type Error = FieldError;

            fn try_from(document: $name) -> Result<Self, FieldError> {
                let definition = proto::HuntDefinition::try_from(document.definition);
                Ok(Self {
                    definition: Some(definition.map_err(|it| it.within($path))?),
                    $($text: document.$text, $time: time(stringify!($time), document.$time)?)?
                })
            }
        }

        impl From<proto::$name> for $name {
            fn from(message: proto::$name) -> Self {
                Self {
                    definition: (&message.definition.unwrap_or_default()).into(),
                    $($text: message.$text, $time: format_time_if(message.$time.as_ref()))?
                }
            }
        }
    )*};
}

definitions! {
    HuntCreated at "hunt_created.definition";
    DefinitionReplaced at "definition_replaced.definition";
    DefinitionAmended at "definition_amended.definition" with reason, started_at;
}

#[derive(Debug, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AmendmentBegun {
    definition: Definition,
    #[serde(default, skip_serializing_if = "is_default")]
    of_file: bool,
}

impl TryFrom<AmendmentBegun> for proto::AmendmentBegun {
    type Error = FieldError;

    fn try_from(document: AmendmentBegun) -> Result<Self, FieldError> {
        let definition = proto::HuntDefinition::try_from(document.definition);
        Ok(Self {
            definition: Some(definition.map_err(|it| it.within("amendment_begun.definition"))?),
            of_file: document.of_file,
        })
    }
}

impl From<proto::AmendmentBegun> for AmendmentBegun {
    fn from(message: proto::AmendmentBegun) -> Self {
        Self {
            definition: (&message.definition.unwrap_or_default()).into(),
            of_file: message.of_file,
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct PlayerRegistered {
    display_name: String,
    #[serde(skip_serializing_if = "is_default")]
    hidden: bool,
    #[serde(skip_serializing_if = "is_default")]
    early_by: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    visible: bool,
}

impl TryFrom<PlayerRegistered> for proto::PlayerRegistered {
    type Error = FieldError;

    fn try_from(document: PlayerRegistered) -> Result<Self, FieldError> {
        Ok(Self {
            display_name: document.display_name,
            hidden: document.hidden,
            early_by: duration("early_by", document.early_by)?,
            visible: document.visible,
        })
    }
}

impl From<proto::PlayerRegistered> for PlayerRegistered {
    fn from(registered: proto::PlayerRegistered) -> Self {
        Self {
            display_name: registered.display_name,
            hidden: registered.hidden,
            early_by: format_duration(registered.early_by),
            visible: registered.visible,
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Custom {
    r#type: String,
    /// The payload, where it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    /// The payload in hexadecimal, where it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    hex: Option<String>,
}

impl TryFrom<Custom> for proto::Custom {
    type Error = FieldError;

    fn try_from(document: Custom) -> Result<Self, FieldError> {
        let payload = match (document.text, document.hex) {
            (Some(_), Some(_)) => {
                let message = r#"give the payload as "text" or as "hex", not both"#;
                return Err(FieldError::new("custom", message));
            }
            (Some(text), None) => text.into_bytes(),
            (None, Some(hex)) => bytes("custom.hex", &hex)?,
            (None, None) => Vec::new(),
        };
        Ok(Self {
            r#type: document.r#type,
            payload: payload.into(),
        })
    }
}

impl From<proto::Custom> for Custom {
    fn from(custom: proto::Custom) -> Self {
        let text = String::from_utf8(custom.payload.to_vec()).ok();
        Self {
            r#type: custom.r#type,
            hex: text.is_none().then(|| hex::encode(&custom.payload)),
            text,
        }
    }
}
