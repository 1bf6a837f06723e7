//! A response that is serialised directly has the bytes of the same document as a `Value`.

use huntlog_json::{
    Event, event_response, events_response, player_response, players_response, scoreboard_response,
};
use huntlog_proto::v1 as proto;
use prost_types::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{TIME, events};

#[track_caller]
fn assert_same_bytes(direct: impl Serialize, expected: &Value) {
    let direct = serde_json::to_string(&direct).expect("JSON");
    assert_eq!(direct, expected.to_string());
}

pub(crate) fn check_scoreboard(board: &proto::GetScoreboardResponse) {
    let mut expected = huntlog_json::scoreboard("h", board);
    expected["cursor"] = "c".into();
    assert_same_bytes(scoreboard_response("h", board, Some("c")), &expected);
}

/// Checks `event` with every combination of its flags, alone and in a page.
pub(crate) fn check_event(event: &proto::CommittedEvent) {
    for flags in 0..8 {
        let mut expected = huntlog_json::committed(event);
        expected["event"] = json!(event.event.as_ref().map(Event::from));
        let mut event = event.clone();
        [event.erased, event.redacted, event.texts_cut] = [1, 2, 4].map(|bit| flags & bit != 0);
        if event.erased {
            expected["erased"] = true.into();
        }
        assert_eq!(huntlog_json::committed(&event), expected);
        if event.redacted {
            expected["redacted"] = true.into();
        }
        if event.texts_cut {
            expected["texts_cut"] = true.into();
        }
        assert_same_bytes(event_response(&event), &expected);
        let page = json!({"events": [expected], "next": "n", "at_end": true});
        assert_same_bytes(events_response(&[event], "n", true), &page);
    }
}

#[test]
fn every_event_kind_has_the_bytes_of_its_value() {
    check_event(&Default::default());
    for bare in events().into_iter().chain([Default::default()]) {
        let full = proto::Event {
            player: "p\n".into(),
            occurred_at: TIME,
            ..bare.clone()
        };
        for event in [Some(bare), Some(full)] {
            check_event(&proto::CommittedEvent {
                event,
                ..Default::default()
            });
        }
    }
}

fn check_player(player: proto::Player, as_of: Option<proto::AsOf>, mut expected: Value) {
    assert_eq!(huntlog_json::player(&player), expected);
    if player.display_name_cut {
        expected["display_name_cut"] = true.into();
    }
    let position = huntlog_json::as_of(as_of.as_ref());
    let page = proto::ListPlayersResponse {
        players: vec![player.clone()],
        next_page_token: "n".into(),
        total: 9,
        as_of,
    };
    let expected_page = json!({
        "players": [expected], "total": 9, "next_page_token": "n", "as_of": position, "cursor": "c",
    });
    assert_same_bytes(players_response(&page, "c"), &expected_page);
    expected["as_of"] = position;
    expected["cursor"] = "c".into();
    assert_same_bytes(player_response(&player, as_of.as_ref(), "c"), &expected);
}

#[test]
fn an_empty_player_has_every_key() {
    let expected = json!({
        "player": "", "display_name": "", "status": "unspecified", "rank": 0, "points": 0,
        "signed_points": 0, "hidden": false, "lockouts": {}, "solved": 0, "last_solve_offset": null,
        "last_solve_at": null, "solved_clues": [], "open_clues": [], "progress": [], "treasures": [],
    });
    check_player(Default::default(), None, expected);
}

#[test]
fn a_full_player_has_the_bytes_of_its_value() {
    let lockout = |clue: &str, until| proto::ClueLockout {
        clue: clue.into(),
        until,
    };
    let player = proto::Player {
        id: "ada".into(),
        public_id: "#7".into(),
        display_name: "\\Ä\"".into(),
        display_name_cut: true,
        status: proto::PlayerStatus::Withdrawn.into(),
        row: Some(proto::ScoreboardRow {
            rank: 1,
            solved: 2,
            last_solve_offset: Some(3),
            last_solve_at: Some(Timestamp {
                seconds: i64::MAX,
                nanos: 0,
            }),
            ..Default::default()
        }),
        solved_clues: vec!["s".into()],
        open_clues: vec!["o".into()],
        treasures: vec!["t".into()],
        hidden: true,
        points: 0,
        signed_points: -4,
        lockouts: vec![lockout("z", TIME), lockout("a", None)],
        progress: vec![proto::ClueProgress {
            clue: "c".into(),
            attempts: 5,
            attempts_left: Some(6),
            hints: vec!["i".into()],
        }],
    };
    let expected = json!({
        "player": "ada", "display_name": "\\Ä\"", "status": "withdrawn", "rank": 1, "points": 0,
        "signed_points": -4, "hidden": true, "solved": 2, "last_solve_offset": 3,
        "last_solve_at": "9223372036854775807s since 1970",
        "lockouts": {"a": "", "z": "2027-01-15T08:00:00.0005Z"},
        "solved_clues": ["s"], "open_clues": ["o"], "treasures": ["t"], "public_id": "#7",
        "progress": [{"clue": "c", "attempts": 5, "attempts_left": 6, "hints": ["i"]}],
    });
    check_player(player, Some(Default::default()), expected);
}
