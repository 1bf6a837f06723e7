//! Replays and amendments at the end of a long hunt, while players go on guessing.

use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use futures::{FutureExt as _, StreamExt as _};
use huntlog_client::proto::Clue;
use huntlog_client::{Client, Producer, event};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::hunt::{self, CLUES, HUNT, OVERLOOKED_ANSWER, OVERLOOKED_CLUE};
use crate::organiser::{self, Step, amended_points, step};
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
    /// Makes one amendment instead, which gives each player all the solves: each clue requires the
    /// one before, everybody has sent every answer, and the first answer is accepted.
    #[arg(long)]
    chain: bool,
}

pub(crate) async fn run(huntctl: &Path, options: &Options) -> Result<()> {
    let cluster = Cluster::start(huntctl, 3, false)?;
    if options.chain {
        return amend_chain(&cluster, options).await;
    }
    let (client, players) = (cluster.endpoints().client()?, options.players.get());
    let clues = CLUES.max(options.solves + 2);
    let solvable = (0..clues).filter(|clue| !(OVERLOOKED_CLUE..CLUES).contains(clue));
    let solved: Vec<u32> = solvable.take(options.solves as usize).collect();
    let producer = Arc::new(hunt::create_with(&client, players, hunt::definition(clues)).await?);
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
    let revision = players * solved.len() * 5;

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
        steps.extend(organiser::amend(&cluster, clues).await?);
        Ok(steps)
    };
    during_guesses(&cluster, &producer, options, organise).await?;
    let clues = solved.into_iter().chain([OVERLOOKED_CLUE]);
    check_standings(&client, players, clues.map(amended_points).sum()).await
}

async fn amend_chain(cluster: &Cluster, options: &Options) -> Result<()> {
    let (client, players) = (cluster.endpoints().client()?, options.players.get());
    let link = |number: u32| format!("link{number}");
    let mut definition = hunt::definition(CLUES);
    definition
        .clues
        .extend((0..options.solves).map(|number| Clue {
            id: link(number),
            points: 1,
            answers: vec!["sphinx".to_owned()],
            requires: Vec::from_iter(number.checked_sub(1).map(link)),
            ..Default::default()
        }));
    let producer = Arc::new(hunt::create_with(&client, players, definition).await?);
    for number in 0..options.solves {
        let answer = if number == 0 {
            OVERLOOKED_ANSWER
        } else {
            "sphinx"
        };
        let guess =
            |player| event::clue_attempted(HUNT, &hunt::player_id(player), &link(number), answer);
        let guesses: Vec<_> = (0..players).rev().map(guess).collect();
        // All but the first clue are locked, so their guesses are rejected.
        for batch in guesses.chunks(hunt::BATCH_EVENTS) {
            producer.append_batch(batch.to_vec()).await?.await?;
        }
    }
    let line = format!(
        "hunt amend {HUNT} --yes --accept {}={OVERLOOKED_ANSWER}",
        link(0)
    );
    // So many corrections need a paused hunt, which rejects the guesses.
    hunt::append(&producer, event::hunt_paused(HUNT)).await?;
    let process = cluster.nodes[cluster.leader().await?.index].process;
    organiser::report(&[step(cluster, "chain", &line).await], [].into_iter())?;
    println!("the leader's peak memory: {} MB", process.peak_memory_mb()?);
    check_standings(&client, players, options.solves).await
}

/// Runs an organiser's steps while players guess, and prints what that has cost.
async fn during_guesses(
    cluster: &Cluster,
    producer: &Arc<Producer>,
    options: &Options,
    organise: impl Future<Output = Result<Vec<Step>>>,
) -> Result<()> {
    let (leader, players) = (cluster.leader().await?, options.players.get());
    let process = cluster.nodes[leader.index].process;
    let memory_mb = process.peak_memory_mb()?;
    let done = Notify::new();
    let organise = organise.inspect(|_| done.notify_one());
    let due = ticks(
        Instant::now(),
        Duration::from_hours(1),
        options.guesses.get() * 3_600,
    );
    let guess = open_loop(due.take_until(done.notified()), |number, due| {
        let producer = Arc::clone(producer);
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
    Ok(())
}

/// Checks that everybody has these points, and that the last player is first.
async fn check_standings(client: &Client, players: usize, points: u32) -> Result<()> {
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
