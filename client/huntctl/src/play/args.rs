//! The arguments of `play`.

use clap::Args;

use crate::run::args::{RunArguments, parse_hunt};

#[derive(Debug, Args)]
pub(crate) struct PlayArguments {
    /// The hunt to create.
    #[arg(long, default_value = "demo", value_parser = parse_hunt)]
    pub hunt: String,
    /// The random seed; the same seed generates the same hunt.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// The number of teams.
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub teams: u32,
    /// The number of clues.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub clues: u32,
    /// The number of treasures; they have more claimants than possible winners.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    pub treasures: u32,
    /// The number of events, over all teams.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub events: u64,
    #[command(flatten)]
    pub run: RunArguments,
}

#[cfg(test)]
pub(crate) fn play_arguments(flags: &[&str]) -> PlayArguments {
    let command = PlayArguments::augment_args(clap::Command::new("play").no_binary_name(true));
    clap::FromArgMatches::from_arg_matches(&command.get_matches_from(flags)).expect("valid flags")
}
