//! The form in which a log stores new ids and definitions, from feature level 3 on.

use std::borrow::Cow;
use std::fmt;

use huntlog_machine::{AnswerRule, HuntDefinition, LATEST_LEVEL, composed};
use huntlog_proto::v1;

use crate::definition::{answered_bytes, definition_from_proto};
use crate::faults::{Faults, InvalidRequest};
use crate::{limits, spellings};

/// Checks a definition as a node does when a hunt is created. The paths of faults begin with
/// `definition`.
///
/// # Errors
/// Returns every fault, with the path of its field.
pub fn check_definition(mut definition: v1::HuntDefinition) -> Result<(), InvalidRequest> {
    let (mut faults, path) = (Faults::default(), "definition");
    let rule = rule_of_new_hunt(&definition, LATEST_LEVEL, path, &mut faults);
    settle_definition(&mut definition, rule, path, &mut faults);
    spellings::add_to_definition("", &mut definition);
    let definition = definition_from_proto("", definition, format_args!("{path}"), &mut faults);
    check_hashed_size(&definition, path, &mut faults);
    faults.finish(())
}

/// Checks the size of a definition now that its answers are hashed.
pub fn check_hashed_size(
    definition: &HuntDefinition,
    path: impl fmt::Display,
    faults: &mut Faults,
) {
    let (bytes, max) = (answered_bytes(definition), limits::DEFINITION_BYTES_MAX);
    if bytes > max {
        let message =
            format!("once its answers are hashed it has {bytes} bytes, at most {max} are allowed");
        faults.add(path, message);
    }
}

/// Returns the answer rule that a new hunt gets at the feature `level`, unless its definition names one.
/// It has to, if it has hashes: a rule that they were not made with would reject right answers.
pub fn rule_of_new_hunt(
    definition: &v1::HuntDefinition,
    level: u32,
    path: &str,
    faults: &mut Faults,
) -> AnswerRule {
    if definition.answer_rule == 0 && has_normalised_hashes(definition) {
        let message = "a definition with `answer_hashes` has to name the rule that they were made with: 5 for new hashes, or 1 for those that release 0.15.0 took without a rule";
        faults.add(format_args!("{path}.answer_rule"), message);
    }
    AnswerRule::newest(level)
}

/// Returns whether a definition has hashes that depend on its answer rule.
#[must_use]
pub fn has_normalised_hashes(definition: &v1::HuntDefinition) -> bool {
    let mut clues = definition.clues.iter();
    clues.any(|clue| !clue.answer_hashes.is_empty() && clue.r#match() != v1::AnswerMatch::Exact)
}

/// Checks the ids and texts of a definition, composes its ids, and gives it `rule` if it names none.
pub fn settle_definition(
    definition: &mut v1::HuntDefinition,
    rule: AnswerRule,
    path: &str,
    faults: &mut Faults,
) {
    check_texts(definition, path, faults);
    let mut new = |id: &mut String, path: fmt::Arguments<'_>| {
        settle_id(id, |_| false);
        faults.new_id(id, path);
    };
    for (position, clue) in definition.clues.iter_mut().enumerate() {
        new(&mut clue.id, format_args!("{path}.clues[{position}].id"));
        for (hint, one) in clue.hints.iter_mut().enumerate() {
            new(
                &mut one.id,
                format_args!("{path}.clues[{position}].hints[{hint}].id"),
            );
        }
    }
    for (position, treasure) in definition.treasures.iter_mut().enumerate() {
        new(
            &mut treasure.id,
            format_args!("{path}.treasures[{position}].id"),
        );
    }
    let clues = definition.clues.iter_mut().flat_map(|clue| {
        let counted = clue.requires_count.as_mut().map(|it| &mut it.of);
        counted.into_iter().chain([&mut clue.requires])
    });
    let treasures = definition.treasures.iter_mut();
    let required = clues.chain(treasures.map(|treasure| &mut treasure.requires));
    for id in required.flatten() {
        settle_id(id, |_| false);
    }
    if definition.answer_rule == 0 {
        definition.answer_rule = rule.number();
    }
}

fn check_texts(definition: &v1::HuntDefinition, path: &str, faults: &mut Faults) {
    let (text, answer) = (limits::TEXT_BYTES_MAX, limits::TYPED_ANSWER_BYTES_MAX);
    faults.bytes(definition.title.len(), text, format_args!("{path}.title"));
    for (position, treasure) in definition.treasures.iter().enumerate() {
        let path = format_args!("{path}.treasures[{position}].title");
        faults.bytes(treasure.title.len(), text, path);
    }
    for (position, clue) in definition.clues.iter().enumerate() {
        let path = format!("{path}.clues[{position}]");
        faults.bytes(clue.title.len(), text, format_args!("{path}.title"));
        faults.bytes(
            clue.answer_salt.len(),
            limits::ANSWER_SALT_BYTES_MAX,
            format_args!("{path}.answer_salt"),
        );
        for (position, typed) in clue.answers.iter().enumerate() {
            let path = format_args!("{path}.answers[{position}]");
            faults.bytes(typed.len(), answer, path);
        }
    }
}

/// Replaces an id by its composed form (NFC), unless the id exists as given or the composed
/// form is too long.
pub fn settle_id(id: &mut String, is_known: impl Fn(&str) -> bool) {
    if let Cow::Owned(composed) = composed(id)
        && composed.len() <= limits::ID_BYTES_MAX
        && !is_known(id)
    {
        *id = composed;
    }
}
