//! The game day: players arrive, guess, move and read, while the leader is killed.
//!
//! Guesses have a thread of their own, and so have positions. All readers share the main thread.

mod audience;
mod checks;
mod history;
mod operator;
mod pages;
mod report;
mod writers;

use std::collections::HashMap;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use futures::Stream;
use huntlog_client::{Client, Done, WorkerOptions};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::Cluster;
use crate::distance::Distance;
use crate::hunt::{self, HUNT};
use crate::organiser;
use crate::schedule::{TIMEOUT, on_own_thread, ticks};
use crate::streams::{Inbox, Transport};
use audience::Audience;
use checks::{Entry, Ledger, Score};
use report::Report;

/// The events that create, open and start the hunt, and register its first player.
const SETUP_EVENTS: u64 = 4;
/// The time for which a page shows a player's guesses.
const RECENT_SECONDS: u64 = 600;

#[derive(Args)]
pub(crate) struct Options {
    /// The players, each with a stream of its own guesses.
    #[arg(long, default_value = "10000")]
    players: NonZeroUsize,
    /// The length of the game. The backup starts after a quarter of it, the export after half, and
    /// the leader is killed after three quarters.
    #[arg(long, default_value = "120")]
    seconds: NonZeroU32,
    /// The first seconds of the game, in which the players arrive.
    #[arg(long, default_value_t = 5)]
    arrival_seconds: u32,
    /// Guesses per second. Every tenth solves a clue.
    #[arg(long, default_value = "1000")]
    guesses: NonZeroUsize,
    /// Positions per second.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(..=400_000))]
    positions: u32,
    /// Page views per second. Each reads a player, and every fifth also the scoreboard and the
    /// player's guesses of the last ten minutes.
    #[arg(long, default_value_t = 500)]
    page_views: usize,
    /// The transport of the players' streams.
    #[arg(long, default_value = "grpc")]
    streams: Transport,
    /// After a third of the game, accept an answer, change points, add a clue and extend the end.
    #[arg(long)]
    amend: bool,
    /// Begin with so many earlier guesses, and as many positions.
    #[arg(long, default_value_t = 0, value_name = "GUESSES")]
    history: usize,
    /// Let each player's stream also carry the player's positions.
    #[arg(long)]
    stream_positions: bool,
    /// The spectators, each with server-sent events of the public view. They come after the players.
    #[arg(long, default_value_t = 0, conflicts_with = "amend")]
    spectators: usize,
    /// After a sixth of the game, drop all streams for so long. Then resume them from their cursors.
    #[arg(long)]
    break_seconds: Option<u32>,
    /// Leave out the backup and the export, whose cost grows with the history.
    #[arg(long)]
    without_copies: bool,
    #[command(flatten)]
    distance: Distance,
    /// Also print the latency of the guesses of each second.
    #[arg(long)]
    timeline: bool,
}

/// The state that the threads share.
struct Game {
    options: Options,
    start: Instant,
    /// The players below this number are registered.
    arrived: AtomicUsize,
    /// The offset after the history; 0 without one.
    history_end: u64,
    /// The greatest offset of an acknowledged guess.
    last_guess_offset: AtomicU64,
}

impl Game {
    fn length(&self) -> Duration {
        Duration::from_secs(self.options.seconds.get().into())
    }

    fn ticks(&self, per_second: usize) -> impl Stream<Item = (usize, Instant)> + use<> {
        ticks(
            self.start,
            self.length(),
            per_second * self.options.seconds.get() as usize,
        )
    }

    fn arrived(&self) -> usize {
        self.arrived.load(Ordering::Relaxed)
    }

    /// Estimates the offset of ten minutes ago from the rates.
    fn recent_offset(&self) -> u64 {
        let (played, guesses) = (
            self.start.elapsed().as_secs(),
            self.options.guesses.get() as u64,
        );
        match played.checked_sub(RECENT_SECONDS) {
            Some(seconds) => {
                self.history_end + seconds * (guesses + u64::from(self.options.positions))
            }
            None => self
                .history_end
                .saturating_sub((RECENT_SECONDS - played) * 2 * guesses),
        }
    }

    fn random_player(&self) -> usize {
        rand::random_range(0..self.arrived())
    }
}

pub(crate) async fn run(huntctl: &Path, options: Options) -> Result<ExitCode> {
    ensure!(
        options.arrival_seconds <= options.seconds.get(),
        "--arrival-seconds exceeds --seconds"
    );
    ensure!(
        options.break_seconds < Some(options.seconds.get() - options.seconds.get() / 6),
        "the break would outlast the game; raise --seconds"
    );
    options.distance.print_round_trip().await?;

    // Set up. The first player is there already, so that the load has its full rate from the start.
    let cluster = Cluster::start_apart(huntctl, 1, options.distance)?;
    let (endpoints, players) = (cluster.endpoints(), options.players.get());
    let client = endpoints.client()?;
    let organiser = hunt::create(&client, if options.history == 0 { 1 } else { players }).await?;
    let history_end = history::append(&organiser, &endpoints.addresses, &options).await?;
    let handled = start_group(&cluster, &client).await?;
    let mut audience = Audience::new(&options, &endpoints.addresses)?;
    // The writers open their sessions meanwhile.
    let start = Instant::now() + Duration::from_secs(1);
    let game = Arc::new(Game {
        options,
        start,
        arrived: AtomicUsize::new(1),
        history_end,
        last_guess_offset: AtomicU64::new(0),
    });

    // Play.
    let (arrivals, arrived) = mpsc::channel(players);
    let ((registrations, guesses), (positions, streamed), pages, operations, amendments, ()) = tokio::try_join!(
        on_own_thread(writers::register_and_guess(
            Arc::clone(&game),
            endpoints.clone(),
            arrivals
        )),
        on_own_thread(writers::send_positions(
            Arc::clone(&game),
            endpoints.clone()
        )),
        async { Ok(pages::view(&game, &endpoints.addresses).await) },
        operator::operate(&game, &cluster),
        async {
            if !game.options.amend {
                return Ok(Vec::new());
            }
            sleep_until(start + game.length() / 3).await;
            organiser::amend(&cluster, hunt::CLUES).await
        },
        audience.follow(&game, arrived),
    )?;

    // Let the streams and the group catch up. The first pause also lets late duplicates arrive.
    let entries = guesses.iter().map(|guess| guess.entry);
    let ledger = Ledger::new(players, entries.chain(streamed.into_iter().flatten()));
    let check_streams = || {
        ledger.check_streams(&Vec::from_iter(
            audience.players.inboxes.iter().map(Inbox::offsets),
        ))?;
        let spectators = audience.spectators.inboxes.iter().map(Inbox::offsets);
        ledger
            .check_spectators(audience.spectators_start, spectators)
            .context("a spectator")
    };
    // The solve of an overlooked answer may have the offset of its credit.
    let solves = guesses.iter().map(|guess| Entry {
        offset: guess.entry.offset.filter(|_| !guess.is_overlooked),
        ..guess.entry
    });
    let solves = Ledger::new(players, solves);
    let check_group = || solves.check_group(&handled.offsets());
    for _ in 0..TIMEOUT.as_secs() {
        sleep(Duration::from_secs(1)).await;
        if check_streams().is_ok() && check_group().is_ok() {
            break;
        }
    }
    let (streams_verdict, group_verdict) = (check_streams(), check_group());
    Report {
        game: &game,
        registrations: &registrations,
        guesses: &guesses,
        positions: &positions,
        pages: &pages,
        operations: &operations,
        audience: &audience,
        handled: &handled,
    }
    .print();

    // Check. Without the streams, even an overloaded cluster can tell the scores.
    drop(audience);
    let scores = read_scores(&client).await;
    let mut checks = vec![
        (
            "scores",
            scores.and_then(|scores| ledger.check_scores(&scores, game.arrived())),
        ),
        ("streams", streams_verdict),
        ("group", group_verdict),
    ];
    checks.extend(
        operations
            .jobs
            .into_iter()
            .map(|job| (job.name, job.verdict)),
    );
    if game.options.amend {
        checks.push((
            "amendments",
            organiser::report(&amendments, guesses.iter().map(|guess| &guess.sample)),
        ));
    }
    Ok(report::print_checks(&checks))
}

/// Starts a worker for the solves, and returns the record of those that it handles.
async fn start_group(cluster: &Cluster, client: &Client) -> Result<Inbox> {
    let create =
        format!("group create solves --hunt {HUNT} --effect clue_solved --ordering player");
    cluster.huntctl(&create).await?;
    let handled = Inbox::default();
    let inbox = handled.clone();
    let worker = client
        .worker("solves", WorkerOptions::default())
        .run(move |delivery| {
            inbox.note_message(delivery.events.iter().map(|event| event.offset));
            async { Ok(Done::default()) }
        });
    tokio::spawn(async {
        if let Err(error) = worker.await {
            eprintln!("huntlog-game-day: the worker has ended: {error}");
        }
    });
    Ok(handled)
}

async fn read_scores(client: &Client) -> Result<HashMap<String, Score>> {
    let mut scores = HashMap::new();
    loop {
        let page = client
            .scoreboard(hunt::scoreboard_request(scores.len(), 10_000))
            .await?;
        if page.rows.is_empty() {
            return Ok(scores);
        }
        for row in page.rows {
            let score = Score {
                points: row.points,
                solved: row.solved,
                rank: row.rank,
            };
            ensure!(
                scores.insert(row.player, score).is_none(),
                "a player has two rows"
            );
        }
    }
}
