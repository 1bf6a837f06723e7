//! The command line of `huntlog-node`, and the meaning of its exit status.

mod compact;
mod config;
mod inspect;
mod restore;

use std::{
    io::{self, Write},
    path::PathBuf,
    process::{ExitCode, Termination},
};

pub use compact::CompactArgs;
pub use config::{ConfigCommand, ConfigFailure};
pub use inspect::{InspectArgs, InspectFailure};
pub use restore::RestoreArgs;

use clap::builder::{PathBufValueParser, TypedValueParser as _};
use clap::{Arg, ArgMatches, Args, Command as Clap, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use huntlog_util::path::destination;

use crate::auth::Policy;
use crate::cluster::FormationError;
use crate::config::{
    Config, Fault, Faults, KEYS, Loaded, Severity, Sources, default_file, disagreements, flag,
};
use crate::server::NodeError;

const EXIT_STATUS_HELP: &str = "\
Exit status:
  0  stopped on request, or the checked files are valid
  1  failed while running: restart it
  2  the command line, the configuration, a certificate or the access file is
     invalid: fix it first
  3  cannot run here: a port is taken, a listen address is still missing after 5
     minutes, the data directory is in use or not writable, the disk is or becomes
     full, the limit of open files is too low, or the clock is before 1970: fix
     it first
  4  refused this data directory: it is damaged, belongs to another node or
     cluster or to a removed member, or is behind what its peers remember: an
     operator has to decide
  5  inspect, restore, compact: there are faults in the directory that was read

A supervisor should restart the node after 1 or a kill by a signal, and not otherwise.";

const SIGNALS_HELP: &str = "\
Signals:
  SIGTERM, SIGINT            transfer leadership, finish the requests in flight and
                             stop; a second one ends the process at once
  SIGHUP                     reload the certificates and the access file; other
                             settings need a restart
  SIGUSR1, SIGUSR2           logged and ignored
  SIGPIPE, SIGXFSZ           ignored; the write that caused it fails
  SIGQUIT, SIGXCPU           end at once, with a core dump where the system makes one";

fn run_help() -> String {
    format!("{EXIT_STATUS_HELP}\n\n{SIGNALS_HELP}")
}

/// The server of huntlog, a Raft-replicated event log for treasure hunts.
#[derive(Debug, Parser)]
#[command(name = "huntlog-node", version, after_help = run_help())]
pub struct Cli {
    /// The subcommand.
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands of `huntlog-node`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a node until it is told to stop (SIGTERM or SIGINT).
    #[command(after_help = run_help())]
    Run(RunArgs),
    /// Validate configuration files, ignoring environment variables, and compare the files
    /// of one cluster with each other.
    #[command(after_help = EXIT_STATUS_HELP)]
    Check(CheckArgs),
    /// Write a configuration file, or show the configuration that a node would run with.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Show what a data directory holds and whether it is sound. Changes nothing; the node
    /// must not be running.
    #[command(after_help = EXIT_STATUS_HELP)]
    Inspect(InspectArgs),
    /// Verify a backup or a stopped node's directory, and write the first data directory of a
    /// new cluster from it. The source is never changed.
    #[command(after_help = EXIT_STATUS_HELP)]
    Restore(RestoreArgs),
    /// Rewrite a stopped node's data directory without the texts of erased players and deleted hunts.
    /// An interruption leaves the old directory or the new one, whole.
    #[command(after_help = EXIT_STATUS_HELP)]
    Compact(CompactArgs),
    /// Print the completion script for a shell.
    Completions {
        /// The shell.
        shell: Shell,
    },
    /// Write the manual pages into a directory.
    Manual {
        /// The directory, such as /usr/local/share/man/man1.
        #[arg(value_parser = PathBufValueParser::new().try_map(destination))]
        dir: PathBuf,
    },
}

/// The arguments of `run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// The node's configuration file. The default is /etc/huntlog/node.toml if that exists.
    /// Without a file, or with /dev/null, only flags and variables count.
    #[arg(short, long, value_name = "FILE", env = "HUNTLOG_CONFIG")]
    #[arg(default_value = default_file(), hide_default_value = true)]
    pub config: PathBuf,
    /// Keys set by flags.
    #[command(flatten)]
    pub settings: SettingArgs,
}

/// The arguments of `check`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The files to check.
    #[arg(value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
}

/// Configuration keys set by flags: path and value.
#[derive(Clone, Debug, Default)]
pub struct SettingArgs(Vec<(&'static str, String)>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ExitStatus {
    /// Stopped as asked.
    Success = 0,
    /// Failed while running; a restart may help.
    Failure = 1,
    /// The command line or the configuration is wrong.
    Configuration = 2,
    /// The node cannot run here: a port, the disk or a limit of the system prevents it.
    Environment = 3,
    /// The data directory must not be used as it is.
    Data = 4,
    /// `inspect`, `restore` or `compact` found faults in the directory that it read.
    Faults = 5,
}

impl ExitStatus {
    /// Returns the status of a process that ends with `error`.
    pub fn of(error: &NodeError) -> Self {
        match error {
            NodeError::Policy(_) => Self::Configuration,
            NodeError::Descriptors(_)
            | NodeError::Bind(_)
            | NodeError::Reflection(_)
            | NodeError::DataDir(_) => Self::Environment,
            NodeError::Open(error) if !error.is_lasting() => Self::Environment,
            NodeError::Storage(error) if error.is_disk_full() => Self::Environment,
            NodeError::Identity(fault) | NodeError::Formation(FormationError::Identity(fault))
                if !fault.is_lasting() =>
            {
                Self::Environment
            }
            NodeError::Formation(FormationError::Storage(_)) => Self::Environment,
            NodeError::Partition(error) if error.is_lasting() => Self::Data,
            NodeError::Open(_)
            | NodeError::Identity(_)
            | NodeError::Restoring(_)
            | NodeError::Formation(_)
            | NodeError::Stale(_)
            | NodeError::Removed(_)
            | NodeError::Apply { .. }
            | NodeError::Differs(_)
            | NodeError::Contradicted(_) => Self::Data,
            NodeError::Partition(_)
            | NodeError::Storage(_)
            | NodeError::Raft { .. }
            | NodeError::Panicked(_) => Self::Failure,
        }
    }
}

impl Termination for ExitStatus {
    fn report(self) -> ExitCode {
        ExitCode::from(self as u8)
    }
}

impl RunArgs {
    /// Loads the configuration from the file, the environment and the flags.
    pub fn load(&self) -> Result<Loaded, Faults> {
        Config::load(&Sources {
            file: self.config.clone(),
            environment: std::env::vars_os().collect(),
            flags: self.settings.0.clone(),
        })
    }
}

impl CheckArgs {
    /// Validates every file, writing each fault on a line of `report`, and a
    /// line for each file without faults.
    pub fn check(&self, report: &mut impl Write) -> io::Result<ExitStatus> {
        let mut status = ExitStatus::Success;
        let mut tell = |report: &mut dyn Write, faults: &[Fault]| -> io::Result<()> {
            if faults.iter().any(|f| f.severity == Severity::Error) {
                status = ExitStatus::Configuration;
            }
            faults
                .iter()
                .try_for_each(|fault| writeln!(report, "{fault}"))
        };
        let mut sound = Vec::new();
        for file in &self.files {
            let loaded = Config::load(&Sources {
                file: file.clone(),
                environment: Vec::new(),
                flags: Vec::new(),
            });
            match loaded {
                Ok(loaded) => {
                    tell(report, &loaded.warnings)?;
                    sound.push((file.clone(), loaded.config));
                }
                Err(Faults(faults)) => tell(report, &faults)?,
            }
        }
        let faults = [disagreements(&sound), policy_faults(&sound)].concat();
        tell(report, &faults)?;
        let wrong = |file: &PathBuf| {
            let mut errors = faults.iter().filter(|f| f.severity == Severity::Error);
            errors.any(|error| error.origin == file.display().to_string())
        };
        sound.retain(|(file, _)| !wrong(file));
        for (file, config) in &sound {
            let (node, cluster) = (config.node.id, &config.cluster.name);
            let file = file.display();
            writeln!(report, "{file}: ok: node {node} of cluster {cluster}")?;
        }
        Ok(status)
    }
}

/// Reads the certificates and access files that configurations name, and compares those of
/// one cluster.
fn policy_faults(files: &[(PathBuf, Config)]) -> Vec<Fault> {
    let policies = Vec::from_iter(files.iter().map(|(_, config)| Policy::read(config)));
    let mut faults = Vec::new();
    for ((file, config), policy) in files.iter().zip(&policies) {
        let mut report = |severity, text| {
            let origin = file.display().to_string();
            faults.push(Fault {
                origin,
                severity,
                text,
            });
        };
        let audit = config.audit_path();
        if !audit.starts_with(&config.node.data_dir) && !audit.with_file_name(".").is_dir() {
            let audit = audit.display();
            report(
                Severity::Warning,
                format!(
                    "the directory of audit.path, {audit}, is missing; create it, or administration is refused"
                ),
            );
        }
        let Ok(policy) = policy
            .as_ref()
            .map_err(|error| report(Severity::Error, error.to_string()))
        else {
            continue;
        };
        for warning in policy.access.warnings() {
            report(Severity::Warning, warning.clone());
        }
        let mut cluster = files
            .iter()
            .zip(&policies)
            .filter(|((_, other), _)| other.cluster.name == config.cluster.name)
            .filter_map(|((file, _), policy)| Some((file, policy.as_ref().ok()?)));
        if let Err(error) = cluster
            .clone()
            .try_for_each(|(_, other)| policy.check_trusted_by(other))
        {
            report(Severity::Error, error.to_string());
        }
        if let Some((first, _)) = cluster
            .next()
            .filter(|(_, first)| first.access != policy.access)
        {
            let first = first.display();
            report(
                Severity::Warning,
                format!("the access file differs from that of {first}; use the same on all nodes"),
            );
        }
    }
    faults
}

impl Args for SettingArgs {
    fn augment_args(command: Clap) -> Clap {
        let flags = KEYS.iter().map(|key| {
            let default = (key.default)().map(|value| format!(" [default: {value}]"));
            // clap wants `'static` names.
            let flag: &str = flag(key.path).leak();
            Arg::new(key.path)
                .long(flag)
                .value_name("VALUE")
                .allow_negative_numbers(true)
                .help(key.help.trim_matches([' ', '.']).to_owned() + &default.unwrap_or_default())
                .help_heading("Settings (flag over HUNTLOG_SECTION__KEY over file over default)")
        });
        command.args(flags)
    }

    fn augment_args_for_update(command: Clap) -> Clap {
        Self::augment_args(command)
    }
}

impl FromArgMatches for SettingArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let set = KEYS.iter().filter_map(|key| {
            let value = matches.get_one::<String>(key.path)?;
            Some((key.path, value.clone()))
        });
        Ok(Self(set.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::CommandFactory as _;

    use super::*;

    fn check(files: &[&Path]) -> (ExitStatus, String) {
        let arguments = ["huntlog-node".as_ref(), "check".as_ref()];
        let arguments = arguments
            .into_iter()
            .chain(files.iter().map(|f| f.as_os_str()));
        let cli = Cli::try_parse_from(arguments).expect("a command line");
        let Command::Check(arguments) = cli.command else {
            panic!("check is check");
        };
        let mut report = Vec::new();
        let status = arguments.check(&mut report).expect("writes to memory");
        (status, String::from_utf8(report).expect("UTF-8"))
    }

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
        let help = Cli::command().render_long_help().to_string();
        assert!(help.contains("Exit status:"), "{help}");
    }

    #[test]
    fn a_flag_sets_its_key() {
        let cli = Cli::try_parse_from([
            "huntlog-node",
            "run",
            "--config",
            "node.toml",
            "--node-data-dir",
            "/data",
            "--log-level=debug",
        ]);
        let Command::Run(arguments) = cli.expect("a command line").command else {
            panic!("run is run");
        };
        let set: Vec<_> = arguments
            .settings
            .0
            .iter()
            .map(|(path, value)| (*path, value.as_str()))
            .collect();
        assert_eq!(set, [("node.data_dir", "/data"), ("log.level", "debug")]);
    }

    #[test]
    fn usage_errors_exit_with_the_configuration_status() {
        for arguments in [
            &["huntlog-node"][..],
            &["huntlog-node", "check"],
            &["huntlog-node", "manual", "s3://bucket/man1"],
            &["huntlog-node", "config", "init", "ops@vault:node.toml"],
            &["huntlog-node", "run", "--raft-hartbeat-ms", "5"],
        ] {
            let error = Cli::try_parse_from(arguments).expect_err("no command line");
            assert_eq!(error.exit_code(), ExitStatus::Configuration as i32);
        }
    }

    #[test]
    fn check_reports_every_file_and_fails_if_one_is_wrong() {
        let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../cluster-configs/three-node");
        let sound = samples.join("node1.toml");
        let (status, report) = check(&[&sound]);
        assert_eq!(status, ExitStatus::Success);
        assert_eq!(
            report,
            format!("{}: ok: node 1 of cluster three-node\n", sound.display())
        );

        // Two nodes must not share an id, and a file must not be given twice.
        let (status, report) = check(&[&sound, &sound]);
        assert_eq!(status, ExitStatus::Configuration);
        assert!(report.contains("error"), "{report}");
        assert!(!report.contains("ok:"), "{report}");

        let directory = tempfile::tempdir().expect("a temporary directory");
        let faulty = directory.path().join("node.toml");
        let text = std::fs::read_to_string(&sound).expect("readable");
        let text = text + "[raft]\nhartbeat_ms = 30\n[snapshot]\nevery_seconds = \"ten\"\n";
        std::fs::write(&faulty, text).expect("writes");
        let (status, report) = check(&[&faulty, &sound]);
        assert_eq!(status, ExitStatus::Configuration);
        let lines: Vec<_> = report.lines().collect();
        assert_eq!(lines.len(), 3, "{report}");
        assert!(
            lines[0].contains("did you mean raft.heartbeat_ms?"),
            "{report}"
        );
        assert!(
            lines[1].contains("snapshot.every_seconds must be a whole number"),
            "{report}"
        );
        assert!(lines[2].contains("ok: node 1"), "{report}");
    }
}
