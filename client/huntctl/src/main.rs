//! huntctl: the command line tool of huntlog.

mod args;
mod command;
mod diagnose;
mod document;
mod exposition;
mod failure;
mod input;
mod load;
mod output;
mod progress;
mod time;

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::CommandFactory as _;
use huntlog_client::{Client, ClientOptions};
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use args::{Arguments, Command};
use command::args::{ClusterCommand, MemberCommand, NodeCommand};
use diagnose::{Sampler, debug, doctor, top};
use failure::Failure;
use load::{bench, play, replay, verify};

/// The allocator that nodes use. It suits huntctl as well, because a load of many sessions
/// has a similar allocation pattern.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The default time limit of a request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The default time limit of a batch in `replay` and `play`: long enough to outlast
/// restarts of the whole cluster.
const RUN_TIMEOUT: Duration = Duration::from_mins(5);

/// The default time limit of commands that wait until a new node has caught up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(30);

/// The default time limit per node in `doctor`, `top` and `debug`. It is short because a
/// missing answer is itself a finding.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(2);

/// The time limit of one attempt to change the membership or the feature level. The leader may
/// answer late, because it waits for disks, and for nodes that may be dead.
const CHANGE_ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

fn main() -> anyhow::Result<ExitCode> {
    let (arguments, endpoints_given) = Arguments::parse_with_endpoints_given();
    log_to_stderr();
    output::warn(&args::stray_variables(std::env::vars_os()));
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("starting the runtime")?;
    let result = runtime.block_on(run(arguments, endpoints_given));
    // Tasks that still run in the background no longer matter.
    runtime.shutdown_background();
    Ok(match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.is_silent() {
                output::print_message(&failure.to_string());
            }
            failure.exit_code()
        }
    })
}

/// Logs to standard error if HUNTLOG_LOG is set. With `HUNTLOG_LOG=huntlog_client=debug`,
/// the log shows how the client library handles failures.
fn log_to_stderr() {
    if let Ok(filter) = EnvFilter::try_from_env("HUNTLOG_LOG") {
        let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_ansi(std::io::stderr().is_terminal() && !no_color)
            .with_writer(std::io::stderr)
            .init();
    }
}

async fn run(arguments: Arguments, endpoints_given: bool) -> Result<(), Failure> {
    let default = match arguments.command {
        Command::Replay(_) | Command::Play(_) => RUN_TIMEOUT,
        Command::Member(MemberCommand::Promote { .. } | MemberCommand::Replace { .. }) => {
            CATCH_UP_TIMEOUT
        }
        Command::Doctor(_) | Command::Top(_) | Command::Debug(_) => DIAGNOSIS_TIMEOUT,
        _ => TIMEOUT,
    };
    let mut options = ClientOptions {
        timeout: arguments.timeout.unwrap_or(default),
        ..ClientOptions::default()
    };
    if matches!(
        arguments.command,
        Command::Member(_)
            | Command::Cluster(ClusterCommand::Init { .. } | ClusterCommand::Finalize)
    ) {
        options.answer_timeout = CHANGE_ANSWER_TIMEOUT;
    }
    let format = arguments.output;
    if let Command::Completions { shell } = arguments.command {
        return output::write(args::completions(shell).trim_end());
    }
    if let Command::Manual { dir } = arguments.command {
        return clap_mangen::generate_to(Arguments::command(), dir)
            .map_err(Failure::io("writing the manual pages"));
    }
    if let Command::Bench(bench) = arguments.command {
        let endpoints = arguments.endpoints;
        let work = bench::run(endpoints, endpoints_given, options, format, bench);
        return interruptible(work).await;
    }
    let client = Client::connect(&arguments.endpoints, options.clone())?;
    let sampler = || Sampler::new(client.known_nodes(), options.clone());
    match arguments.command {
        Command::Event(command) => command::event::run(&client, format, command).await,
        Command::Hunt(command) => command::hunt::run(&client, format, command).await,
        Command::Player(command) => command::player::run(&client, format, command).await,
        Command::Session(command) => command::session::run(&client, format, command).await,
        Command::Cluster(command) => {
            command::cluster::run(&client, &options, format, command).await
        }
        Command::Member(command) => {
            interruptible(command::member::run(&client, format, command)).await
        }
        Command::Leader(command) => command::leader::run(&client, format, command).await,
        Command::Node(command) => {
            let (node, undo) = match command {
                NodeCommand::Drain { node } => (node, false),
                NodeCommand::Undrain { node } => (node, true),
            };
            let node = node.unwrap_or_else(|| arguments.endpoints[0].clone());
            command::node::run(&node, undo, &options, format).await
        }
        Command::Snapshot { node } => {
            let node = node.unwrap_or_else(|| arguments.endpoints[0].clone());
            command::snapshot::run(&node, &options, format).await
        }
        Command::Doctor(doctor) => doctor::run(sampler(), format, doctor).await,
        Command::Top(top) => top::run(sampler(), format, top).await,
        Command::Debug(command) => interruptible(debug::run(sampler(), format, command)).await,
        Command::Replay(replay) => interruptible(replay::run(&client, format, replay)).await,
        Command::Play(play) => interruptible(play::run(&client, format, play)).await,
        Command::Completions { .. } | Command::Manual { .. } | Command::Bench(_) => {
            unreachable!("they returned above")
        }
        Command::Verify { ledger } => verify::run(&client, &options, format, &ledger).await,
    }
}

/// Runs `work` until it ends, or until Ctrl-C or SIGTERM. A signal drops `work`, which runs its
/// cleanup, and gives an error. An interrupted replay continues when the same command runs
/// again.
async fn interruptible(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let mut terminate =
        signal(SignalKind::terminate()).map_err(Failure::io("listening for SIGTERM"))?;
    tokio::select! {
        result = work => result,
        _ = tokio::signal::ctrl_c() => Err(Failure::Other("interrupted".to_owned())),
        _ = terminate.recv() => Err(Failure::Other("terminated".to_owned())),
    }
}
