//! The commands of an organiser, through huntctl.

use std::time::{Duration, SystemTime};

use huntlog_client::proto::{self, what_if_request::Change};
use huntlog_client::{AppendError, event};
use serde_json::json;

use super::{Played, definition, rows_of};
use crate::support::{append, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_form_of_a_moment_gives_the_same_state() {
    let played = Played::start(1, "").await;
    let then = run(&played.cluster, "hunt scoreboard h --at offset:8")
        .await
        .done();
    assert_eq!(rows_of(&then), "bob=1 ann=0");
    assert_eq!(then["as_of"]["revision"], 7);
    assert_eq!(then["as_of"]["fold"]["origin"], "creation");
    assert_eq!(played.scoreboard("--at rev:7").await, "bob=1 ann=0");
    assert_eq!(played.scoreboard("--at rev:3").await, "ann=0");
    let time = then["rows"][0]["last_solve_at"].as_str().expect("a time");
    let by_time = run(&played.cluster, &format!("hunt scoreboard h --at {time}"))
        .await
        .done();
    assert_eq!(by_time["rows"][0]["player"], "bob");
    assert!(by_time["as_of"]["offset"].as_u64() >= Some(8), "{by_time}");
    let at_start = run(&played.cluster, "hunt get h --at +0s").await.done();
    assert!(
        at_start["as_of"]["offset"].as_u64() >= Some(6),
        "{at_start}"
    );

    assert_eq!(
        run(&played.cluster, "hunt get h --at rev:2").await.done()["state"],
        "open"
    );
    let bob = run(&played.cluster, "player get h bob --at rev:7")
        .await
        .done();
    assert_eq!(bob["points"], 1, "{bob}");
    run(&played.cluster, "player get h bob --at rev:3")
        .await
        .refused("NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_frame_of_a_history_is_the_scoreboard_of_its_moment() {
    let played = Played::start(1, "").await;
    for (spacing, count) in [("--frames=5", 5), ("--changes", 3), ("--every=1h", 2)] {
        let line = format!("hunt history h --from=offset:6 {spacing}");
        let history = run(&played.cluster, &line).await;
        let frames = history.documents();
        history.done();
        assert_eq!(frames.len(), count, "{frames:#?}");
        for frame in &frames {
            let at = format!("--at offset:{}", frame["as_of"]["offset"]);
            assert_eq!(rows_of(frame), played.scoreboard(&at).await);
        }
        assert_eq!(rows_of(&frames[count - 1]), "bob=2 ann=0");
        let marks = frames
            .iter()
            .flat_map(|frame| frame["marks"].as_array().expect("marks"));
        assert_eq!(Vec::from_iter(marks.map(|mark| &mark["clue"])), ["a", "b"]);
    }

    run(&played.cluster, "hunt history h --plot ranks.svg")
        .await
        .done();
    let plot = std::fs::read_to_string(played.cluster.dir().join("ranks.svg")).expect("written");
    assert!(plot.starts_with("<svg") && plot.contains("ann") && plot.contains("bob"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_overlooked_answer_can_be_amended_after_the_hunt_ends() {
    let played = Played::start(3, "").await;
    run(&played.cluster, "hunt finish h").await.done();
    let what_if = run(&played.cluster, "hunt whatif h --accept a=aye")
        .await
        .done();
    let cell = |before, after, count| json!({"type": "clue_attempted", "before": before, "after": after, "count": count});
    let matrix = what_if["matrix"].as_array().expect("cells");
    for cell in [
        cell("wrong", "solved", 1),
        cell("clue_locked", "solved", 1),
        cell("solved", "solved", 2),
    ] {
        assert!(matrix.contains(&cell), "{matrix:?}");
    }
    assert_eq!(
        played.scoreboard("").await,
        "bob=2 ann=0",
        "a what-if changes nothing"
    );

    let amend = "hunt amend h --accept a=aye --reason typo --yes";
    assert_eq!(run(&played.cluster, amend).await.done()["appended"], 6);
    assert_eq!(played.scoreboard("").await, "ann=2 bob=2", "ann was first");
    assert_eq!(played.scoreboard("--at offset:10").await, "bob=2 ann=0");
    assert_eq!(run(&played.cluster, amend).await.done()["appended"], 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_amendment_conflicts_with_later_events_except_custom_ones() {
    let played = Played::start(1, "").await;
    let mut changed = definition();
    changed.clues[0].answers.push("aye".to_owned());
    let request = proto::WhatIfRequest {
        hunt: "h".to_owned(),
        change: Some(Change::Definition(changed)),
        ..Default::default()
    };
    let organiser = played.client.session("organiser").await.expect("opened");
    let amend_after = async |meanwhile| -> Result<_, AppendError> {
        let what_if = played
            .client
            .what_if(request.clone())
            .await
            .expect("computed");
        append(&played.client, vec![meanwhile]).await;
        let expected = vec![event::expect_state_revision("h", what_if.state_revision)];
        organiser
            .append_batch_expecting(what_if.events, expected)
            .await?
            .await
    };
    let refused = amend_after(event::clue_attempted("h", "ann", "a", "no")).await;
    assert!(
        refused
            .as_ref()
            .is_err_and(|error| error.to_string().contains("revision")),
        "{refused:?}"
    );
    assert_eq!(played.scoreboard("").await, "bob=2 ann=0");
    amend_after(event::custom("h", "ann", "position", "here"))
        .await
        .expect("amended");
    assert_eq!(played.scoreboard("").await, "ann=2 bob=2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_correction_has_a_command() {
    let played = Played::start(1, "").await;
    for (command, scoreboard) in [
        ("player credit h ann a", "bob=2 ann=1"),
        ("player adjust h ann 5", "ann=6 bob=2"),
        ("player adjust h ann -5", "bob=2 ann=1"),
        ("player revoke h bob b", "bob=1 ann=1"),
        ("player grant h bob b 2", "bob=1 ann=1"),
        ("player hide h bob", "ann=1"),
        ("player unhide h bob", "bob=1 ann=1"),
        (
            "player register h tester --hidden --early-by 1h",
            "bob=1 ann=1",
        ),
        ("hunt release h b", "bob=1 ann=1"),
        ("hunt freeze h", "bob=1 ann=1"),
        ("hunt thaw h", "bob=1 ann=1"),
    ] {
        run(&played.cluster, command).await.done();
        assert_eq!(played.scoreboard("").await, scoreboard, "after {command}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lockout_ends_although_nothing_is_appended() {
    let played = Played::start(1, "").await;
    let mut strict = definition();
    strict.clues[0].lockout = Some(proto::Lockout {
        after: 1,
        initial: Some(prost_types::Duration {
            seconds: 1,
            nanos: 0,
        }),
        ..Default::default()
    });
    let events = vec![
        event::hunt_created("strict", strict),
        event::hunt_opened("strict"),
        event::player_registered("strict", "ann", ""),
        event::hunt_started("strict"),
        event::clue_attempted("strict", "ann", "a", "no"),
    ];
    append(&played.client, events).await;
    let lockouts = async |moment: Option<proto::moment::Moment>| {
        let request = proto::GetPlayerRequest {
            hunt: "strict".to_owned(),
            player: "ann".to_owned(),
            at: moment.map(|moment| proto::Moment {
                moment: Some(moment),
                ..Default::default()
            }),
            ..Default::default()
        };
        let answer = played.client.player(request).await.expect("known");
        answer.player.expect("a player").lockouts
    };

    let then = lockouts(Some(proto::moment::Moment::Revision(5))).await;
    let until = SystemTime::try_from(then[0].until.expect("an end")).expect("a time");
    let left = until.duration_since(SystemTime::now()).unwrap_or_default();
    tokio::time::sleep(left + Duration::from_millis(10)).await;
    assert_eq!(lockouts(None).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_if_accepts_treasures_and_times_and_pages_its_outcomes() {
    let played = Played::start(1, "").await;
    let mut rich = definition();
    rich.treasures.push(proto::Treasure {
        id: "gold".to_owned(),
        limit: 1,
        points: 5,
        ..Default::default()
    });
    let mut events = vec![
        event::hunt_created("rich", rich),
        event::hunt_opened("rich"),
    ];
    events.extend(["ann", "bob"].map(|player| event::player_registered("rich", player, "")));
    events.push(event::hunt_started("rich"));
    events.extend(["ann", "bob"].map(|player| event::treasure_claimed("rich", player, "gold")));
    append(&played.client, events).await;

    let words = "hunt whatif rich --treasure-limit gold=2 --treasure-points gold=7";
    let what_if = run(&played.cluster, words).await.done();
    assert_eq!(what_if["outcomes"][0]["before"], "treasure_exhausted");
    assert_eq!(
        what_if["ranks"][1]["after"],
        json!({"rank": 2, "points": 7, "signed_points": 7, "solved": 0})
    );

    let ended = "hunt whatif h --ends-at 2001-01-01T00:00Z";
    let all = run(&played.cluster, ended).await.done();
    let part = run(&played.cluster, &format!("{ended} --skip 2 --outcomes 1"))
        .await
        .done();
    assert_eq!(all["ranks"][0]["after"]["points"], 0, "{all}");
    assert!(all["outcomes"][2].is_object(), "{all}");
    assert_eq!(part["outcomes"], json!([all["outcomes"][2]]));
}
