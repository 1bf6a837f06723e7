//! huntctl: the command line tool of huntlog.

mod append;
mod args;
mod bench;
mod capacity;
mod command;
mod confirm;
mod console;
mod context;
mod definition_file;
mod destination;
mod diagnose;
mod exposition;
mod failure;
mod flags;
mod group;
mod interrupt;
mod launch;
mod local;
mod lookup;
mod nodes;
mod output;
mod past;
mod plan;
mod platform;
mod play;
mod progress;
mod repeated;
mod replay;
mod run;
mod scoreboard;
mod security;
mod stderr;

use std::cell::OnceCell;
use std::io::IsTerminal;
use std::process::ExitCode;

use anyhow::Context;
use clap::CommandFactory as _;
use tracing_subscriber::EnvFilter;

use args::{AnyBenchCommand, AnyClusterCommand, Arguments, Command};
use bench::{CleanUp, Cluster};
use command::args::HuntCommand;
use command::{
    backup, cluster, event, hunt, leader, member, node, placement, player, pool, session, snapshot,
};
use destination::{Destination, are_local_and_down};
use diagnose::{Sampler, debug, doctor, top};
use failure::{Failure, usage};
use interrupt::interruptible;
use security::{access, audit, cert, contexts, token};

/// The allocator that nodes use. It suits huntctl as well, because a load of many sessions
/// has a similar allocation pattern.
#[cfg(all(feature = "jemalloc", target_os = "linux"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// jemalloc's options: unused memory goes back to the system after half a second instead of ten.
#[cfg(all(feature = "jemalloc", target_os = "linux"))]
#[expect(unsafe_code, reason = "jemalloc finds its options by this name")]
// SAFETY: jemalloc declares the symbol as a weak pointer to a C string, for programs to define.
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 19] = b"dirty_decay_ms:500\0";

fn main() -> anyhow::Result<ExitCode> {
    if group::watchdog::is_this_process() {
        return Ok(group::watchdog::run());
    }
    let (arguments, endpoints_given) = Arguments::parse_with_endpoints_given();
    log_to_stderr();
    output::warn(&args::stray_variables(std::env::vars_os()));
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(2).enable_all().build();
    let runtime = runtime.context("starting the runtime")?;
    let called = OnceCell::new();
    let result = runtime.block_on(run(arguments, endpoints_given, &called));
    // Tasks that still run in the background no longer matter.
    runtime.shutdown_background();
    let exit_code = match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.is_silent() {
                output::print_message(&failure.to_string());
            }
            if !endpoints_given
                && matches!(failure, Failure::Unavailable(_))
                && called.get().is_some_and(|it| are_local_and_down(it))
            {
                output::print_message("if you have no cluster, `huntctl cluster up` starts one");
            }
            failure.exit_code()
        }
    };
    stderr::finish();
    Ok(exit_code)
}

/// Logs to standard error if HUNTLOG_LOG is set. With `HUNTLOG_LOG=huntlog_client=debug`,
/// the log shows how the client library handles failures.
fn log_to_stderr() {
    if let Ok(filter) = EnvFilter::try_from_env("HUNTLOG_LOG") {
        let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_ansi(std::io::stderr().is_terminal() && !no_color)
            .with_writer(|| stderr::Stderr)
            .init();
    }
}

/// Runs the command. If it calls a cluster, `called` gets the endpoints.
async fn run(
    arguments: Arguments,
    endpoints_given: bool,
    called: &OnceCell<Vec<String>>,
) -> Result<(), Failure> {
    let (format, yes, options) = (arguments.output, arguments.yes, arguments.client_options());
    let (flags, context) = (&arguments.flags, arguments.context.as_deref());
    // Only commands that call a node read the context, so the others work even if it is broken.
    let destination = || {
        let mut destination = Destination::resolve(flags, context, options.clone())?;
        destination.is_stale = arguments.is_stale;
        called.get_or_init(|| destination.context.endpoints.clone());
        destination.warn_of_expiry();
        Ok::<_, Failure>(destination)
    };
    let client = || destination()?.client();
    let sampler =
        || destination().and_then(|it| Ok(Sampler::new(it.client()?.known_nodes(), it.options)));
    let clean_up = CleanUp::default();
    // Of a cluster that is to be spawned, only the time limits are known.
    let cluster = |spawn: Option<u16>| match spawn {
        None => destination()?.into_cluster(clean_up.clone()),
        Some(_) if endpoints_given => {
            usage("--spawn starts a cluster of its own: leave --endpoints out")
        }
        Some(_) => Ok(Cluster {
            options: options.clone(),
            ..Cluster::default()
        }),
    };
    match arguments.command {
        Command::Event(command) => event::run(&destination()?, format, command).await,
        Command::Hunt(HuntCommand::Check { file }) => hunt::check(format, &file),
        Command::Hunt(command) => hunt::run(&destination()?, format, command, yes).await,
        Command::Player(command) => player::run(&destination()?, format, command, yes).await,
        Command::Group(command) => group::run(&client()?, format, command, arguments.timeout).await,
        Command::Session(command) => session::run(&client()?, format, command).await,
        Command::Cluster(AnyClusterCommand::Local(command)) => {
            let name = command.cluster_name(endpoints_given, context)?;
            interruptible(local::run(&name, format, command, arguments.timeout)).await
        }
        Command::Cluster(AnyClusterCommand::Remote(command)) => {
            cluster::run(&destination()?, format, command).await
        }
        Command::Member(command) => {
            interruptible(member::run(&client()?, format, command, arguments.timeout)).await
        }
        Command::Placement(command) => {
            placement::run(&client()?, format, command, arguments.timeout).await
        }
        Command::Pool(command) => pool::run(&client()?, format, command).await,
        Command::Track(command) => pool::run_track(&client()?, format, command).await,
        Command::Leader(command) => leader::run(&client()?, format, command).await,
        Command::Node(command) => node::run(&destination()?, format, command).await,
        Command::Snapshot { target, partition } => {
            snapshot::run(&destination()?, format, target.node, partition).await
        }
        Command::Backup(backup) => {
            interruptible(backup::run(&destination()?, format, backup)).await
        }
        Command::Cert(command) => cert::run(destination, format, command).await,
        Command::Token(command) => token::run(format, command),
        Command::Context(command) => contexts::run(flags, format, command),
        Command::Access(command) => access::run(format, command),
        Command::Audit(command) => audit::run(&destination()?, format, command).await,
        Command::Doctor(doctor) => doctor::run(sampler()?, format, doctor).await,
        Command::Top(top) => top::run(sampler()?, format, top).await,
        Command::Console(console) => {
            let commands = console::Commands::new(flags, context)?;
            console::run(&destination()?, commands, format, console).await
        }
        Command::Debug(command) => {
            interruptible(debug::run(&destination()?, format, command)).await
        }
        Command::Replay(replay) => interruptible(replay::run(&client()?, format, replay)).await,
        Command::Play(play) => interruptible(play::run(&client()?, format, play)).await,
        Command::Plan(plan) => {
            let run = plan::run(cluster, endpoints_given, format, plan);
            clean_up.after(run).await
        }
        Command::Bench(AnyBenchCommand::Profile(profile)) => {
            let run = plan::profile(cluster, format, profile);
            clean_up.after(run).await
        }
        Command::Bench(AnyBenchCommand::Figures(bench)) => {
            let run = bench::run(cluster, endpoints_given, format, bench);
            clean_up.after(run).await
        }
        Command::Verify { ledger } => {
            let destination = destination()?;
            run::verify::run(
                &destination.client()?,
                &destination.options,
                format,
                &ledger,
            )
            .await
        }
        Command::Completions { shell } => output::write(args::completions(shell).trim_end()),
        Command::Manual { dir } => clap_mangen::generate_to(Arguments::command(), dir)
            .map_err(Failure::io("writing the manual pages")),
    }
}
