//! The command line.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use huntlog_client::ClientOptions;
use huntlog_util::environment::is_service_link;
use huntlog_util::time::parse_duration;

use crate::bench::args::{BenchCommand, ClusterCommand::Connect};
use crate::command::args::{
    ClusterCommand, EventCommand, HuntCommand, LeaderCommand, MemberCommand, NodeCommand,
    PlayerCommand, SessionCommand,
};
use crate::command::backup::BackupArguments;
use crate::command::placement::PlacementCommand;
use crate::command::pool::{PoolCommand, TrackCommand};
use crate::console::ConsoleArguments;
use crate::context::Context;
use crate::diagnose::args::{DebugCommand, DoctorArguments, TopArguments};
use crate::failure::EXIT_CODES;
use crate::flags::{NodeArgument, destination_parser};
use crate::group::args::GroupCommand;
use crate::group::handler::VARIABLES;
use crate::local::args::LocalCommand;
use crate::output::Format;
use crate::plan::{PlanArguments, ProfileArguments};
use crate::play::args::PlayArguments;
use crate::replay::args::ReplayArguments;
use crate::security::args::{
    AccessCommand, AuditCommand, CertCommand, ContextCommand, TokenCommand,
};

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

/// The default time limit of `bench connect`: long enough to measure a slow storm to its end.
const STORM_TIMEOUT: Duration = Duration::from_mins(1);

/// The default time limit of `pool add`, which waits until the new partitions take writes.
const POOL_TIMEOUT: Duration = Duration::from_mins(1);

const FIRST_COMMANDS: &str = "\
First commands to try:
  huntctl cluster up  # start three nodes on this machine
  huntctl play        # play a generated hunt on them
  huntctl console     # look at it in a browser";

/// Operates a huntlog cluster: hunts, events, nodes.
#[derive(Debug, Parser)]
#[command(name = "huntctl", version, max_term_width = 100)]
#[command(after_help = format!("{EXIT_CODES}\n\n{FIRST_COMMANDS}"))]
#[command(next_help_heading = "Global options")]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub flags: Context,
    /// The context that supplies defaults for the options above [default: the current one,
    /// unless endpoints are given].
    #[arg(long, global = true, env = "HUNTLOG_CONTEXT", value_name = "NAME")]
    pub context: Option<String>,
    /// Time limit of a request, retries included, such as 500ms or 2m [default: 10s; replay
    /// and play: 5m; member promote and member replace: 30m; doctor, top and debug: 2s; bench
    /// connect, cluster up, cluster restart and pool add: 1m; waiting for replicas to move: none].
    #[arg(long, global = true, value_parser = parse_duration, value_name = "DURATION")]
    pub timeout: Option<Duration>,
    /// Format of the results.
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    pub output: Format,
    /// Do not ask for confirmation. Only hunt amend, hunt delete and player erase ask.
    #[arg(long, global = true)]
    pub yes: bool,
    #[command(subcommand)]
    pub command: Command,
    /// Whether the command has --stale, and it is given.
    #[arg(skip)]
    pub is_stale: bool,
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
        let mut arguments = Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
        arguments.is_stale = matches!(innermost.try_get_one("stale"), Ok(Some(true)));
        (arguments, given)
    }

    /// Returns the client library's options for the command, without credentials.
    pub(crate) fn client_options(&self) -> ClientOptions {
        let default = match self.command {
            Command::Replay(_) | Command::Play(_) => RUN_TIMEOUT,
            Command::Member(MemberCommand::Promote { .. } | MemberCommand::Replace { .. }) => {
                CATCH_UP_TIMEOUT
            }
            Command::Doctor(_) | Command::Top(_) | Command::Debug(_) => DIAGNOSIS_TIMEOUT,
            Command::Bench(AnyBenchCommand::Figures(BenchCommand::Cluster(Connect(_)))) => {
                STORM_TIMEOUT
            }
            Command::Pool(PoolCommand::Add { .. }) => POOL_TIMEOUT,
            _ => TIMEOUT,
        };
        let mut options = ClientOptions {
            // The time limit of `group work` is that of its handlers.
            timeout: self
                .timeout
                .filter(|_| !matches!(self.command, Command::Group(GroupCommand::Work(_))))
                .unwrap_or(default),
            ..ClientOptions::default()
        };
        if matches!(
            self.command,
            Command::Member(_)
                | Command::Placement(PlacementCommand::Set { .. })
                | Command::Pool(PoolCommand::Add { .. })
                | Command::Cluster(AnyClusterCommand::Remote(
                    ClusterCommand::Init { .. } | ClusterCommand::Finalize
                ))
        ) {
            options.answer_timeout = CHANGE_ANSWER_TIMEOUT;
        }
        options
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Append, read and follow events.
    #[command(subcommand)]
    Event(EventCommand),
    /// Create, control, show and correct hunts.
    #[command(subcommand)]
    Hunt(HuntCommand),
    /// Register, show and remove players, and correct their solves and points.
    #[command(subcommand)]
    Player(PlayerCommand),
    /// Manage consumer groups, and run a worker.
    #[command(subcommand)]
    Group(GroupCommand),
    /// Show the producers' sessions.
    #[command(subcommand)]
    Session(SessionCommand),
    /// Form, check and upgrade the cluster, or run one on this machine.
    #[command(subcommand)]
    Cluster(AnyClusterCommand),
    /// Show and change the members of the cluster.
    #[command(subcommand)]
    Member(MemberCommand),
    /// Spread the partitions over the nodes, and show the moves.
    #[command(subcommand)]
    Placement(PlacementCommand),
    /// Add partitions to a running cluster.
    #[command(subcommand)]
    Pool(PoolCommand),
    /// Spread one hunt's custom events over the partitions of a pool.
    #[command(subcommand)]
    Track(TrackCommand),
    /// Transfer leadership.
    #[command(subcommand)]
    Leader(LeaderCommand),
    /// Take a node out of service, put it back, or make it reload its files.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Take a snapshot on a node now.
    Snapshot {
        #[command(flatten)]
        target: NodeArgument,
        /// Only this partition; by default all.
        #[arg(long)]
        partition: Option<u32>,
    },
    /// Copy the cluster's log into a directory, or add what an earlier backup there lacks.
    /// `huntlog-node restore` verifies and restores it.
    Backup(BackupArguments),
    /// Make, show and check certificates.
    #[command(subcommand)]
    Cert(CertCommand),
    /// Make tokens, for callers that have no certificate.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Keep a cluster's endpoints and credentials under a name.
    #[command(subcommand)]
    Context(ContextCommand),
    /// Check an access file, and explain its decisions.
    #[command(subcommand)]
    Access(AccessCommand),
    /// Show a node's audit log.
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Examine every node, and say what is wrong and what to do.
    Doctor(DoctorArguments),
    /// Show a live table of every node's rate, latency, lag, disk and health.
    Top(TopArguments),
    /// Serve a read-only web console on this machine, with the cluster, its hunts and their past.
    Console(ConsoleArguments),
    /// Fetch a node's last log lines or slow requests, or a diagnostic bundle from all nodes.
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Replay a recorded hunt and compare every outcome with its verdict.
    Replay(ReplayArguments),
    /// Play a generated hunt and check every outcome that can be predicted.
    Play(PlayArguments),
    /// Measure a cluster's throughput, latency and use of resources.
    #[command(subcommand)]
    Bench(AnyBenchCommand),
    /// Predict a load's bottleneck, recommend a cluster for it, and try it.
    Plan(PlanArguments),
    /// Read everything back from each replica and compare it with a ledger.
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
        #[arg(value_parser = destination_parser())]
        dir: PathBuf,
    },
}

/// The subcommands of `cluster`: those that call a cluster, and those for local processes.
#[derive(Debug, Subcommand)]
pub(crate) enum AnyClusterCommand {
    #[command(flatten)]
    Remote(ClusterCommand),
    #[command(flatten)]
    Local(LocalCommand),
}

/// The subcommands of `bench`: those that report figures, and the one that writes a profile.
#[derive(Debug, Subcommand)]
pub(crate) enum AnyBenchCommand {
    #[command(flatten)]
    Figures(BenchCommand),
    /// Measure what each kind of work costs on this hardware, for `plan`. It writes several GB of
    /// events, which stay in a running cluster.
    Profile(ProfileArguments),
}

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
    let known = [
        "HUNTLOG_ENDPOINTS",
        "HUNTLOG_CONTEXT",
        "HUNTLOG_LOG",
        "HUNTLOG_CONFIG",
    ];
    let names = environment.filter_map(|(name, value)| {
        let name = name.into_string().ok()?;
        (!is_service_link(&name, &value)).then_some(name)
    });
    let stray = names.filter(|name| {
        name.starts_with("HUNTLOG_")
            && !name.contains("__")
            && !known.contains(&name.as_str())
            && !VARIABLES.contains(&name.as_str())
    });
    stray
        .map(|name| {
            format!(
                "unknown variable {name} is ignored; did you mean HUNTLOG_ENDPOINTS or HUNTLOG_LOG?"
            )
        })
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
    fn yes_is_accepted_anywhere_in_a_command() {
        let is_confirmed = |words: &[&str]| {
            let parsed = Arguments::try_parse_from([&["huntctl"], words].concat());
            parsed
                .unwrap_or_else(|error| panic!("{words:?}: {error}"))
                .yes
        };
        for command in [
            "hunt amend pier",
            "hunt delete pier",
            "hunt finish pier",
            "hunt cancel pier",
            "player erase pier bo",
            "cluster status",
        ] {
            let words = Vec::from_iter(command.split(' '));
            assert!(!is_confirmed(&words), "{command}");
            for at in 0..=words.len() {
                let words = [&words[..at], &["--yes"], &words[at..]].concat();
                assert!(is_confirmed(&words), "{words:?}");
            }
        }
    }

    #[test]
    fn the_clap_definition_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn help_lists_own_options_before_global_ones() {
        fn check(command: &mut clap::Command) {
            let help = command.render_long_help().to_string();
            let (own, global) = help.split_once("\nGlobal options:\n").expect(&help);
            for option in command.get_arguments() {
                let Some(long) = option.get_long() else {
                    continue;
                };
                let section = if option.is_global_set() { global } else { own };
                assert!(section.contains(&format!(" --{long}")), "--{long}: {help}");
            }
            let subcommands = command.get_subcommands_mut();
            subcommands
                .filter(|it| it.get_name() != "help")
                .for_each(check);
        }
        let mut command = Arguments::command();
        command.build();
        check(&mut command);
    }

    #[test]
    fn unknown_environment_variables_cause_a_warning() {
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
