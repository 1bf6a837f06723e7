//! The conversion of hunt definitions to and from protobuf messages.

use std::fmt;

use bytes::Bytes;
use huntlog_machine::{
    AnswerRule, Clue, Extensions, Hint, HuntDefinition, Lockout, RequiredCount, Treasure,
    derived_salt,
};
use huntlog_proto::v1;
use prost::Message as _;

use super::faults::Faults;
use super::time::{
    DURATION_MS_MAX, duration_from_proto, duration_if_any, duration_to_proto, timestamp_from_proto,
    timestamp_to_proto,
};
use crate::limits;

const ANSWER_HASH_BYTES: usize = 32;

/// Converts a definition and hashes its answers. The paths of faults begin with `path`.
pub fn definition_from_proto(
    hunt: &str,
    definition: v1::HuntDefinition,
    path: fmt::Arguments<'_>,
    faults: &mut Faults,
) -> HuntDefinition {
    // Hashing takes time, so the number of answers is checked first.
    let answers = |clue: &v1::Clue| clue.answers.len() + clue.answer_hashes.len();
    let hashes: usize = definition.clues.iter().map(answers).sum();
    if hashes * ANSWER_HASH_BYTES > limits::COMMAND_BYTES_MAX {
        faults.add(
            path,
            format!(
                "{hashes} answers, each hashed to {ANSWER_HASH_BYTES} bytes, are too many; at most {} bytes are allowed",
                limits::COMMAND_BYTES_MAX
            ),
        );
        return HuntDefinition::default();
    }
    let mut time = |time: Option<prost_types::Timestamp>, field: &str| {
        timestamp_from_proto(time?, format_args!("{path}.{field}"), faults)
    };
    let starts_at = time(definition.starts_at, "starts_at");
    let ends_at = time(definition.ends_at, "ends_at");
    let freeze_at = time(definition.freeze_at, "freeze_at");
    let time_per_solve_ms = duration_from_proto(
        definition.time_per_solve.unwrap_or_default(),
        format_args!("{path}.time_per_solve"),
        faults,
    );
    let answer_rule = match definition.answer_rule {
        0 => AnswerRule::default(),
        number => AnswerRule::from_number(number).unwrap_or_else(|| {
            let message = format!("this node knows no rule {number}");
            faults.add(format_args!("{path}.answer_rule"), message);
            AnswerRule::default()
        }),
    };
    let clues = definition
        .clues
        .into_iter()
        .enumerate()
        .map(|(position, clue)| {
            let path = format_args!("{path}.clues[{position}]");
            clue_from_proto(hunt, clue, answer_rule, path, faults)
        })
        .collect();
    let definition = HuntDefinition {
        title: definition.title,
        clues,
        treasures: definition
            .treasures
            .into_iter()
            .map(|treasure| Treasure {
                id: treasure.id,
                title: treasure.title,
                limit: treasure.limit,
                points: treasure.points,
                requires: treasure.requires,
            })
            .collect(),
        starts_at,
        ends_at,
        max_players: definition.max_players,
        answer_rule,
        freeze_at,
        time_per_solve_ms,
        allow_negative_points: definition.allow_negative_points,
        has_no_clues: definition.no_clues,
        extensions: Extensions::default(),
    };
    for fault in definition.faults() {
        faults.add(format_args!("{path}.{}", fault.path), fault.message);
    }
    definition
}

fn clue_from_proto(
    hunt: &str,
    clue: v1::Clue,
    rule: AnswerRule,
    path: fmt::Arguments<'_>,
    faults: &mut Faults,
) -> Clue {
    let is_exact = clue.r#match == i32::from(v1::AnswerMatch::Exact);
    if v1::AnswerMatch::try_from(clue.r#match).is_err() {
        let message = format!("this node knows no match {}", clue.r#match);
        faults.add(format_args!("{path}.match"), message);
    }
    let rule = if is_exact { AnswerRule::Exact } else { rule };
    let answer_salt = if !clue.answer_salt.is_empty() {
        clue.answer_salt
    } else if clue.answers.is_empty() {
        Bytes::new()
    } else {
        if !clue.answer_hashes.is_empty() {
            faults.add(
                format_args!("{path}.answer_salt"),
                "`answers` given together with `answer_hashes` need the salt that the hashes were made with",
            );
        }
        Bytes::copy_from_slice(&derived_salt(hunt, &clue.id))
    };
    let mut answer_hashes = Vec::with_capacity(clue.answers.len() + clue.answer_hashes.len());
    for (position, answer) in clue.answers.iter().enumerate() {
        check_answer(
            answer,
            rule,
            format_args!("{path}.answers[{position}]"),
            faults,
        );
        answer_hashes.push(rule.hash(&answer_salt, answer));
    }
    answer_hashes.extend(hashes_from_proto(
        &clue.answer_hashes,
        format_args!("{path}.answer_hashes"),
        faults,
    ));
    let mut millis = |duration, field: &str| {
        duration_from_proto(duration, format_args!("{path}.{field}"), faults)
    };
    Clue {
        lockout: clue.lockout.map(|lockout| Lockout {
            after: lockout.after,
            initial_ms: millis(lockout.initial.unwrap_or_default(), "lockout.initial"),
            factor: lockout.factor.max(1),
            max_ms: lockout
                .max
                .map_or(DURATION_MS_MAX, |max| millis(max, "lockout.max")),
        }),
        unlock_after_ms: clue.unlock_after.map(|after| millis(after, "unlock_after")),
        requires_count: clue
            .requires_count
            .map(|v1::RequiredCount { count, of }| RequiredCount { count, of }),
        is_exact,
        id: clue.id,
        title: clue.title,
        requires: clue.requires,
        points: clue.points,
        answer_salt,
        answer_hashes,
        max_attempts: clue.max_attempts,
        hints: clue
            .hints
            .into_iter()
            .map(|hint| Hint {
                id: hint.id,
                cost: hint.cost,
            })
            .collect(),
    }
}

/// Checks that a right answer has something to compare by `rule`.
pub fn check_answer(answer: &str, rule: AnswerRule, path: fmt::Arguments<'_>, faults: &mut Faults) {
    match rule {
        _ if !rule.normalise(answer).is_empty() => {}
        AnswerRule::Exact => faults.add(path, "an answer cannot be empty"),
        _ => faults.add(
            path,
            "an answer needs at least one letter or digit, unless its clue's match is exact",
        ),
    }
}

/// Converts the list of hashes at `path`.
pub fn hashes_from_proto(
    hashes: &[Bytes],
    path: fmt::Arguments<'_>,
    faults: &mut Faults,
) -> Vec<[u8; ANSWER_HASH_BYTES]> {
    let convert = |(position, hash): (usize, &Bytes)| {
        hash[..].try_into().unwrap_or_else(|_| {
            faults.add(
                format_args!("{path}[{position}]"),
                format!(
                    "{} bytes are given, a SHA-256 has {ANSWER_HASH_BYTES}",
                    hash.len()
                ),
            );
            [0; ANSWER_HASH_BYTES]
        })
    };
    hashes.iter().enumerate().map(convert).collect()
}

/// Returns the encoded size of a definition as a node sends it, with all answer hashes.
pub(crate) fn answered_bytes(definition: &HuntDefinition) -> usize {
    whole_to_proto(definition).encoded_len()
}

/// Cuts a text to the size limit. Texts that were accepted before the limit existed can be
/// longer.
pub fn beginning(text: &str) -> &str {
    &text[..text.floor_char_boundary(limits::TEXT_BYTES_MAX)]
}

/// Whether any title in the definition is so long that responses truncate it.
pub fn has_long_title(definition: &HuntDefinition) -> bool {
    let clues = definition.clues.iter().map(|clue| &clue.title);
    let treasures = definition.treasures.iter().map(|treasure| &treasure.title);
    let mut titles = clues.chain(treasures).chain([&definition.title]);
    titles.any(|title| title.len() > limits::TEXT_BYTES_MAX)
}

/// Converts a definition for a response. Answers to clues appear only as hashes. Even the
/// hashes are left out if the definition exceeds the size limit, which is possible only if it
/// predates that limit.
pub fn definition_to_proto(definition: &HuntDefinition) -> v1::HuntDefinition {
    let mut answered = whole_to_proto(definition);
    if answered.encoded_len() > limits::DEFINITION_BYTES_MAX {
        answered.answers_cut = true;
        for clue in &mut answered.clues {
            clue.answer_hashes.clear();
            clue.answer_salt.clear();
        }
    }
    answered
}

fn whole_to_proto(definition: &HuntDefinition) -> v1::HuntDefinition {
    v1::HuntDefinition {
        title: beginning(&definition.title).to_owned(),
        clues: definition.clues.iter().map(clue_to_proto).collect(),
        treasures: definition
            .treasures
            .iter()
            .map(|treasure| v1::Treasure {
                id: treasure.id.clone(),
                title: beginning(&treasure.title).to_owned(),
                limit: treasure.limit,
                points: treasure.points,
                requires: treasure.requires.clone(),
            })
            .collect(),
        starts_at: definition.starts_at.map(timestamp_to_proto),
        ends_at: definition.ends_at.map(timestamp_to_proto),
        max_players: definition.max_players,
        answer_rule: definition.answer_rule.number(),
        answers_cut: false,
        freeze_at: definition.freeze_at.map(timestamp_to_proto),
        time_per_solve: duration_if_any(definition.time_per_solve_ms),
        allow_negative_points: definition.allow_negative_points,
        no_clues: definition.has_no_clues,
    }
}

fn clue_to_proto(clue: &Clue) -> v1::Clue {
    v1::Clue {
        id: clue.id.clone(),
        title: beginning(&clue.title).to_owned(),
        requires: clue.requires.clone(),
        points: clue.points,
        answers: Vec::new(),
        r#match: match clue.is_exact {
            true => v1::AnswerMatch::Exact.into(),
            false => v1::AnswerMatch::Unspecified.into(),
        },
        lockout: clue.lockout.map(|lockout| v1::Lockout {
            after: lockout.after,
            initial: Some(duration_to_proto(lockout.initial_ms)),
            factor: lockout.factor,
            max: (lockout.max_ms != DURATION_MS_MAX).then(|| duration_to_proto(lockout.max_ms)),
        }),
        unlock_after: clue.unlock_after_ms.map(duration_to_proto),
        requires_count: clue
            .requires_count
            .clone()
            .map(|RequiredCount { count, of }| v1::RequiredCount { count, of }),
        answer_hashes: clue
            .answer_hashes
            .iter()
            .map(|hash| Bytes::copy_from_slice(hash))
            .collect(),
        answer_salt: clue.answer_salt.clone(),
        max_attempts: clue.max_attempts,
        hints: clue
            .hints
            .iter()
            .map(|hint| v1::Hint {
                id: hint.id.clone(),
                cost: hint.cost,
            })
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use huntlog_machine::answer_hash;

    use super::*;

    fn convert(definition: v1::HuntDefinition) -> Result<HuntDefinition, Vec<String>> {
        let mut faults = Faults::default();
        let converted = definition_from_proto("hunt-1", definition, format_args!("d"), &mut faults);
        faults
            .finish(converted)
            .map_err(|error| error.0.into_iter().map(|fault| fault.path).collect())
    }

    fn clue(id: &str, answers: &[&str]) -> v1::Clue {
        v1::Clue {
            id: id.to_owned(),
            answers: answers.iter().map(ToString::to_string).collect(),
            ..v1::Clue::default()
        }
    }

    fn definition(clues: Vec<v1::Clue>) -> v1::HuntDefinition {
        v1::HuntDefinition {
            title: "Spring".to_owned(),
            clues,
            ..v1::HuntDefinition::default()
        }
    }

    #[test]
    fn answers_become_hashes_under_a_salt_that_a_retry_repeats() {
        let first = convert(definition(vec![clue("c", &["Open sesame!"])])).expect("valid");
        let again = convert(definition(vec![clue("c", &["open SESAME"])])).expect("valid");
        assert_eq!(first, again);
        assert_eq!(first.clues[0].answer_salt[..], derived_salt("hunt-1", "c"));
        assert_eq!(
            first.clues[0].answer_hashes,
            [answer_hash(&derived_salt("hunt-1", "c"), "OPENSESAME")]
        );
    }

    #[test]
    fn a_given_salt_is_kept_and_serves_answers_and_hashes() {
        let mut mixed = clue("c", &["two"]);
        mixed.answer_salt = Bytes::from_static(b"salt");
        mixed.answer_hashes = vec![Bytes::copy_from_slice(&answer_hash(b"salt", "one"))];
        let converted = convert(definition(vec![mixed.clone()])).expect("valid");
        assert_eq!(
            converted.clues[0].answer_hashes,
            [answer_hash(b"salt", "two"), answer_hash(b"salt", "one")]
        );

        mixed.answer_salt = Bytes::new();
        assert_eq!(
            convert(definition(vec![mixed])),
            Err(vec!["d.clues[0].answer_salt".to_owned()])
        );
    }

    #[test]
    fn every_fault_names_its_path() {
        let mut short_hash = clue("b", &[]);
        short_hash.answer_hashes = vec![Bytes::from_static(&[1; 31])];
        let mut unknown = clue("c", &["x"]);
        unknown.requires = vec!["nowhere".to_owned()];
        let mut faulty = definition(vec![clue("a", &["fine", "?!"]), short_hash, unknown]);
        faulty.ends_at = Some(prost_types::Timestamp {
            seconds: 0,
            nanos: -1,
        });
        faulty.treasures = vec![v1::Treasure {
            id: "t".to_owned(),
            ..v1::Treasure::default()
        }];
        assert_eq!(
            convert(faulty),
            Err([
                "d.ends_at.nanos",
                "d.clues[0].answers[1]",
                "d.clues[1].answer_hashes[0]",
                "d.clues[2].requires[0]",
                "d.treasures[0].limit",
            ]
            .map(str::to_owned)
            .to_vec())
        );
    }

    #[test]
    fn a_returned_definition_can_be_submitted_again() {
        let mut full = clue("a", &["one", "two"]);
        full.title = "First".to_owned();
        full.points = 3;
        full.max_attempts = 9;
        full.hints = vec![v1::Hint {
            id: "h".to_owned(),
            cost: 1,
        }];
        let mut second = clue("b", &["three"]);
        second.requires = vec!["a".to_owned()];
        let mut whole = definition(vec![full, second]);
        whole.treasures = vec![v1::Treasure {
            id: "t".to_owned(),
            title: "Chest".to_owned(),
            limit: 2,
            points: 10,
            requires: vec!["b".to_owned()],
        }];
        whole.starts_at = Some(prost_types::Timestamp {
            seconds: 1,
            nanos: 2,
        });
        whole.ends_at = Some(prost_types::Timestamp {
            seconds: 3,
            nanos: 4,
        });
        whole.max_players = 5;
        whole.answer_rule = 2;
        let converted = convert(whole).expect("valid");
        let answered = definition_to_proto(&converted);
        assert!(answered.clues.iter().all(|clue| clue.answers.is_empty()));
        assert_eq!(convert(answered).expect("valid"), converted);
    }
}
