use huntlog_machine::{BatchResult, CommandResult, FIRST_LEVEL, encode_raise_level};
use prost::Message as _;

use super::*;
use crate::wire::batch_command;
use crate::wire::testing::{
    Replica, batch_of, clue_attempted, custom_kind, definition, event, event_in, hunt_created,
    player_registered,
};

fn replica_at(level: u32) -> Replica {
    Replica::new(level, 1, &["s"])
}

fn batch(sequence: u64, events: Vec<v1::Event>) -> v1::Batch {
    batch_of("s", sequence, events)
}

fn settle(replica: &Replica, batch: v1::Batch) -> Result<NamedCommand, InvalidRequest> {
    assert!(!is_settled(&batch));
    settled_batch_command(batch, replica.machine.view(), false, 0)
}

fn result_of(replica: &mut Replica, named: &NamedCommand) -> CommandResult {
    let (_, mut applied) = replica.apply([&named.command]);
    applied.results.remove(0)
}

fn defined(hunt: &str, definition: v1::HuntDefinition) -> v1::Event {
    event_in(hunt, "", hunt_created(definition))
}

fn created(hunt: &str, clue: &str) -> v1::Event {
    defined(hunt, definition(clue))
}

fn opened(hunt: &str) -> v1::Event {
    event_in(hunt, "", Kind::HuntOpened(v1::HuntOpened {}))
}

fn registered(hunt: &str, player: &str) -> v1::Event {
    event_in(hunt, player, player_registered(""))
}

fn custom(hunt: &str, player: &str, type_name: &str) -> v1::Event {
    event_in(hunt, player, custom_kind(type_name, b""))
}

const DECOMPOSED: &str = "Fa\u{308}hre";
const COMPOSED: &str = "F\u{e4}hre";

#[test]
fn confusable_new_ids_are_refused_by_field() {
    let replica = replica_at(FIRST_LEVEL);
    let events = vec![
        created("pier ", "a\u{200b}"),
        registered("pier", "\u{202e}ada"),
        custom("pier", "\u{2066}nobody", "fine"),
        registered("pier", "\u{2800}"),
    ];
    let refused = settle(&replica, batch(1, events)).expect_err("four are wrong");
    let paths: Vec<_> = refused.0.iter().map(|fault| fault.path.as_str()).collect();
    assert_eq!(
        paths,
        [
            "batch.events[0].hunt",
            "batch.events[0].hunt_created.definition.clues[0].id",
            "batch.events[1].player",
            "batch.events[3].player",
        ]
    );
    assert!(refused.0[1].message.contains("U+200B"), "{refused}");
    // The type of a custom event is the application's own, so it is not checked.
    for type_name in ["seen", "hint ❤️", DECOMPOSED] {
        let events = vec![custom("a b", "ada", type_name)];
        assert!(is_settled(&batch(1, events)), "{type_name}");
    }
}

#[test]
fn new_ids_are_composed_and_found_in_both_forms() {
    let mut replica = replica_at(3);
    let events = vec![
        created(DECOMPOSED, DECOMPOSED),
        opened(DECOMPOSED),
        registered(DECOMPOSED, DECOMPOSED),
    ];
    let named = settle(&replica, batch(1, events)).expect("valid");
    replica.apply([&named.command]);
    let view = replica.machine.view();
    assert!(view.hunt(DECOMPOSED).is_none());
    for id in [COMPOSED, DECOMPOSED] {
        let hunt = find_hunt(view, id).expect("created");
        assert_eq!(hunt.id(), COMPOSED);
        assert!(hunt.has_clue(COMPOSED));
        assert_eq!(find_player(hunt, id).expect("registered").id(), COMPOSED);
    }
}

/// Returns a replica with both composed and decomposed ids, written at a lower feature level.
fn replica_with_both_forms() -> Replica {
    let mut replica = replica_at(FIRST_LEVEL);
    let events = vec![
        created(DECOMPOSED, "a"),
        opened(DECOMPOSED),
        registered(DECOMPOSED, DECOMPOSED),
        created(COMPOSED, "a"),
        created("Ame\u{301}lie", "a"),
    ];
    let named = batch_command(batch(1, events)).expect("valid");
    replica.apply([&named.command]);
    replica.apply([&encode_raise_level(3)]);
    replica
}

#[test]
fn new_ids_that_exist_in_decomposed_form_are_refused_by_field() {
    let replica = replica_with_both_forms();
    let events = vec![
        created("Am\u{e9}lie", "a"),
        registered(DECOMPOSED, COMPOSED),
        custom(DECOMPOSED, COMPOSED, "x"),
        registered(COMPOSED, COMPOSED),
    ];
    let refused = settle(&replica, batch(2, events));
    let refused = refused.expect_err("two exist");
    let paths: Vec<_> = refused.0.iter().map(|fault| fault.path.as_str()).collect();
    assert_eq!(paths, ["batch.events[0].hunt", "batch.events[1].player"]);
}

/// The composed form is added only for ids that do not exist as given.
#[test]
fn filters_find_ids_as_given_first() {
    let replica = replica_with_both_forms();
    let settled = |hunts: &[&str]| {
        let filter = Filter {
            hunts: hunts.iter().map(ToString::to_string).collect(),
            players: vec![DECOMPOSED.to_owned()],
            ..Filter::default()
        };
        settle_filter(filter, replica.machine.view())
    };
    let both = [DECOMPOSED, COMPOSED];
    assert_eq!(settled(&[DECOMPOSED]).hunts, [DECOMPOSED]);
    assert_eq!(settled(&[DECOMPOSED]).players, [DECOMPOSED]);
    // These filters also cover hunts that have no such player yet, so they need both forms of
    // the player's id.
    for hunts in [&both[..], &[COMPOSED], &[]] {
        let filter = settled(hunts);
        assert_eq!(filter.hunts, hunts);
        assert_eq!(filter.players, both);
    }
    let new = settled(&["u\u{308}ber"]);
    assert_eq!(new.hunts, ["u\u{308}ber", "\u{fc}ber"]);
}

/// Ids from a lower level stay as they are, and a retry is still recognised.
#[test]
fn ids_of_a_lower_level_are_found_as_given() {
    let mut replica = replica_at(FIRST_LEVEL);
    let first = vec![
        created(DECOMPOSED, DECOMPOSED),
        created("pier ", "a"),
        opened(DECOMPOSED),
        registered(DECOMPOSED, " ada"),
    ];
    let first = batch(1, first);
    let second = batch(2, vec![custom(DECOMPOSED, "", "x")]);
    for batch in [&first, &second] {
        let plain = batch_command(batch.clone()).expect("valid");
        assert_eq!(plain.command.level(), 1);
        replica.apply([&plain.command]);
    }
    replica.apply([&encode_raise_level(3)]);
    for batch in [first, second] {
        let again = settle(&replica, batch).expect("it was once");
        let result = result_of(&mut replica, &again);
        assert!(
            matches!(result, CommandResult::Batch(BatchResult::Duplicate(_))),
            "{result:?}"
        );
    }
    let events = vec![custom(DECOMPOSED, " ada", "x"), custom("pier ", "", "x")];
    let named = settle(&replica, batch(3, events)).expect("both are there");
    replica.apply([&named.command]);
    let view = replica.machine.view();
    assert_eq!(view.hunt(DECOMPOSED).expect("as it was").revision(), 5);
    assert_eq!(view.hunt("pier ").expect("as it was").revision(), 2);
}

/// I10: an applied batch is not refused when it is sent again, even if later rules forbid
/// it.
#[test]
fn a_retried_batch_is_a_duplicate_even_if_newer_limits_forbid_it() {
    let mut replica = replica_at(FIRST_LEVEL);
    let long = "x".repeat(limits::TEXT_BYTES_MAX + 1);
    let first = vec![
        created("pier", "a\u{200b}"),
        opened("pier"),
        event_in("pier", "\u{202e}ada", player_registered(&long)),
        event_in(
            "pier",
            "",
            Kind::HuntCancelled(v1::HuntCancelled { reason: long }),
        ),
    ];
    let first = batch(1, first);
    let plain = batch_command(first.clone()).expect("level 1 has no such limits");
    let applied = result_of(&mut replica, &plain);
    assert!(matches!(
        applied,
        CommandResult::Batch(BatchResult::Applied(_))
    ));
    replica.apply([&encode_raise_level(3)]);

    let again = settle(&replica, first.clone()).expect("it was applied");
    let result = result_of(&mut replica, &again);
    assert!(
        matches!(result, CommandResult::Batch(BatchResult::Duplicate(_))),
        "{result:?}"
    );
    let next = v1::Batch {
        sequence: 2,
        ..first
    };
    assert!(settle(&replica, next).is_err(), "it would be new");
}

/// An event can grow when its ids are composed and its answers hashed. The growth does not
/// count towards its size limit.
#[test]
fn an_event_at_its_size_limit_is_accepted() {
    let replica = replica_at(FIRST_LEVEL);
    let with_answer = |bytes| {
        let treasure = |number: usize| v1::Treasure {
            id: format!("{number:04}"),
            title: "x".repeat(limits::TEXT_BYTES_MAX),
            limit: 1,
            ..v1::Treasure::default()
        };
        let mut definition = definition("a");
        definition.treasures = (0..1_007).map(treasure).collect();
        definition.clues[0].answers = vec!["x".repeat(bytes)];
        defined("pier", definition)
    };
    let missing = limits::EVENT_BYTES_MAX - with_answer(200).encoded_len();
    let largest = with_answer(200 + missing);
    assert_eq!(largest.encoded_len(), limits::EVENT_BYTES_MAX);
    settle(&replica, batch(1, vec![largest])).expect("it is as large as it may be");
}

#[test]
fn every_text_has_a_limit() {
    type WithText = Box<dyn Fn(String) -> v1::Event>;
    let defined = |set: fn(&mut v1::HuntDefinition, String)| -> WithText {
        Box::new(move |text| {
            let mut definition = definition("c");
            set(&mut definition, text);
            defined("h", definition)
        })
    };
    let cases: [(&str, usize, WithText); 9] = [
        (
            "hunt_created.definition.title",
            1_024,
            defined(|definition, text| definition.title = text),
        ),
        (
            "hunt_created.definition.clues[0].title",
            1_024,
            defined(|definition, text| definition.clues[0].title = text),
        ),
        (
            "hunt_created.definition.clues[0].answers[0]",
            4_096,
            defined(|definition, text| definition.clues[0].answers[0] = text),
        ),
        (
            "hunt_created.definition.clues[0].answer_salt",
            64,
            defined(|definition, text| definition.clues[0].answer_salt = text.into()),
        ),
        (
            "hunt_created.definition.treasures[0].title",
            1_024,
            defined(|definition, title| {
                definition.treasures = vec![v1::Treasure {
                    id: "t".to_owned(),
                    title,
                    limit: 1,
                    ..v1::Treasure::default()
                }];
            }),
        ),
        (
            "clue_attempted.answer",
            4_096,
            Box::new(|answer| event("p", clue_attempted("c", &answer))),
        ),
        (
            "player_registered.display_name",
            1_024,
            Box::new(|name| event("p", player_registered(&name))),
        ),
        (
            "player_disqualified.reason",
            1_024,
            Box::new(|reason| {
                let disqualified = v1::PlayerDisqualified { reason };
                event("p", Kind::PlayerDisqualified(disqualified))
            }),
        ),
        (
            "hunt_cancelled.reason",
            1_024,
            Box::new(|reason| {
                let cancelled = v1::HuntCancelled { reason };
                event("", Kind::HuntCancelled(cancelled))
            }),
        ),
    ];
    for (field, bytes_max, with_text) in cases {
        let replica = replica_at(FIRST_LEVEL);
        let with = |bytes| batch(1, vec![with_text("x".repeat(bytes))]);
        let longest = with(bytes_max);
        let taken = match is_settled(&longest) {
            true => batch_command(longest),
            false => settle(&replica, longest),
        };
        taken.expect(field);
        let refused = settle(&replica, with(bytes_max + 1)).expect_err(field);
        assert_eq!(refused.0.len(), 1);
        assert_eq!(refused.0[0].path, format!("batch.events[0].{field}"));
    }
}

/// The hash of a one-letter answer is larger than the answer.
#[test]
fn a_definition_too_large_after_hashing_is_refused() {
    let created = |clues: usize, answers| {
        let clue = |number| v1::Clue {
            id: format!("c{number}"),
            answers: vec!["x".to_owned(); answers],
            ..v1::Clue::default()
        };
        let definition = v1::HuntDefinition {
            clues: (0..clues).map(clue).collect(),
            ..v1::HuntDefinition::default()
        };
        defined("h", definition)
    };
    let refused = |events: Vec<v1::Event>| {
        assert!(events[0].encoded_len() <= limits::EVENT_BYTES_MAX);
        let replica = replica_at(FIRST_LEVEL);
        let mut faults = settle(&replica, batch(1, events)).expect_err("too large").0;
        assert_eq!(faults.len(), 1);
        faults.remove(0)
    };
    let definition = "batch.events[0].hunt_created.definition";
    let many = refused(vec![created(1, 300_000)]);
    assert_eq!(many.path, definition);
    assert!(many.message.contains("300000 answers"), "{}", many.message);
    let large = refused(vec![created(600, 79)]);
    assert_eq!(large.path, definition);
    assert!(
        large.message.contains("at most 1572864"),
        "{}",
        large.message
    );
    // Each definition is within its own limit, but together they exceed the batch limit.
    assert_eq!(refused(vec![created(500, 79); 5]).path, "batch");
}

#[test]
fn an_answer_needs_a_letter_under_its_hunts_answer_rule() {
    let mut replica = replica_at(3);
    let with_answer = |replica: &Replica, answer: &str| {
        let mut definition = definition("c");
        definition.clues[0].answers = vec![answer.to_owned()];
        settle(replica, batch(1, vec![defined("pier", definition)]))
    };
    let refused = with_answer(&replica, "?!").expect_err("no rule finds a letter");
    assert!(refused.to_string().contains("at least one letter"));
    // U+A7DD is a letter only for case folding. The second batch is a retry of the first.
    let results = [(); 2].map(|()| {
        let named = with_answer(&replica, "\u{a7dd}").expect("it has a letter");
        result_of(&mut replica, &named)
    });
    use {BatchResult::*, CommandResult::Batch};
    assert!(
        matches!(results, [Batch(Applied(_)), Batch(Duplicate(_))]),
        "{results:?}"
    );
}

/// Applies `event` as the next batch, and returns the rule that its hunt has then.
fn rule_after(replica: &mut Replica, event: v1::Event) -> AnswerRule {
    let (hunt, view) = (event.hunt.clone(), replica.machine.view());
    let sequence = view.session("s").expect("opened").last_sequence + 1;
    let named = settle(replica, batch(sequence, vec![event])).expect("valid");
    let end = replica.machine.view().end_offset();
    result_of(replica, &named);
    let view = replica.machine.view();
    assert_eq!(view.end_offset(), end + 1, "the event is accepted");
    view.hunt(&hunt).expect("created").answer_rule()
}

#[test]
fn a_new_hunt_gets_the_newest_rule_of_its_level_and_keeps_it() {
    use AnswerRule::{CaseFolding, Signs, UpperCase};
    let mut hashed = definition("c");
    hashed.clues[0].answers.clear();
    hashed.clues[0].answer_hashes = vec![vec![7; 32].into()];
    let refused = settle(
        &replica_at(13),
        batch(1, vec![defined("h", hashed.clone())]),
    );
    let refused = refused.expect_err("its hashes name no rule").to_string();
    assert!(refused.contains("definition.answer_rule"), "{refused}");
    let rehashed = |hunt| {
        let definition = Some(hashed.clone());
        let replaced = v1::DefinitionReplaced { definition };
        event_in(hunt, "", Kind::DefinitionReplaced(replaced))
    };
    let with_rule = v1::HuntDefinition {
        answer_rule: 1,
        ..hashed.clone()
    };
    let replaced = |hunt| {
        let definition = Some(definition("c"));
        event_in(
            hunt,
            "",
            Kind::DefinitionReplaced(v1::DefinitionReplaced { definition }),
        )
    };
    let amended = |hunt| {
        let amended = v1::DefinitionAmended {
            definition: Some(definition("c")),
            ..Default::default()
        };
        event_in(hunt, "", Kind::DefinitionAmended(amended))
    };

    let mut replica = replica_at(12);
    assert_eq!(rule_after(&mut replica, created("old", "c")), CaseFolding);
    replica.apply([&encode_raise_level(13)]);
    let retry = settle(&replica, batch(1, vec![created("old", "c")])).expect("valid");
    let result = result_of(&mut replica, &retry);
    assert!(
        matches!(result, CommandResult::Batch(BatchResult::Duplicate(_))),
        "{result:?}"
    );

    for (step, (event, rule)) in [
        (replaced("old"), CaseFolding),
        (amended("old"), CaseFolding),
        (created("new", "c"), Signs),
        (replaced("new"), Signs),
        (amended("new"), Signs),
        (defined("hashed", with_rule), UpperCase),
        (rehashed("hashed"), UpperCase),
        (amended("hashed"), UpperCase),
        (replaced("hashed"), Signs),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(rule_after(&mut replica, event), rule, "step {step}");
    }
    assert!(settle(&replica, batch(99, vec![rehashed("new")])).is_err());
}

#[test]
fn spellings_are_bounded_in_a_batch_and_do_not_identify_it() {
    let replica = replica_at(14);
    let with_codes = |number: usize| {
        let mut definition = definition("c");
        definition.answer_rule = AnswerRule::DigitGroups.number();
        definition.clues[0].answers = (0..60).map(|it| format!("123456{it:02}")).collect();
        defined(&format!("h{number}"), definition)
    };
    let settled = settle(&replica, batch(1, vec![with_codes(0)])).expect("valid");
    let requested = batch_from_proto(batch(1, vec![with_codes(0)])).expect("valid");
    let EventKind::HuntCreated(definition) = &requested.events[0].kind else {
        panic!("{requested:?}");
    };
    assert_eq!(definition.clues[0].answer_hashes.len(), 60);
    assert!(settled.command.bytes().len() > 5 * 60 * 32);

    let many = batch(1, (0..120).map(with_codes).collect());
    let refused = settle(&replica, many).expect_err("too many").to_string();
    assert!(refused.contains("split it"), "{refused}");
}
