//! A hunt's definition as TOML or JSON.

use huntlog_proto::v1 as proto;
use huntlog_util::time::format_time_if;
use serde::{Deserialize, Serialize};

use crate::error::FieldError;
use crate::field::{bytes, duration, format_duration, is_default, mirror, time};

/// The JSON or TOML form of a hunt's definition.
#[derive(Debug, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Definition {
    #[serde(default)]
    title: String,
    #[serde(default)]
    clues: Vec<Clue>,
    /// Whether the hunt has no clues on purpose, as a plain stream of custom events.
    #[serde(default, skip_serializing_if = "is_default")]
    no_clues: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    treasures: Vec<Treasure>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    starts_at: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ends_at: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    freeze_at: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time_per_solve: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    max_players: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    allow_negative_points: bool,
    /// The rule by which answers are compared; 0 lets the node choose.
    #[serde(default, skip_serializing_if = "is_default")]
    answer_rule: u32,
    /// Whether the node has left out hashes and salts. Set in output only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    answers_cut: bool,
}

#[derive(Debug, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
struct Clue {
    id: String,
    #[serde(default)]
    title: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    requires: Vec<String>,
    #[serde(default)]
    points: u32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    answers: Vec<String>,
    /// The hashes, in hexadecimal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    answer_hashes: Vec<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    answer_salt: String,
    #[serde(default, skip_serializing_if = "is_default")]
    max_attempts: u32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    hints: Vec<Hint>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lockout: Option<Lockout>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unlock_after: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    requires_count: Option<RequiredCount>,
    #[serde(default, skip_serializing_if = "is_default")]
    r#match: Match,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Match {
    #[default]
    Normal,
    Exact,
}

#[derive(Debug, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
struct Lockout {
    after: u32,
    initial: String,
    #[serde(default)]
    factor: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    max: Option<String>,
}

mirror! {
    RequiredCount {
        count: u32,
        #[serde(default, skip_serializing_if = "Vec::is_empty")] of: Vec<String>
    };
    Hint { id: String, #[serde(default)] cost: u32 };
    Treasure {
        id: String,
        #[serde(default)] title: String,
        limit: u32,
        #[serde(default)] points: u32,
        #[serde(default, skip_serializing_if = "Vec::is_empty")] requires: Vec<String>
    };
}

impl TryFrom<Definition> for proto::HuntDefinition {
    type Error = FieldError;

    fn try_from(document: Definition) -> Result<Self, FieldError> {
        let convert = |clue: Clue| {
            let hashes = clue.answer_hashes.iter();
            let lockout = clue.lockout.map(|it| {
                Ok::<_, FieldError>(proto::Lockout {
                    after: it.after,
                    initial: duration("lockout.initial", Some(it.initial))?,
                    factor: it.factor,
                    max: duration("lockout.max", it.max)?,
                })
            });
            Ok(proto::Clue {
                id: clue.id,
                title: clue.title,
                requires: clue.requires,
                points: clue.points,
                answers: clue.answers,
                lockout: lockout.transpose()?,
                unlock_after: duration("unlock_after", clue.unlock_after)?,
                requires_count: clue.requires_count.map(Into::into),
                answer_hashes: hashes
                    .map(|hash| bytes("answer_hashes", hash).map(Into::into))
                    .collect::<Result<_, _>>()?,
                answer_salt: bytes("answer_salt", &clue.answer_salt)?.into(),
                max_attempts: clue.max_attempts,
                r#match: match clue.r#match {
                    Match::Normal => proto::AnswerMatch::Unspecified.into(),
                    Match::Exact => proto::AnswerMatch::Exact.into(),
                },
                hints: clue.hints.into_iter().map(Into::into).collect(),
            })
        };
        let clues = document.clues.into_iter().enumerate().map(|(index, clue)| {
            convert(clue).map_err(|it: FieldError| it.within(&format!("clues[{index}]")))
        });
        Ok(Self {
            title: document.title,
            clues: clues.collect::<Result<_, FieldError>>()?,
            treasures: document.treasures.into_iter().map(Into::into).collect(),
            starts_at: time("starts_at", document.starts_at)?,
            ends_at: time("ends_at", document.ends_at)?,
            freeze_at: time("freeze_at", document.freeze_at)?,
            time_per_solve: duration("time_per_solve", document.time_per_solve)?,
            max_players: document.max_players,
            allow_negative_points: document.allow_negative_points,
            answer_rule: document.answer_rule,
            answers_cut: document.answers_cut,
            no_clues: document.no_clues,
        })
    }
}

impl From<&proto::HuntDefinition> for Definition {
    fn from(definition: &proto::HuntDefinition) -> Self {
        let clue = |clue: &proto::Clue| Clue {
            id: clue.id.clone(),
            title: clue.title.clone(),
            requires: clue.requires.clone(),
            points: clue.points,
            answers: clue.answers.clone(),
            r#match: match clue.r#match() {
                proto::AnswerMatch::Unspecified => Match::Normal,
                proto::AnswerMatch::Exact => Match::Exact,
            },
            lockout: clue.lockout.map(|it| Lockout {
                after: it.after,
                initial: format_duration(it.initial).unwrap_or_default(),
                factor: it.factor,
                max: format_duration(it.max),
            }),
            unlock_after: format_duration(clue.unlock_after),
            requires_count: clue.requires_count.clone().map(Into::into),
            answer_hashes: clue.answer_hashes.iter().map(hex::encode).collect(),
            answer_salt: hex::encode(&clue.answer_salt),
            max_attempts: clue.max_attempts,
            hints: clue.hints.iter().cloned().map(Into::into).collect(),
        };
        Self {
            title: definition.title.clone(),
            clues: definition.clues.iter().map(clue).collect(),
            treasures: definition
                .treasures
                .iter()
                .cloned()
                .map(Into::into)
                .collect(),
            starts_at: format_time_if(definition.starts_at.as_ref()),
            ends_at: format_time_if(definition.ends_at.as_ref()),
            freeze_at: format_time_if(definition.freeze_at.as_ref()),
            time_per_solve: format_duration(definition.time_per_solve),
            max_players: definition.max_players,
            allow_negative_points: definition.allow_negative_points,
            answer_rule: definition.answer_rule,
            answers_cut: definition.answers_cut,
            no_clues: definition.no_clues,
        }
    }
}
