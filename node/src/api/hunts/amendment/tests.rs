//! I36: an amendment that is refused or unfinished, as its callers and readers see it.

use huntlog_machine::{EventKind, KeyWindow, Ruling, RulingKind, encode_batch};
use huntlog_proto::v1::event::Kind;
use tokio::sync::watch;
use tonic::metadata::MetadataMap;

use super::*;
use crate::api::hunts::amendment::Amendment;
use crate::auth::Caller;
use crate::routing::Call;

fn definition(points: u32, allow_negative_points: bool) -> v1::HuntDefinition {
    let clue = v1::Clue {
        id: "c".to_owned(),
        answers: vec!["x".to_owned()],
        points,
        ..Default::default()
    };
    v1::HuntDefinition {
        clues: vec![clue],
        allow_negative_points,
        ..Default::default()
    }
}

fn guess(player: &str, answer: &str) -> v1::Event {
    let attempt = v1::ClueAttempted {
        clue: "c".to_owned(),
        answer: answer.to_owned(),
    };
    event("h", player, Kind::ClueAttempted(attempt))
}

fn registration(player: &str) -> v1::Event {
    event("h", player, Kind::PlayerRegistered(Default::default()))
}

impl Cluster {
    /// Starts a hunt with the player `ada`, and appends `play`.
    async fn with_play(play: impl IntoIterator<Item = v1::Event>) -> Self {
        let cluster = Self::of(Nodes::start(1).await);
        let definition = Some(definition(1, true));
        let mut events = vec![
            event("h", "", Kind::HuntCreated(v1::HuntCreated { definition })),
            event("h", "", Kind::HuntStarted(Default::default())),
            registration("ada"),
        ];
        events.extend(play);
        cluster.play("start", events).await;
        cluster
    }

    async fn play(&self, key: &str, events: Vec<v1::Event>) {
        let batch = v1::Batch {
            idempotency_key: key.to_owned(),
            events,
            ..Default::default()
        };
        let appended = self.append(batch).await.expect("applied");
        assert!(appended.outcomes.iter().all(is_accepted));
    }

    /// Previews an amendment, and confirms it.
    async fn amend(
        &self,
        definition: v1::HuntDefinition,
        hold_max: Duration,
    ) -> Result<v1::AmendResponse, Status> {
        let mut response = v1::AmendResponse::default();
        for _ in 0..2 {
            let (reports, last) = watch::channel(Ok(v1::AmendResponse::default()));
            let amendment = Amendment {
                context: self.context.clone(),
                partition: self.partition.clone(),
                call: Call::new(&MetadataMap::new(), Caller::local()),
                request: v1::AmendRequest {
                    session: "organiser".to_owned(),
                    confirmation: response.confirmation,
                    ..Default::default()
                },
                what_if: v1::WhatIfRequest {
                    hunt: "h".to_owned(),
                    change: Some(v1::what_if_request::Change::Definition(definition.clone())),
                    ..Default::default()
                },
                hold_max,
                has_proposed: false.into(),
                reports,
            };
            Arc::new(amendment).run().await;
            response = last.borrow().clone()?;
        }
        Ok(response)
    }
}

/// Without negative points, Ada would have 2^63 points more. No single event can add so many.
#[tokio::test]
async fn a_difference_that_no_event_corrects_is_refused_and_names_the_player() {
    let raise = v1::PointsAdjusted {
        delta: i64::MAX,
        ..Default::default()
    };
    let cluster = Cluster::with_play(vec![event("h", "ada", Kind::PointsAdjusted(raise)); 3]).await;
    let amended = cluster.amend(definition(1, false), limits::AMENDMENT_HOLD_MAX);
    let response = amended.await.expect("computed");
    assert_eq!((response.appended, response.complete), (0, false));
    let refusals = response.what_if.expect("the last report").refusals;
    assert_eq!(
        refusals,
        [r#"players: no events can give ["ada"] their results"#]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_that_outlasts_its_hold_fails_unless_the_hunt_is_paused() {
    let players = (0..2_000).map(|number| format!("p{number}"));
    let solves = players.flat_map(|player| [registration(&player), guess(&player, "x")]);
    let cluster = Cluster::with_play(solves).await;
    let amended = cluster.amend(definition(7, true), Duration::ZERO).await;
    let status = amended.expect_err("appends cannot wait");
    assert!(status.message().contains("pause the hunt"), "{status:?}");

    let pause = event("h", "", Kind::HuntPaused(Default::default()));
    cluster.play("pause", vec![pause]).await;
    let amended = cluster.amend(definition(7, true), Duration::ZERO).await;
    assert!(amended.expect("nobody plays").complete);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unfinished_amendment_is_reported_and_hidden_from_the_public() {
    let cluster = Cluster::with_play([guess("ada", "x")]).await;
    // The leader cannot go on without this turn.
    let turn = cluster.partition.folds().wait_to_amend(true).await;
    // Only a leader appends a part of an amendment.
    let mut target = cluster
        .partition
        .replica()
        .machine()
        .view()
        .hunt("h")
        .expect("created")
        .definition();
    target.clues[0].points = 7;
    let events = [
        (
            "",
            RulingKind::AmendmentBegun {
                target: target.into(),
                is_of_file: false,
            },
        ),
        ("ada", RulingKind::PointsAdjusted { delta: 2 }),
    ];
    let events = events.map(|(player, kind)| huntlog_machine::Event {
        hunt: "h".to_owned(),
        player: player.to_owned(),
        occurred_at: None,
        kind: EventKind::Ruling(Box::new(Ruling {
            of_amendment: true,
            ..Ruling::new("", kind)
        })),
        metadata: Default::default(),
    });
    let batch = huntlog_machine::Batch {
        session: huntlog_machine::key_session("leader", "half"),
        epoch: 0,
        sequence: 0,
        expected: Vec::new(),
        events: events.into(),
    };
    let command = encode_batch(&batch).with_key("leader", KeyWindow::Day);
    let applied = cluster.partition.submit(command).expect("queued").await;
    applied.expect("answered").expect("applied");
    let seen = async |public_view| {
        let request = tonic::Request::new(v1::GetScoreboardRequest {
            hunt: "h".to_owned(),
            public_view,
            ..Default::default()
        });
        let board = cluster.hunts().get_scoreboard(request).await;
        let board = board.expect("served").into_inner();
        (
            board.rows[0].points,
            board.as_of.expect("set").amendment_unfinished,
        )
    };
    assert_eq!(
        [seen(true).await, seen(false).await],
        [(1, true), (3, true)]
    );
    while !format!("{:?}", cluster.context.health().state()).contains("AmendmentUnfinished") {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    drop(turn);
    while seen(true).await != (7, false) {
        assert_eq!(seen(true).await.0 % 6, 1, "the public sees a half");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn a_definition_in_flight_delays_only_the_answers_of_its_own_hunt() {
    let cluster = Cluster::with_play([]).await;
    for (hunt, is_refused) in [("other", false), ("h", true)] {
        let _in_flight = cluster.partition.definitions_in_flight.lock().add([hunt]);
        let changed = v1::AnswersChanged {
            clue: "c".to_owned(),
            add: vec!["new".to_owned()],
            ..Default::default()
        };
        let batch = v1::Batch {
            idempotency_key: hunt.to_owned(),
            events: vec![event("h", "", Kind::AnswersChanged(changed))],
            ..Default::default()
        };
        assert_eq!(cluster.append(batch).await.is_err(), is_refused, "{hunt}");
    }
}
