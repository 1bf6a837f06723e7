//! The organisers' rulings as JSON.

use huntlog_client::proto::{self, event::Kind};
use serde::{Deserialize, Serialize};

use super::{DocumentError, bytes, is_default, time};
use crate::time::format_time_if;

/// Defines documents whose fields are those of the message of the same name.
macro_rules! mirrors {
    ($($name:ident { $($field:ident: $type:ty),* })*) => {$(
        #[derive(Debug, Default, Serialize, Deserialize)]
        #[serde(deny_unknown_fields, default)]
        pub(super) struct $name {$(
            #[serde(skip_serializing_if = "is_default")]
            $field: $type,
        )*}

        impl From<$name> for Kind {
            fn from($name { $($field),* }: $name) -> Self {
                Self::$name(proto::$name { $($field),* })
            }
        }

        impl From<proto::$name> for $name {
            fn from(proto::$name { $($field),* }: proto::$name) -> Self {
                Self { $($field),* }
            }
        }
    )*};
}

mirrors! {
    ClueChanged { clue: String, points: Option<u32>, max_attempts: Option<u32>, of_amendment: bool }
    ClueRevoked { clue: String, reason: String, of_amendment: bool }
    PointsAdjusted { delta: i64, reason: String, of_amendment: bool }
    AttemptsGranted { clue: String, extra: u32 }
    PlayerVisibilityChanged { hidden: bool }
    ScoreboardFrozen {}
    ScoreboardThawed {}
    ClueReleased { clue: String }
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

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ClueCredited {
    clue: String,
    #[serde(skip_serializing_if = "is_default")]
    attempt_offset: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    rejected_position: u32,
    #[serde(skip_serializing_if = "is_default")]
    solved_at: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    without_points: bool,
    #[serde(skip_serializing_if = "is_default")]
    reason: String,
    #[serde(skip_serializing_if = "is_default")]
    of_amendment: bool,
}

impl TryFrom<ClueCredited> for Kind {
    type Error = DocumentError;

    fn try_from(document: ClueCredited) -> Result<Self, DocumentError> {
        let ClueCredited {
            clue,
            attempt_offset,
            rejected_position,
            solved_at,
            without_points,
            reason,
            of_amendment,
        } = document;
        let solved_at = time("solved_at", solved_at)?;
        Ok(Self::ClueCredited(proto::ClueCredited {
            clue,
            attempt_offset,
            rejected_position,
            solved_at,
            without_points,
            reason,
            of_amendment,
        }))
    }
}

impl From<proto::ClueCredited> for ClueCredited {
    fn from(credited: proto::ClueCredited) -> Self {
        let proto::ClueCredited {
            clue,
            attempt_offset,
            rejected_position,
            solved_at,
            without_points,
            reason,
            of_amendment,
        } = credited;
        let solved_at = format_time_if(solved_at.as_ref());
        Self {
            clue,
            attempt_offset,
            rejected_position,
            solved_at,
            without_points,
            reason,
            of_amendment,
        }
    }
}
