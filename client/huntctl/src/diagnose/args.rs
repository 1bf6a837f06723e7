//! The command lines of `doctor`, `top` and `debug`.

use std::path::PathBuf;
use std::time::Duration;

use crate::flags::NodeArgument;
use crate::flags::destination_parser;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use huntlog_conditions::{Condition, Severity};
use huntlog_util::time::parse_duration;

#[derive(Debug, Args)]
pub(crate) struct DoctorArguments {
    /// Report only findings of this severity or a higher one.
    #[arg(long, default_value = "info", value_parser = one_of(&Severity::ALL, Severity::name))]
    pub severity: Severity,
    /// Leave out these conditions, such as learner_waiting,even_voters.
    #[arg(long, value_delimiter = ',', value_name = "IDS", hide_possible_values = true,
        value_parser = one_of(Condition::ALL, |condition| condition.row().id))]
    pub ignore: Vec<Condition>,
    /// Take one sample instead of two, and leave out the checks that compare them.
    #[arg(long)]
    pub fast: bool,
    /// Time between the two samples.
    #[arg(long, default_value = "5s", value_parser = parse_duration, conflicts_with = "fast")]
    pub interval: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct TopArguments {
    /// Time between two samples. The table is printed once unless the output is a terminal.
    #[arg(long, default_value = "1s", value_parser = parse_duration)]
    pub interval: Duration,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Write everything that a bug report needs into an archive, redacted.
    Bundle {
        /// The archive, such as huntlog.tar.gz.
        #[arg(value_parser = destination_parser())]
        file: PathBuf,
        /// Leave the names of hunts and sessions readable.
        #[arg(long)]
        names: bool,
    },
    /// Print a node's last 4 MiB of log lines, as JSON.
    Log(NodeArgument),
    /// Print a node's last slow requests, with the milliseconds of each stage.
    Slow(NodeArgument),
}

fn one_of<T: Copy + Send + Sync>(
    values: &'static [T],
    name: fn(T) -> &'static str,
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(values.iter().copied().map(name)).map(move |given| {
        let value = values.iter().find(|value| name(**value) == given);
        *value.expect("it is one of the possible values")
    })
}
