//! `huntctl plan` and `huntctl bench profile`.

mod configs;
mod plot;
mod report;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use huntlog_util::input;
use huntlog_util::path::inherit_owner;
use serde_json::json;
use tempfile::NamedTempFile;

use crate::bench::args::{TargetArguments, TrialArguments, duration_from};
use crate::bench::{self, Cluster};
use crate::capacity::{HuntLoad, Plan, Profile};
use crate::failure::{Failure, usage};
use crate::flags::destination_parser;
use crate::output::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct ProfileArguments {
    /// The file to write.
    #[arg(long, value_name = "FILE", value_parser = destination_parser())]
    out: PathBuf,
    /// About how long to measure, from 20s to 1h.
    #[arg(long, default_value = "5m", value_parser = |text: &str| duration_from(20, text))]
    duration: Duration,
    #[command(flatten)]
    target: TargetArguments,
}

#[derive(Debug, Args)]
pub(crate) struct PlanArguments {
    /// The load file, in TOML.
    load: PathBuf,
    /// The costs, from `bench profile` [default: the built-in profile].
    #[arg(long, value_name = "FILE")]
    profile: Option<PathBuf>,
    /// Write a configuration for each node into this directory, if the cluster meets the targets.
    #[arg(long, value_name = "DIRECTORY", value_parser = destination_parser())]
    write: Option<PathBuf>,
    /// Draw each resource's use against the load into this SVG file.
    #[arg(long, value_name = "FILE", value_parser = destination_parser())]
    plot: Option<PathBuf>,
    /// Run the peak load on a spawned cluster, and compare it with the predictions.
    #[arg(long)]
    verify: bool,
    /// Run it on the cluster of the context instead, where its events stay. --endpoints implies this.
    #[arg(long, requires = "verify", conflicts_with = "spawn")]
    running: bool,
    #[command(flatten)]
    trial: TrialArguments,
    #[command(flatten)]
    target: TargetArguments,
}

fn read<T>(path: &Path, parse: fn(&[u8]) -> Result<T, Failure>) -> Result<T, Failure> {
    let name = path.display().to_string();
    let bytes = input::read(path, input::DOCUMENT_BYTES_MAX).map_err(Failure::input(path))?;
    parse(&bytes).map_err(|failure| failure.during(&name))
}

pub(crate) async fn profile(
    cluster: impl FnOnce(Option<u16>) -> Result<Cluster, Failure>,
    format: Format,
    ProfileArguments {
        out,
        duration,
        target,
    }: ProfileArguments,
) -> Result<(), Failure> {
    if target.spawn == Some(1) {
        return usage("a profile measures followers too, so --spawn needs at least 3 nodes");
    }
    if out.is_dir() {
        return usage("--out is a directory; name a file");
    }
    // Made first, so that a wrong path does not cost the measurement. An older profile stays until then.
    let unwritten = || Failure::io(format!("writing {}", out.display()));
    let staged = NamedTempFile::new_in(out.with_file_name("."));
    let mut file = staged.map_err(unwritten())?;
    inherit_owner(file.path()).map_err(unwritten())?;
    let profile = bench::profile(&target, cluster(target.spawn)?, duration).await?;
    writeln!(file, "{:#}", json!(profile)).map_err(unwritten())?;
    file.persist(&out).map_err(|it| unwritten()(it.error))?;
    match format {
        Format::Json => output::json(&json!(profile)),
        Format::Table => report::print_profile(&profile),
    }
}

pub(crate) async fn run(
    cluster: impl FnOnce(Option<u16>) -> Result<Cluster, Failure>,
    endpoints_given: bool,
    format: Format,
    mut arguments: PlanArguments,
) -> Result<(), Failure> {
    let load = read(&arguments.load, HuntLoad::parse)?;
    let given = arguments.profile.as_deref();
    let profile = given.map_or_else(|| Ok(Profile::built_in()), |it| read(it, Profile::parse))?;
    let plan = Plan::new(load, profile);
    let target = &mut arguments.target;
    if !arguments.verify && *target != TargetArguments::default() {
        return usage("the options for a cluster need --verify");
    }
    if !(arguments.running || endpoints_given) {
        if !target.metrics.is_empty() {
            return usage("--metrics is for a running cluster: give --endpoints or --running");
        }
        // More nodes than replicas would add nothing on one machine.
        target
            .spawn
            .get_or_insert([1, 3, 5][plan.deployment.survives() as usize]);
    }
    if arguments.trial.kill_leader && target.spawn < Some(3) {
        return usage("--kill-leader needs a spawned cluster of at least 3 nodes");
    }

    let (mut json, mut misses) = (report::plan_json(&plan, given.is_none()), plan.misses());
    if format == Format::Table {
        report::print_plan(&plan, given.is_none())?;
    }
    if let Some(file) = &arguments.plot {
        let svg = plot::draw(&plan)
            .map_err(|error| Failure::Other(format!("drawing the plot: {error}")))?;
        std::fs::write(file, svg).map_err(Failure::io(format!("writing {}", file.display())))?;
    }
    let fits = misses.is_empty() && (plan.recommended.is_some() || plan.load.nodes.is_some());
    if arguments.write.is_some() && !fits {
        misses.push("no configuration was written, since a target is missed".to_owned());
        json["written"] = json!([]);
    } else if let Some(directory) = &arguments.write {
        let files = configs::write(&plan, directory)?;
        if format == Format::Table {
            let count = output::counted(files.len(), "configuration");
            output::lines(&format!(
                "\nWrote {count} into {}; node1.toml has the next steps.",
                directory.display()
            ))?;
        }
        json["written"] = files.iter().map(|file| file.to_string_lossy()).collect();
    }
    if arguments.verify {
        let (cluster, options) = (cluster(target.spawn)?, arguments.trial);
        let trial = bench::trial(&plan, target, cluster, options).await?;
        if format == Format::Table {
            report::print_trial(&plan, &trial, options)?;
        }
        misses.extend(trial.misses.iter().map(|miss| format!("measured: {miss}")));
        json["trial"] = json!(trial);
    }
    if format == Format::Json {
        output::json(&json)?;
    }
    match misses.is_empty() {
        true => Ok(()),
        false => Err(Failure::Refused(format!(
            "the targets are not met:\n{}",
            misses.join("\n")
        ))),
    }
}
