//! Redacted answers and the public view. Forwarded reads need a purged log, so their test is
//! in `node/src/server/tests/visibility.rs`.

use huntlog_client::{CallError, Start, StartAll, event};
use huntlog_proto::v1::{self, event::Kind};
use prost::Message;

use super::callers::{
    Callers, SOLUTION, append_request, read_events, running_hunt, subscribed_events,
};
use crate::support::{hunt_request, player_request, scoreboard_request};

const GUESS: &str = "windmill";

fn reveals(message: &impl Message, secret: &[u8]) -> bool {
    message
        .encode_to_vec()
        .windows(secret.len())
        .any(|bytes| bytes == secret)
}

#[tokio::test]
async fn each_reader_sees_what_its_rights_allow() {
    let identities = [
        ("judge", "roles = ['reader']\nanswers = true\nhunts = ['h']"),
        ("reader", "roles = ['reader']"),
        ("public", "roles = ['public']"),
    ];
    let callers = Callers::start(1, &identities).await;
    let played = vec![
        event::clue_attempted("h", "ann", "c", GUESS),
        event::hint_taken("h", "ann", "c", "tip"),
        event::custom("h", "ann", "position", "here"),
        event::clue_attempted("h", "ann", "c", SOLUTION),
        event::player_disqualified("h", "ann", "bribery"),
    ];
    callers
        .append_events([running_hunt("h"), played.clone()].concat())
        .await;
    let [root, judge, reader, public] =
        ["root", "judge", "reader", "public"].map(|name| callers.client(1, name));

    // An identity with the `answers` right sees everything as it was sent.
    let whole = read_events(&root, 0).await;
    assert_eq!(
        Vec::from_iter(whole[4..].iter().filter_map(|it| it.event.clone())),
        played
    );
    assert!(whole.iter().all(|it| !it.redacted));
    assert_eq!(read_events(&judge, 0).await, whole);
    assert_eq!(subscribed_events(&judge, whole.len()).await, whole);
    let request = hunt_request("h");
    let hunt = judge.hunt(request.clone()).await.expect("found").hunt;
    let clue = &hunt.and_then(|it| it.definition).expect("defined").clues[0];
    let secrets = [
        GUESS.as_bytes(),
        SOLUTION.as_bytes(),
        &clue.answer_hashes[0],
    ];
    let revealed = |events: &[v1::CommittedEvent]| {
        secrets.map(|secret| events.iter().any(|it| reveals(it, secret)))
    };
    assert_eq!(revealed(&whole), [true; 3]);

    // Without that right, answers and their hashes are missing, and nothing else is.
    let seen = read_events(&reader, 0).await;
    assert_eq!(subscribed_events(&reader, seen.len()).await, seen);
    assert_eq!(revealed(&seen), [false; 3]);
    let mut expected = whole.clone();
    for committed in &mut expected {
        if let Some(Kind::ClueAttempted(attempt)) =
            &mut committed.event.as_mut().expect("an event").kind
        {
            attempt.answer.clear();
            committed.redacted = true;
        }
    }
    assert!(seen[0].redacted);
    assert_eq!(seen[1..], expected[1..]);
    for client in [&reader, &public] {
        let hunt = client
            .hunt(request.clone())
            .await
            .expect("found")
            .hunt
            .expect("a hunt");
        assert_eq!(secrets.map(|secret| reveals(&hunt, secret)), [false; 3]);
        assert!(hunt.definition.expect("defined").answers_cut);
    }

    // The public view also omits the wrong attempt, the hint, the position, and private texts.
    let seen = subscribed_events(&public, 6).await;
    assert_eq!(
        Vec::from_iter(seen.iter().map(|it| it.offset)),
        [0, 1, 2, 3, 7, 8]
    );
    assert_eq!(revealed(&seen), [false; 3]);
    assert_eq!(seen[4].effects, whole[7].effects);
    assert!(
        seen.iter()
            .all(|it| it.session.is_empty() && !reveals(it, b"bribery"))
    );
}

#[tokio::test]
async fn answers_are_neither_echoed_nor_logged() {
    let identities = [("game", "roles = ['producer']")];
    let callers = Callers::start_with(1, &identities, "[log]\nslow_request_ms = 1\n").await;
    callers.append_events(running_hunt("h")).await;
    // The batch is large, so that it is slow on any machine.
    let attempts = vec![event::clue_attempted("h", "ann", "c", &GUESS.repeat(100)); 512];
    let request = append_request(&callers.first_batch("guesser", attempts).await);
    let (root, mut game) = (callers.client(1, "root"), callers.events(1, "game").await);
    game.append(request.clone()).await.expect("appended");

    // The slow log is rate-limited, so it can miss an append.
    let logged = callers.cluster.wait_for("a slow append", async || {
        let again = game
            .append(request.clone())
            .await
            .expect("answered")
            .into_inner();
        assert!(again.duplicate && again.outcomes.len() == 512);
        assert!(!reveals(&again, GUESS.as_bytes()));
        let slow = v1::ListLogLinesRequest {
            slow_requests: true,
            before: None,
        };
        root.log_lines(slow)
            .await
            .ok()
            .filter(|lines| reveals(lines, b"guesser"))
    });
    assert!(!reveals(&logged.await.expect("logged"), GUESS.as_bytes()));
    assert!(!callers.cluster.nodes()[0].log().contains(GUESS));
}

/// Asks the RPCs of the present that the role `public` has. The matrix checks its rights.
#[tokio::test]
async fn the_public_learns_nothing_of_a_hidden_player_or_after_the_freeze() {
    let callers = Callers::start(1, &[("public", "roles = ['public']")]).await;
    let public = callers.client(1, "public");
    let of_hunt = |kind| event::of_kind("h", "", kind);
    let register = |player, hidden| {
        event::of_kind(
            "h",
            player,
            Kind::PlayerRegistered(v1::PlayerRegistered {
                hidden,
                ..Default::default()
            }),
        )
    };
    let solve = |player| event::clue_attempted("h", player, "c", SOLUTION);
    let before_freeze = vec![
        register("tester", true),
        solve("tester"),
        register("cheat", false),
        solve("ann"),
    ];
    callers
        .append_events([running_hunt("h"), before_freeze].concat())
        .await;
    callers
        .append_events(vec![of_hunt(Kind::ScoreboardFrozen(
            v1::ScoreboardFrozen {},
        ))])
        .await;
    callers
        .append_events(vec![event::player_visibility_changed("h", "cheat", true)])
        .await;

    let hunt = hunt_request("h");
    let scoreboard = scoreboard_request("h");
    let look = async || {
        (
            public.hunt(hunt.clone()).await.expect("found"),
            public.scoreboard(scoreboard.clone()).await.expect("found"),
        )
    };
    let frozen = look().await;
    assert_eq!(
        Vec::from_iter(frozen.1.rows.iter().map(|row| &*row.player)),
        ["#1"]
    );
    assert_eq!(
        (
            frozen.1.total,
            frozen.1.clues[0].solves,
            frozen.1.clues[0].attempts
        ),
        (1, 1, 1)
    );
    assert!(frozen.1.as_of.is_some_and(|as_of| as_of.frozen));

    callers
        .append_events(vec![register("latecomer", false), solve("latecomer")])
        .await;
    assert_eq!(look().await, frozen, "not even a revision moves");

    // A moment, a history or a what-if would show the hidden and the frozen.
    let at = Some(v1::Moment {
        moment: Some(v1::moment::Moment::Revision(12)),
        ..Default::default()
    });
    let refusals = [
        public
            .hunt(v1::GetHuntRequest { at, ..hunt.clone() })
            .await
            .map(drop),
        public
            .scoreboard(v1::GetScoreboardRequest {
                at,
                ..scoreboard.clone()
            })
            .await
            .map(drop),
        public.player(player_request("h", "ann")).await.map(drop),
        public
            .scoreboard_history(v1::GetScoreboardHistoryRequest {
                hunt: "h".into(),
                ..Default::default()
            })
            .await
            .map(drop),
        public
            .what_if(v1::WhatIfRequest {
                hunt: "h".into(),
                ..Default::default()
            })
            .await
            .map(drop),
        public
            .read(v1::ReadRequest::default())
            .next()
            .await
            .map(drop),
    ];
    for refused in refusals {
        let is_forbidden = matches!(&refused, Err(CallError::Refused(it)) if it.code == tonic::Code::PermissionDenied);
        assert!(is_forbidden, "{refused:?}");
    }

    // The creation of another hunt marks the end of what a subscription has to tell.
    callers.append_events(running_hunt("end")).await;
    let offsets = async |count| {
        Vec::from_iter(
            subscribed_events(&public, count)
                .await
                .iter()
                .map(|it| it.offset),
        )
    };
    // Offset 9 has taken a row off the frozen scoreboard.
    let while_frozen = [0, 1, 2, 3, 7, 8, 9, 12];
    assert_eq!(offsets(8).await, while_frozen);

    let show_tester = |shown: bool| vec![event::player_visibility_changed("h", "tester", !shown)];
    callers.append_events(show_tester(true)).await;
    assert_eq!(offsets(8).await, while_frozen, "it would be news");
    callers.append_events(show_tester(false)).await;

    callers
        .append_events(vec![of_hunt(Kind::ScoreboardThawed(
            v1::ScoreboardThawed {},
        ))])
        .await;
    assert_eq!(offsets(10).await, [0, 1, 2, 3, 7, 8, 9, 10, 11, 12]);
    let thawed = look().await.1;
    assert_eq!(
        Vec::from_iter(thawed.rows.iter().map(|row| &*row.player)),
        ["#1", "#4"]
    );
}

#[tokio::test]
async fn a_freeze_hides_the_standings_and_their_history_but_not_the_state_or_a_new_name() {
    let callers = Callers::start(1, &[("public", "roles = ['public']")]).await;
    let public = callers.client(1, "public");
    let solve = |player| event::clue_attempted("h", player, "c", SOLUTION);
    let mut events = running_hunt("h");
    for player in ["tester", "cheat", "bob"] {
        events.push(event::player_registered("h", player, "Rude"));
    }
    let display_name = "Polite".to_owned();
    events.extend([
        solve("tester"),
        solve("cheat"),
        solve("bob"),
        event::of_kind("h", "", Kind::ScoreboardFrozen(v1::ScoreboardFrozen {})),
        solve("ann"),
        event::player_visibility_changed("h", "tester", true),
        event::player_disqualified("h", "cheat", ""),
        event::of_kind(
            "h",
            "bob",
            Kind::PlayerRenamed(v1::PlayerRenamed { display_name }),
        ),
        event::hunt_finished("h"),
    ]);
    callers.append_events(events).await;

    let hunt = public.hunt(hunt_request("h")).await.expect("found").hunt;
    let hunt = hunt.expect("a hunt");
    assert_eq!(
        (hunt.state(), hunt.clues[0].solves),
        (v1::HuntState::Finished, 2)
    );
    let board = public
        .scoreboard(scoreboard_request("h"))
        .await
        .expect("found");
    let rows = board.rows.iter().map(|it| (&*it.player, it.solved));
    assert_eq!(Vec::from_iter(rows), [("#4", 1), ("#1", 0)]);
    assert_eq!(board.rows[0].display_name, "Polite");

    let request = v1::GetScoreboardHistoryRequest {
        hunt: "h".into(),
        frames: Some(v1::get_scoreboard_history_request::Frames::Count(1)),
        public_view: true,
        ..Default::default()
    };
    let mut history = public
        .scoreboard_history(request.clone())
        .await
        .expect("allowed");
    let last = history.pop().expect("a frame");
    assert_eq!(
        (last.rows, last.total, last.marks),
        (board.rows, 2, Vec::new())
    );
    assert!(last.as_of.is_some_and(|it| it.public_view));
    let first = Some(v1::Moment {
        moment: Some(v1::moment::Moment::Revision(5)),
        ..Default::default()
    });
    let narrowed = v1::GetScoreboardHistoryRequest { first, ..request };
    assert!(public.scoreboard_history(narrowed).await.is_err());
}

#[tokio::test]
async fn the_public_learns_of_the_erasure_of_what_it_has_seen_also_during_a_freeze() {
    let callers = Callers::start(1, &[("public", "roles = ['public']")]).await;
    let erased = |player| event::of_kind("h", player, Kind::PlayerErased(v1::PlayerErased {}));
    let mut events = running_hunt("h");
    events.extend([
        event::of_kind("h", "", Kind::ScoreboardFrozen(v1::ScoreboardFrozen {})),
        event::player_registered("h", "late", "Late"),
        erased("late"),
        erased("stranger"),
        erased("ann"),
    ]);
    events.extend(running_hunt("gone"));
    let deleted = event::of_kind("gone", "", Kind::HuntDeleted(v1::HuntDeleted {}));
    events.extend([event::hunt_finished("gone"), deleted.clone()]);
    callers.append_events(events).await;

    let seen = subscribed_events(&callers.client(1, "public"), 7).await;
    let last = seen.into_iter().skip(5).filter_map(|it| it.event);
    assert_eq!(Vec::from_iter(last), [erased("#1"), deleted]);
}

#[tokio::test]
async fn a_thaw_gives_a_subscriber_the_withheld_events_or_an_error() {
    let callers = Callers::start(1, &[("public", "roles = ['public']")]).await;
    let mut events = running_hunt("h");
    events.extend([
        event::of_kind("h", "", Kind::ScoreboardFrozen(v1::ScoreboardFrozen {})),
        event::clue_attempted("h", "ann", "c", SOLUTION),
    ]);
    events.extend(running_hunt("other"));
    callers.append_events(events).await;
    let public = callers.client(1, "public");
    let filter = v1::Filter {
        hunts: vec!["h".into()],
        ..Default::default()
    };
    let mut of_hunt = public.subscribe(Start::Offset(4), Some(filter));
    let mut of_all = public.subscribe(Start::Offset(4), None);
    assert_eq!(of_hunt.next().await.expect("the freeze").offset, 4);
    for offset in [4, 6, 7, 8, 9] {
        assert_eq!(of_all.next().await.expect("an event").offset, offset);
    }

    let stopped = public.subscribe_all(StartAll::Beginning, None);
    let mut stopped = stopped.await.expect("subscribed");
    while stopped.next().await.expect("an event").offset < 9 {}
    let stored = stopped.cursor().to_string();

    let thawed = event::of_kind("h", "", Kind::ScoreboardThawed(v1::ScoreboardThawed {}));
    callers.append_events(vec![thawed]).await;
    for offset in [5, 10] {
        assert_eq!(of_hunt.next().await.expect("an event").offset, offset);
    }
    let error = of_all.next().await.expect_err("it has passed the solve");
    assert!(error.to_string().contains("from offset 5"), "{error}");
    let resumed = public.subscribe_all(StartAll::Cursor(stored.parse().expect("a cursor")), None);
    let next = resumed.await.expect("subscribed").next().await;
    let error = next.expect_err("the stored cursor has passed the solve");
    assert!(error.to_string().contains("from offset 5"), "{error}");
}

#[tokio::test]
async fn the_public_view_has_no_ids_of_players_even_for_a_reader() {
    const ID: &str = "bo@example.org";
    let identities = [
        ("public", "roles = ['public']"),
        ("site", "roles = ['public', 'reader']"),
    ];
    let callers = Callers::start(1, &identities).await;
    let mut events = running_hunt("h");
    if let Some(Kind::HuntCreated(created)) = &mut events[0].kind {
        let definition = created.definition.as_mut().expect("defined");
        definition.treasures.push(v1::Treasure {
            id: "cup".into(),
            limit: 1,
            ..Default::default()
        });
    }
    events.extend([
        event::player_registered("h", ID, "Bo"),
        event::clue_attempted("h", ID, "c", SOLUTION),
        event::treasure_claimed("h", ID, "cup"),
    ]);
    callers.append_events(events).await;

    for name in ["public", "site"] {
        let client = callers.client(1, name);
        let board = v1::GetScoreboardRequest {
            public_view: true,
            ..scoreboard_request("h")
        };
        let history = v1::GetScoreboardHistoryRequest {
            hunt: "h".into(),
            public_view: true,
            ..Default::default()
        };
        let hunt = v1::GetHuntRequest {
            public_view: true,
            ..hunt_request("h")
        };
        let hunt = client.hunt(hunt).await.expect("found");
        let mut encoded = vec![
            hunt.encode_to_vec(),
            (client.scoreboard(board).await.expect("found")).encode_to_vec(),
        ];
        let frames = client.scoreboard_history(history).await.expect("allowed");
        encoded.push(frames.iter().flat_map(Message::encode_to_vec).collect());
        let request = v1::SubscribeAllRequest {
            public_view: true,
            ..Default::default()
        };
        let mut subscription = client.subscribe_all_with(request).await.expect("allowed");
        for offset in 0..7 {
            let event = subscription.next().await.expect("an event");
            encoded.extend((offset >= 4).then(|| event.encode_to_vec()));
        }
        for bytes in encoded {
            let text = String::from_utf8_lossy(&bytes);
            assert!(text.contains("#2") && !text.contains(ID), "{name}: {text}");
        }

        // A filter would tell whether an id plays.
        let filter = v1::Filter {
            players: vec![ID.into()],
            ..Default::default()
        };
        let mut filtered = client.subscribe(Start::Offset(0), Some(filter));
        assert_eq!(filtered.next().await.is_ok(), name == "site", "{name}");
    }
}
