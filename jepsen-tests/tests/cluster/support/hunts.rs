//! Builds hunts, and appends events through the client library.

use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::proto::{Clue, Event, EventOutcome, HuntDefinition};
use huntlog_client::{Appended, Client, Producer, event, partition_of};

pub(crate) const HUNT: &str = "pier";

pub(crate) fn clue(id: &str, answer: &str, points: u32) -> Clue {
    Clue {
        id: id.to_owned(),
        answers: vec![answer.to_owned()],
        points,
        ..Clue::default()
    }
}

pub(crate) fn hunt_of(clues: impl IntoIterator<Item = Clue>) -> HuntDefinition {
    HuntDefinition {
        clues: clues.into_iter().collect(),
        ..HuntDefinition::default()
    }
}

/// The event that creates a hunt whose clues do not matter to the test.
pub(crate) fn created(hunt: &str) -> Event {
    event::hunt_created(hunt, hunt_of([clue("bollard", "seven", 1)]))
}

/// Returns the first of `prefix`, `prefix-1`, `prefix-2` and so on that belongs to `partition`.
pub(crate) fn hunt_in(prefix: &str, partition: u32, partitions: u32) -> String {
    let numbered = (1..u32::MAX).map(|number| format!("{prefix}-{number}"));
    let mut ids = std::iter::once(prefix.to_owned()).chain(numbered);
    ids.find(|id| partition_of(id, partitions) == partition)
        .expect("each partition has slots")
}

/// Returns the id of one hunt in each partition. [`HUNT`] is among them.
pub(crate) fn hunt_of_each(partitions: u32) -> Vec<String> {
    let hunts = (0..partitions).map(|partition| hunt_in(HUNT, partition, partitions));
    hunts.collect()
}

/// Creates the hunt that all appends go to, unless it exists.
pub(crate) async fn open_hunt(client: &Client) {
    open_hunts(client, &hunt_of_each(1)).await;
}

/// Creates these hunts, unless they exist.
pub(crate) async fn open_hunts(client: &Client, hunts: &[String]) {
    let setup = client.session("setup").await.expect("a session");
    for hunt in hunts {
        append_batch(&setup, vec![created(hunt), event::hunt_opened(hunt)]).await;
    }
    setup.close().await.expect("nothing is open");
}

/// Appends one batch, and waits until it is acknowledged.
pub(crate) async fn append_batch(producer: &Producer, events: Vec<Event>) -> Appended {
    let ticket = producer.append_batch(events).await.expect("room");
    ticket.await.expect("acknowledged")
}

/// Appends one batch in the session `game`, which is opened again each time.
pub(crate) async fn append(client: &Client, events: Vec<Event>) -> Appended {
    let producer = client.session("game").await.expect("opened");
    append_batch(&producer, events).await
}

/// The offsets of a batch's events, which must all have been accepted.
pub(crate) fn offsets_of(appended: &Appended) -> Vec<u64> {
    let outcomes = appended.outcomes.as_ref().expect("a fresh outcome is kept");
    outcomes.iter().map(accepted_offset).collect()
}

pub(crate) fn accepted_offset(outcome: &EventOutcome) -> u64 {
    match &outcome.outcome {
        Some(Outcome::Accepted(accepted)) => accepted.offset,
        other => panic!("not accepted: {other:?}"),
    }
}
