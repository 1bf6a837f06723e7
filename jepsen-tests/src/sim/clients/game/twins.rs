//! A hunt that is amended during play, and a twin that has had the new definition from its start.
//! Every batch has the same play for both, so they must have the same standings after each entry of the
//! amendment that play can follow, and at the end (I36).

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{Either, select};
use huntlog_client::proto::event::Kind;
use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::proto::what_if_request::Change;
use huntlog_client::{Client, Producer, event, proto};
use tokio::time::sleep;

use super::{CUSTOM_TYPES, PLAYERS, Shared, lists};
use crate::past::{Stop, amend_by_leader, needs_pause};
use crate::sim::random::Random;

const RIGHT: &str = "right";
/// The answer that the amendment accepts or rejects.
const DISPUTED: &str = "disputed";
/// The most batches during an amendment. Play after that would only cost time.
const BATCHES_DURING_AMENDMENT_MAX: u64 = 30;
const SESSION: &str = "game-amends";

pub(super) struct Twins {
    pub(super) hunt: String,
    pub(super) twin: String,
    /// The offset of the first event of either.
    pub(super) start_offset: u64,
    /// The log's time of that event.
    pub(super) created_at: Option<prost_types::Timestamp>,
    amended: proto::HuntDefinition,
    producer: Producer,
}

/// Returns a hunt in which the clue `x` opens the clue `y` and the treasure `cup`.
fn definition(accepts_disputed: [bool; 2], winners: u32) -> proto::HuntDefinition {
    let clue = |id: &str, requires: Vec<String>, accepts_disputed: bool| {
        let mut answers = vec![RIGHT.to_owned()];
        answers.extend(accepts_disputed.then(|| DISPUTED.to_owned()));
        proto::Clue {
            id: id.to_owned(),
            answers,
            points: 1,
            requires,
            ..Default::default()
        }
    };
    proto::HuntDefinition {
        clues: vec![
            clue("x", Vec::new(), accepts_disputed[0]),
            clue("y", vec!["x".to_owned()], accepts_disputed[1]),
        ],
        treasures: vec![proto::Treasure {
            id: "cup".to_owned(),
            limit: winners,
            points: 50,
            requires: vec!["x".to_owned()],
            ..Default::default()
        }],
        // The clock starts the hunt. Its events take other paths through feeds and indexes.
        starts_at: Some(prost_types::Timestamp {
            seconds: 1,
            nanos: 0,
        }),
        ..Default::default()
    }
}

/// Draws a few guesses, positions and claims. Half of the players seldom give the disputed answer, so
/// that the amendment leaves them alone.
fn draw_play(random: &mut Random) -> Vec<proto::Event> {
    let count = 1 + random.below(8);
    let draw = |_| {
        let player = random.pick(&PLAYERS);
        let usual = if PLAYERS[..4].contains(player) {
            DISPUTED
        } else {
            RIGHT
        };
        let answer = *random.pick(&[usual, usual, usual, RIGHT, DISPUTED, "wrong"]);
        match random.below(8) {
            0..3 => event::clue_attempted("", player, "x", answer),
            3 => event::clue_attempted("", player, "y", answer),
            4 => event::custom("", player, random.pick::<&str>(&CUSTOM_TYPES), vec![0; 30]),
            _ => event::treasure_claimed("", player, "cup"),
        }
    };
    (0..count).map(draw).collect()
}

/// Adds a claim of every player, which would take a place that half an amendment has freed.
fn draw_play_and_claims(random: &mut Random) -> Vec<proto::Event> {
    let mut play = draw_play(random);
    let mut claims = PLAYERS.map(|player| event::treasure_claimed("", player, "cup"));
    claims.rotate_left(usize::try_from(random.below(8)).expect("small"));
    play.extend(claims);
    play
}

impl Twins {
    pub(super) async fn create(
        shared: &Shared,
        client: &Client,
        number: u64,
        random: &mut Random,
    ) -> Result<Self, Stop> {
        let [hunt, twin] =
            ["game", "twin"].map(|stem| shared.hunt_here(&format!("{stem}-{number}")));
        let (accepted, winners) = (!random.one_in(3), *random.pick(&[1, 2, 3]));
        let [original, amended] =
            [accepted, !accepted].map(|accepts| definition([accepts, random.one_in(2)], winners));
        let mut events = Vec::new();
        for (id, definition) in [(&hunt, original), (&twin, amended.clone())] {
            events.extend([event::hunt_created(id, definition), event::hunt_opened(id)]);
            events.extend(PLAYERS.map(|player| event::player_registered(id, player, "")));
        }
        let producer = client.session("game").await?;
        let appended = producer.append_batch(events).await?.await?;
        let outcomes = appended.outcomes.ok_or(Stop::OutcomesDropped)?;
        let Some(Outcome::Accepted(first)) = &outcomes[0].outcome else {
            return Err(Stop::Violation(format!(
                "I3: {hunt} is new, but its creation is rejected"
            )));
        };
        Ok(Self {
            hunt,
            twin,
            start_offset: first.offset,
            created_at: appended.committed_at,
            amended,
            producer,
        })
    }

    /// Plays both hunts, amends one during play, and compares them at the end.
    pub(super) async fn play(&self, client: &Client, mut random: Random) -> Result<(), Stop> {
        self.play_batches(8 + random.below(8), 100, draw_play, &mut random)
            .await?;
        let amending = pin!(self.amend(client));
        let playing = self
            .play_batches(
                BATCHES_DURING_AMENDMENT_MAX,
                2,
                draw_play_and_claims,
                &mut random,
            )
            .boxed();
        match select(amending, playing).await {
            Either::Left((amended, _)) => amended?,
            Either::Right((played, amending)) => {
                played?;
                amending.await?;
            }
        }
        // The session orders this batch after one that is still in flight.
        self.play_batches(1, 1, draw_play, &mut random).await?;
        self.compare(client).await
    }

    async fn play_batches(
        &self,
        count: u64,
        pause_ms_max: u64,
        draw: fn(&mut Random) -> Vec<proto::Event>,
        random: &mut Random,
    ) -> Result<(), Stop> {
        for _ in 0..count {
            sleep(Duration::from_millis(random.below(pause_ms_max))).await;
            let mut events = Vec::new();
            for play in draw(random) {
                events.extend([&self.hunt, &self.twin].map(|hunt| proto::Event {
                    hunt: hunt.clone(),
                    ..play.clone()
                }));
            }
            self.producer.append_batch(events).await?.await?;
        }
        Ok(())
    }

    async fn amend(&self, client: &Client) -> Result<(), Stop> {
        let request = proto::WhatIfRequest {
            hunt: self.hunt.clone(),
            change: Some(Change::Definition(self.amended.clone())),
            ..Default::default()
        };
        let mut last = amend_by_leader(client, request.clone(), SESSION).await?;
        if needs_pause(&last) {
            self.steer(event::hunt_paused).await?;
            last = amend_by_leader(client, request, SESSION).await?;
            self.steer(event::hunt_resumed).await?;
        }
        match &last.refusals[..] {
            [] => Ok(()),
            refusals => Err(Stop::Violation(format!(
                "I36: the amendment of {} is refused: {refusals:?}",
                self.hunt
            ))),
        }
    }

    async fn steer(&self, event_of: fn(&str) -> proto::Event) -> Result<(), Stop> {
        let events = [&self.hunt, &self.twin].map(|hunt| event_of(hunt));
        self.producer.append_batch(events.into()).await?.await?;
        Ok(())
    }

    /// Compares the standings after each entry of the amendment in `log`, unless the hunt was paused.
    pub(super) async fn check_entries(
        &self,
        client: &Client,
        log: &[proto::CommittedEvent],
    ) -> Result<(), Stop> {
        let mut is_paused = false;
        for entry in log.chunk_by(|one, next| one.log_index == next.log_index) {
            let mut is_amended = false;
            for committed in entry {
                let event = committed.event.as_ref().filter(|it| it.hunt == self.hunt);
                match event.and_then(|it| it.kind.as_ref()) {
                    Some(Kind::HuntPaused(_)) => is_paused = true,
                    Some(Kind::HuntResumed(_)) => is_paused = false,
                    Some(_) => is_amended |= committed.session == SESSION,
                    None => {}
                }
            }
            if !is_amended || is_paused {
                continue;
            }
            let offset = entry[entry.len() - 1].offset + 1;
            let standings = async |hunt: &str| {
                let request = proto::GetScoreboardRequest {
                    hunt: hunt.to_owned(),
                    at: Some(proto::Moment {
                        moment: Some(proto::moment::Moment::Offset(offset)),
                        ..Default::default()
                    }),
                    ..Default::default()
                };
                let rows = client.scoreboard(request).await?.rows.into_iter();
                Ok::<_, Stop>(Vec::from_iter(
                    rows.map(|it| (it.player, it.points, it.solved)),
                ))
            };
            let (amended, twin) = (standings(&self.hunt).await?, standings(&self.twin).await?);
            if amended != twin {
                return Err(Stop::Violation(format!(
                    "I36: at offset {offset}, {} is running with {amended:?}, and its twin has {twin:?}",
                    self.hunt
                )));
            }
        }
        Ok(())
    }

    async fn compare(&self, client: &Client) -> Result<(), Stop> {
        let standing = |player: proto::Player| {
            let rank = player.row.map(|row| row.rank);
            (
                player.id,
                rank,
                player.signed_points,
                player.solved_clues,
                player.open_clues,
                player.treasures,
            )
        };
        let (amended, _) = lists::players(client, &self.hunt, 0).await?;
        let (twin, _) = lists::players(client, &self.twin, 0).await?;
        let mut pairs = amended
            .into_iter()
            .map(standing)
            .zip(twin.into_iter().map(standing));
        match pairs.find(|(amended, twin)| amended != twin) {
            None => Ok(()),
            Some((amended, twin)) => Err(Stop::Violation(format!(
                "I36: after its amendment, {} has {amended:?}, and its twin {twin:?}",
                self.hunt
            ))),
        }
    }
}
