use bytes::Bytes;
use huntlog_machine::{CommandRef, Event, EventKind, EventType, Timestamp};
use v1::event::Kind;
use v1::expected_revision::Expected;

use super::*;
use crate::wire::testing::{
    batch_of, clue_attempted, custom_kind, definition, event, hint_taken, hunt_created,
    player_registered,
};

fn custom(payload_bytes: usize) -> v1::Event {
    event("", custom_kind("position", &vec![1; payload_bytes]))
}

fn batch(events: Vec<v1::Event>) -> v1::Batch {
    v1::Batch {
        epoch: 4,
        ..batch_of("s", 7, events)
    }
}

fn paths(batch: v1::Batch) -> Vec<String> {
    match batch_command(batch) {
        Ok(_) => Vec::new(),
        Err(error) => error.0.into_iter().map(|fault| fault.path).collect(),
    }
}

/// Returns one event of each kind, as a client may send it.
fn every_kind() -> Vec<v1::Event> {
    let text = str::to_owned;
    vec![
        event("", hunt_created(definition("c"))),
        event("", Kind::HuntOpened(v1::HuntOpened {})),
        event("", Kind::HuntStarted(v1::HuntStarted {})),
        event("", Kind::HuntPaused(v1::HuntPaused {})),
        event("", Kind::HuntResumed(v1::HuntResumed {})),
        event("", Kind::HuntFinished(v1::HuntFinished {})),
        event(
            "",
            Kind::HuntCancelled(v1::HuntCancelled {
                reason: text("rain"),
            }),
        ),
        event("p", player_registered("The\tFoxes")),
        event("p", Kind::PlayerWithdrawn(v1::PlayerWithdrawn {})),
        event(
            "p",
            Kind::PlayerDisqualified(v1::PlayerDisqualified {
                reason: text("a map"),
            }),
        ),
        event("p", clue_attempted("c", "")),
        event(
            "p",
            Kind::TreasureClaimed(v1::TreasureClaimed {
                treasure: text("t"),
            }),
        ),
        event("p", hint_taken("c", "1")),
        custom(3),
        announced("c", "the well is dry"),
    ]
}

fn every_ruling() -> Vec<v1::Event> {
    let time = Some(prost_types::Timestamp {
        seconds: 9,
        nanos: 0,
    });
    let hashed = v1::HuntDefinition {
        clues: vec![v1::Clue {
            id: "c".into(),
            answer_hashes: vec![vec![7; 32].into()],
            r#match: v1::AnswerMatch::Exact.into(),
            ..Default::default()
        }],
        allow_negative_points: true,
        ..Default::default()
    };
    let clue = || "c".to_owned();
    vec![
        event(
            "",
            Kind::AnswersChanged(v1::AnswersChanged {
                clue: clue(),
                add_hashes: vec![vec![7; 32].into()],
                ..Default::default()
            }),
        ),
        event(
            "",
            Kind::ClueChanged(v1::ClueChanged {
                clue: clue(),
                points: Some(1),
                ..Default::default()
            }),
        ),
        event(
            "p",
            Kind::ClueCredited(v1::ClueCredited {
                clue: clue(),
                ..Default::default()
            }),
        ),
        event(
            "p",
            Kind::ClueRevoked(v1::ClueRevoked {
                clue: clue(),
                ..Default::default()
            }),
        ),
        event(
            "p",
            Kind::PointsAdjusted(v1::PointsAdjusted {
                delta: -1,
                ..Default::default()
            }),
        ),
        event(
            "p",
            Kind::AttemptsGranted(v1::AttemptsGranted {
                clue: clue(),
                extra: 1,
            }),
        ),
        event(
            "p",
            Kind::PlayerVisibilityChanged(v1::PlayerVisibilityChanged { hidden: true }),
        ),
        event("", Kind::ScoreboardFrozen(v1::ScoreboardFrozen {})),
        event("", Kind::ScoreboardThawed(v1::ScoreboardThawed {})),
        event("", Kind::ClueReleased(v1::ClueReleased { clue: clue() })),
        event(
            "p",
            Kind::PlayerReinstated(v1::PlayerReinstated { reason: "r".into() }),
        ),
        event(
            "p",
            Kind::ProgressCorrected(v1::ProgressCorrected {
                clue: clue(),
                attempts: 1,
                locked_until: time,
                hints: vec!["h".into()],
                solve_points: 2,
                ..Default::default()
            }),
        ),
        event(
            "p",
            Kind::TreasureCorrected(v1::TreasureCorrected {
                treasure: "t".into(),
                won: true,
                place: 1,
                claim_offset: 2,
                rejected_position: 3,
                ..Default::default()
            }),
        ),
        event(
            "",
            Kind::HuntRescheduled(v1::HuntRescheduled {
                ends_at: time,
                ..Default::default()
            }),
        ),
        event(
            "",
            Kind::DefinitionReplaced(v1::DefinitionReplaced {
                definition: Some(hashed.clone()),
            }),
        ),
        event(
            "",
            Kind::DefinitionAmended(v1::DefinitionAmended {
                definition: Some(hashed.clone()),
                started_at: time,
                reason: "r".into(),
            }),
        ),
        event(
            "p",
            Kind::PlayerRenamed(v1::PlayerRenamed {
                display_name: "n".into(),
            }),
        ),
        event(
            "",
            Kind::HuntReopened(v1::HuntReopened {
                ends_at: time,
                reason: "r".into(),
            }),
        ),
        event("p", Kind::PlayerErased(v1::PlayerErased {})),
        event("", Kind::HuntDeleted(v1::HuntDeleted {})),
        event(
            "p",
            Kind::PlayerReassessed(v1::PlayerReassessed {
                clues: vec!["c".into()],
                win: true,
            }),
        ),
        event(
            "",
            Kind::AmendmentBegun(v1::AmendmentBegun {
                of_file: true,
                definition: Some(hashed),
            }),
        ),
        event("", Kind::AmendmentEnded(v1::AmendmentEnded {})),
    ]
}

fn announced(clue: &str, text: &str) -> v1::Event {
    let (clue, text) = (clue.to_owned(), text.to_owned());
    event("", Kind::Announced(v1::Announced { clue, text }))
}

#[test]
fn every_event_kind_converts_to_its_event_type() {
    let converted =
        batch_from_proto(batch([every_kind(), every_ruling()].concat())).expect("all are valid");
    let types: Vec<_> = converted
        .events
        .iter()
        .map(|event| event.kind.event_type())
        .collect();
    assert_eq!(types, EventType::ALL);
}

#[test]
fn an_announcement_has_a_length_limit_and_needs_its_level() {
    let text = "batch.events[0].announced.text";
    for (long, fault) in [(0, true), (1, false), (4_096, false), (4_097, true)] {
        let found = paths(batch(vec![announced("", &"x".repeat(long))]));
        let expected = if fault { &[text][..] } else { &[] };
        assert_eq!(found, expected, "{long}");
    }
    let found = paths(batch(vec![announced("c\n", "x")]));
    assert_eq!(found, ["batch.events[0].announced.clue"]);

    let level = |events| batch_command(batch(events)).expect("valid").command.level();
    assert_eq!(level(vec![custom(3)]), 1);
    assert_eq!(level(vec![custom(3), announced("", "x")]), 2);
}

#[test]
fn the_player_field_is_validated_per_event_kind() {
    for (position, mut one) in every_kind().into_iter().enumerate() {
        let optional = EventType::ALL[position] == EventType::Custom;
        let needed = !optional && !one.player.is_empty();
        one.player.clear();
        let without = paths(batch(vec![one.clone()]));
        assert_eq!(without.is_empty(), !needed, "{position}: {without:?}");
        one.player = "p".to_owned();
        let with = paths(batch(vec![one]));
        assert_eq!(with.is_empty(), needed || optional, "{position}: {with:?}");
    }
}

#[test]
fn a_logged_batch_equals_the_request() {
    let mut sent = custom(300);
    sent.player = "p".to_owned();
    sent.occurred_at = Some(prost_types::Timestamp {
        seconds: -1,
        nanos: 5,
    });
    let mut request = batch(vec![sent]);
    request.expected_revisions = vec![
        v1::ExpectedRevision {
            hunt: "h".to_owned(),
            expected: Some(Expected::Exactly(9)),
        },
        v1::ExpectedRevision {
            hunt: "new".to_owned(),
            expected: Some(Expected::None(())),
        },
    ];
    let named = batch_command(request).expect("valid");
    assert_eq!(
        (named.session.as_str(), named.epoch, named.sequence),
        ("s", 4, 7)
    );
    assert_eq!(named.command.events(), 1);
    let Ok(CommandRef::Batch(logged)) = CommandRef::decode(named.command.bytes()) else {
        panic!("a batch");
    };
    let logged = logged.to_owned().expect("decodes");
    assert_eq!(
        logged.expected,
        [
            ("h".to_owned(), ExpectedRevision::Exactly(9)),
            ("new".to_owned(), ExpectedRevision::None)
        ]
    );
    assert_eq!(
        logged.events,
        [Event {
            hunt: "h".to_owned(),
            player: "p".to_owned(),
            occurred_at: Some(Timestamp {
                seconds: -1,
                nanos: 5
            }),
            kind: EventKind::Custom {
                type_name: "position".to_owned(),
                payload: Bytes::from(vec![1; 300]),
            },
            metadata: Default::default(),
        }]
    );
}

#[test]
fn every_fault_of_a_batch_is_named() {
    let mut bad_time = custom(0);
    bad_time.occurred_at = Some(prost_types::Timestamp {
        seconds: i64::MAX,
        nanos: 0,
    });
    let mut bad_hunt = custom(0);
    bad_hunt.hunt = "a\nb".to_owned();
    let mut no_kind = custom(0);
    no_kind.kind = None;
    let attempt = event("", clue_attempted("", "x"));
    let hint = event("p", hint_taken(&"c".repeat(129), ""));
    let untyped = event("", Kind::Custom(v1::Custom::default()));
    let opened = event("p", Kind::HuntOpened(v1::HuntOpened {}));
    let undefined = event("", Kind::HuntCreated(v1::HuntCreated { definition: None }));
    let no_clues = event("", hunt_created(v1::HuntDefinition::default()));
    let mut request = batch(vec![
        bad_time, bad_hunt, no_kind, attempt, hint, untyped, opened, undefined, no_clues,
    ]);
    request.session = String::new();
    request.sequence = 0;
    let expected = |hunt: &str, expected| v1::ExpectedRevision {
        hunt: hunt.to_owned(),
        expected,
    };
    request.expected_revisions = vec![
        expected("h", Some(Expected::None(()))),
        expected("h", Some(Expected::Exactly(1))),
        expected("", None),
    ];
    assert_eq!(
        paths(request),
        [
            "batch.session",
            "batch.sequence",
            "batch.expected_revisions[1].hunt",
            "batch.expected_revisions[2].hunt",
            "batch.expected_revisions[2].expected",
            "batch.events[0].occurred_at.seconds",
            "batch.events[1].hunt",
            "batch.events[2].kind",
            "batch.events[3].clue_attempted.clue",
            "batch.events[3].player",
            "batch.events[4].hint_taken.clue",
            "batch.events[4].hint_taken.hint",
            "batch.events[5].custom.type",
            "batch.events[6].player",
            "batch.events[7].hunt_created.definition",
            "batch.events[8].hunt_created.definition.clues",
        ]
    );
}

#[test]
fn normalised_attempts_count_towards_the_batch_size() {
    let attempts = vec![event("p", clue_attempted("c", &"x".repeat(3_000))); 1_000];
    let refused = batch_command(batch(attempts)).expect_err("6 MB are too many");
    assert_eq!(refused.0[0].path, "batch");
    assert!(refused.0[0].message.contains("attempts"), "{refused}");
}

#[test]
fn sizes_are_bounded() {
    assert_eq!(paths(batch(Vec::new())), ["batch.events"]);
    assert!(paths(batch(vec![custom(0); limits::BATCH_EVENTS_MAX])).is_empty());
    assert_eq!(
        paths(batch(vec![custom(0); limits::BATCH_EVENTS_MAX + 1])),
        ["batch.events"]
    );
    let framing =
        custom(limits::EVENT_BYTES_MAX - 100).encoded_len() - (limits::EVENT_BYTES_MAX - 100);
    let largest = custom(limits::EVENT_BYTES_MAX - framing);
    assert_eq!(largest.encoded_len(), limits::EVENT_BYTES_MAX);
    assert!(paths(batch(vec![largest.clone(); 4])).is_empty());
    assert_eq!(
        paths(batch(vec![custom(limits::EVENT_BYTES_MAX - framing + 1)])),
        ["batch.events[0]"]
    );
    assert_eq!(
        paths(batch(vec![
            largest.clone(),
            largest.clone(),
            largest.clone(),
            largest,
            custom(0)
        ])),
        ["batch.events"]
    );
}

#[test]
fn a_batch_cannot_leave_an_amendment_unfinished() {
    let mut events = every_ruling();
    events.pop();
    let refused = batch_from_proto(batch(events)).expect_err("it has no end");
    assert!(refused.to_string().contains("amendment_ended"), "{refused}");
}
