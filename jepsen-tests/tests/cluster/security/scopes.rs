//! Identities that are confined to some hunts and sessions, and nodes that disagree on them.

use std::collections::BTreeSet;

use huntlog_client::{AppendError, CallError, Cause, Done, Start, StartAll, WorkerOptions, event};
use huntlog_jepsen::write_access;
use huntlog_proto::v1::{self, ErrorReason, append_stream_response::Result as Answer};
use tonic::Code;

use super::callers::{
    Callers, access_tables, append_request, positions, read_events, running_hunt, subscribed_events,
};
use crate::support::{
    NOT_APPLIED, assert_contains, assert_refusal, hunt_in, hunt_request, player_request,
    scoreboard_request,
};

const GAME: (&str, &str) = (
    "game",
    "roles = ['producer', 'reader']\nhunts = ['a-*']\nsessions = ['game/*']",
);

/// Starts nodes with the foreign hunt `b-1` at the offsets 0 to 3, and `a-1` at 4 to 7.
async fn two_hunts(count: u64) -> Callers {
    let callers = Callers::start(count, &[GAME]).await;
    callers
        .append_events(["b-1", "a-1"].map(running_hunt).concat())
        .await;
    callers
}

#[track_caller]
fn assert_forbidden<T>(answer: Result<T, CallError>, field: &str) {
    match answer.err() {
        Some(CallError::Refused(refusal)) if refusal.reason == ErrorReason::Forbidden => {
            assert_eq!(refusal.metadata["field"], field);
        }
        other => panic!("{field} is not forbidden: {other:?}"),
    }
}

#[tokio::test]
async fn one_out_of_scope_part_refuses_the_whole_batch() {
    let callers = two_hunts(3).await;
    let rival = callers.first_batch("rival", positions("a-1", 1)).await;
    for node in [callers.leader, callers.follower] {
        let sound = callers
            .first_batch(&format!("game/{node}"), positions("a-1", 128))
            .await;
        let [mut foreign, mut spying, mut ending, mut settling] = [(); 4].map(|()| sound.clone());
        foreign.events[127].hunt = "b-1".into();
        spying.expected_revisions = vec![event::expect_revision("b-1", 4)];
        ending.events[64] = event::hunt_finished("a-1");
        settling.acks = vec![v1::Receipt {
            hunt: "b-1".into(),
            ..Default::default()
        }];
        let cases = [
            (&settling, "hunts", "batch.acks[0].hunt"),
            (&foreign, "hunts", "batch.events[127].hunt"),
            (&spying, "hunts", "batch.expected_revisions[0].hunt"),
            (&ending, "lifecycle", "batch.events[64].kind"),
            (&rival, "sessions", "batch.session"),
        ];
        let mut events = callers.events(node, "game").await;
        let (requests, outgoing) = futures::channel::mpsc::unbounded();
        let mut answers = events
            .append_stream(outgoing)
            .await
            .expect("opened")
            .into_inner();
        let mut stream_batch = async |batch| {
            requests
                .unbounded_send(append_request(batch))
                .expect("open");
            answers.message().await.expect("it goes on")?.result
        };
        for (batch, permission, field) in cases {
            let status = events.append(append_request(batch)).await.expect_err(field);
            let details = [("permission", permission), ("field", field), NOT_APPLIED];
            assert_refusal(&status, Code::PermissionDenied, "FORBIDDEN", &details);
            let Some(Answer::Failure(failure)) = stream_batch(batch).await else {
                panic!("{field} passes in a stream");
            };
            assert_eq!(
                (&*failure.reason, &*failure.metadata["field"]),
                ("FORBIDDEN", field)
            );
        }
        // The stream is still open, and the sequence is still free.
        let answer = stream_batch(&sound).await;
        assert!(
            matches!(&answer, Some(Answer::Appended(it)) if !it.duplicate),
            "{answer:?}"
        );
        assert_forbidden(
            callers.client(node, "game").session("rival").await,
            "session",
        );
    }
    assert_eq!(
        read_events(&callers.client(1, "root"), 0).await.len(),
        8 + 2 * 128
    );
    let mut owner = callers.events(1, "root").await;
    owner
        .append(append_request(&rival))
        .await
        .expect("the session's owner is not fenced");
}

#[tokio::test]
async fn a_producer_continues_after_a_forbidden_batch() {
    let callers = two_hunts(1).await;
    let game = callers.client(1, "game");
    let producer = game.session("game/1").await.expect("opened");
    let mixed = [positions("a-1", 127), positions("b-1", 1)].concat();
    let refused = producer.append_batch(mixed).await.expect("room");
    let behind = producer
        .append_batch(positions("a-1", 3))
        .await
        .expect("room");
    match refused.await {
        Err(AppendError::NotApplied {
            cause: Cause::Refused(refusal),
        }) => assert_eq!(refusal.metadata["scope"], "b-1"),
        other => panic!("{other:?}"),
    }
    behind.await.expect("appended");
    assert_eq!(
        read_events(&callers.client(1, "root"), 0).await.len(),
        8 + 3
    );
}

#[tokio::test]
async fn a_reader_sees_only_its_hunts() {
    let callers = two_hunts(1).await;
    callers
        .append_events(
            ["b-1", "a-1", "b-1"]
                .map(|hunt| positions(hunt, 1))
                .concat(),
        )
        .await;
    let game = callers.client(1, "game");

    // Without a filter, foreign hunts are left out, and the library accepts the gaps.
    let seen = read_events(&game, 0).await;
    assert_eq!(
        Vec::from_iter(seen.iter().map(|it| it.offset)),
        [4, 5, 6, 7, 9]
    );
    assert_eq!(read_events(&game, 2).await, seen[..2]);
    assert_eq!(subscribed_events(&game, seen.len()).await, seen);
    let listed = game.hunts(Default::default()).await.expect("listed").hunts;
    assert_eq!(Vec::from_iter(listed.iter().map(|it| &it.id)), ["a-1"]);
    game.player(player_request("a-1", "ann"))
        .await
        .expect("in scope");

    // A refused request for a specific hunt does not reveal whether that hunt exists.
    for hunt in ["b-1", "b-2"] {
        assert_forbidden(game.player(player_request(hunt, "ann")).await, "hunt");
        assert_forbidden(game.hunt(hunt_request(hunt)).await, "hunt");
        assert_forbidden(game.scoreboard(scoreboard_request(hunt)).await, "hunt");
        let filter = Some(v1::Filter {
            hunts: vec!["a-1".into(), hunt.into()],
            ..Default::default()
        });
        let mut subscription = game.subscribe(Start::Offset(0), filter.clone());
        assert_forbidden(subscription.next().await, "filter.hunts[1]");
        let mut reader = game.read(v1::ReadRequest {
            filter,
            ..Default::default()
        });
        assert_forbidden(reader.next().await, "filter.hunts[1]");
    }
}

#[tokio::test]
async fn a_scope_holds_in_every_partition() {
    let callers = Callers::start_partitioned(3, &[GAME]).await;
    let game = callers.client(callers.follower, "game");
    let producer = game.session("game/1").await.expect("opened");
    let mut own = BTreeSet::new();
    for partition in 0..3 {
        let hunts = ["b", "a"].map(|prefix| hunt_in(&format!("{prefix}-0"), partition, 3));
        callers
            .append_events(hunts.iter().flat_map(|hunt| running_hunt(hunt)).collect())
            .await;
        for (hunt, is_own) in hunts.iter().zip([false, true]) {
            let ticket = producer
                .append_batch(positions(hunt, 1))
                .await
                .expect("room");
            assert_eq!(ticket.await.is_ok(), is_own, "{hunt}");
            own.extend(is_own.then(|| hunt.clone()));
        }
    }
    let listed = game.hunts(Default::default()).await.expect("listed").hunts;
    assert_eq!(BTreeSet::from_iter(listed.into_iter().map(|it| it.id)), own);
    let mut all = game
        .subscribe_all(StartAll::Beginning, None)
        .await
        .expect("subscribed");
    for _ in 0..3 * 5 {
        let event = all.next().await.expect("delivered").event.expect("set");
        assert!(own.contains(&event.hunt), "{event:?}");
    }
}

#[tokio::test]
async fn nodes_with_different_files_warn_and_each_enforces_its_own() {
    let callers = Callers::start(2, &[GAME]).await;
    let (strict, lenient) = (callers.leader, callers.follower);
    let install = async |node, identities: &[(&str, &str)]| {
        write_access(callers.spec(node), &access_tables(identities));
        callers
            .client(node, "root")
            .reload_node()
            .await
            .expect("reloaded")
            .access_hash
    };
    let wider = [("game", "roles = ['producer']"), ("newcomer", "roles = []")];
    let (old, new) = (
        install(strict, &[GAME]).await,
        install(lenient, &wider).await,
    );
    assert_ne!(old, new);
    for node in [strict, lenient] {
        let message = callers.await_condition(node, "access_differs", true).await;
        assert_contains!(message, &old, &new);
        assert!(
            message.contains("game, newcomer") && !message.contains("root"),
            "{message}"
        );
    }

    assert_forbidden(
        callers.client(strict, "game").session("any").await,
        "session",
    );
    callers
        .client(lenient, "game")
        .session("any")
        .await
        .expect("the node of entry decides");

    assert_eq!(install(strict, &wider).await, new);
    for node in [strict, lenient] {
        callers.await_condition(node, "access_differs", false).await;
    }
}

#[tokio::test]
async fn a_leader_refuses_a_caller_that_only_another_node_knows() {
    let callers = two_hunts(2).await;
    let game = callers.client(callers.follower, "game");
    let producer = game.session("game/1").await.expect("opened");
    let append = async || producer.append_batch(positions("a-1", 1)).await?.await;
    append().await.expect("known to both");
    write_access(callers.spec(callers.leader), "");
    let leader = callers.client(callers.leader, "root");
    leader.reload_node().await.expect("reloaded");

    let on_open_stream = append().await.expect_err("withdrawn").to_string();
    let on_new_call = game
        .session("game/2")
        .await
        .expect_err("withdrawn")
        .to_string();
    for told in [on_open_stream, on_new_call] {
        assert_contains!(told, "`game` is unknown to the node that serves");
    }
}

#[tokio::test]
async fn a_worker_needs_its_session_the_right_to_read_and_all_hunts_of_its_group() {
    let worker = (
        "worker",
        "roles = ['producer', 'reader']\nhunts = ['a-*']\nsessions = ['group/*']",
    );
    let callers = Callers::start(3, &[GAME, worker, ("blind", "roles = ['producer']")]).await;
    callers.append_events(running_hunt("a-1")).await;
    for (group, hunts) in [("own", vec!["a-1".to_owned()]), ("all", Vec::new())] {
        let filter = Some(v1::Filter {
            hunts,
            ..Default::default()
        });
        let request = v1::CreateGroupRequest {
            group: group.to_owned(),
            policy: Some(v1::GroupPolicy {
                filter,
                ..Default::default()
            }),
            start: Some(v1::LogPosition {
                position: Some(v1::log_position::Position::Offset(0)),
            }),
            partitions: Vec::new(),
        };
        callers
            .client(1, "root")
            .create_group(request)
            .await
            .expect("created");
    }
    for node in [callers.leader, callers.follower] {
        for (identity, group) in [("game", "own"), ("blind", "own"), ("worker", "all")] {
            let worker = callers
                .client(node, identity)
                .worker(group, WorkerOptions::default());
            let ended = worker.run(async |delivery| panic!("{delivery:?}")).await;
            assert!(
                matches!(&ended, Err(CallError::Refused(it)) if it.reason == ErrorReason::Forbidden),
                "{identity}: {ended:?}"
            );
        }
    }
    let handled = tokio_util::sync::CancellationToken::new();
    let worker = callers
        .client(callers.follower, "worker")
        .worker("own", WorkerOptions::default());
    let worker = worker.until(handled.clone().cancelled_owned());
    let handler = move |_| {
        handled.cancel();
        std::future::ready(Ok(Done::default()))
    };
    worker.run(handler).await.expect("admitted");
}

#[tokio::test]
async fn a_producer_creates_only_streams_and_only_within_its_scope() {
    let callers = two_hunts(1).await;
    let game = callers.client(1, "game");
    let created = |hunt| {
        let definition = v1::HuntDefinition {
            no_clues: true,
            ..Default::default()
        };
        event::hunt_created(hunt, definition)
    };
    let wallet = vec![created("a-ada"), event::custom("a-ada", "", "deposit", "5")];
    let is_new = vec![event::expect_no_event("a-ada")];
    game.append_keyed_expecting("wallet", wallet, is_new)
        .await
        .expect("both are accepted");
    for (event, permission) in [
        (created("b-ada"), "hunts"),
        (running_hunt("a-2").remove(0), "lifecycle"),
        (event::hunt_finished("a-ada"), "lifecycle"),
    ] {
        let error = game
            .append_keyed("other", vec![event])
            .await
            .expect_err(permission);
        let Cause::Refused(refusal) = error.cause() else {
            panic!("{error}");
        };
        assert_eq!(refusal.metadata["permission"], permission);
    }
}
