//! The other ways to type a right answer, which a leader hashes with it.
//!
//! A normal form is frozen, since apply uses it. These spellings are not: the log has only their hashes.
//! So all guessing about what an answer means is done here. For example, `12-24-36` looks like a code, so
//! `122436` and `12/24/36` are right too. `3.14` looks like a number, so `314` is not.

mod numbers;

use std::collections::BTreeSet;

use bytes::Bytes;
use huntlog_machine::limits::CHANGED_ANSWERS_PER_CLUE_MAX;
use huntlog_machine::{AnswerRule, derived_salt, digit_groups, spelled};
use huntlog_proto::v1;

use crate::limits;

/// The usual ways to type a letter on a keyboard that lacks it.
const PLAIN_LETTERS: [(char, &str, &str); 12] = [
    ('ä', "a", "ae"),
    ('ö', "o", "oe"),
    ('ü', "u", "ue"),
    ('å', "a", "aa"),
    ('ø', "o", "oe"),
    ('æ', "ae", "ae"),
    ('œ', "oe", "oe"),
    ('ł', "l", "l"),
    ('đ', "d", "dj"),
    ('ð', "d", "dh"),
    ('þ', "th", "th"),
    ('ı', "i", "i"),
];

/// Returns the other spellings of a right answer, the likeliest first. Each has a normal form of its own.
#[must_use]
pub fn spellings(answer: &str, rule: AnswerRule) -> Vec<String> {
    if !may_vary(answer, rule) {
        return Vec::new();
    }
    let folded = digit_groups::fold(answer);
    let mut all = numbers::spellings(&folded);
    // France writes `10h30`.
    let is_digit = |character: char| character.is_ascii_digit();
    let with_colon = replace_between(&folded, is_digit, "H", ":", is_digit);
    if with_colon != folded {
        all.extend(numbers::spellings(&with_colon));
    }
    all.extend(with_plain_letters(answer));
    all.extend(with_other_signs(&folded));

    let mut forms = BTreeSet::from([String::new(), rule.normalise(answer)]);
    let distinct = all
        .into_iter()
        .filter(|it| forms.insert(rule.normalise(it)));
    distinct.take(limits::SPELLINGS_PER_ANSWER_MAX).collect()
}

/// Returns false for most answers without other spellings, and costs far less than looking for them.
fn may_vary(answer: &str, rule: AnswerRule) -> bool {
    let is_words = answer
        .split(' ')
        .all(|word| word.bytes().all(|byte| byte.is_ascii_alphabetic()) && word.len() > 2);
    rule == AnswerRule::DigitGroups && answer.len() <= limits::SPELLED_ANSWER_BYTES_MAX && !is_words
}

/// Returns how many spellings each of a clue's `answers` gets, if it has `given` hashes without them. They
/// never make the clue's list longer than a change of answers can be.
pub(crate) fn share_in_clue(answers: &[String], given: usize, rule: AnswerRule) -> usize {
    let varying = answers.iter().filter(|it| may_vary(it, rule)).count();
    let room = CHANGED_ANSWERS_PER_CLUE_MAX.saturating_sub(given);
    room.checked_div(varying).unwrap_or(0)
}

/// Returns for each clue how many spellings each of its answers gets. Those of a very large definition get
/// fewer, so that it stays within its limit on size.
#[must_use]
pub fn shares(definition: &v1::HuntDefinition, rule: AnswerRule) -> Vec<usize> {
    let count = |clue: &v1::Clue| clue.answers.len() + clue.answer_hashes.len();
    let given = definition.clues.iter().map(count).sum();
    let all = definition.clues.iter().flat_map(|clue| &clue.answers);
    let varying = all.filter(|it| may_vary(it, rule)).count();
    let each_max = limits::SPELLED_DEFINITION_ANSWERS_MAX.saturating_sub(given) / varying.max(1);
    let share = |clue: &v1::Clue| match clue.r#match() {
        v1::AnswerMatch::Exact => 0,
        _ => share_in_clue(&clue.answers, count(clue), rule).min(each_max),
    };
    definition.clues.iter().map(share).collect()
}

/// Returns the hashes of at most `each_max` spellings of each of `answers`.
pub(crate) fn hashes(
    answers: &[String],
    rule: AnswerRule,
    salt: &[u8],
    each_max: usize,
) -> BTreeSet<[u8; 32]> {
    let mut all = BTreeSet::new();
    if each_max == 0 {
        return all;
    }
    for answer in answers {
        let own = rule.hash(salt, answer);
        let others = spellings(answer, rule).into_iter().take(each_max);
        all.extend(others.map(|other| spelled::joined(&rule.hash(salt, &other), &own)));
    }
    all
}

/// Adds the hashes of all spellings to a settled definition of `hunt`, and returns their number.
pub fn add_to_definition(hunt: &str, definition: &mut v1::HuntDefinition) -> usize {
    let Some(rule) = AnswerRule::from_number(definition.answer_rule) else {
        return 0;
    };
    let shares = shares(definition, rule);
    let mut count = 0;
    for (clue, share) in definition.clues.iter_mut().zip(shares) {
        // A long salt is refused, and hashing with it would take long.
        if share == 0 || clue.answer_salt.len() > limits::ANSWER_SALT_BYTES_MAX {
            continue;
        }
        if clue.answer_salt.is_empty() && clue.answer_hashes.is_empty() {
            clue.answer_salt = Bytes::copy_from_slice(&derived_salt(hunt, &clue.id));
        }
        let added = hashes(&clue.answers, rule, &clue.answer_salt, share);
        count += added.len();
        let added = added.iter().map(|hash| Bytes::copy_from_slice(hash));
        clue.answer_hashes.extend(added);
    }
    count
}

fn with_plain_letters(answer: &str) -> [String; 2] {
    let mut short = huntlog_machine::composed(answer).to_lowercase();
    let mut long = short.clone();
    for (letter, one, two) in PLAIN_LETTERS {
        short = short.replace(letter, one);
        long = long.replace(letter, two);
    }
    [short, long]
}

fn with_other_signs(folded: &str) -> Vec<String> {
    let is_digit = |character: char| character.is_ascii_digit();
    let mut all = vec![
        replace_between(folded, is_digit, "X", "*", is_digit),
        replace_between(folded, is_digit, "*", "X", is_digit),
        // `m²` is often typed as `m2`.
        replace_between(folded, char::is_alphabetic, "^", "", is_digit),
        replace_between(folded, char::is_alphabetic, "♥", " ", char::is_alphabetic),
    ];
    let is_measure = folded.ends_with("M2") || folded.ends_with("M3");
    if is_measure || folded.contains(['=', '+']) {
        all.push(replace_between(
            folded,
            char::is_alphabetic,
            "",
            "^",
            is_digit,
        ));
    }
    // People write an order with or without signs, which count between short items.
    let items = folded.split([' ', ',', '>']).filter(|it| !it.is_empty());
    let items = Vec::from_iter(items);
    let is_square = |item: &&str| item.starts_with(char::is_alphabetic) && item.ends_with(is_digit);
    let is_order = items.len() >= 3 || items.iter().all(is_square);
    if is_order && items.iter().all(|it| it.chars().all(char::is_alphanumeric)) {
        all.extend([" ", ">", "/"].map(|separator| items.join(separator)));
    }
    all
}

/// Replaces each `old` that stands between a character of the kind `left` and one of the kind `right`,
/// with or without spaces.
fn replace_between(
    text: &str,
    left: impl Fn(char) -> bool,
    old: &str,
    new: &str,
    right: impl Fn(char) -> bool,
) -> String {
    let mut replaced = String::new();
    let mut copied = 0;
    for (position, _) in text.match_indices(old) {
        let end = position + old.len();
        if text[..position].trim_end().ends_with(&left)
            && text[end..].trim_start().starts_with(&right)
        {
            replaced.push_str(&text[copied..position]);
            replaced.push_str(new);
            copied = end;
        }
    }
    replaced + &text[copied..]
}

#[cfg(test)]
mod tests;
