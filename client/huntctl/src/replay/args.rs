//! The arguments of `replay`.

use std::path::PathBuf;

use clap::Args;

use super::recording::Layout;
use crate::run::args::{RunArguments, parse_hunt};

#[derive(Debug, Args)]
pub(crate) struct ReplayArguments {
    /// CSV in UTF-8 with the columns time, team, puzzle, guess, verdict; - is standard input. Times
    /// are such as 2026-11-20 10:00Z, and verdicts such as Y and N, true and false, or 1 and 0. The
    /// guesses are sorted by time. All of the file is checked before anything is sent.
    pub file: PathBuf,
    /// The hunt to create.
    #[arg(long, value_parser = parse_hunt)]
    pub hunt: String,
    #[command(flatten)]
    pub layout: Layout,
    #[command(flatten)]
    pub run: RunArguments,
}
