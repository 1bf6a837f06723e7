//! I36: a leader that cannot complete an amendment says so.

use huntlog_proto::v1::event::Kind;
use tokio::sync::watch;
use tonic::metadata::MetadataMap;

use super::*;
use crate::api::amendment::Amendment;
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
async fn a_difference_that_no_event_corrects_fails_and_names_the_player() {
    let raise = v1::PointsAdjusted {
        delta: i64::MAX,
        ..Default::default()
    };
    let cluster = Cluster::with_play(vec![event("h", "ada", Kind::PointsAdjusted(raise)); 3]).await;
    // The repeat has nothing to append, and must not report success either.
    for _ in 0..2 {
        let amended = cluster
            .amend(definition(1, false), limits::AMENDMENT_HOLD_MAX)
            .await;
        let status = amended.expect_err("ada differs");
        assert!(
            status
                .message()
                .contains(r#"differ from its what-if, such as ["ada"]"#),
            "{status:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_that_outlast_their_hold_fail_during_play_and_succeed_after_it() {
    let players = (0..2_000).map(|number| format!("p{number}"));
    let solves = players.flat_map(|player| [registration(&player), guess(&player, "x")]);
    let cluster = Cluster::with_play(solves).await;
    let guessing = futures::stream::iter(0_u64..).for_each_concurrent(32, async |number| {
        cluster
            .play(&number.to_string(), vec![guess("ada", "wrong")])
            .await;
    });
    let status = tokio::select! {
        amended = cluster.amend(definition(7, true), Duration::ZERO) => amended.expect_err("every batch conflicts"),
        () = guessing => unreachable!("the guesses do not end"),
    };
    assert!(status.message().contains("pause the hunt"), "{status:?}");

    let amended = cluster.amend(definition(7, true), Duration::ZERO).await;
    assert!(amended.expect("nobody plays").complete);
}
