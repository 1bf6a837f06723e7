//! `huntlog-node restore`: verifies a source, and writes a new cluster's first data directory.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use comfy_table::{Table, presets};
use huntlog_backup::{Directory, FileError, name_partitions};
use huntlog_json::text::printable;
use huntlog_json::time::{ns_of, parse_time};
use huntlog_machine::LATEST_LEVEL;
use huntlog_storage::{InspectError, Options, ReadOnlyError, ReadOnlyStorage, Storage};
use indicatif::{ProgressBar, ProgressStyle};

use super::inspect::Output;
use super::{ExitStatus, SettingArgs};
use crate::config::{Config, Sources};
use crate::partition::time_in_words;
use crate::platform::{OsPlatform, Platform as _, RestoreMarker};
use crate::restore::{self, BackupSource, DirectorySource, Plan, Replay, RestoreError, Source};

/// The arguments of `restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// A directory that `huntctl backup` wrote, or the data directory of a stopped node.
    #[arg(long, value_name = "DIR")]
    pub from: PathBuf,
    /// The configuration of the new cluster's node with the lowest id. Its data directory must be
    /// empty.
    #[arg(
        short,
        long,
        value_name = "FILE",
        env = "HUNTLOG_CONFIG",
        required_unless_present = "dry_run"
    )]
    pub config: Option<PathBuf>,
    /// Leave out everything committed after this time, such as 2026-03-01T14:05:00Z.
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    pub to_time: Option<u64>,
    /// Restore a backup although some partitions have no finished copy in it. Their events are lost.
    #[arg(long)]
    pub accept_loss: bool,
    /// Only verify the source, by replaying it to its digests, and print the plan.
    #[arg(long)]
    pub dry_run: bool,
    /// Format of the plan.
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    pub output: Output,
    /// Keys set by flags.
    #[command(flatten)]
    pub settings: SettingArgs,
}

fn parse_time_ms(text: &str) -> Result<u64, String> {
    let time = parse_time(text).map_err(|error| error.to_string())?;
    Ok(u64::try_from(ns_of(time) / 1_000_000).unwrap_or(0))
}

/// The reason why `restore` failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreFailure {
    /// The configuration does not fit the source.
    #[error("{0}")]
    Configuration(String),
    /// The target holds something.
    #[error(
        "{0} is not empty; nothing was changed; a restore never overwrites data: stop the node, and move the directory away"
    )]
    NotEmpty(String),
    /// The source is not one.
    #[error(
        "{0} is neither a backup nor a data directory: it has no backup.json and no data-version"
    )]
    NoSource(String),
    /// The source does not verify, or the target cannot be written.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The plan cannot be printed.
    #[error("writing the plan failed: {0}")]
    Report(#[from] io::Error),
}

impl RestoreFailure {
    /// Returns the exit status for this failure.
    pub fn exit_status(&self) -> ExitStatus {
        use RestoreError::{Backup, Directory, Time, Write};
        match self {
            Self::Configuration(_) | Self::NoSource(_) | Self::Restore(Time { .. }) => {
                ExitStatus::Configuration
            }
            Self::NotEmpty(_) => ExitStatus::Data,
            Self::Restore(Directory(ReadOnlyError::Open(error))) if error.is_lasting() => {
                ExitStatus::Faults
            }
            Self::Report(_)
            | Self::Restore(Write(_) | Directory(_) | Backup(FileError::Io { .. })) => {
                ExitStatus::Environment
            }
            Self::Restore(_) => ExitStatus::Faults,
        }
    }
}

impl RestoreArgs {
    /// Writes the plan to `report`, and then restores, unless it is a dry run.
    ///
    /// # Errors
    /// See [`RestoreFailure`]. The source is unchanged.
    pub fn restore(&self, report: &mut impl Write) -> Result<(), RestoreFailure> {
        let config = self
            .config
            .as_deref()
            .map(|file| self.load(file))
            .transpose()?;
        let target = config.as_ref().filter(|_| !self.dry_run);
        config.as_ref().map_or(Ok(()), check_coordinator)?;
        target.map_or(Ok(()), |config| check_target(config, &self.from))?;
        if let Some(backup) = Directory::find(&self.from) {
            let source = BackupSource::open_with(&backup, self.accept_loss)?;
            return self.restore_from(&source, config.as_ref(), report);
        }
        let opened = match ReadOnlyStorage::open(&self.from, LATEST_LEVEL) {
            Err(ReadOnlyError::Unusable(InspectError::NotADataDirectory { path })) => {
                return Err(RestoreFailure::NoSource(path));
            }
            opened => opened.map_err(RestoreError::from)?,
        };
        if let Some(fault) = &opened.index_fault {
            self.say(report, &format!("The index cannot be read ({fault}), so fewer entries may be known to be committed."))?;
        }
        let source = DirectorySource::open(&opened.storage)?;
        self.restore_from(&source, config.as_ref(), report)
    }

    fn load(&self, file: &Path) -> Result<Config, RestoreFailure> {
        let loaded = Config::load(&Sources {
            file: file.to_owned(),
            environment: std::env::vars_os().collect(),
            flags: self.settings.0.clone(),
        });
        loaded.map(|it| it.config).map_err(|faults| {
            let lines = Vec::from_iter(faults.0.iter().map(ToString::to_string));
            RestoreFailure::Configuration(lines.join("\n"))
        })
    }

    fn restore_from(
        &self,
        source: &dyn Source,
        config: Option<&Config>,
        report: &mut impl Write,
    ) -> Result<(), RestoreFailure> {
        let target = config.filter(|_| !self.dry_run);
        let partitions = u64::from(source.partitions());
        if let Some(config) = config.filter(|it| it.cluster.partitions != partitions) {
            let has_pools = source.total_partitions() > source.partitions();
            let pools = if has_pools { " outside pools" } else { "" };
            return Err(RestoreFailure::Configuration(format!(
                "the source has {partitions} partitions{pools}, and the configuration has cluster.partitions = {}; a restore cannot change the number: set it to {partitions} on all nodes",
                config.cluster.partitions
            )));
        }
        let style = ProgressStyle::with_template("{msg} {bytes} {binary_bytes_per_sec}");
        let style = style.expect("a template of known keys");
        let bar = ProgressBar::no_length()
            .with_style(style)
            .with_message("verifying");
        let replay = Replay {
            limits: &OsPlatform.machine_limits(),
            config,
            progress: &|bytes| bar.inc(bytes),
        };
        let plan = restore::plan(source, self.to_time, replay);
        bar.finish_and_clear();
        let plan = plan?;
        match self.output {
            Output::Json => writeln!(report, "{:#}", serde_json::json!(plan))?,
            Output::Table => write_plan(report, &plan)?,
        }
        report.flush()?;
        let Some(config) = target else {
            return Ok(self.say(report, "Verified. Nothing was written.")?);
        };

        // A node may have started there meanwhile.
        check_target(config, &self.from)?;
        let options = Options {
            data_version_max: LATEST_LEVEL,
            ..Options::default()
        };
        let dir = &config.node.data_dir;
        let marker = RestoreMarker::create(dir).map_err(unwritten)?;
        let (storage, _) = Storage::open(dir, options).map_err(unwritten)?;
        bar.reset();
        bar.set_message("writing");
        let written = restore::write(source, &plan, replay, config, &storage);
        bar.finish_and_clear();
        written?;
        storage.close().map_err(unwritten)?;
        marker.remove().map_err(unwritten)?;
        let done = format!(
            "Restored into {}. Start this node, and the others with empty data directories.",
            config.node.data_dir.display()
        );
        Ok(self.say(report, &done)?)
    }

    /// Prints a line for people, which the JSON output leaves out.
    fn say(&self, report: &mut impl Write, line: &str) -> io::Result<()> {
        match self.output {
            Output::Table => writeln!(report, "{line}"),
            Output::Json => writeln!(io::stderr(), "huntlog-node: {line}"),
        }
    }
}

fn unwritten(error: impl std::error::Error + Send + Sync + 'static) -> RestoreError {
    RestoreError::Write(error.into())
}

fn check_coordinator(config: &Config) -> Result<(), RestoreFailure> {
    let own_id = config.node.id;
    let members = config.cluster.initial_members.iter();
    if let Some(lowest) = members.map(|it| it.id).min().filter(|id| *id != own_id) {
        return Err(RestoreFailure::Configuration(format!(
            "this is node {own_id}, and node {lowest} forms the cluster: restore only there, and start the others with empty data directories"
        )));
    }
    Ok(())
}

fn check_target(config: &Config, source: &Path) -> Result<(), RestoreFailure> {
    let dir = &config.node.data_dir;
    // Other errors are reported when the directory is created.
    let mut names = fs::read_dir(dir).into_iter().flatten().flatten();
    if names.any(|entry| entry.file_name() != "lost+found") {
        return Err(RestoreFailure::NotEmpty(dir.display().to_string()));
    }
    let absolute = std::path::absolute(dir).unwrap_or_default();
    let existing = absolute.ancestors().find_map(|it| it.canonicalize().ok());
    match source.canonicalize() {
        Ok(source) if existing.is_some_and(|it| it.starts_with(&source)) => {
            Err(RestoreFailure::Configuration(format!(
                "node.data_dir {} is inside the source; choose a directory outside it",
                dir.display()
            )))
        }
        _ => Ok(()),
    }
}

fn write_plan(out: &mut impl Write, plan: &Plan) -> io::Result<()> {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header([
        "PARTITION",
        "OFFSETS",
        "CUT LOG INDEX",
        "CUT TIME",
        "DIGEST",
    ]);
    let mut notes = Vec::new();
    for it in &plan.partitions {
        table.add_row([
            it.partition.to_string(),
            format!("{}..{}", it.first_offset, it.cut_offset),
            it.cut_log_index
                .map_or("-".to_owned(), |index| index.to_string()),
            if it.cut_time_ms == 0 {
                "-".to_owned()
            } else {
                time_in_words(it.cut_time_ms)
            },
            it.digest.clone(),
        ]);
        let of = |what: &dyn std::fmt::Display| format!("partition {}: {what}", it.partition);
        if it.first_offset > 0 {
            let text = format!(
                "the events before offset {}, which the source does not retain; the state includes them",
                it.first_offset
            );
            notes.push(format!("Left out of {}", of(&text)));
        }
        notes.extend(
            it.left_out
                .iter()
                .map(|what| format!("Left out of {}", of(what))),
        );
        if it.overdue_hunt_count > 0 {
            let (count, hunts) = (it.overdue_hunt_count, it.overdue_hunts.join(", "));
            notes.push(format!(
                "Due to start or end at once in {} ({count} in all)",
                of(&hunts)
            ));
        }
    }
    if !plan.left_out_partitions.is_empty() {
        notes.push(format!(
            "Left out: {} with all events, since partition 0 lists no such pool at its cut.",
            name_partitions(&plan.left_out_partitions)
        ));
    }
    notes.push("Placement is off afterwards, until `huntctl placement set`.".to_owned());
    let groups = plan
        .partitions
        .iter()
        .flat_map(|it| it.groups.iter().map(String::as_str));
    let groups = Vec::from_iter(std::collections::BTreeSet::from_iter(groups));
    if !groups.is_empty() {
        notes.push(format!(
            "Paused until `huntctl group resume`: {}",
            groups.join(", ")
        ));
    }
    writeln!(
        out,
        "Cluster {}\n{}",
        printable(&plan.parent_cluster_id),
        table.trim_fmt()
    )?;
    writeln!(
        out,
        "Left out: everything that this cluster acknowledged after the cuts."
    )?;
    notes
        .iter()
        .try_for_each(|note| writeln!(out, "{}", printable(note)))
}
