//! `huntlog-node restore`: verifies the sources, and writes a data directory of a new cluster.

mod inputs;
mod report;
mod target;

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser as _};
use huntlog_backup::{FileError, Manifest};
use huntlog_storage::{OpenError, ReadOnlyError};
use huntlog_util::input;
use huntlog_util::path::{absolute, destination, inherit_owner};
use huntlog_util::text::printable;
use huntlog_util::time::{ns_of, parse_time};
use indicatif::{ProgressBar, ProgressStyle};

use super::inspect::Output;
use super::{ExitStatus, SettingArgs};
use crate::config::{Config, Sources, default_file};
use crate::platform::{OsPlatform, Platform as _};
use crate::restore::{self, BackupSource, Goal, Placement, Plan, Replay, RestoreError, Source};
use inputs::{Inputs, is_finished};
use report::{Listed, write_generations, write_plan, write_shares};

/// The arguments of `restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// A directory that `huntctl backup` wrote, or the data directory of a stopped node. With several,
    /// each partition comes from the one that has most of it.
    #[arg(long, value_name = "DIR", required = true, num_args = 1..)]
    pub from: Vec<PathBuf>,
    /// The configuration of the new cluster's node with the lowest id, or with --plan of any of its
    /// nodes. Its data directory must be empty. The default is the same as for `run`.
    #[arg(short, long, value_name = "FILE", env = "HUNTLOG_CONFIG")]
    pub config: Option<PathBuf>,
    /// Leave out everything committed after this time, such as 2026-03-01T14:05:00Z.
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    pub to_time: Option<u64>,
    /// Restore all that is intact, although the sources are damaged, or lack some partitions. The
    /// other events are lost.
    #[arg(long)]
    pub accept_loss: bool,
    /// Bring back the players and hunts that were erased after the cut. By default, the restore
    /// repeats every erasure that the sources have.
    #[arg(long)]
    pub undo_erasures: bool,
    /// Only verify the source, by replaying it to its digests, and print the plan.
    #[arg(long)]
    pub dry_run: bool,
    /// Write the result of a dry run into the backup, or its newest generation. `huntctl backup` acts
    /// on a failure, and never deletes the last generation that passed.
    #[arg(long, requires = "dry_run", conflicts_with_all = ["to_time", "accept_loss", "plan"])]
    pub record: bool,
    /// Restore nothing yet, and write a plan that places the partitions on the nodes of --members.
    #[arg(long, value_name = "FILE", requires = "members", conflicts_with_all = ["dry_run", "plan"], value_parser = PathBufValueParser::new().try_map(destination))]
    pub write_plan: Option<PathBuf>,
    /// The configurations of all nodes of the new cluster.
    #[arg(long, value_name = "FILE", num_args = 1.., requires = "write_plan")]
    pub members: Vec<PathBuf>,
    /// The number of replicas of each partition in the plan.
    #[arg(
        long,
        value_name = "COUNT",
        default_value_t = 3,
        requires = "write_plan"
    )]
    pub replicas: u32,
    /// Restore only partition 0 and this node's share, by a file of --write-plan.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["to_time", "accept_loss", "undo_erasures"])]
    pub plan: Option<PathBuf>,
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

#[derive(Debug, thiserror::Error)]
pub enum RestoreFailure {
    /// The configuration does not fit the source.
    #[error("{0}")]
    Configuration(String),
    #[error(
        "{0} is not empty: it has {1:?}; nothing was changed; a restore never overwrites data: stop the node, and move the directory away"
    )]
    NotEmpty(String, std::ffi::OsString),
    #[error(
        "{0} is neither a backup nor a data directory: it has no backup.json and no data-version"
    )]
    NoSource(String),
    #[error("{0} cannot be read as a directory: {1}")]
    Unreadable(String, #[source] io::Error),
    #[error("{0}{advice}", advice = advice_on(.0))]
    Directory(#[from] ReadOnlyError),
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error("writing the plan failed: {0}")]
    Report(#[from] io::Error),
}

fn advice_on(error: &ReadOnlyError) -> String {
    match error {
        ReadOnlyError::Open(OpenError::Damaged { .. }) => {
            ". For a restore, leave this directory out, or --accept-loss takes what precedes the damage".to_owned()
        }
        ReadOnlyError::Open(OpenError::Io { .. }) => format!(
            ". A restore never writes to its source, but to {}: if a write has failed, free space there, or set TMPDIR",
            std::env::temp_dir().display()
        ),
        _ => String::new(),
    }
}

impl RestoreFailure {
    pub fn exit_status(&self) -> ExitStatus {
        use RestoreError::{Backup, Time, Write};
        match self {
            Self::Configuration(_) | Self::NoSource(_) | Self::Restore(Time { .. }) => {
                ExitStatus::Configuration
            }
            Self::NotEmpty(..) => ExitStatus::Data,
            Self::Directory(ReadOnlyError::Open(error)) if error.is_lasting() => ExitStatus::Faults,
            Self::Report(_)
            | Self::Unreadable(..)
            | Self::Directory(_)
            | Self::Restore(Write(_) | Backup(FileError::Io { .. })) => ExitStatus::Environment,
            Self::Restore(_) => ExitStatus::Faults,
        }
    }

    /// Returns whether the source itself is at fault, and not this program or its surroundings.
    fn is_damage(&self) -> bool {
        let is_too_new = matches!(self, Self::Restore(error) if error.needs_later_release());
        self.exit_status() == ExitStatus::Faults && !is_too_new
    }
}

impl RestoreArgs {
    /// Writes the plan to `report`, and then restores, unless it is a dry run.
    ///
    /// # Errors
    /// See [`RestoreFailure`]. The sources are unchanged.
    pub fn restore(&self, report: &mut impl Write) -> Result<(), RestoreFailure> {
        let own = |file| load(file, std::env::vars_os().collect(), self.settings.0.clone());
        let needs_config = self.plan.is_some() || !self.dry_run && self.write_plan.is_none();
        let default = needs_config.then(|| Path::new(default_file()));
        let config = self.config.as_deref().or(default).map(own).transpose()?;
        let members = self
            .members
            .iter()
            .map(|file| load(file, Vec::new(), Vec::new()));
        let members = members.collect::<Result<Vec<_>, _>>()?;
        let placement = (!members.is_empty()).then(|| Placement::new(&members, self.replicas));
        let placement = placement
            .transpose()
            .map_err(RestoreFailure::Configuration)?;
        let share = self.plan.as_deref().zip(config.as_ref());
        let share = share
            .map(|(file, config)| read_share(file, config))
            .transpose()?;
        let target = config
            .as_ref()
            .filter(|_| !self.dry_run && placement.is_none());
        // Nodes may have been restored by the plan that is there.
        if let Some(file) = self.write_plan.as_ref().filter(|it| it.exists()) {
            let text = format!("{} exists; name a new file", file.display());
            return Err(RestoreFailure::Configuration(text));
        }
        if let Some(config) = target {
            self.check_target(config)?;
        }

        let mut inputs = Inputs::default();
        for path in &self.from {
            let warning = inputs.add(path, self.accept_loss || share.is_some())?;
            warning.map_or(Ok(()), |line| self.say(report, &printable(&line)))?;
        }
        let generations = Vec::from_iter(inputs.generations.iter().flatten().map(Listed::of));
        if self.output == Output::Table && !generations.is_empty() {
            write_generations(report, &generations)?;
        }
        let style = ProgressStyle::with_template("{msg} {bytes} {binary_bytes_per_sec}");
        let style = style.expect("a template of known keys");
        let bar = ProgressBar::no_length().with_style(style);
        let bar = bar
            .with_message("verifying")
            .with_finish(indicatif::ProgressFinish::AndClear);
        let replay = Replay {
            limits: &OsPlatform::default().machine_limits(),
            config: config.as_ref().or(members.first()),
            progress: &|bytes| bar.inc(bytes),
        };
        let configs = Vec::from_iter(config.iter().chain(&members));
        let (sources, mut plan) = self.verify(&inputs, &configs, share, replay)?;
        bar.finish_and_clear();
        if let Some(placement) = placement {
            plan.place(placement, sources[0].origin().partitions);
        }
        match self.output {
            Output::Table => write_plan(report, &plan)?,
            Output::Json => {
                let mut fields = serde_json::json!(plan);
                fields["generations"] = serde_json::json!(generations);
                writeln!(report, "{fields:#}")?;
            }
        }
        report.flush()?;
        let done = match (target, &self.write_plan) {
            (Some(config), _) => {
                bar.reset();
                bar.set_message("writing");
                let done = self.write(&sources, &plan, replay, config);
                bar.finish_and_clear();
                done?
            }
            (None, Some(file)) => self.save(&plan, file, report)?,
            (None, None) if self.record => "Verified, and recorded in the backup.".to_owned(),
            (None, None) => "Verified. Nothing was written.".to_owned(),
        };
        Ok(self.say(report, &done)?)
    }

    fn verify<'a>(
        &self,
        inputs: &'a Inputs,
        configs: &[&Config],
        share: Option<Plan>,
        replay: Replay<'_>,
    ) -> Result<(Vec<Source<'a>>, Plan), RestoreFailure> {
        if self.record {
            return self.verify_and_record(inputs, replay);
        }
        if let Ok(sources) = inputs.sources(0, true) {
            configs
                .iter()
                .try_for_each(|it| check_partitions(it, &sources[0]))?;
        }
        let Some(mut plan) = share else {
            let goal = Goal {
                to_time_ms: self.to_time,
                accepts_loss: self.accept_loss,
            };
            let (sources, mut plan) = inputs.plan(goal, replay)?;
            inputs.search_newer(&sources, &mut plan, replay);
            if !self.undo_erasures {
                plan.repeat_erasures();
            }
            return Ok((sources, plan));
        };
        let sources = inputs.sources_of(&plan.parent_cluster_id)?;
        plan.choose_sources(&sources, replay)?;
        Ok((sources, plan))
    }

    fn verify_and_record<'a>(
        &self,
        inputs: &'a Inputs,
        replay: Replay<'_>,
    ) -> Result<(Vec<Source<'a>>, Plan), RestoreFailure> {
        let generations = || inputs.generations.iter().flatten();
        if let Some(newest) = generations()
            .next_back()
            .filter(|it| it.manifest().is_none())
        {
            let text = format!("{} has no manifest", newest.directory.location().display());
            return Err(RestoreError::Incomplete(text).into());
        }
        // A backup whose first run is still going has no fault.
        let plain = inputs
            .backups
            .iter()
            .find(|it| Manifest::load_either(*it).is_some_and(|it| it.is_finished()));
        let backup = plain.or(generations()
            .rfind(|it| is_finished(it))
            .map(|it| &it.directory));
        let backup = backup.filter(|_| self.from.len() == 1).ok_or_else(|| {
            RestoreFailure::Configuration(
                "--record needs one --from, with a backup that has finished".to_owned(),
            )
        })?;
        let verified = BackupSource::open(backup).and_then(|source| {
            let sources = vec![Source::Backup(source)];
            restore::plan(&sources, Goal::default(), replay).map(|plan| (sources, plan))
        });
        let verified = verified.map_err(RestoreFailure::from);
        let fault = verified.as_ref().err();
        if fault.is_none_or(RestoreFailure::is_damage) {
            let recorded = backup.record_verification(fault.map(ToString::to_string).as_deref());
            // The fault matters more than its record.
            return verified
                .and_then(|it| Ok(recorded.map(|()| it).map_err(RestoreError::from)?));
        }
        verified
    }

    /// Writes a placed plan to `file`, and returns the last line for the operator.
    fn save(
        &self,
        plan: &Plan,
        file: &Path,
        report: &mut impl Write,
    ) -> Result<String, RestoreFailure> {
        let text = format!("{:#}\n", serde_json::json!(plan));
        let written = fs::File::create_new(file).and_then(|mut it| it.write_all(text.as_bytes()));
        written
            .and_then(|()| inherit_owner(file))
            .map_err(|error| {
                RestoreFailure::Configuration(format!(
                    "{} cannot be written: {error}",
                    file.display()
                ))
            })?;
        if let (Output::Table, Some(placement)) = (self.output, &plan.placement) {
            write_shares(report, plan, placement)?;
        }
        Ok(format!(
            "Wrote {}. Copy it to every node, and restore there with --plan.",
            file.display()
        ))
    }

    /// Prints a line for people, which the JSON output leaves out.
    fn say(&self, report: &mut impl Write, line: &str) -> io::Result<()> {
        match self.output {
            Output::Table => writeln!(report, "{line}"),
            Output::Json => writeln!(io::stderr(), "huntlog-node: {line}"),
        }
    }
}

fn load(
    file: &Path,
    environment: Vec<(std::ffi::OsString, std::ffi::OsString)>,
    flags: Vec<(&'static str, String)>,
) -> Result<Config, RestoreFailure> {
    let file = file.to_owned();
    let loaded = Config::load(&Sources {
        file,
        environment,
        flags,
    });
    let loaded = loaded.map_err(|faults| RestoreFailure::Configuration(faults.to_string()))?;
    Ok(loaded.config)
}

/// Reads the plan in `file`, and returns the part for the node of `config`.
fn read_share(file: &Path, config: &Config) -> Result<Plan, RestoreFailure> {
    let read = || {
        let text = input::read_text(file, input::DOCUMENT_BYTES_MAX);
        let parsed = serde_json::from_str(&text.map_err(|it| format!("cannot be read: {it}"))?);
        let mut plan: Plan = parsed.map_err(|it| format!("is not a plan of --write-plan: {it}"))?;
        plan.keep_share(config).map(|()| plan)
    };
    read().map_err(|fault| {
        RestoreFailure::Configuration(format!("{} {fault}", absolute(file).display()))
    })
}

fn check_partitions(config: &Config, source: &Source<'_>) -> Result<(), RestoreFailure> {
    let (partitions, configured) = (source.origin().partitions, config.cluster.partitions);
    let has_pools = source.origin().total_partitions > partitions;
    let pools = if has_pools { " outside pools" } else { "" };
    match configured == u64::from(partitions) {
        true => Ok(()),
        false => Err(RestoreFailure::Configuration(format!(
            "the source has {partitions} partitions{pools}, and the configuration has cluster.partitions = {configured}; a restore cannot change the number: set it to {partitions} on all nodes"
        ))),
    }
}
