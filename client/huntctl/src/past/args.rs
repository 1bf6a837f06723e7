//! The arguments of the commands in this module.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use huntlog_util::path::destination;
use huntlog_util::time::{parse_duration, parse_time};

use super::moment::{At, Clock};

#[derive(Debug, Args)]
pub(crate) struct HistoryArguments {
    pub hunt: String,
    /// The first moment, as for --at [default: the hunt's start].
    #[arg(long, value_name = "MOMENT")]
    pub from: Option<At>,
    /// The last moment [default: the hunt's finish, with the present standings; or its last change].
    #[arg(long, value_name = "MOMENT")]
    pub to: Option<At>,
    /// The clock that times refer to.
    #[arg(long, value_enum, default_value_t = Clock::Log)]
    pub clock: Clock,
    /// The number of frames, evenly spaced in time [default: 20; for --plot: 200].
    #[arg(long, group = "spacing", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub frames: Option<u32>,
    /// A frame at this interval, such as 15m.
    #[arg(long, group = "spacing", value_parser = parse_duration, value_name = "DURATION")]
    pub every: Option<Duration>,
    /// A frame after each change.
    #[arg(long, group = "spacing")]
    pub changes: bool,
    /// The number of rows from the top.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub top: u32,
    /// Follow this player too; may be repeated.
    #[arg(long)]
    pub player: Vec<String>,
    /// Plot the ranks of the final top players over time, as SVG.
    #[arg(long, value_parser = parse_plot, value_name = "FILE")]
    pub plot: Option<PathBuf>,
}

/// A change of a hunt's definition. Each option may be repeated.
#[derive(Debug, Args)]
pub(crate) struct ChangeArguments {
    pub hunt: String,
    /// Count this answer as right.
    #[arg(long, value_parser = parse_pair::<String>, value_name = "CLUE=ANSWER")]
    pub accept: Vec<(String, String)>,
    /// Count this answer as wrong.
    #[arg(long, value_parser = parse_pair::<String>, value_name = "CLUE=ANSWER")]
    pub reject: Vec<(String, String)>,
    /// Give a clue these points.
    #[arg(long, value_parser = parse_pair::<u32>, value_name = "CLUE=N")]
    pub points: Vec<(String, u32)>,
    /// Set the maximum number of attempts at a clue; 0 means no limit.
    #[arg(long, value_parser = parse_pair::<u32>, value_name = "CLUE=N")]
    pub attempts: Vec<(String, u32)>,
    /// Set the maximum number of winners of a treasure.
    #[arg(long, value_parser = parse_pair::<u32>, value_name = "TREASURE=N")]
    pub treasure_limit: Vec<(String, u32)>,
    /// Give a treasure these points.
    #[arg(long, value_parser = parse_pair::<u32>, value_name = "TREASURE=N")]
    pub treasure_points: Vec<(String, u32)>,
    /// Start the hunt at this time. Once it has started, only a time that has passed is possible.
    #[arg(long, value_parser = parse_time, value_name = "TIME")]
    pub starts_at: Option<prost_types::Timestamp>,
    /// End the hunt at this time. To let a finished hunt run again, use `hunt reopen`.
    #[arg(long, value_parser = parse_time, value_name = "TIME")]
    pub ends_at: Option<prost_types::Timestamp>,
    /// A whole definition, in TOML or JSON, instead of single changes.
    #[arg(long, conflicts_with_all = ["accept", "reject", "points", "attempts", "treasure_limit", "treasure_points", "starts_at", "ends_at"])]
    pub file: Option<PathBuf>,
    /// Allow a file that reverts an earlier correction, or a change that overrules one by hand.
    #[arg(long)]
    pub overrule: bool,
    /// The most changed outcomes to list.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub outcomes: u32,
    /// The number of changed outcomes to skip.
    #[arg(long, default_value_t = 0)]
    pub skip: u64,
}

#[derive(Debug, Args)]
pub(crate) struct AmendArguments {
    #[command(flatten)]
    pub change: ChangeArguments,
    /// The reason to record with each correction.
    #[arg(long, default_value = "")]
    pub reason: String,
}

fn parse_plot(name: &str) -> Result<PathBuf, String> {
    let lower = name.to_lowercase();
    let others = [".png", ".jpg", ".jpeg", ".gif", ".webp", ".pdf"];
    match others.iter().any(|ending| lower.ends_with(ending)) {
        true => Err("a plot is written as SVG, so end its name in .svg".to_owned()),
        false => destination(name.into()),
    }
}

/// Splits at the last `=`, since an id may have one. An answer may too, but only the hunt can tell.
fn parse_pair<T: FromStr<Err: ToString>>(text: &str) -> Result<(String, T), String> {
    let (id, value) = text
        .rsplit_once('=')
        .ok_or("give an id, then `=`, then the value")?;
    Ok((
        id.to_owned(),
        value.parse().map_err(|error: T::Err| error.to_string())?,
    ))
}
