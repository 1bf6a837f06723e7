//! huntlog-notifier: webhooks, chat messages and a public live scoreboard.
//!
//! | module | content |
//! |---|---|
//! | `config` | the TOML file |
//! | `groups` | each endpoint's durable group, and `init` |
//! | `delivery` | the worker of an endpoint: messages, requests, retries |
//! | `public_view` | the events that spectators never get, and those that a chat always posts |
//! | `scoreboard` | the public pages |
//! | `service` | `run`: starting, reloading, stopping, and the admin port |
//! | `http` | the server behind both ports |

mod config;
mod delivery;
mod failure;
mod groups;
mod http;
mod limits;
mod metrics;
mod output;
mod public_view;
mod scoreboard;
mod service;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::builder::{PathBufValueParser, TypedValueParser as _};
use clap::{CommandFactory as _, Parser, Subcommand};
use huntlog_util::path::destination;

use config::{Config, Identity};
use failure::{EXIT_CODES, Failure};

/// Posts a huntlog cluster's events to webhooks and chats, and serves a public scoreboard.
#[derive(Debug, Parser)]
#[command(name = "huntlog-notifier", version, after_help = EXIT_CODES, max_term_width = 100)]
struct Arguments {
    /// The configuration file.
    #[arg(short, long, global = true, value_name = "FILE")]
    #[arg(default_value = "/etc/huntlog/notifier.toml")]
    config: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Check a configuration file without using the network, and list all its errors.
    Check {
        /// The file [default: that of --config].
        file: Option<PathBuf>,
    },
    /// Create the endpoints' groups. Needs the role `operator`. Safe to repeat.
    Init {
        /// Deliver all events that the cluster still has to new endpoints, not only future ones.
        #[arg(long)]
        beginning: bool,
        #[command(flatten)]
        operator: Identity,
    },
    /// Send one example to an endpoint: a solve in the hunt `example`.
    Test {
        /// The endpoint's name.
        endpoint: String,
    },
    /// Run the service. SIGHUP reloads the file, and SIGTERM stops it.
    Run,
    /// Print completions for a shell.
    Completions { shell: clap_complete::Shell },
    /// Write the manual pages into a directory.
    Manual {
        #[arg(value_parser = PathBufValueParser::new().try_map(destination))]
        dir: PathBuf,
    },
}

async fn run(Arguments { config, command }: Arguments) -> Result<(), Failure> {
    match command {
        Command::Check { file } => check(&file.unwrap_or(config)),
        Command::Init {
            beginning,
            operator,
        } => groups::init(&Config::read(&config)?, &operator, beginning).await,
        Command::Test { endpoint } => test(&Config::read(&config)?, &endpoint).await,
        Command::Run => service::run(&config).await,
        Command::Completions { shell } => {
            let (mut command, mut script) = (Arguments::command(), Vec::new());
            clap_complete::generate(shell, &mut command, "huntlog-notifier", &mut script);
            output::print(String::from_utf8_lossy(&script).trim_end())
        }
        Command::Manual { dir } => clap_mangen::generate_to(Arguments::command(), dir)
            .map_err(Failure::io("writing the manual pages")),
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Runtime::new().map_err(Failure::io("starting the runtime"));
    let result = runtime.and_then(|runtime| {
        let result = runtime.block_on(run(arguments));
        // A name lookup that hangs must not delay the exit.
        runtime.shutdown_background();
        result
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            output::print_message(&failure.to_string());
            failure.exit_code()
        }
    }
}

fn check(path: &Path) -> Result<(), Failure> {
    let config = Config::read(path)?;
    output::print(&format!("{}: ok", path.display()))?;
    for endpoint in &config.endpoints {
        let (name, group) = (&endpoint.name, groups::name(endpoint));
        // The rest of a URL can be a secret.
        let host = endpoint.url.host().unwrap_or_default();
        output::print(&format!("endpoint {name}: posts to {host}, group {group}"))?;
    }
    config.scoreboard.map_or(Ok(()), |scoreboard| {
        let (hunts, listen) = (scoreboard.hunts.join(", "), scoreboard.listen);
        output::print(&format!("scoreboard: shows {hunts} at {listen}"))
    })
}

async fn test(config: &Config, name: &str) -> Result<(), Failure> {
    let Some(endpoint) = config.endpoints.iter().find(|it| it.name == name) else {
        let names = Vec::from_iter(config.endpoints.iter().map(|it| &it.name));
        return Err(Failure::Usage(format!(
            "there is no endpoint {name:?}; the file has {names:?}"
        )));
    };
    match delivery::send_example(endpoint).await {
        Ok(status) => output::print(&format!("{name} accepted the example: HTTP {status}")),
        Err(failed) => Err(Failure::Refused(format!("{name}: {}", failed.in_full()))),
    }
}
