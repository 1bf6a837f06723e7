//! Answers are compared by the rule of their hunt, and retried batches are recognised.

use crate::support::{Replica, attempt, batch, clue, create, event, register};
use huntlog_machine::{
    AnswerRule, ApplyError, Batch, BatchResult, CommandResult, EncodedCommand, EventKind,
    HuntDefinition, Refusal, Ruling, RulingKind, answer_hash, encode_batch, encode_raise_level,
    encode_settled_batch,
};

fn definition(rule: AnswerRule) -> HuntDefinition {
    let mut street = clue("street", &[]);
    street.answer_hashes = vec![rule.hash(&street.answer_salt, "Straße")];
    HuntDefinition {
        clues: vec![street],
        answer_rule: rule,
        ..HuntDefinition::default()
    }
}

fn settled(replica: &mut Replica, settled: &Batch, requested: &Batch) -> BatchResult {
    let command = encode_settled_batch(settled, requested);
    match replica.apply(1, &[command]).results.remove(0) {
        CommandResult::Batch(result) => result,
        result => panic!("{result:?}"),
    }
}

#[test]
fn an_attempt_is_judged_by_the_rule_of_its_hunt() {
    let mut replica = Replica::new();
    replica.apply(1, &[encode_raise_level(3)]);
    let epoch = replica.epoch("s", "nonce");
    for (sequence, (hunt, rule, solved)) in (1..).zip([
        ("old", AnswerRule::UpperCase, false),
        ("new", AnswerRule::CaseFolding, true),
    ]) {
        let events = vec![
            create(hunt, definition(rule)),
            event(hunt, "", EventKind::HuntOpened),
            register(hunt, "ada"),
            event(hunt, "", EventKind::HuntStarted),
            attempt(hunt, "ada", "street", "STRAẞE"),
        ];
        replica.append(2, &batch("s", epoch, sequence, events));
        let ada = replica.machine.view();
        let ada = ada.player(hunt, "ada").expect("registered");
        assert_eq!(ada.solved_clues().next().is_some(), solved, "{hunt}");
    }
}

/// Answers are judged correctly when a clue has very many right answers, and when it has a long
/// salt, which earlier releases allowed.
#[test]
fn judging_works_with_many_answers_and_a_long_salt() {
    for (salt_bytes, right_answers) in [(4, 1_u64), (4, 44_000), (1 << 20, 1)] {
        let mut cave = clue("cave", &[]);
        cave.answer_salt = vec![7_u8; salt_bytes].into();
        let others = (1..right_answers).map(|number| {
            let mut hash = [0_u8; 32];
            hash[..8].copy_from_slice(&number.to_le_bytes());
            hash
        });
        let right = answer_hash(&cave.answer_salt, "open");
        cave.answer_hashes = others.chain([right]).collect();
        let definition = HuntDefinition {
            clues: vec![cave],
            ..HuntDefinition::default()
        };
        let mut replica = Replica::new();
        let epoch = replica.epoch("s", "nonce");
        let events = vec![
            create("h", definition),
            event("h", "", EventKind::HuntOpened),
            register("h", "ada"),
            event("h", "", EventKind::HuntStarted),
        ];
        replica.append(1, &batch("s", epoch, 1, events));
        for (sequence, answer, solved) in [(2, "wrong", 0), (3, "open", 1)] {
            let attempts = vec![attempt("h", "ada", "cave", answer)];
            replica.append(1, &batch("s", epoch, sequence, attempts));
            let ada = replica.machine.view().player("h", "ada");
            assert_eq!(ada.expect("registered").solved_clues().count(), solved);
        }
    }
}

#[test]
fn the_case_folding_rule_needs_its_level() {
    let mut replica = Replica::new();
    let epoch = replica.epoch("s", "nonce");
    let plain = batch(
        "s",
        epoch,
        1,
        vec![create("h", definition(AnswerRule::UpperCase))],
    );
    let folding = batch(
        "s",
        epoch,
        1,
        vec![create("h", definition(AnswerRule::CaseFolding))],
    );
    assert_eq!(encode_batch(&plain).level(), 1);
    for command in [
        encode_batch(&folding),
        encode_settled_batch(&folding, &plain),
    ] {
        assert_eq!(command.level(), 3);
        let entry = replica.entry(1, &[command]);
        let refused = replica.apply_entry(entry);
        assert!(
            matches!(refused, Err(ApplyError::AboveLevel { need: 3, .. })),
            "{refused:?}"
        );
    }
}

/// The previous release cannot decode the rule, whatever else the definition has.
#[test]
fn every_event_with_the_rule_of_signs_needs_level_13() {
    let plain = definition(AnswerRule::Signs);
    let (mut with_time, mut with_negative_points) = (plain.clone(), plain.clone());
    with_time.time_per_solve_ms = 1;
    with_negative_points.allow_negative_points = true;
    let ruling = |kind| {
        let ruling = Ruling {
            clue: String::new(),
            reason: String::new(),
            of_amendment: false,
            kind,
        };
        event("h", "", EventKind::Ruling(Box::new(ruling)))
    };
    for definition in [plain, with_time, with_negative_points] {
        for event in [
            create("h", definition.clone()),
            ruling(RulingKind::DefinitionReplaced(definition.clone().into())),
            ruling(RulingKind::DefinitionAmended {
                definition: definition.into(),
                started_ms: None,
            }),
        ] {
            let command = encode_batch(&batch("s", 1, 1, vec![event]));
            let decoded = EncodedCommand::decode(command.bytes().to_vec().into()).expect("sound");
            assert_eq!((command.level(), decoded.level()), (13, 13));
        }
    }
}

/// I3: a batch that was applied before the level was raised is recognised when it is
/// retried afterwards, although its encoding differs.
#[test]
fn a_retry_is_recognised_after_a_level_change() {
    let mut replica = Replica::new();
    let epoch = replica.epoch("s", "nonce");
    let requested = |sequence, hunt: &str| {
        batch(
            "s",
            epoch,
            sequence,
            vec![create(hunt, definition(AnswerRule::UpperCase))],
        )
    };
    let folding = |sequence, hunt: &str| {
        batch(
            "s",
            epoch,
            sequence,
            vec![create(hunt, definition(AnswerRule::CaseFolding))],
        )
    };
    let first = replica.append(1, &requested(1, "h"));
    assert!(matches!(first, BatchResult::Applied(_)), "{first:?}");
    replica.apply(1, &[encode_raise_level(3)]);
    let again = settled(&mut replica, &folding(1, "h"), &requested(1, "h"));
    assert!(matches!(again, BatchResult::Duplicate(_)), "{again:?}");
    let other = settled(&mut replica, &folding(1, "g"), &requested(1, "g"));
    assert!(
        matches!(
            other,
            BatchResult::Refused(Refusal::PayloadMismatch { sequence: 1 })
        ),
        "{other:?}"
    );

    // The reverse case: the retry is encoded for the old level, by a new leader that has not
    // applied the level change yet.
    let first = settled(&mut replica, &folding(2, "i"), &requested(2, "i"));
    assert!(matches!(first, BatchResult::Applied(_)), "{first:?}");
    let again = replica.append(1, &requested(2, "i"));
    assert!(matches!(again, BatchResult::Duplicate(_)), "{again:?}");
}
