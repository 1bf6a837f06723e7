//! Golden outputs of the released JSON formats. A difference breaks users' scripts; to add a field
//! or a kind, run `UPDATE_GOLDENFILES=1 cargo test -p huntlog-json` and check the diff.

mod responses;

use std::fmt::Display;
use std::io::Write as _;

use huntlog_json::{Definition, DefinitionSource, Event};
use huntlog_proto::v1::{self as proto, effect::Effect, event_outcome::Outcome};
use prost::Message as _;
use prost_types::Timestamp;
use serde_json::json;

const TIME: Option<Timestamp> = Some(Timestamp {
    seconds: 1_800_000_000,
    nanos: 500_000,
});

fn assert_golden(name: &str, lines: impl IntoIterator<Item = impl Display>) {
    let mut mint = goldenfile::Mint::new("tests/golden/output");
    let mut file = mint.new_goldenfile(name).expect("a temporary file");
    for line in lines {
        writeln!(file, "{line}").expect("a writable file");
    }
}

fn events() -> Vec<proto::Event> {
    huntlog_json::parse_events(include_bytes!("input/events.jsonl")).expect("valid events")
}

/// The protobuf encoding is pinned too, since a round trip hides a mistake made in both directions.
#[test]
fn every_event_kind_matches_the_golden_file() {
    let events = events();
    for kind in (1..256).filter_map(|number| proto::EventType::try_from(number).ok()) {
        let name = huntlog_json::event_type(kind);
        let is_covered = events.iter().any(|it| huntlog_json::kind_name(it) == name);
        assert!(is_covered, "input/events.jsonl has no {name}");
    }
    let line = |it: &proto::Event| {
        format!(
            "{} {}",
            json!(Event::from(it)),
            hex::encode(it.encode_to_vec())
        )
    };
    assert_golden("events.txt", events.iter().map(line));
}

#[test]
fn every_effect_matches_the_golden_file() {
    let (clue, rank, points) = (String::from("c"), 1, 2);
    let effects = [
        Effect::AnswerWrong(proto::AnswerWrong { clue: clue.clone() }),
        Effect::ClueSolved(proto::ClueSolved {
            clue: clue.clone(),
            rank,
            points,
        }),
        Effect::ClueUnlocked(proto::ClueUnlocked { clue: clue.clone() }),
        Effect::TreasureWon(proto::TreasureWon {
            treasure: "t".into(),
            rank,
            points,
        }),
        Effect::HuntWon(proto::HuntWon { rank }),
        Effect::HuntStateChanged(proto::HuntStateChanged {
            from_state: 1,
            to_state: 2,
        }),
        Effect::HintRevealed(proto::HintRevealed {
            clue,
            hint: "i".into(),
            cost: 3,
        }),
        Effect::FurtherCluesUnlocked(proto::FurtherCluesUnlocked { count: 4 }),
        Effect::DeductionCut(proto::DeductionCut {
            requested: 6,
            applied: 5,
        }),
        Effect::ClueLocked(proto::ClueLocked { clue: "c".into() }),
        Effect::FurtherCluesLocked(proto::FurtherCluesLocked { count: 7 }),
        Effect::SolveRevoked(proto::SolveRevoked { clue: "c".into() }),
        Effect::WinRevoked(proto::WinRevoked {}),
        Effect::TreasureRevoked(proto::TreasureRevoked {
            treasure: "t".into(),
        }),
    ];
    let effects = effects.map(Some).into_iter().chain([None]);
    let effects = Vec::from_iter(effects.map(|effect| proto::Effect { effect }));
    let accepted = proto::Accepted {
        offset: u64::MAX,
        revision: 3,
        effects: effects[..2].to_vec(),
    };
    let committed = proto::CommittedEvent {
        partition: 1,
        offset: 2,
        revision: 3,
        log_index: 4,
        committed_at: TIME,
        origin: proto::Origin::Client.into(),
        session: "s".into(),
        sequence: 5,
        event: events().pop(),
        effects,
        ..Default::default()
    };
    responses::check_event(&committed);
    let by_clock = proto::CommittedEvent {
        origin: proto::Origin::Clock.into(),
        ..Default::default()
    };
    let committed =
        [committed, by_clock, Default::default()].map(|it| huntlog_json::committed(&it));
    assert_golden(
        "effects.jsonl",
        committed
            .into_iter()
            .chain([outcome(Outcome::Accepted(accepted))]),
    );
}

fn outcome(outcome: Outcome) -> serde_json::Value {
    huntlog_json::outcome(Some(&proto::EventOutcome {
        outcome: Some(outcome),
    }))
}

#[test]
fn every_rejection_matches_the_golden_file() {
    let reasons = (0..256).filter(|number| proto::RejectReason::try_from(*number).is_ok());
    let rejections = reasons.map(|reason| (reason, None)).chain([(1, TIME)]);
    let line = |(reason, until)| outcome(Outcome::Rejected(proto::Rejected { reason, until }));
    assert_golden("rejections.jsonl", rejections.map(line));
}

#[test]
fn a_full_definition_matches_the_golden_file() {
    let source = DefinitionSource::parse("hunt.toml", include_bytes!("input/definition.toml"));
    let definition = source.expect("valid TOML").definition;
    let json = format!("{:#}", json!(Definition::from(&definition)));
    let again = DefinitionSource::parse("hunt.json", json.as_bytes());
    assert_eq!(again.expect("valid JSON").definition, definition);
    assert_golden(
        "definition.txt",
        [json, hex::encode(definition.encode_to_vec())],
    );
}

#[test]
fn scoreboard() {
    let first = proto::ScoreboardRow {
        rank: 1,
        player: "ada".into(),
        points: 20,
        signed_points: 20,
        solved: 2,
        last_solve_offset: Some(7),
        last_solve_at: TIME,
        last_solve_occurred_at: Some(Timestamp::default()),
        display_name: "Ada".into(),
        display_name_cut: true,
        tie_break_offset: Some(6),
    };
    let below_zero = proto::ScoreboardRow {
        signed_points: -5,
        ..Default::default()
    };
    let board = proto::GetScoreboardResponse {
        rows: vec![first, below_zero],
        total: 9,
        clues: vec![proto::ClueStats {
            clue: "c".into(),
            attempts: 4,
            solves: 3,
        }],
        as_of: Some(proto::AsOf {
            partition: 1,
            offset: 8,
            time: TIME,
            revision: 5,
            frozen: true,
            fold: Some(proto::Fold {
                origin: 1,
                first_log_index: 2,
                changes: 3,
            }),
            ..Default::default()
        }),
    };
    responses::check_scoreboard(&board);
    responses::check_scoreboard(&Default::default());
    let boards = [board, Default::default()].map(|it| huntlog_json::scoreboard("h", &it));
    assert_golden("scoreboards.jsonl", boards);
}
