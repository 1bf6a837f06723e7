//! Large amendments: during play, with deaths, and with two organisers.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use huntlog_client::proto::hunt_service_client::HuntServiceClient;
use huntlog_client::proto::{self, what_if_request::Change};
use huntlog_client::{Client, event};
use tokio::sync::Notify;
use tonic_types::StatusExt as _;

use super::{Played, definition};
use crate::support::{
    append, channel_to, direct_client, hunt_request, huntctl_on, metric_of, run, run_text,
    scoreboard_request, spec_of, start_nodes, until,
};

/// A change of points takes two events for each player, which is more than a what-if lists.
const PLAYERS: usize = 2_100;
/// With so many, it takes more than one entry.
const MANY_PLAYERS: usize = 13_100;
const FOLDED: &str = "huntlog_changes_folded_total";

/// Starts the hunt `big`. Everybody has solved `a`, and has then answered `aye` to `b`.
async fn start(nodes: u64, players: usize) -> Played {
    let played = Played::start(nodes, "").await;
    let opening = vec![
        event::hunt_created("big", definition()),
        event::hunt_opened("big"),
        event::hunt_started("big"),
    ];
    append(&played.client, opening).await;
    let mut events = Vec::new();
    for id in (0..players).map(|number| format!("p{number}")) {
        events.push(event::player_registered("big", &id, ""));
        events.extend(
            [("a", "yes"), ("b", "aye")]
                .map(|(clue, answer)| event::clue_attempted("big", &id, clue, answer)),
        );
    }
    for events in events.chunks(3_000) {
        append(&played.client, events.to_vec()).await;
    }
    played
}

/// Runs `work` while new players arrive and do the same.
async fn during_play<T>(client: &Client, work: impl Future<Output = T>) -> T {
    let producer = client.session("busy").await.expect("opened");
    let play = async {
        for id in (PLAYERS..usize::MAX).map(|number| format!("p{number}")) {
            let events = vec![
                event::player_registered("big", &id, ""),
                event::clue_attempted("big", &id, "a", "yes"),
                event::clue_attempted("big", &id, "b", "aye"),
            ];
            producer
                .append_batch(events)
                .await
                .expect("room")
                .await
                .expect("appended");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        done = work => done,
        () = play => unreachable!("players keep coming"),
    }
}

/// Checks that all have these points, and rank in the order of their attempts.
async fn check_standings(client: &Client, points: u64) {
    let request = proto::GetScoreboardRequest {
        page_size: 10_000,
        ..scoreboard_request("big")
    };
    let rows = client.scoreboard(request).await.expect("read").rows;
    assert!(rows.len() >= PLAYERS);
    for (number, row) in rows.into_iter().enumerate() {
        assert_eq!((row.player, row.points), (format!("p{number}"), points));
    }
}

fn seven_points() -> proto::AmendRequest {
    let mut changed = definition();
    changed.clues[0].points = 7;
    proto::AmendRequest {
        what_if: Some(proto::WhatIfRequest {
            hunt: "big".to_owned(),
            change: Some(Change::Definition(changed)),
            ..Default::default()
        }),
        session: "organiser".to_owned(),
        ..Default::default()
    }
}

async fn confirmed(client: &Client) -> proto::AmendRequest {
    let preview = client
        .amend(seven_points(), |_| {})
        .await
        .expect("computed")
        .response;
    assert_eq!((preview.appended, preview.complete), (0, false));
    proto::AmendRequest {
        confirmation: preview.confirmation,
        ..seven_points()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_organisers_amend_at_once_during_play() {
    let Played { cluster, client } = start(1, PLAYERS).await;
    let outdated = confirmed(&client).await;
    let commands = async {
        tokio::join!(
            run(&cluster, "hunt amend big --points a=7 --yes"),
            run(&cluster, "hunt amend big --accept b=aye --yes")
        )
    };
    let (points, answer) = during_play(&client, commands).await;
    points.done();
    answer.done();
    // A third organiser has not seen the new answer, and would take it back.
    let late = client.amend(outdated, |_| {}).await.expect("computed");
    assert_eq!((late.response.appended, late.response.complete), (0, false));
    check_standings(&client, 8).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_replays_once_and_no_reader_sees_half_an_amendment() {
    let Played { cluster, client } = start(1, PLAYERS).await;
    // Repeated in every correction, this reason would not fit into an entry.
    let request = proto::AmendRequest {
        reason: "r".repeat(1_024),
        ..confirmed(&client).await
    };
    let watch = async {
        loop {
            let request = proto::GetScoreboardRequest {
                page_size: 10_000,
                ..scoreboard_request("big")
            };
            let rows = client.scoreboard(request).await.expect("read").rows;
            let points = BTreeSet::from_iter(rows.iter().map(|row| row.points));
            match Vec::from_iter(points)[..] {
                [1] => {}
                [7] => break,
                ref mixed => panic!("I36: a reader sees {mixed:?}"),
            }
        }
    };
    let work = async { tokio::join!(client.amend(request, |_| {}), watch).0 };
    assert!(
        during_play(&client, work)
            .await
            .expect("amended")
            .response
            .complete
    );
    check_standings(&client, 7).await;
    let events = run(&cluster, "hunt get big").await.done()["revision"]
        .as_f64()
        .expect("a number");
    let folded = metric_of(spec_of(&cluster, 1), FOLDED).await;
    assert!(
        (3.0 * PLAYERS as f64..=events).contains(&folded),
        "{folded} of {events}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_amendment_needs_a_pause_and_the_next_leader_completes_it() {
    let Played {
        mut cluster,
        client,
    } = start(3, MANY_PLAYERS).await;
    let refused = run(&cluster, "hunt amend big --points a=7 --yes --timeout 60s").await;
    refused.refused("takes 26203 events");
    run(&cluster, "hunt pause big").await.done();
    let request = confirmed(&client).await;
    let leader = cluster.leader().await.expect("elected");
    let follower = direct_client(&cluster.endpoints()[usize::from(leader == 1)]);
    let begun = Notify::new();
    let observe = |report: &proto::AmendResponse| {
        if report.appended > 0 {
            begun.notify_one()
        }
    };
    let kill = async {
        begun.notified().await;
        cluster.node(leader).kill().await.expect("killed");
    };
    let (last, ()) = tokio::join!(follower.amend(request, observe), kill);
    assert!(last.expect("amended").response.complete);
    run(&cluster, "hunt resume big").await.done();
    check_standings(&client, 7).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn yes_never_takes_back_a_change_that_came_after_the_command() {
    let played = Played::start(1, "").await;
    let cluster = &played.cluster;
    let file = "clues = [{ id = 'a', answers = ['yes'], points = 5 }, \
        { id = 'b', answers = ['yes'], points = 1, requires = ['a'] }]";
    played.file("h.toml", file);
    for (own, other, status) in [
        ("--file h.toml", "--ends-at 2126-01-01T00:00Z", 3),
        ("--points a=6", "--points a=7", 3),
        ("--points a=8", "--points b=9", 0),
    ] {
        // The command cannot print its preview, and so waits before it confirms.
        let (mut reader, mut writer) = UnixStream::pair().expect("sockets");
        writer.set_nonblocking(true).expect("a socket");
        while writer.write(&[0; 4_096]).is_ok() {}
        writer.set_nonblocking(false).expect("a socket");
        let folded = async || metric_of(spec_of(cluster, 1), FOLDED).await;
        let before = folded().await;
        let mut command = huntctl_on(cluster, &format!("hunt amend h --yes {own}"));
        let mut child = command
            .stdout(OwnedFd::from(writer))
            .spawn()
            .expect("started");
        drop(command);
        let has_replayed = async || (folded().await > before).then_some(());
        until(cluster, "a replay", has_replayed).await;

        run(cluster, &format!("hunt amend h --yes {other}"))
            .await
            .done();
        tokio::task::spawn_blocking(move || std::io::copy(&mut reader, &mut std::io::sink()));
        assert_eq!(
            child.wait().await.expect("ended").code(),
            Some(status),
            "{own}"
        );
        let repeated = run(cluster, &format!("hunt whatif h {other}")).await.done();
        assert_eq!(repeated["event_count"], 0, "{own} has undone {other}");
    }
    assert_eq!(played.scoreboard("").await, "bob=17 ann=0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_begun_amendment_finishes_by_itself_after_a_restart() {
    let Played {
        mut cluster,
        client,
    } = start(1, MANY_PLAYERS).await;
    run(&cluster, "hunt pause big").await.done();
    let (request, begun) = (confirmed(&client).await, Notify::new());
    let observe = |report: &proto::AmendResponse| {
        if report.appended > 0 {
            begun.notify_one()
        }
    };
    // The caller goes away too.
    tokio::select! {
        ended = client.amend(request, observe) => panic!("{ended:?}"),
        () = begun.notified() => cluster.node(1).kill().await.expect("killed"),
    };
    start_nodes(&mut cluster).await;

    let has_ended = async || {
        let as_of = client.hunt(hunt_request("big")).await.ok()?.as_of?;
        (!as_of.amendment_unfinished).then_some(())
    };
    until(&cluster, "the amendment's end", has_ended).await;
    check_standings(&client, 7).await;
    run(&cluster, "hunt resume big").await.done();
    let repair = run(&cluster, "hunt whatif big").await.done();
    assert_eq!(repair["event_count"], 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_brings_a_replaced_answer_back_only_if_asked_to() {
    let played = Played::start(1, "").await;
    let cluster = &played.cluster;
    let replaced = r#"{"hunt":"h","answers_changed":{"clue":"a","remove":["yes"],"add":["new"]}}"#;
    run(cluster, &format!("event append {replaced}"))
        .await
        .done();
    append(
        &played.client,
        vec![event::clue_attempted("h", "ann", "a", "yes")],
    )
    .await;
    let file = "clues = [{ id = 'a', answers = ['yes'], points = 1 }, \
        { id = 'b', answers = ['yes'], points = 1, requires = ['a'] }, { id = 'c', answers = ['c'] }]";
    played.file("h.toml", file);

    let refused = run(cluster, "hunt amend h --file h.toml --yes").await;
    refused.refused("clues[a].answers: the file reverts an earlier correction");
    assert_eq!(played.scoreboard("").await, "bob=2 ann=0");
    run(cluster, "hunt amend h --file h.toml --overrule --yes")
        .await
        .done();
    assert_eq!(played.scoreboard("").await, "bob=2 ann=1");
    run(cluster, "hunt amend h --reject a=yes --accept a=new --yes")
        .await
        .done();
    assert_eq!(played.scoreboard("").await, "bob=2 ann=0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_solves_are_counted_beyond_the_listed_events() {
    let Played { cluster, client } = start(1, PLAYERS).await;
    let solve = |number| event::clue_attempted("big", &format!("p{number}"), "b", "yes");
    append(&client, (0..PLAYERS).map(solve).collect()).await;
    let what_if = "hunt whatif big --reject a=yes --accept a=no --timeout 60s";
    let (_, said) = run_text(&cluster, what_if).await;
    assert!(said.contains("takes 4200 solves away"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_corrections_of_an_erased_player_have_no_reason_to_erase() {
    let Played { cluster, .. } = Played::start(1, "").await;
    run(&cluster, "player erase h bob --yes").await.done();
    let amend = "hunt amend h --points a=6 --reason typo --yes";
    run(&cluster, amend).await.done();
    let events = run(&cluster, "event read --limit 0 --player bob --hunt h").await;
    let events = events.documents();
    let last = events.last().expect("a correction").to_string();
    assert!(
        last.contains("points_adjusted") && !last.contains("\"erased\":true"),
        "{last}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_is_too_large_for_a_what_if_is_named() {
    let played = Played::start(1, "").await;
    let clue = |number| {
        format!(
            "[[clues]]\nid = 'c{number}'\nanswers = ['a']\ntitle = '{:900}'\n",
            't'
        )
    };
    played.file("large.toml", &(0..80).map(clue).collect::<String>());
    for command in ["whatif h", "amend h --yes"] {
        let answer = run(
            &played.cluster,
            &format!("hunt {command} --file large.toml"),
        )
        .await;
        assert!(
            answer
                .refused("a what-if takes 65536")
                .contains("large.toml")
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_what_if_goes_on_after_its_deadline() {
    let Played { cluster, client } = start(1, PLAYERS).await;
    let what_if = seven_points().what_if.expect("set");
    let mut hunts = HuntServiceClient::new(channel_to(&cluster, 1).await);
    // The deadline grows until it interrupts the replay itself.
    for millis in 2.. {
        let mut request = tonic::Request::new(what_if.clone());
        request.set_timeout(Duration::from_millis(millis));
        let status = hunts
            .what_if(request)
            .await
            .expect_err("no deadline has reported progress");
        if status
            .get_details_error_info()
            .is_some_and(|info| info.metadata.contains_key("progress_ppm"))
        {
            break;
        }
    }
    let response = client.what_if(what_if).await.expect("computed");
    assert_eq!(response.event_count, 2 * PLAYERS as u64 + 3);
    assert!(
        response
            .as_of
            .and_then(|as_of| as_of.fold)
            .expect("folded")
            .changes
            < 3 * PLAYERS as u64 + 3
    );
}
