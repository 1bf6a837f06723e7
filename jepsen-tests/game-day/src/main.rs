//! A benchmark with players who also read. It starts its own nodes, of any release.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "it prints a report"
)]

mod bursts;
mod cluster;
mod corrections;
mod costs;
mod distance;
mod http;
mod hunt;
mod latency;
mod organiser;
mod play;
mod process;
mod samples;
mod schedule;
mod streams;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

/// Measures huntlog with players who also read. Exits with 1 if a check fails, and with 2 if the
/// run cannot be completed. A missed target is only reported.
#[derive(Parser)]
struct Arguments {
    /// The directory of huntlog-node and huntctl [default: that of this program].
    #[arg(long, global = true, value_name = "DIR")]
    binaries: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Play a hunt on three nodes, kill the leader, and check the results.
    Play(play::Options),
    /// Send bursts of reads to the leader of three nodes, and watch guesses and elections.
    Bursts(bursts::Options),
    /// Measure the CPU time that a single node spends on readers.
    Costs(costs::Options),
    /// Replay and amend a long hunt on three nodes, while players guess.
    Corrections(corrections::Options),
    /// Time single reads and writes on three nodes, which can be apart.
    Latency(latency::Options),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    run_until_signal(Arguments::parse())
        .await
        .unwrap_or_else(|error| {
            eprintln!("huntlog-game-day: {error:#}");
            ExitCode::from(2)
        })
}

/// A signal drops the run, which ends its nodes.
async fn run_until_signal(arguments: Arguments) -> Result<ExitCode> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::select! {
        result = run(arguments) => return result,
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
    }
    bail!("interrupted")
}

async fn run(arguments: Arguments) -> Result<ExitCode> {
    rlimit::increase_nofile_limit(u64::MAX).context("raising the limit of open files")?;
    let huntctl = match arguments.binaries {
        Some(directory) => directory.join("huntctl"),
        None => std::env::current_exe()?.with_file_name("huntctl"),
    };
    let huntctl = huntctl
        .canonicalize()
        .with_context(|| format!("looking for {}", huntctl.display()))?;
    match arguments.command {
        Command::Play(options) => return play::run(&huntctl, options).await,
        Command::Bursts(options) => bursts::run(&huntctl, &options).await?,
        Command::Corrections(options) => corrections::run(&huntctl, &options).await?,
        Command::Latency(options) => latency::run(&huntctl, &options).await?,
        Command::Costs(options) => costs::run(&huntctl, &options).await?,
    }
    Ok(ExitCode::SUCCESS)
}
