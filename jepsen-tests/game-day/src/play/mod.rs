//! The game day: players arrive, guess, move and read, while the leader is killed.
//!
//! Guesses have a thread of their own, and so have positions. All readers share the main thread.

mod checks;
mod operator;
mod pages;
mod report;
mod writers;

use std::collections::HashMap;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use futures::Stream;
use huntlog_client::{Client, Done, Start, WorkerOptions};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::Cluster;
use crate::hunt::{self, HUNT};
use crate::organiser;
use crate::schedule::{TIMEOUT, on_own_thread, ticks};
use crate::streams::{Inbox, Streams, Topic, Transport};
use checks::{Entry, Ledger, Score};
use report::Report;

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
    /// player's guesses.
    #[arg(long, default_value_t = 500)]
    page_views: usize,
    /// The transport of the players' streams.
    #[arg(long, default_value = "grpc")]
    streams: Transport,
    /// After a third of the game, accept an answer, change points, add a clue and extend the end.
    #[arg(long)]
    amend: bool,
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

    fn random_player(&self) -> usize {
        rand::random_range(0..self.arrived())
    }
}

pub(crate) async fn run(huntctl: &Path, options: Options) -> Result<ExitCode> {
    ensure!(
        options.arrival_seconds <= options.seconds.get(),
        "--arrival-seconds exceeds --seconds"
    );

    // Set up. The first player is there already, so that the load has its full rate from the start.
    let cluster = Cluster::start(huntctl, 3, false)?;
    let (endpoints, players) = (cluster.endpoints(), options.players.get());
    let client = endpoints.client()?;
    hunt::create(&client, 1).await?;
    let handled = start_group(&cluster, &client).await?;
    let mut streams = Streams::new(options.streams, &endpoints.addresses, players)?;
    streams.open(0, Topic::GuessesOf(0), Start::Offset(0));
    // The writers open their sessions meanwhile.
    let start = Instant::now() + Duration::from_secs(1);
    let game = Arc::new(Game {
        options,
        start,
        arrived: AtomicUsize::new(1),
    });

    // Play.
    let (arrivals, mut arrived) = mpsc::channel(players);
    let ((registrations, guesses), positions, pages, operations, amendments, ()) = tokio::try_join!(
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
        async {
            while let Some((player, offset)) = arrived.recv().await {
                streams.open(player, Topic::GuessesOf(player), Start::Offset(offset));
            }
            Ok(())
        },
    )?;

    // Let the streams and the group catch up. The first pause also lets late duplicates arrive.
    let ledger = Ledger::new(players, guesses.iter().map(|guess| guess.entry));
    let check_streams =
        || ledger.check_streams(&Vec::from_iter(streams.inboxes.iter().map(Inbox::offsets)));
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
        streams: &streams,
        handled: &handled,
    }
    .print();

    // Check. Without the streams, even an overloaded cluster can tell the scores.
    drop(streams);
    let scores = read_scores(&client).await;
    let mut checks = vec![
        (
            "scores",
            scores.and_then(|scores| ledger.check_scores(&scores, game.arrived())),
        ),
        ("streams", streams_verdict),
        ("group", group_verdict),
        ("backup", operations.backup.verdict),
        ("export", operations.export.verdict),
    ];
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
