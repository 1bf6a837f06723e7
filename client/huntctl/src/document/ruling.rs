//! The organisers' rulings as JSON.

use huntlog_client::proto::{self, event::Kind};
use serde::{Deserialize, Serialize};

use super::{DocumentError, bytes, is_default, time};
use crate::time::format_time_if;

/// Defines documents whose fields are those of the message of the same name. A field after the
/// braces is a time.
macro_rules! mirrors {
    ($($name:ident { $($field:ident: $type:ty),* } $($time:ident)?;)*) => {$(
        #[derive(Debug, Default, Serialize, Deserialize)]
        #[serde(deny_unknown_fields, default)]
        pub(super) struct $name {
            $(#[serde(skip_serializing_if = "is_default")]
            $field: $type,)*
            $(#[serde(skip_serializing_if = "is_default")]
            $time: Option<String>,)?
        }

        impl TryFrom<$name> for Kind {
            type Error = DocumentError;

            fn try_from($name { $($field,)* $($time)? }: $name) -> Result<Self, DocumentError> {
                $(let $time = time(stringify!($time), $time)?;)?
                Ok(Self::$name(proto::$name { $($field,)* $($time)? }))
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

mirrors! {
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
}

#[derive(Debug, Default, Serialize, Deserialize)]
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

impl TryFrom<AnswersChanged> for Kind {
    type Error = DocumentError;

    fn try_from(document: AnswersChanged) -> Result<Self, DocumentError> {
        let hashes = |field, hashes: &[String]| -> Result<_, DocumentError> {
            hashes
                .iter()
                .map(|hash| Ok(bytes(field, hash)?.into()))
                .collect()
        };
        Ok(Self::AnswersChanged(proto::AnswersChanged {
            add_hashes: hashes("add_hashes", &document.add_hashes)?,
            remove_hashes: hashes("remove_hashes", &document.remove_hashes)?,
            clue: document.clue,
            add: document.add,
            remove: document.remove,
            of_amendment: document.of_amendment,
        }))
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
