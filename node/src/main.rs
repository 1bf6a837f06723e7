//! The huntlog-node binary. `huntlog_node::cli` describes its commands.

use std::fmt::Display;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clap::{CommandFactory as _, Parser as _};
use clap_complete::Shell;
use huntlog_node::cli::{
    CheckArgs, Cli, Command, CompactArgs, ConfigCommand, ConfigFailure, ExitStatus, InspectArgs,
    InspectFailure, RestoreArgs, RunArgs,
};
use huntlog_node::config::Config;
use huntlog_node::server::{Node, NodeError};
use huntlog_node::signals::StopSignals;
use huntlog_node::supervisor;
use huntlog_node::telemetry::{LogQueue, Metrics, init_logs};
use rustix::fs::Mode;
use tokio::signal::unix::Signal;

mod allocator;

/// Longest time that background work may keep the process from ending.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

fn main() -> ExitStatus {
    #[cfg(feature = "planted-bugs")]
    if let Ok(name) = std::env::var("JEPSEN_BUG") {
        let bug = name.parse().unwrap_or_else(|error| panic!("{error}"));
        huntlog_planted::KnownBug::plant(bug).expect("it is the first");
    }
    match Cli::parse().command {
        Command::Check(arguments) => check(&arguments),
        Command::Config(command) => config(&command),
        Command::Inspect(arguments) => inspect(&arguments),
        Command::Restore(arguments) => restore(&arguments),
        Command::Compact(arguments) => compact(&arguments),
        Command::Run(arguments) => run(&arguments),
        Command::Completions { shell } => completions(shell),
        Command::Manual { dir } => manual(&dir),
    }
}

fn completions(shell: Shell) -> ExitStatus {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "huntlog-node", &mut script);
    let written = std::io::stdout().write_all(&script);
    written.map_or_else(|error| unwritten(&error), |()| ExitStatus::Success)
}

fn manual(dir: &Path) -> ExitStatus {
    match clap_mangen::generate_to(Cli::command(), dir) {
        Ok(()) => ExitStatus::Success,
        Err(error) => {
            let message = format!("writing manual pages to {}: {error}", dir.display());
            fail(ExitStatus::Environment, [message])
        }
    }
}

fn check(arguments: &CheckArgs) -> ExitStatus {
    let mut out = std::io::stdout().lock();
    let checked = arguments.check(&mut out);
    checked.unwrap_or_else(|error| unwritten(&error))
}

fn config(command: &ConfigCommand) -> ExitStatus {
    match command.run(&mut std::io::stdout().lock()) {
        Ok(warnings) => {
            complain(warnings);
            ExitStatus::Success
        }
        Err(ConfigFailure::Faults(faults)) => fail(ExitStatus::Configuration, &faults.0),
        Err(ConfigFailure::Write(error)) => unwritten(&error),
        Err(error) => fail(ExitStatus::Environment, [error]),
    }
}

fn inspect(arguments: &InspectArgs) -> ExitStatus {
    let mut out = std::io::stdout().lock();
    match arguments.inspect(&mut out) {
        Ok(status) => status,
        Err(InspectFailure::Write(error)) => unwritten(&error),
        Err(error) => fail(ExitStatus::Environment, [error]),
    }
}

fn restore(arguments: &RestoreArgs) -> ExitStatus {
    // As in `run`.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    match arguments.restore(&mut std::io::stdout().lock()) {
        Ok(()) => ExitStatus::Success,
        Err(error) => fail(error.exit_status(), [error]),
    }
}

fn compact(arguments: &CompactArgs) -> ExitStatus {
    // As in `run`.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let config = match arguments.node.load() {
        Ok(loaded) => loaded.config,
        Err(faults) => return fail(ExitStatus::Configuration, &faults.0),
    };
    match arguments.compact(&config, &mut std::io::stdout().lock()) {
        Ok(()) => ExitStatus::Success,
        Err(error) => fail(error.exit_status(), [error]),
    }
}

/// Returns the exit status for a report that could not be written to its end. A reader that
/// closes the pipe early, such as `head`, is not a failure.
fn unwritten(error: &std::io::Error) -> ExitStatus {
    if error.kind() == std::io::ErrorKind::BrokenPipe {
        return ExitStatus::Success;
    }
    let message = format!("writing to standard output: {error}");
    fail(ExitStatus::Environment, [message])
}

/// Reports why a command has failed, and returns `status`.
fn fail(status: ExitStatus, messages: impl IntoIterator<Item: Display>) -> ExitStatus {
    complain(messages);
    status
}

/// Writes messages to standard error. Gives up after a timeout if the write blocks.
fn complain(messages: impl IntoIterator<Item: Display>) {
    if let Ok(errors) = LogQueue::start(std::io::stderr(), Default::default()) {
        for message in messages {
            errors.push(format!("huntlog-node: {message}\n").into_bytes());
        }
        errors.flush();
    }
}

fn run(arguments: &RunArgs) -> ExitStatus {
    // The node's files are for its own user only, whatever umask the process inherited.
    // sled leaves the mode of its files to the umask.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let loaded = match arguments.load() {
        Ok(loaded) => loaded,
        Err(faults) => return fail(ExitStatus::Configuration, &faults.0),
    };
    let config = loaded.config;
    let runtime = Node::runtime(&config);
    let started = runtime.and_then(|runtime| {
        let signals = runtime.block_on(async { StopSignals::handle() })?;
        Ok((runtime, signals))
    });
    let (runtime, signals) = match started {
        Ok(started) => started,
        Err(error) => {
            let message = format!("cannot start the runtime's threads or signal handlers: {error}");
            return fail(ExitStatus::Environment, [message]);
        }
    };
    let metrics = Arc::new(Metrics::new(
        env!("CARGO_PKG_VERSION"),
        config.node.id,
        &config.cluster.name,
    ));
    let logs = match init_logs(&config.log, &metrics) {
        Ok(logs) => logs,
        Err(error) => return fail(ExitStatus::Configuration, [error]),
    };
    tracing::info!(file = %arguments.config.display(), "the configuration is loaded");
    for warning in &loaded.warnings {
        tracing::warn!(%warning, "the configuration may be wrong");
    }
    let status = runtime.block_on(run_node(config, metrics, signals, &logs));
    // A disk that hangs must not keep a failed process from ending.
    runtime.shutdown_timeout(EXIT_TIMEOUT);
    logs.flush();
    status
}

async fn run_node(
    config: Config,
    metrics: Arc<Metrics>,
    (mut signals, mut hangup): (StopSignals, Signal),
    logs: &LogQueue,
) -> ExitStatus {
    let data_dir = std::path::absolute(&config.node.data_dir).unwrap_or_default();
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        node = config.node.id,
        cluster = config.cluster.name,
        client = %config.listen.client,
        peer = %config.listen.peer,
        admin = %config.listen.admin,
        data_dir = %data_dir.display(),
        "starting"
    );
    let owner = data_dir.metadata().map_or(0, |it| it.uid());
    if owner != 0 && rustix::process::geteuid().is_root() {
        tracing::warn!(
            owner,
            "the node runs as root in another user's data directory, and that user cannot read its new files; stop it, give the files back with `chown -R`, and run it as that user"
        );
    }
    let started = tokio::select! {
        started = Node::start(config, metrics, allocator::COUNTER) => started,
        () = signals.recv() => return ExitStatus::Success,
    };
    let mut node = match started {
        Ok(node) => node,
        Err(error) => return give_up(&error, logs),
    };
    // This does not wait for a quorum, or the first node of a cluster would never finish starting.
    tokio::spawn(async {
        if let Err(error) = supervisor::notify_ready().await {
            tracing::warn!(%error, "cannot tell the supervisor at NOTIFY_SOCKET that the node has started");
        }
    });
    loop {
        tokio::select! {
            () = signals.recv() => {
                node.shutdown().await;
                return ExitStatus::Success;
            }
            Some(()) = hangup.recv() => {
                tracing::info!("SIGHUP reloads the certificates and the access file; other settings need a restart");
                node.reload_files();
            }
            // A failed node does not hand over leadership or shut down gracefully. Everything
            // acknowledged is on disk, and the next start recovers it.
            error = node.failed() => return give_up(&error, logs),
        }
    }
}

fn give_up(error: &NodeError, logs: &LogQueue) -> ExitStatus {
    // Flush first, so that the queue has room for the error.
    logs.flush();
    tracing::error!(%error, "the node stops");
    ExitStatus::of(error)
}
