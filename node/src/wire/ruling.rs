//! The conversion of the organisers' rulings to and from protobuf messages.

use std::fmt;

use bytes::Bytes;
use huntlog_machine::limits::CHANGED_ANSWERS_PER_CLUE_MAX;
use huntlog_machine::{AnswerRule, Hunt, Ruling, RulingKind};
use huntlog_proto::v1::{self, event::Kind};

use super::definition::hashes_from_proto;
use super::faults::Faults;
use super::time::{floor_ms, timestamp_from_proto, timestamp_of_ms};
use crate::limits;

pub(super) fn is_ruling(kind: &Kind) -> bool {
    field_of(kind).is_some()
}

/// Returns the field of `Event` that holds a ruling, and whether the ruling concerns a player.
fn field_of(kind: &Kind) -> Option<(&'static str, bool)> {
    Some(match kind {
        Kind::AnswersChanged(_) => ("answers_changed", false),
        Kind::ClueChanged(_) => ("clue_changed", false),
        Kind::ClueCredited(_) => ("clue_credited", true),
        Kind::ClueRevoked(_) => ("clue_revoked", true),
        Kind::PointsAdjusted(_) => ("points_adjusted", true),
        Kind::AttemptsGranted(_) => ("attempts_granted", true),
        Kind::PlayerVisibilityChanged(_) => ("player_visibility_changed", true),
        Kind::ScoreboardFrozen(_) => ("scoreboard_frozen", false),
        Kind::ScoreboardThawed(_) => ("scoreboard_thawed", false),
        Kind::ClueReleased(_) => ("clue_released", false),
        _ => return None,
    })
}

/// Returns the clue of a ruling that has one.
pub(super) fn clue_of_ruling(kind: &mut Kind) -> Option<&mut String> {
    match kind {
        Kind::AnswersChanged(v1::AnswersChanged { clue, .. })
        | Kind::ClueChanged(v1::ClueChanged { clue, .. })
        | Kind::ClueCredited(v1::ClueCredited { clue, .. })
        | Kind::ClueRevoked(v1::ClueRevoked { clue, .. })
        | Kind::AttemptsGranted(v1::AttemptsGranted { clue, .. })
        | Kind::ClueReleased(v1::ClueReleased { clue }) => Some(clue),
        _ => None,
    }
}

/// Replaces the plain answers of the event at `path` with their hashes, by the clue's own salt.
pub(super) fn hash_answers(
    changed: &mut v1::AnswersChanged,
    hunt: Option<&Hunt>,
    path: &str,
    faults: &mut Faults,
) {
    let count = changed.add.len().max(changed.remove.len());
    if !(1..=CHANGED_ANSWERS_PER_CLUE_MAX).contains(&count) {
        return;
    }
    let Some((rule, salt)) = hunt.and_then(|hunt| hunt.answer_hashing(&changed.clue)) else {
        let message = format!(
            "there is no clue `{}`, whose salt the answers need",
            changed.clue
        );
        return faults.add(format_args!("{path}.answers_changed.clue"), message);
    };
    for (plain, hashes) in [
        (&mut changed.add, &mut changed.add_hashes),
        (&mut changed.remove, &mut changed.remove_hashes),
    ] {
        hashes.extend(
            plain
                .drain(..)
                .map(|answer| Bytes::copy_from_slice(&rule.hash(salt, &answer))),
        );
    }
}

/// Checks the plain answers at `path`, and hashes them.
pub(super) fn hashes_of(
    answers: &[String],
    rule: AnswerRule,
    salt: &[u8],
    path: fmt::Arguments<'_>,
    faults: &mut Faults,
) -> Vec<[u8; 32]> {
    if answers.len() > CHANGED_ANSWERS_PER_CLUE_MAX {
        faults.add(
            path,
            format!("at most {CHANGED_ANSWERS_PER_CLUE_MAX} answers are possible"),
        );
        return Vec::new();
    }
    let hash = |(position, answer): (usize, &String)| {
        let path = format_args!("{path}[{position}]");
        faults.bytes(answer.len(), limits::TYPED_ANSWER_BYTES_MAX, path);
        if rule.normalise(answer).is_empty() {
            faults.add(path, "an answer needs at least one letter or digit");
        }
        rule.hash(salt, answer)
    };
    answers.iter().enumerate().map(hash).collect()
}

/// Converts the kind of the event at `path`. Also returns whether the ruling concerns a player.
pub(super) fn ruling_from_proto(
    mut kind: Kind,
    path: fmt::Arguments<'_>,
    faults: &mut Faults,
) -> Option<(Ruling, bool)> {
    let (field, has_player) = field_of(&kind)?;
    let path = format_args!("{path}.{field}");
    let clue = clue_of_ruling(&mut kind).map(std::mem::take);
    if let Some(clue) = &clue {
        faults.id(clue, format_args!("{path}.clue"));
    }

    let plain = |kind| (kind, String::new(), false);
    let (kind, reason, of_amendment) = match kind {
        Kind::AnswersChanged(it) => {
            // Plain answers get here only in the form by which a retry is recognised. The log has
            // the form that `hash_answers` makes.
            let mut hashes = |field: &str, plain, hashed| {
                let mut all = hashes_of(
                    plain,
                    AnswerRule::default(),
                    b"",
                    format_args!("{path}.{field}"),
                    faults,
                );
                all.extend(hashes_from_proto(
                    hashed,
                    format_args!("{path}.{field}_hashes"),
                    faults,
                ));
                all
            };
            let (add, remove) = (
                hashes("add", &it.add, &it.add_hashes),
                hashes("remove", &it.remove, &it.remove_hashes),
            );
            if add.is_empty() && remove.is_empty() {
                faults.add(path, "an answer to add or to remove is needed");
            }
            (
                RulingKind::AnswersChanged { add, remove },
                String::new(),
                it.of_amendment,
            )
        }
        Kind::ClueChanged(v1::ClueChanged {
            points,
            max_attempts,
            of_amendment,
            ..
        }) => (
            RulingKind::ClueChanged {
                points,
                max_attempts,
            },
            String::new(),
            of_amendment,
        ),
        Kind::ClueCredited(it) => {
            let solved_at = it.solved_at.and_then(|time| {
                timestamp_from_proto(time, format_args!("{path}.solved_at"), faults)
            });
            let kind = RulingKind::ClueCredited {
                attempt_offset: it.attempt_offset,
                rejected_position: it.rejected_position,
                solved_ms: solved_at.map(floor_ms),
                without_points: it.without_points,
            };
            (kind, it.reason, it.of_amendment)
        }
        Kind::ClueRevoked(it) => (RulingKind::ClueRevoked, it.reason, it.of_amendment),
        Kind::PointsAdjusted(it) => (
            RulingKind::PointsAdjusted { delta: it.delta },
            it.reason,
            it.of_amendment,
        ),
        Kind::AttemptsGranted(it) => plain(RulingKind::AttemptsGranted { extra: it.extra }),
        Kind::PlayerVisibilityChanged(it) => {
            plain(RulingKind::PlayerVisibilityChanged { hidden: it.hidden })
        }
        Kind::ScoreboardFrozen(_) => plain(RulingKind::ScoreboardFrozen),
        Kind::ScoreboardThawed(_) => plain(RulingKind::ScoreboardThawed),
        Kind::ClueReleased(_) => plain(RulingKind::ClueReleased),
        _ => return None,
    };
    faults.bytes(
        reason.len(),
        limits::TEXT_BYTES_MAX,
        format_args!("{path}.reason"),
    );
    Some((
        Ruling {
            clue: clue.unwrap_or_default(),
            reason,
            of_amendment,
            kind,
        },
        has_player,
    ))
}

pub(super) fn ruling_to_proto(
    Ruling {
        clue,
        reason,
        of_amendment,
        kind,
    }: Ruling,
) -> Kind {
    let hashes = |hashes: Vec<[u8; 32]>| {
        hashes
            .iter()
            .map(|hash| Bytes::copy_from_slice(hash))
            .collect()
    };
    match kind {
        RulingKind::AnswersChanged { add, remove } => Kind::AnswersChanged(v1::AnswersChanged {
            clue,
            add_hashes: hashes(add),
            remove_hashes: hashes(remove),
            of_amendment,
            ..v1::AnswersChanged::default()
        }),
        RulingKind::ClueChanged {
            points,
            max_attempts,
        } => Kind::ClueChanged(v1::ClueChanged {
            clue,
            points,
            max_attempts,
            of_amendment,
        }),
        RulingKind::ClueCredited {
            attempt_offset,
            rejected_position,
            solved_ms,
            without_points,
        } => Kind::ClueCredited(v1::ClueCredited {
            clue,
            attempt_offset,
            rejected_position,
            solved_at: solved_ms.map(timestamp_of_ms),
            without_points,
            reason,
            of_amendment,
        }),
        RulingKind::ClueRevoked => Kind::ClueRevoked(v1::ClueRevoked {
            clue,
            reason,
            of_amendment,
        }),
        RulingKind::PointsAdjusted { delta } => Kind::PointsAdjusted(v1::PointsAdjusted {
            delta,
            reason,
            of_amendment,
        }),
        RulingKind::AttemptsGranted { extra } => {
            Kind::AttemptsGranted(v1::AttemptsGranted { clue, extra })
        }
        RulingKind::PlayerVisibilityChanged { hidden } => {
            Kind::PlayerVisibilityChanged(v1::PlayerVisibilityChanged { hidden })
        }
        RulingKind::ScoreboardFrozen => Kind::ScoreboardFrozen(v1::ScoreboardFrozen {}),
        RulingKind::ScoreboardThawed => Kind::ScoreboardThawed(v1::ScoreboardThawed {}),
        RulingKind::ClueReleased => Kind::ClueReleased(v1::ClueReleased { clue }),
    }
}
