use huntlog_machine::{
    BatchResult, CommandResult, EncodedCommand, EntryBuilder, Limits, LogId, Machine,
    encode_open_session, encode_raise_level,
};
use huntlog_raft::{NodeId, PartitionId};

use prost::Message as _;

use super::*;
use crate::wire::batch_command;

/// A machine, and the session that feeds it.
struct Fed {
    machine: Machine,
    epoch: u64,
    index: u64,
}

impl Fed {
    fn new() -> Self {
        let machine = Machine::new(PartitionId(0), Limits::default());
        let mut fed = Self {
            machine,
            epoch: 0,
            index: 1,
        };
        match fed.apply(&encode_open_session("s", b"nonce")) {
            CommandResult::SessionOpened { epoch, .. } => fed.epoch = epoch,
            other => panic!("{other:?}"),
        }
        fed
    }

    fn apply(&mut self, command: &EncodedCommand) -> CommandResult {
        let mut entry = EntryBuilder::new(1, None);
        entry.push(command);
        let log_id = LogId {
            term: 1,
            node_id: NodeId(1),
            index: self.index,
        };
        self.index += 1;
        let applied = self.machine.apply(log_id, &entry.finish());
        applied.expect("sound").results.remove(0)
    }

    fn batch(&self, sequence: u64, events: Vec<v1::Event>) -> v1::Batch {
        v1::Batch {
            session: "s".to_owned(),
            epoch: self.epoch,
            sequence,
            events,
            ..v1::Batch::default()
        }
    }

    fn settled(&self, batch: v1::Batch) -> Result<NamedCommand, InvalidRequest> {
        assert!(!is_settled(&batch));
        settled_batch_command(batch, self.machine.view())
    }
}

fn event(hunt: &str, player: &str, kind: Kind) -> v1::Event {
    v1::Event {
        hunt: hunt.to_owned(),
        player: player.to_owned(),
        kind: Some(kind),
        ..v1::Event::default()
    }
}

fn definition(clue: &str) -> v1::HuntDefinition {
    let clue = v1::Clue {
        id: clue.to_owned(),
        answers: vec!["Straße".to_owned()],
        ..v1::Clue::default()
    };
    v1::HuntDefinition {
        clues: vec![clue],
        ..v1::HuntDefinition::default()
    }
}

fn defined(hunt: &str, definition: v1::HuntDefinition) -> v1::Event {
    let definition = Some(definition);
    event(hunt, "", Kind::HuntCreated(v1::HuntCreated { definition }))
}

fn created(hunt: &str, clue: &str) -> v1::Event {
    defined(hunt, definition(clue))
}

fn opened(hunt: &str) -> v1::Event {
    event(hunt, "", Kind::HuntOpened(v1::HuntOpened {}))
}

fn registered(hunt: &str, player: &str) -> v1::Event {
    event(
        hunt,
        player,
        Kind::PlayerRegistered(v1::PlayerRegistered::default()),
    )
}

fn custom(hunt: &str, player: &str, type_name: &str) -> v1::Event {
    let custom = v1::Custom {
        r#type: type_name.to_owned(),
        ..v1::Custom::default()
    };
    event(hunt, player, Kind::Custom(custom))
}

const DECOMPOSED: &str = "Fa\u{308}hre";
const COMPOSED: &str = "F\u{e4}hre";

#[test]
fn new_ids_that_nobody_can_tell_apart_are_refused_by_field() {
    let fed = Fed::new();
    let events = vec![
        created("pier ", "a\u{200b}"),
        registered("pier", "\u{202e}ada"),
        custom("pier", "\u{2066}nobody", "fine"),
        registered("pier", "\u{2800}"),
    ];
    let refused = fed
        .settled(fed.batch(1, events))
        .expect_err("four are wrong");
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
        assert!(is_settled(&fed.batch(1, events)), "{type_name}");
    }
}

#[test]
fn new_ids_are_composed_and_found_in_both_forms() {
    let mut fed = Fed::new();
    fed.apply(&encode_raise_level(3));
    let events = vec![
        created(DECOMPOSED, DECOMPOSED),
        opened(DECOMPOSED),
        registered(DECOMPOSED, DECOMPOSED),
    ];
    let named = fed.settled(fed.batch(1, events)).expect("valid");
    fed.apply(&named.command);
    let view = fed.machine.view();
    assert!(view.hunt(DECOMPOSED).is_none());
    for id in [COMPOSED, DECOMPOSED] {
        let hunt = find_hunt(view, id).expect("created");
        assert_eq!(hunt.id(), COMPOSED);
        assert!(hunt.has_clue(COMPOSED));
        assert_eq!(find_player(hunt, id).expect("registered").id(), COMPOSED);
    }
}

/// Returns a machine with both composed and decomposed ids, written at a lower feature level.
fn fed_with_both_forms() -> Fed {
    let mut fed = Fed::new();
    let events = vec![
        created(DECOMPOSED, "a"),
        opened(DECOMPOSED),
        registered(DECOMPOSED, DECOMPOSED),
        created(COMPOSED, "a"),
        created("Ame\u{301}lie", "a"),
    ];
    let named = batch_command(fed.batch(1, events)).expect("valid");
    fed.apply(&named.command);
    fed.apply(&encode_raise_level(3));
    fed
}

#[test]
fn new_ids_that_exist_in_decomposed_form_are_refused_by_field() {
    let fed = fed_with_both_forms();
    let events = vec![
        created("Am\u{e9}lie", "a"),
        registered(DECOMPOSED, COMPOSED),
        custom(DECOMPOSED, COMPOSED, "x"),
        registered(COMPOSED, COMPOSED),
    ];
    let refused = fed.settled(fed.batch(2, events));
    let refused = refused.expect_err("two exist");
    let paths: Vec<_> = refused.0.iter().map(|fault| fault.path.as_str()).collect();
    assert_eq!(paths, ["batch.events[0].hunt", "batch.events[1].player"]);
}

/// The composed form is added only for ids that do not exist as given.
#[test]
fn filters_find_ids_as_given_first() {
    let fed = fed_with_both_forms();
    let settled = |hunts: &[&str]| {
        let filter = Filter {
            hunts: hunts.iter().map(ToString::to_string).collect(),
            players: vec![DECOMPOSED.to_owned()],
            ..Filter::default()
        };
        settle_filter(filter, fed.machine.view())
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
    let mut fed = Fed::new();
    let first = vec![
        created(DECOMPOSED, DECOMPOSED),
        created("pier ", "a"),
        opened(DECOMPOSED),
        registered(DECOMPOSED, " ada"),
    ];
    let first = fed.batch(1, first);
    let second = fed.batch(2, vec![custom(DECOMPOSED, "", "x")]);
    for batch in [&first, &second] {
        let plain = batch_command(batch.clone()).expect("valid");
        assert_eq!(plain.command.level(), 1);
        fed.apply(&plain.command);
    }
    fed.apply(&encode_raise_level(3));
    for batch in [first, second] {
        let again = fed.settled(batch).expect("it was once");
        let result = fed.apply(&again.command);
        assert!(
            matches!(result, CommandResult::Batch(BatchResult::Duplicate(_))),
            "{result:?}"
        );
    }
    let events = vec![custom(DECOMPOSED, " ada", "x"), custom("pier ", "", "x")];
    let named = fed.settled(fed.batch(3, events)).expect("both are there");
    fed.apply(&named.command);
    let view = fed.machine.view();
    assert_eq!(view.hunt(DECOMPOSED).expect("as it was").revision(), 5);
    assert_eq!(view.hunt("pier ").expect("as it was").revision(), 2);
}

/// I10: an applied batch is not refused when it is sent again, even if later rules forbid
/// it.
#[test]
fn what_was_applied_without_limits_is_told_when_it_is_repeated() {
    let mut fed = Fed::new();
    let long = v1::PlayerRegistered {
        display_name: "x".repeat(limits::TEXT_BYTES_MAX + 1),
        ..Default::default()
    };
    let first = vec![
        created("pier", "a\u{200b}"),
        opened("pier"),
        event("pier", "\u{202e}ada", Kind::PlayerRegistered(long.clone())),
        event(
            "pier",
            "",
            Kind::HuntCancelled(v1::HuntCancelled {
                reason: long.display_name,
            }),
        ),
    ];
    let first = fed.batch(1, first);
    let plain = batch_command(first.clone()).expect("level 1 has no such limits");
    let applied = fed.apply(&plain.command);
    assert!(matches!(
        applied,
        CommandResult::Batch(BatchResult::Applied(_))
    ));
    fed.apply(&encode_raise_level(3));

    let again = fed.settled(first.clone()).expect("it was applied");
    let result = fed.apply(&again.command);
    assert!(
        matches!(result, CommandResult::Batch(BatchResult::Duplicate(_))),
        "{result:?}"
    );
    let next = v1::Batch {
        sequence: 2,
        ..first
    };
    assert!(fed.settled(next).is_err(), "it would be new");
}

/// An event can grow when its ids are composed and its answers hashed. The growth does not
/// count towards its size limit.
#[test]
fn an_event_at_its_limit_is_taken() {
    let fed = Fed::new();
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
    fed.settled(fed.batch(1, vec![largest]))
        .expect("it is as large as it may be");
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
            Box::new(|answer| {
                let clue = "c".to_owned();
                let attempted = v1::ClueAttempted { clue, answer };
                event("h", "p", Kind::ClueAttempted(attempted))
            }),
        ),
        (
            "player_registered.display_name",
            1_024,
            Box::new(|display_name| {
                let registered = v1::PlayerRegistered {
                    display_name,
                    ..Default::default()
                };
                event("h", "p", Kind::PlayerRegistered(registered))
            }),
        ),
        (
            "player_disqualified.reason",
            1_024,
            Box::new(|reason| {
                let disqualified = v1::PlayerDisqualified { reason };
                event("h", "p", Kind::PlayerDisqualified(disqualified))
            }),
        ),
        (
            "hunt_cancelled.reason",
            1_024,
            Box::new(|reason| {
                let cancelled = v1::HuntCancelled { reason };
                event("h", "", Kind::HuntCancelled(cancelled))
            }),
        ),
    ];
    for (field, bytes_max, with_text) in cases {
        let fed = Fed::new();
        let with = |bytes| fed.batch(1, vec![with_text("x".repeat(bytes))]);
        let longest = with(bytes_max);
        let taken = match is_settled(&longest) {
            true => batch_command(longest),
            false => fed.settled(longest),
        };
        taken.expect(field);
        let refused = fed.settled(with(bytes_max + 1)).expect_err(field);
        assert_eq!(refused.0.len(), 1);
        assert_eq!(refused.0[0].path, format!("batch.events[0].{field}"));
    }
}

/// The hash of a one-letter answer is larger than the answer.
#[test]
fn what_hashing_makes_too_large_is_refused() {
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
        let fed = Fed::new();
        let mut faults = fed.settled(fed.batch(1, events)).expect_err("too large").0;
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
fn an_answer_needs_a_letter_by_the_rule_that_its_hunt_gets() {
    let mut fed = Fed::new();
    fed.apply(&encode_raise_level(3));
    let with_answer = |fed: &Fed, answer: &str| {
        let mut definition = definition("c");
        definition.clues[0].answers = vec![answer.to_owned()];
        fed.settled(fed.batch(1, vec![defined("pier", definition)]))
    };
    let refused = with_answer(&fed, "?!").expect_err("no rule finds a letter");
    assert!(refused.to_string().contains("at least one letter"));
    // U+A7DD is a letter only for case folding. The second batch is a retry of the first.
    let results = [(); 2].map(|()| {
        let named = with_answer(&fed, "\u{a7dd}").expect("it has a letter");
        fed.apply(&named.command)
    });
    use {BatchResult::*, CommandResult::Batch};
    assert!(
        matches!(results, [Batch(Applied(_)), Batch(Duplicate(_))]),
        "{results:?}"
    );
}
