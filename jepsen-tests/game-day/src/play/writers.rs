//! The game servers, which append through the Rust client.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use huntlog_client::{Producer, event};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Game;
use super::checks::Entry;
use crate::cluster::Endpoints;
use crate::hunt::{self, HUNT, OVERLOOKED_CLUE};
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
            // A player who has registered hours ago arrives with a message.
            let arrival = if game.options.history == 0 {
                hunt::registration(player)
            } else {
                event::custom(HUNT, "", "arrival", "")
            };
            let offset = hunt::append(&lobby, arrival).await?;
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

async fn guess(game: &Arc<Game>, servers: &[Arc<Producer>]) -> Vec<Guess> {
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
        let game = Arc::clone(game);
        async move {
            let submitted = Instant::now();
            let offset = in_time(hunt::append(&server, event)).await;
            let sample = Sample::ending_now(due, &offset);
            let entry = Entry {
                player,
                points,
                offset: offset.ok(),
            };
            game.last_guess_offset
                .fetch_max(entry.offset.unwrap_or(0), Ordering::Relaxed);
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

/// Returns a sample for each batch, and those of its positions that the streams carry.
pub(super) async fn send_positions(
    game: Arc<Game>,
    endpoints: Endpoints,
) -> Result<(Vec<Sample>, Vec<Vec<Entry>>)> {
    let tracker = open_session(&endpoints, "tracker").await?;
    let rate = game.options.positions as usize;
    let batches = rate.min(POSITION_BATCHES_PER_SECOND);
    let samples = open_loop(game.ticks(batches), |number, due| {
        let positions = number * rate / batches..(number + 1) * rate / batches;
        let mut players: Vec<_> = positions.map(|_| game.random_player()).collect();
        let events = players.iter().copied().map(hunt::position).collect();
        players.retain(|_| game.options.stream_positions);
        let tracker = Arc::clone(&tracker);
        async move {
            let offsets = in_time(hunt::append_batch(&tracker, events)).await;
            let sample = Sample::ending_now(due, &offsets);
            let mut offsets = offsets.into_iter().flatten();
            let entry = |&player| Entry {
                player,
                points: None,
                offset: offsets.next(),
            };
            (sample, players.iter().map(entry).collect::<Vec<_>>())
        }
    });
    Ok(samples.await.into_iter().unzip())
}

async fn open_session(endpoints: &Endpoints, name: &str) -> Result<Arc<Producer>> {
    Ok(Arc::new(endpoints.client()?.session(name).await?))
}
