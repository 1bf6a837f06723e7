//! The game servers, which append through the Rust client.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use huntlog_client::Producer;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Game;
use super::checks::Entry;
use crate::cluster::Endpoints;
use crate::hunt::{self, OVERLOOKED_CLUE};
use crate::organiser::amended_points;
use crate::samples::Sample;
use crate::schedule::{in_time, open_loop, ticks};

/// Each has a client and a session of its own, and a fixed share of the players.
const GAME_SERVERS: usize = 4;
const POSITION_BATCHES_PER_SECOND: usize = 100;

pub(super) struct Registration {
    pub player: usize,
    pub sample: Sample,
}

pub(super) struct Guess {
    pub entry: Entry,
    pub is_overlooked: bool,
    /// The time when the generator handed it to the client.
    pub submitted: Instant,
    pub sample: Sample,
}

/// Sends each new player to `arrivals`, with the offset of its registration.
pub(super) async fn register_and_guess(
    game: Arc<Game>,
    endpoints: Endpoints,
    arrivals: mpsc::Sender<(usize, u64)>,
) -> Result<(Vec<Registration>, Vec<Guess>)> {
    let lobby = open_session(&endpoints, "lobby").await?;
    let mut servers = Vec::new();
    for number in 0..GAME_SERVERS {
        servers.push(open_session(&endpoints, &format!("server-{number}")).await?);
    }
    Ok(tokio::join!(
        register(&game, lobby, arrivals),
        guess(&game, &servers)
    ))
}

/// All use one session, so that they are registered in the order of their numbers.
async fn register(
    game: &Arc<Game>,
    lobby: Arc<Producer>,
    arrivals: mpsc::Sender<(usize, u64)>,
) -> Vec<Registration> {
    let span = Duration::from_secs(game.options.arrival_seconds.into());
    let ticks = ticks(game.start, span, game.options.players.get() - 1);
    open_loop(ticks, |number, due| {
        let (game, lobby, arrivals) = (Arc::clone(game), Arc::clone(&lobby), arrivals.clone());
        let player = number + 1;
        let sample = Sample::of(due, async move {
            let offset = hunt::append(&lobby, hunt::registration(player)).await?;
            game.arrived.fetch_max(player + 1, Ordering::Relaxed);
            Ok(arrivals.send((player, offset)).await?)
        });
        async move {
            Registration {
                player,
                sample: sample.await,
            }
        }
    })
    .await
}

async fn guess(game: &Game, servers: &[Arc<Producer>]) -> Vec<Guess> {
    let mut next_clues = vec![0; game.options.players.get()];
    let mut has_overlooked = vec![game.options.amend; next_clues.len()];
    let points = if game.options.amend {
        amended_points
    } else {
        hunt::points
    };
    open_loop(game.ticks(game.options.guesses.get()), |number, due| {
        let player = game.random_player();
        let clue = next_clues[player];
        // Nobody solves the last clues, so that everybody can go on guessing.
        let solves = number % 10 == 9 && clue < OVERLOOKED_CLUE;
        next_clues[player] += u32::from(solves);
        let is_overlooked = number % 10 == 4 && std::mem::take(&mut has_overlooked[player]);
        let (event, points) = if is_overlooked {
            (
                hunt::overlooked_guess(player),
                Some(points(OVERLOOKED_CLUE)),
            )
        } else {
            (
                hunt::guess(player, clue, solves),
                solves.then(|| points(clue)),
            )
        };
        let server = Arc::clone(&servers[player % servers.len()]);
        async move {
            let submitted = Instant::now();
            let offset = in_time(hunt::append(&server, event)).await;
            let sample = Sample::ending_now(due, &offset);
            let entry = Entry {
                player,
                points,
                offset: offset.ok(),
            };
            Guess {
                entry,
                is_overlooked,
                submitted,
                sample,
            }
        }
    })
    .await
}

/// Returns a sample for each batch.
pub(super) async fn send_positions(game: Arc<Game>, endpoints: Endpoints) -> Result<Vec<Sample>> {
    let tracker = open_session(&endpoints, "tracker").await?;
    let rate = game.options.positions as usize;
    let batches = rate.min(POSITION_BATCHES_PER_SECOND);
    let samples = open_loop(game.ticks(batches), |number, due| {
        let positions = number * rate / batches..(number + 1) * rate / batches;
        let events = positions
            .map(|_| hunt::position(game.random_player()))
            .collect();
        let tracker = Arc::clone(&tracker);
        Sample::of(
            due,
            async move { hunt::append_batch(&tracker, events).await },
        )
    });
    Ok(samples.await)
}

async fn open_session(endpoints: &Endpoints, name: &str) -> Result<Arc<Producer>> {
    Ok(Arc::new(endpoints.client()?.session(name).await?))
}
