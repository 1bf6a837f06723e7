//! The command line.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;

use crate::command::args::{
    ClusterCommand, EventCommand, HuntCommand, LeaderCommand, MemberCommand, NodeCommand,
    PlayerCommand, SessionCommand,
};
use crate::diagnose::args::{DebugCommand, DoctorArguments, TopArguments};
use crate::failure::EXIT_CODES;
use crate::load::args::{PlayArguments, ReplayArguments};
use crate::load::bench::args::BenchCommand;
use crate::output::Format;
use crate::time::parse_duration;

/// Operates a huntlog cluster: hunts, events, nodes.
#[derive(Debug, Parser)]
#[command(name = "huntctl", version, after_help = EXIT_CODES, max_term_width = 100)]
pub(crate) struct Arguments {
    /// Nodes to connect to first, as host:port,host:port; the others are discovered.
    #[arg(
        long,
        global = true,
        env = "HUNTLOG_ENDPOINTS",
        default_value = "127.0.0.1:7650",
        value_delimiter = ',',
        value_name = "ADDRESSES"
    )]
    pub endpoints: Vec<String>,
    /// Time limit of a request, retries included, such as 500ms or 2m [default: 10s; replay
    /// and play: 5m; member promote and member replace: 30m; doctor, top and debug: 2s].
    #[arg(long, global = true, value_parser = parse_duration, value_name = "DURATION")]
    pub timeout: Option<Duration>,
    /// Format of the results.
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    pub output: Format,
    #[command(subcommand)]
    pub command: Command,
}

impl Arguments {
    /// Parses the command line; if it is invalid, prints the error and exits. Also returns
    /// whether --endpoints was given on the command line. Some benchmarks refuse that flag, but
    /// tolerate HUNTLOG_ENDPOINTS, which may be set for other commands.
    pub(crate) fn parse_with_endpoints_given() -> (Self, bool) {
        let matches = Self::command().get_matches();
        let mut innermost = &matches;
        while let Some((_, matches)) = innermost.subcommand() {
            innermost = matches;
        }
        let given = innermost.value_source("endpoints") == Some(ValueSource::CommandLine);
        let arguments = Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
        (arguments, given)
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Append, read and follow events.
    #[command(subcommand)]
    Event(EventCommand),
    /// Create, control and show hunts.
    #[command(subcommand)]
    Hunt(HuntCommand),
    /// Register, remove and show players.
    #[command(subcommand)]
    Player(PlayerCommand),
    /// Show the producers' sessions.
    #[command(subcommand)]
    Session(SessionCommand),
    /// Form, check and upgrade the cluster.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Show and change the members of the cluster.
    #[command(subcommand)]
    Member(MemberCommand),
    /// Transfer leadership.
    #[command(subcommand)]
    Leader(LeaderCommand),
    /// Take a node out of service, or put it back.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Take a snapshot on a node now.
    Snapshot {
        /// The node, as host:port; by default the first endpoint.
        #[arg(long)]
        node: Option<String>,
    },
    /// Examine every node, and say what is wrong and what to do.
    Doctor(DoctorArguments),
    /// Show a live table of every node's rate, latency, lag, disk and health.
    Top(TopArguments),
    /// Fetch a node's last log lines or slow requests, or a diagnostic bundle from all nodes.
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Replay a recorded hunt and compare every outcome with its verdict.
    Replay(ReplayArguments),
    /// Play a generated hunt and check every outcome that can be predicted.
    Play(PlayArguments),
    /// Measure a cluster's throughput, latency and use of resources.
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Read everything back from each node and compare it with a ledger.
    Verify {
        /// The file that `replay` or `play` wrote with --ledger.
        #[arg(long)]
        ledger: PathBuf,
    },
    /// Print the completion script for a shell.
    Completions {
        /// The shell.
        shell: Shell,
    },
    /// Write the manual pages into a directory.
    Manual {
        /// The directory, such as /usr/local/share/man/man1.
        dir: PathBuf,
    },
}

/// Returns the completion script of `shell`.
pub(crate) fn completions(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "huntctl", &mut script);
    String::from_utf8(script).expect("clap writes UTF-8")
}

/// Returns a warning for each `HUNTLOG_*` environment variable that no program reads. Skips
/// names with a double underscore: they are node settings, which the node checks.
pub(crate) fn stray_variables(
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> Vec<String> {
    let known = ["HUNTLOG_ENDPOINTS", "HUNTLOG_LOG", "HUNTLOG_CONFIG"];
    let names = environment.filter_map(|(name, _)| name.into_string().ok());
    let stray = names.filter(|name| {
        name.starts_with("HUNTLOG_") && !name.contains("__") && !known.contains(&name.as_str())
    });
    stray
        .map(|name| format!("nothing reads {name}; did you mean HUNTLOG_ENDPOINTS or HUNTLOG_LOG?"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_of_the_runbooks_exist() {
        for condition in huntlog_conditions::Condition::ALL {
            let command = condition.row().command_for("1", "host:7650", "/data");
            if command.starts_with("huntctl") {
                Arguments::try_parse_from(command.split(' ')).expect(&command);
            }
        }
    }

    #[test]
    fn the_definition_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn variables_that_nobody_reads_are_told() {
        let told = |name: &str| stray_variables([(name.into(), "x".into())].into_iter());
        for read in ["HUNTLOG_LOG", "HUNTLOG_NODE__ID", "HUNTLOG_CONFIG", "PATH"] {
            assert_eq!(told(read), [""; 0], "{read}");
        }
        let warnings = told("HUNTLOG_ENDPOINT");
        assert!(
            warnings[0].contains("did you mean HUNTLOG_ENDPOINTS"),
            "{warnings:?}"
        );
    }
}
