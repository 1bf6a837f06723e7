//! The hunt that every scenario plays. Players and clues are numbers.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Result, bail};
use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::proto::{Clue, Event, EventOutcome, GetScoreboardRequest, HuntDefinition};
use huntlog_client::{Client, Producer, event};

pub(crate) const HUNT: &str = "h";
pub(crate) const CLUES: u32 = 100;
/// The clue at which players give a right answer that counts only after an amendment.
pub(crate) const OVERLOOKED_CLUE: u32 = CLUES - 2;
pub(crate) const OVERLOOKED_ANSWER: &str = "gryphon";
/// The first second of 2126.
const END_SECONDS: u64 = 4_922_899_200;
/// The number of guesses that [`fill`] gives each player.
pub(crate) const GUESSES_EACH: u32 = 20;
pub(crate) const SCOREBOARD_PATH: &str = "/v1/hunts/h/scoreboard";
pub(crate) const BATCH_EVENTS: usize = 1_000;

pub(crate) fn player_id(player: usize) -> String {
    format!("p{player}")
}

pub(crate) fn player_path(player: usize) -> String {
    format!("/v1/hunts/{HUNT}/players/{}", player_id(player))
}

pub(crate) fn events_query(player: usize) -> String {
    format!("hunt={HUNT}&player={}", player_id(player))
}

pub(crate) fn guesses_query(player: usize) -> String {
    events_query(player) + "&type=clue_attempted"
}

pub(crate) fn scoreboard_request(skip: usize, page_size: u32) -> GetScoreboardRequest {
    GetScoreboardRequest {
        hunt: HUNT.to_owned(),
        skip: skip as u64,
        page_size,
        ..Default::default()
    }
}

pub(crate) fn points(clue: u32) -> u32 {
    10 + clue
}

pub(crate) fn registration(player: usize) -> Event {
    event::player_registered(HUNT, &player_id(player), &format!("Player {player}"))
}

pub(crate) fn guess(player: usize, clue: u32, solves: bool) -> Event {
    let answer = if solves { "sphinx" } else { "pyramid" };
    event::clue_attempted(HUNT, &player_id(player), &format!("c{clue}"), answer)
}

/// Returns a guess that is always accepted, because nobody solves the last clue.
pub(crate) fn wrong_guess(player: usize) -> Event {
    guess(player, CLUES - 1, false)
}

pub(crate) fn overlooked_guess(player: usize) -> Event {
    event::clue_attempted(
        HUNT,
        &player_id(player),
        &format!("c{OVERLOOKED_CLUE}"),
        OVERLOOKED_ANSWER,
    )
}

pub(crate) fn position(player: usize) -> Event {
    event::custom(
        HUNT,
        &player_id(player),
        "position",
        r#"{"lat":51.50073,"lon":-0.12463}"#,
    )
}

/// Creates and starts the hunt, with `players` registered.
pub(crate) async fn create(client: &Client, players: usize) -> Result<Producer> {
    create_with(client, players, definition(CLUES)).await
}

pub(crate) fn definition(clues: u32) -> HuntDefinition {
    let clues = (0..clues).map(|clue| Clue {
        id: format!("c{clue}"),
        title: format!("Clue {clue}"),
        points: points(clue),
        answers: vec!["sphinx".to_owned()],
        ..Default::default()
    });
    HuntDefinition {
        title: "Game day".to_owned(),
        clues: clues.collect(),
        ends_at: Some((UNIX_EPOCH + Duration::from_secs(END_SECONDS)).into()),
        ..Default::default()
    }
}

pub(crate) async fn create_with(
    client: &Client,
    players: usize,
    definition: HuntDefinition,
) -> Result<Producer> {
    let start = [
        event::hunt_created(HUNT, definition),
        event::hunt_opened(HUNT),
        event::hunt_started(HUNT),
    ];
    let producer = client.session("organiser").await?;
    append_all(&producer, start.into_iter()).await?;
    append_all(&producer, (0..players).map(registration)).await?;
    Ok(producer)
}

/// Lets the players guess in turn, so that each one's events are spread over the whole log.
/// `positions_per_guess` is a function of the player.
pub(crate) async fn fill(
    producer: &Producer,
    players: usize,
    positions_per_guess: impl Fn(usize) -> usize,
) -> Result<()> {
    for round in 0..GUESSES_EACH {
        let events = (0..players).flat_map(|player| {
            let positions = (0..positions_per_guess(player)).map(move |_| position(player));
            positions.chain([guess(player, round / 10, round % 10 == 9)])
        });
        append_all(producer, events).await?;
    }
    Ok(())
}

/// Returns the event's offset. A rejection is an error.
pub(crate) async fn append(producer: &Producer, event: Event) -> Result<u64> {
    let appended = producer.append(event).await?.await?;
    match appended.offset() {
        Some(offset) => Ok(offset),
        None => bail!("not accepted: {:?}", appended.outcome),
    }
}

/// Returns the events' offsets. A rejection is an error.
pub(crate) async fn append_batch(producer: &Producer, events: Vec<Event>) -> Result<Vec<u64>> {
    let appended = producer.append_batch(events).await?.await?;
    let offset_of = |EventOutcome { outcome }| match outcome {
        Some(Outcome::Accepted(accepted)) => Ok(accepted.offset),
        _ => bail!("not accepted: {outcome:?}"),
    };
    appended
        .outcomes
        .into_iter()
        .flatten()
        .map(offset_of)
        .collect()
}

pub(crate) async fn append_all(
    producer: &Producer,
    events: impl Iterator<Item = Event>,
) -> Result<()> {
    let mut events = events.peekable();
    while events.peek().is_some() {
        append_batch(producer, events.by_ref().take(BATCH_EVENTS).collect()).await?;
    }
    Ok(())
}
