//! The conversion of the organisers' rulings to and from protobuf messages.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use huntlog_machine::limits::{CHANGED_ANSWERS_PER_CLUE_MAX, CLUES_MAX, HINTS_PER_CLUE_MAX};
use huntlog_machine::{AnswerRule, Claim, Progress, Ruling, RulingKind, Timestamp, spelled};
use huntlog_proto::v1::{self, event::Kind};

use super::definition::{
    check_answer, definition_from_proto, definition_to_proto, hashes_from_proto,
};
use super::faults::Faults;
use super::spellings;
use super::time::{
    deadline_of_ms, floor_ms, timestamp_from_proto, timestamp_of_ms, timestamp_to_proto,
};
use crate::limits;

/// An amendment can remove all clues, and add as many.
pub const REASSESSED_CLUES_MAX: usize = 2 * CLUES_MAX;

/// Returns the field of `Event` that holds `kind`, if that is a ruling.
pub fn ruling_field(kind: &Kind) -> Option<&'static str> {
    field_of(kind).map(|(field, _)| field)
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
        Kind::PlayerReinstated(_) => ("player_reinstated", true),
        Kind::ProgressCorrected(_) => ("progress_corrected", true),
        Kind::TreasureCorrected(_) => ("treasure_corrected", true),
        Kind::HuntRescheduled(_) => ("hunt_rescheduled", false),
        Kind::DefinitionReplaced(_) => ("definition_replaced", false),
        Kind::DefinitionAmended(_) => ("definition_amended", false),
        Kind::PlayerRenamed(_) => ("player_renamed", true),
        Kind::HuntReopened(_) => ("hunt_reopened", false),
        Kind::PlayerErased(_) => ("player_erased", true),
        Kind::HuntDeleted(_) => ("hunt_deleted", false),
        Kind::PlayerReassessed(_) => ("player_reassessed", true),
        Kind::AmendmentBegun(_) => ("amendment_begun", false),
        Kind::AmendmentEnded(_) => ("amendment_ended", false),
        _ => return None,
    })
}

pub fn clue_of_ruling(kind: &mut Kind) -> Option<&mut String> {
    match kind {
        Kind::AnswersChanged(v1::AnswersChanged { clue, .. })
        | Kind::ClueChanged(v1::ClueChanged { clue, .. })
        | Kind::ClueCredited(v1::ClueCredited { clue, .. })
        | Kind::ClueRevoked(v1::ClueRevoked { clue, .. })
        | Kind::AttemptsGranted(v1::AttemptsGranted { clue, .. })
        | Kind::ProgressCorrected(v1::ProgressCorrected { clue, .. })
        | Kind::ClueReleased(v1::ClueReleased { clue }) => Some(clue),
        _ => None,
    }
}

/// Checks the plain answers at `path`, and hashes them and their spellings. While their clue's `rule` is not known, the
/// first rule hashes them.
pub fn hashes_of(
    answers: &[String],
    rule: Option<AnswerRule>,
    salt: &[u8],
    path: fmt::Arguments<'_>,
    faults: &mut Faults,
) -> Vec<[u8; 32]> {
    if answers.len() > CHANGED_ANSWERS_PER_CLUE_MAX {
        faults.add(
            path,
            format!("at most {CHANGED_ANSWERS_PER_CLUE_MAX} answers are allowed"),
        );
        return Vec::new();
    }
    for (position, answer) in answers.iter().enumerate() {
        let path = format_args!("{path}[{position}]");
        faults.bytes(answer.len(), limits::TYPED_ANSWER_BYTES_MAX, path);
        if let Some(rule) = rule {
            check_answer(answer, rule, path, faults);
        }
    }
    let rule = rule.unwrap_or_default();
    let share = spellings::share_in_clue(answers, answers.len(), rule);
    let own = answers.iter().map(|it| rule.hash(salt, it));
    own.chain(spellings::hashes(answers, rule, salt, share))
        .collect()
}

/// Does the same as [`hashes_of`] for answers that are to become wrong, in a clue with the `right` hashes.
///
/// An answer goes with its own spellings, and no longer counts as a spelling of another one.
pub fn hashes_to_remove(
    answers: &[String],
    (rule, salt): (AnswerRule, &[u8]),
    right: &BTreeSet<[u8; 32]>,
    path: fmt::Arguments<'_>,
    faults: &mut Faults,
) -> Vec<[u8; 32]> {
    let named = hashes_of(answers, Some(rule), salt, path, faults);
    if rule != AnswerRule::DigitGroups {
        return named;
    }
    // Another release may have stored other spellings than this one would.
    let own = &named[..answers.len().min(named.len())];
    let forms = BTreeSet::from_iter(own.iter().map(spelled::form_part));
    let owners = BTreeSet::from_iter(own.iter().map(spelled::answer_part));
    let stored = right.iter().filter(|hash| {
        forms.contains(spelled::form_part(hash)) || owners.contains(spelled::answer_part(hash))
    });
    // Hashes that are gone are named too, so that an amendment can apply their removal to the past.
    let gone = named.iter().filter(|hash| !right.contains(*hash));
    let all = stored.chain(gone).copied();
    all.take(CHANGED_ANSWERS_PER_CLUE_MAX).collect()
}

/// Converts the kind of the event at `path`. Also returns whether the ruling concerns a player.
pub fn ruling_from_proto(
    hunt: &str,
    mut kind: Kind,
    path: fmt::Arguments<'_>,
    faults: &mut Faults,
) -> Option<(Ruling, bool)> {
    let (field, has_player) = field_of(&kind)?;
    let path = format_args!("{path}.{field}");
    let mut clue = clue_of_ruling(&mut kind).map(std::mem::take);
    if let Some(clue) = &clue {
        faults.id(clue, format_args!("{path}.clue"));
    }

    let plain = |kind| (kind, String::new(), false);
    let mut whole = |definition: Option<v1::HuntDefinition>| {
        let (definition, path) = (
            definition.unwrap_or_default(),
            format_args!("{path}.definition"),
        );
        Box::new(definition_from_proto(hunt, definition, path, faults))
    };
    let (kind, reason, of_amendment) = match kind {
        Kind::AnswersChanged(it) => {
            // Plain answers get here only in the form by which a retry is recognised. The log has
            // the form that `hash_answers` makes.
            let mut hashes = |field: &str, plain, hashed| {
                let mut all = hashes_of(plain, None, b"", format_args!("{path}.{field}"), faults);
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
        Kind::PlayerErased(_) => plain(RulingKind::PlayerErased),
        Kind::HuntDeleted(_) => plain(RulingKind::HuntDeleted),
        Kind::ClueReleased(_) => plain(RulingKind::ClueReleased),
        Kind::PlayerReinstated(it) => (RulingKind::PlayerReinstated, it.reason, false),
        Kind::ProgressCorrected(it) => {
            if it.hints.len() > HINTS_PER_CLUE_MAX {
                let message = format!("at most {HINTS_PER_CLUE_MAX} hints are allowed");
                faults.add(format_args!("{path}.hints"), message);
            }
            for (position, hint) in (0..HINTS_PER_CLUE_MAX).zip(&it.hints) {
                faults.id(hint, format_args!("{path}.hints[{position}]"));
            }
            let until = it.locked_until.and_then(|time| {
                timestamp_from_proto(time, format_args!("{path}.locked_until"), faults)
            });
            let kind = RulingKind::ProgressCorrected(Progress {
                attempts: it.attempts,
                locked_until_ms: until.map_or(0, floor_ms),
                hints: it.hints,
                solve_points: it.solve_points,
            });
            (kind, it.reason, it.of_amendment)
        }
        Kind::PlayerReassessed(v1::PlayerReassessed { clues, win }) => {
            if clues.len() > REASSESSED_CLUES_MAX {
                let message = format!("at most {REASSESSED_CLUES_MAX} clues are allowed");
                faults.add(format_args!("{path}.clues"), message);
            }
            for (position, clue) in (0..REASSESSED_CLUES_MAX).zip(&clues) {
                faults.id(clue, format_args!("{path}.clues[{position}]"));
            }
            (
                RulingKind::PlayerReassessed { clues, win },
                String::new(),
                true,
            )
        }
        Kind::TreasureCorrected(it) => {
            faults.id(clue.insert(it.treasure), format_args!("{path}.treasure"));
            let kind = RulingKind::TreasureCorrected(it.won.then_some(Claim {
                place: it.place,
                offset: it.claim_offset,
                rejected_position: it.rejected_position,
            }));
            (kind, it.reason, it.of_amendment)
        }
        Kind::HuntRescheduled(it) => {
            let ends_at = end_from_proto(it.ends_at, path, faults)?;
            let kind = RulingKind::HuntRescheduled { ends_at };
            (kind, it.reason, it.of_amendment)
        }
        Kind::HuntReopened(it) => {
            let ends_at = end_from_proto(it.ends_at, path, faults)?;
            (RulingKind::HuntReopened { ends_at }, it.reason, false)
        }
        Kind::DefinitionReplaced(it) => plain(RulingKind::DefinitionReplaced(whole(it.definition))),
        Kind::DefinitionAmended(it) => {
            let definition = whole(it.definition);
            let started_at = it.started_at.and_then(|time| {
                timestamp_from_proto(time, format_args!("{path}.started_at"), faults)
            });
            let kind = RulingKind::DefinitionAmended {
                definition,
                started_ms: started_at.map(floor_ms),
            };
            (kind, it.reason, true)
        }
        Kind::AmendmentBegun(it) => (
            RulingKind::AmendmentBegun {
                target: whole(it.definition),
                is_of_file: it.of_file,
            },
            String::new(),
            true,
        ),
        Kind::AmendmentEnded(_) => (RulingKind::AmendmentEnded, String::new(), true),
        Kind::PlayerRenamed(v1::PlayerRenamed { display_name }) => {
            let path = format_args!("{path}.display_name");
            faults.bytes(display_name.len(), limits::TEXT_BYTES_MAX, path);
            plain(RulingKind::PlayerRenamed { display_name })
        }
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

fn end_from_proto(
    ends_at: Option<prost_types::Timestamp>,
    path: fmt::Arguments<'_>,
    faults: &mut Faults,
) -> Option<Timestamp> {
    let path = format_args!("{path}.ends_at");
    if ends_at.is_none() {
        faults.add(path, "a time is needed");
    }
    timestamp_from_proto(ends_at?, path, faults)
}

pub fn ruling_to_proto(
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
        RulingKind::PlayerReinstated => Kind::PlayerReinstated(v1::PlayerReinstated { reason }),
        RulingKind::ProgressCorrected(it) => Kind::ProgressCorrected(v1::ProgressCorrected {
            clue,
            attempts: it.attempts,
            locked_until: (it.locked_until_ms > 0).then(|| deadline_of_ms(it.locked_until_ms)),
            hints: it.hints,
            solve_points: it.solve_points,
            reason,
            of_amendment,
        }),
        RulingKind::TreasureCorrected(claim) => {
            let (won, claim) = (claim.is_some(), claim.unwrap_or_default());
            Kind::TreasureCorrected(v1::TreasureCorrected {
                treasure: clue,
                won,
                place: claim.place,
                claim_offset: claim.offset,
                rejected_position: claim.rejected_position,
                reason,
                of_amendment,
            })
        }
        RulingKind::HuntRescheduled { ends_at } => Kind::HuntRescheduled(v1::HuntRescheduled {
            ends_at: Some(timestamp_to_proto(ends_at)),
            reason,
            of_amendment,
        }),
        RulingKind::DefinitionReplaced(it) => Kind::DefinitionReplaced(v1::DefinitionReplaced {
            definition: Some(definition_to_proto(&it)),
        }),
        RulingKind::DefinitionAmended {
            definition,
            started_ms,
        } => Kind::DefinitionAmended(v1::DefinitionAmended {
            definition: Some(definition_to_proto(&definition)),
            started_at: started_ms.map(timestamp_of_ms),
            reason,
        }),
        RulingKind::PlayerRenamed { display_name } => {
            Kind::PlayerRenamed(v1::PlayerRenamed { display_name })
        }
        RulingKind::PlayerErased => Kind::PlayerErased(v1::PlayerErased {}),
        RulingKind::PlayerReassessed { clues, win } => {
            Kind::PlayerReassessed(v1::PlayerReassessed { clues, win })
        }
        RulingKind::AmendmentBegun { target, is_of_file } => {
            Kind::AmendmentBegun(v1::AmendmentBegun {
                definition: Some(definition_to_proto(&target)),
                of_file: is_of_file,
            })
        }
        RulingKind::AmendmentEnded => Kind::AmendmentEnded(v1::AmendmentEnded {}),
        RulingKind::HuntDeleted => Kind::HuntDeleted(v1::HuntDeleted {}),
        RulingKind::HuntReopened { ends_at } => Kind::HuntReopened(v1::HuntReopened {
            ends_at: Some(timestamp_to_proto(ends_at)),
            reason,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns which of `typed` solve a clue with these `answers`, once `removed` is removed.
    fn solving<'a>(answers: &[&str], removed: &str, typed: &[&'a str]) -> Vec<&'a str> {
        let (rule, path) = (AnswerRule::DigitGroups, format_args!(""));
        let faults = &mut Faults::default();
        let answers = Vec::from_iter(answers.iter().map(ToString::to_string));
        let mut right = BTreeSet::from_iter(hashes_of(&answers, Some(rule), b"", path, faults));
        let gone = hashes_to_remove(&[removed.to_owned()], (rule, b""), &right, path, faults);
        right.retain(|hash| !gone.contains(hash));

        let forms = BTreeSet::from_iter(right.iter().map(spelled::form_part));
        let solves = |text: &&str| forms.contains(spelled::form_part(&rule.hash(b"", text)));
        typed.iter().copied().filter(solves).collect()
    }

    #[test]
    fn an_answer_is_removed_with_its_spellings_and_a_spelling_alone() {
        let typed = ["10:30", "1030", "10.30"];
        assert_eq!(solving(&["10:30"], "10:30", &typed), [""; 0]);
        assert_eq!(solving(&["10:30"], "1030", &typed), ["10:30", "10.30"]);
        assert_eq!(solving(&["10:30"], "10/30/99", &typed), typed);
    }

    #[test]
    fn the_removal_of_an_answer_leaves_another_that_is_its_spelling() {
        let typed = ["10h30", "10.30", "1030", "1,030"];
        assert_eq!(
            solving(&["1030", "10h30"], "10h30", &typed),
            ["1030", "1,030"]
        );
        let typed = ["Müller", "Mueller"];
        assert_eq!(solving(&typed, "Müller", &typed), ["Mueller"]);
        let typed = ["12-24-36", "122436"];
        assert_eq!(solving(&["122436"], "12-24-36", &typed), ["122436"]);
    }
}
