//! A change of each key of a definition.

use std::collections::BTreeSet;

use huntlog_machine::{AnswerRule, Clue, Hint, HuntDefinition, Lockout, RequiredCount};

use super::plays::{CLUES, seconds};
use crate::support::{clue, treasure};

/// Changes a key of the definition, or of the clue at an index, by a number below 4.
type Changer = fn(&mut HuntDefinition, usize, u32);

/// Each field of `definition.proto`, with a change. A change can make the definition invalid.
#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Changer)] = &[
    ("HuntDefinition.title", |it, _, n| it.title = n.to_string()),
    ("HuntDefinition.clues", |it, at, n| match n {
        0 => it.clues.swap(0, at),
        _ => it.clues.insert(at, clue("f", &[])),
    }),
    ("HuntDefinition.treasures", |it, _, _| it.treasures.insert(0, treasure("silver", 1, &[]))),
    ("HuntDefinition.starts_at", |it, _, n| it.starts_at = seconds([2, 4, 9, 39][n as usize])),
    ("HuntDefinition.ends_at", |it, _, n| it.ends_at = seconds(100 + 10 * i64::from(n))),
    ("HuntDefinition.max_players", |it, _, n| it.max_players = n),
    ("HuntDefinition.answer_rule", |it, _, _| rehash(it, |it| it.answer_rule = AnswerRule::CaseFolding)),
    ("HuntDefinition.freeze_at", |it, _, n| it.freeze_at = seconds([10, 30, 60, 90][n as usize])),
    ("HuntDefinition.time_per_solve", |it, _, n| it.time_per_solve_ms = 3_000 * u64::from(n)),
    ("HuntDefinition.allow_negative_points", |it, _, n| it.allow_negative_points = n < 2),
    // The plays need clues, so the cluster tests amend a hunt without any.
    ("HuntDefinition.no_clues", |it, _, n| it.has_no_clues = n == 0),
    ("Clue.id", |it, _, n| {
        // No other clue requires this one.
        let last = it.clues.iter_mut().filter(|clue| clue.id == "e");
        last.for_each(|clue| (clue.id, clue.answer_hashes) = (format!("e{n}"), vec![[1; 32]]));
    }),
    ("Clue.title", |it, at, n| it.clues[at].title = n.to_string()),
    ("Clue.requires", |it, at, n| it.clues[at].requires = first_clues(n % 2)),
    ("Clue.points", |it, at, n| it.clues[at].points = 7 * n),
    ("Clue.answers", |it, at, _| set_answer(it, at, "x", true)),
    ("Clue.answer_hashes", |it, at, n| set_answer(it, at, CLUES[at % CLUES.len()], n < 2)),
    ("Clue.answer_salt", |it, at, n| rehash(it, |it| it.clues[at].answer_salt = n.to_string().into())),
    ("Clue.max_attempts", |it, at, n| it.clues[at].max_attempts = n),
    ("Clue.hints", |it, _, n| hinted(it).hints.insert(0, Hint { id: "peek".into(), cost: n })),
    ("Clue.lockout", |it, at, n| it.clues[at].lockout = LOCKOUT.filter(|_| n < 2)),
    ("Clue.unlock_after", |it, at, n| it.clues[at].unlock_after_ms = (n > 0).then_some(8_000 * u64::from(n))),
    ("Clue.requires_count", |it, at, n| it.clues[at].requires_count = (n < 2).then(|| RequiredCount { count: 1, of: Vec::new() })),
    ("Clue.match", |it, at, n| rehash(it, |it| it.clues[at].is_exact = n < 3)),
    ("Lockout.after", |it, _, n| lockouts(it).for_each(|it| it.after = n)),
    ("Lockout.initial", |it, _, n| lockouts(it).for_each(|it| it.initial_ms = 1_500 * u64::from(n))),
    ("Lockout.factor", |it, _, n| lockouts(it).for_each(|it| it.factor = n)),
    ("Lockout.max", |it, _, n| lockouts(it).for_each(|it| it.max_ms = 4_000 * u64::from(n))),
    ("RequiredCount.count", |it, _, n| counts(it).for_each(|it| it.count = n)),
    ("RequiredCount.of", |it, _, n| counts(it).for_each(|it| it.of = first_clues(n))),
    ("Hint.id", |it, _, _| hinted(it).hints[0].id = "peek".into()),
    ("Hint.cost", |it, _, n| hinted(it).hints[0].cost = 4 * n),
    ("Treasure.id", |it, _, _| it.treasures[0].id = "silver".into()),
    ("Treasure.title", |it, _, n| it.treasures[0].title = n.to_string()),
    ("Treasure.limit", |it, _, n| it.treasures[0].limit = n),
    ("Treasure.points", |it, _, n| it.treasures[0].points = 6 * n),
    ("Treasure.requires", |it, _, n| it.treasures[0].requires = first_clues(n)),
];

const LOCKOUT: Option<Lockout> = Some(Lockout {
    after: 1,
    initial_ms: 2_000,
    factor: 2,
    max_ms: 6_000,
});

fn first_clues(count: u32) -> Vec<String> {
    (CLUES.iter().take(count as usize).map(ToString::to_string)).collect()
}

fn hinted(definition: &mut HuntDefinition) -> &mut Clue {
    let mut clues = definition.clues.iter_mut();
    clues.find(|it| !it.hints.is_empty()).unwrap()
}

fn lockouts(definition: &mut HuntDefinition) -> impl Iterator<Item = &mut Lockout> {
    (definition.clues.iter_mut()).filter_map(|it| it.lockout.as_mut())
}

fn counts(definition: &mut HuntDefinition) -> impl Iterator<Item = &mut RequiredCount> {
    (definition.clues.iter_mut()).filter_map(|it| it.requires_count.as_mut())
}

fn hash(definition: &HuntDefinition, at: usize, answer: &str) -> [u8; 32] {
    let clue = &definition.clues[at];
    (clue.answer_rule(definition.answer_rule)).hash(&clue.answer_salt, answer)
}

fn set_answer(definition: &mut HuntDefinition, at: usize, answer: &str, is_right: bool) {
    let hash = hash(definition, at, answer);
    let hashes = &mut definition.clues[at].answer_hashes;
    hashes.retain(|it| *it != hash);
    hashes.extend(is_right.then_some(hash));
}

/// Changes how answers are hashed, and keeps the answers that an organiser's file would have.
fn rehash(definition: &mut HuntDefinition, change: impl FnOnce(&mut HuntDefinition)) {
    let old = definition.clone();
    change(definition);
    for (at, clue) in old.clues.iter().enumerate() {
        for answer in CLUES.into_iter().chain(["f", "x"]) {
            let hashes = [hash(&old, at, answer), hash(definition, at, answer)];
            if let Some(place) = clue.answer_hashes.iter().position(|it| *it == hashes[0]) {
                definition.clues[at].answer_hashes[place] = hashes[1];
            }
        }
    }
}

#[test]
fn every_field_of_a_definition_has_a_change() {
    let proto = include_str!("../../../../../proto/proto/huntlog/v1/definition.proto");
    let mut fields = BTreeSet::new();
    for message in proto.split("\nmessage ").skip(1) {
        let (name, rest) = message.split_once(" {").unwrap();
        let lines = rest.split_once("\n}").unwrap().0.lines();
        let lines = lines.filter(|it| !it.trim().starts_with("//"));
        let names = lines.filter_map(|it| it.split_once(" = ")?.0.rsplit(' ').next());
        fields.extend(names.map(|field| format!("{name}.{field}")));
    }
    // Only responses have this one.
    assert!(fields.remove("HuntDefinition.answers_cut"));
    assert_eq!(fields, KEYS.iter().map(|it| it.0.to_owned()).collect());
}
