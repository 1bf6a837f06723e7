//! The writes that fill a cluster.

use std::time::Duration;

use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::{Event, HuntDefinition, OpenSessionRequest};
use huntlog_client::{AppendError, CallError, Cause, Client, Refusal, event};
use tonic::transport::Channel;

use super::position;
use crate::support::{Acknowledged, HUNT, clue, created, hunt_of, mebibyte, offsets_of};

/// A kind of write. One step of it is one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Growth {
    /// 2,000 players of the hunt [`crowd`] of that step.
    Players,
    /// 1,000 hunts without clues.
    Streams,
    /// Ten hunts with 200 clues each.
    Hunts,
    /// 4,096 hunts with 16 clues each, which are near the limit of a decoded request.
    LargestBatches,
    Sessions,
    /// An idempotency key with the short window.
    Keys,
    /// A MiB of events that add no state.
    Events,
}

/// What one writer has achieved.
#[derive(Default)]
pub(super) struct Written {
    pub(super) events: u64,
    pub(super) batches: Acknowledged,
    pub(super) refusal: Option<Refusal>,
}

pub(super) const CROWDS: u64 = 4;

pub(super) fn crowd(step: u64) -> String {
    format!("crowd-{}", step % CROWDS)
}

/// Creates the hunts that [`Growth::Players`] fills.
pub(super) fn crowds() -> Vec<Event> {
    let hunts = (0..CROWDS).map(crowd);
    let events = hunts.flat_map(|hunt| [created(&hunt), event::hunt_opened(&hunt)]);
    events.collect()
}

fn with_clues(count: usize) -> HuntDefinition {
    hunt_of((0..count).map(|number| clue(&format!("c{number}"), "a", 1)))
}

#[track_caller]
pub(super) fn refusal_of(error: &AppendError) -> Refusal {
    match error.cause() {
        Cause::Refused(refusal) => Refusal::clone(refusal),
        _ => panic!("I54: no refusal, but {error}"),
    }
}

impl Growth {
    pub(super) fn writers(self) -> usize {
        match self {
            Self::Sessions | Self::Keys => 512,
            _ => 16,
        }
    }

    /// Returns the hunts that `step` creates.
    pub(super) fn hunts(self, step: u64) -> impl Iterator<Item = String> {
        let count = match self {
            Self::LargestBatches => 4_096,
            Self::Streams => 1_000,
            _ => 10,
        };
        (0..count).map(move |number| format!("hunt-{step}-{number}"))
    }

    pub(super) fn batch(self, step: u64) -> Vec<Event> {
        let create = |definition: HuntDefinition| {
            let hunts = self.hunts(step);
            Vec::from_iter(hunts.map(|hunt| event::hunt_created(&hunt, definition.clone())))
        };
        match self {
            Self::Players => {
                let players = (0..2_000).map(|number| format!("p{step}-{number}"));
                Vec::from_iter(players.map(|it| event::player_registered(&crowd(step), &it, "")))
            }
            Self::Streams => create(HuntDefinition {
                no_clues: true,
                ..HuntDefinition::default()
            }),
            Self::Hunts => create(with_clues(200)),
            Self::LargestBatches => create(with_clues(16)),
            Self::Events => mebibyte(step),
            Self::Sessions | Self::Keys => position(),
        }
    }

    /// Takes steps until `take_step` has none, or the cluster refuses one.
    pub(super) async fn write(
        self,
        client: &Client,
        channel: &Channel,
        writer: usize,
        take_step: impl Fn() -> Option<u64>,
    ) -> Written {
        let mut written = Written::default();
        let steps = std::iter::from_fn(take_step);
        let result = match self {
            Self::Sessions => open_sessions(client, channel, steps).await,
            Self::Keys => use_keys(client, steps, &mut written).await,
            _ => self.append(client, writer, steps, &mut written).await,
        };
        written.refusal = result.err();
        written
    }

    async fn append(
        self,
        client: &Client,
        writer: usize,
        steps: impl Iterator<Item = u64>,
        written: &mut Written,
    ) -> Result<(), Refusal> {
        let name = format!("{HUNT}-writer-{writer}");
        let producer = client.session(&name).await.map_err(refusal_of_call)?;
        let mut result = Ok(());
        for step in steps {
            let ticket = producer.append_batch(self.batch(step)).await.expect("room");
            match ticket.await {
                Ok(appended) => {
                    let offsets = offsets_of(&appended);
                    written.events += offsets.len() as u64;
                    written
                        .batches
                        .insert((name.clone(), appended.sequence), offsets);
                }
                Err(error) => {
                    result = Err(refusal_of(&error));
                    break;
                }
            }
        }
        // Closing repeats the refusal, if there was one.
        let _ = producer.close().await;
        result
    }
}

/// Opens the sessions with stock gRPC, since the library keeps something of each. An opening that
/// fails is repeated with the library, which waits for a restart, and parses a refusal.
async fn open_sessions(
    client: &Client,
    channel: &Channel,
    steps: impl Iterator<Item = u64>,
) -> Result<(), Refusal> {
    let mut events = EventServiceClient::new(channel.clone());
    for step in steps {
        let session = format!("session-{step}");
        let request = OpenSessionRequest {
            session: session.clone(),
            nonce: "eight bytes".into(),
            ..OpenSessionRequest::default()
        };
        if events.open_session(request).await.is_err() {
            client.session(&session).await.map_err(refusal_of_call)?;
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
    Ok(())
}

async fn use_keys(
    client: &Client,
    steps: impl Iterator<Item = u64>,
    written: &mut Written,
) -> Result<(), Refusal> {
    let client = client.with_short_keys();
    for step in steps {
        let appended = client
            .append_keyed(&format!("key-{step}"), position())
            .await;
        appended.map_err(|error| refusal_of(&error))?;
        written.events += 1;
    }
    Ok(())
}

fn refusal_of_call(error: CallError) -> Refusal {
    match error {
        CallError::Refused(refusal) => Refusal::clone(&refusal),
        other => panic!("I54: no refusal, but {other}"),
    }
}
