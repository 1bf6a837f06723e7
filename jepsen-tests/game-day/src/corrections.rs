//! Replays and amendments at the end of a long hunt, while players go on guessing.

use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use futures::StreamExt as _;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::hunt::{self, CLUES, HUNT, OVERLOOKED_CLUE};
use crate::organiser::{self, amended_points, step};
use crate::samples::Sample;
use crate::schedule::{open_loop, ticks};

#[derive(Args)]
pub(crate) struct Options {
    #[arg(long, default_value = "10000")]
    players: NonZeroUsize,
    /// The solves of each player so far. Each has taken five guesses.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=500))]
    solves: u32,
    /// Guesses per second.
    #[arg(long, default_value = "1000")]
    guesses: NonZeroUsize,
}

pub(crate) async fn run(huntctl: &Path, options: &Options) -> Result<()> {
    let cluster = Cluster::start(huntctl, 3, false)?;
    let (client, players) = (cluster.endpoints().client()?, options.players.get());
    let clues = CLUES.max(options.solves + 2);
    let solvable = (0..clues).filter(|clue| !(OVERLOOKED_CLUE..CLUES).contains(clue));
    let solved: Vec<u32> = solvable.take(options.solves as usize).collect();
    let producer = Arc::new(hunt::create_with(&client, players, clues).await?);
    for (clue, round) in solved
        .iter()
        .flat_map(|clue| (0..5).map(|round| (*clue, round)))
    {
        hunt::append_all(
            &producer,
            (0..players).map(|player| hunt::guess(player, clue, round == 4)),
        )
        .await?;
    }
    // Once these count, they reverse the standings.
    hunt::append_all(&producer, (0..players).rev().map(hunt::overlooked_guess)).await?;
    let leader = cluster.leader().await?;
    let process = cluster.nodes[leader.index].process;
    let (memory_mb, revision) = (process.peak_memory_mb()?, players * solved.len() * 5);

    let done = Notify::new();
    let organise = async {
        let mut steps = vec![
            step(
                &cluster,
                "moment",
                &format!("hunt scoreboard {HUNT} --at rev:{revision}"),
            )
            .await,
            step(&cluster, "history", &format!("hunt history {HUNT}")).await,
            step(
                &cluster,
                "what-if",
                &format!("hunt whatif {HUNT} --points c0=1"),
            )
            .await,
        ];
        let amendments = organiser::amend(&cluster, clues).await;
        done.notify_one();
        steps.extend(amendments?);
        anyhow::Ok(steps)
    };
    let due = ticks(
        Instant::now(),
        Duration::from_hours(1),
        options.guesses.get() * 3_600,
    );
    let guess = open_loop(due.take_until(done.notified()), |number, due| {
        let producer = Arc::clone(&producer);
        Sample::of(due, async move {
            hunt::append(&producer, hunt::wrong_guess(number % players)).await
        })
    });
    let (steps, guesses) = tokio::join!(organise, guess);

    organiser::report(&steps?, guesses.iter())?;
    println!(
        "\nnew terms: {}",
        cluster.leader().await?.term - leader.term
    );
    println!(
        "the leader's peak memory: {memory_mb} MB before, {} MB after",
        process.peak_memory_mb()?
    );
    let points: u32 = solved
        .into_iter()
        .chain([OVERLOOKED_CLUE])
        .map(amended_points)
        .sum();
    let rows = client
        .scoreboard(hunt::scoreboard_request(0, 10_000))
        .await?
        .rows;
    let expected = (0..players)
        .rev()
        .take(10_000)
        .map(|player| (hunt::player_id(player), u64::from(points)));
    ensure!(
        rows.into_iter()
            .map(|row| (row.player, row.points))
            .eq(expected),
        "the standings are wrong"
    );
    println!("check standings: ok");
    Ok(())
}
