//! The arguments that `replay` and `play` share.

use std::convert::Infallible;
use std::path::PathBuf;

use clap::Args;
use unicode_normalization::UnicodeNormalization as _;

use crate::flags::destination_parser;

/// The arguments that `replay` and `play` share.
#[derive(Debug, Args)]
pub(crate) struct RunArguments {
    /// The number of named sessions to submit with.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub sessions: u16,
    /// The number of events in a batch.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=4_096))]
    pub batch: u16,
    /// The maximum number of events to submit per second; by default there is no limit.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub rate: Option<u64>,
    /// The file in which to record acknowledgements, for `verify`.
    #[arg(long, value_parser = destination_parser())]
    pub ledger: Option<PathBuf>,
    /// Create --signal-file once this share of the events is acknowledged,
    /// such as 50%.
    #[arg(long, value_parser = parse_percent, requires = "signal_file")]
    pub signal_at: Option<f64>,
    /// The file to create at --signal-at. A script can wait for this file, and then inject
    /// a fault in the middle of the run. With --mark-file, the run slows down until the
    /// script has written the mark file, for ten seconds at most.
    #[arg(long, requires = "signal_at", value_parser = destination_parser())]
    pub signal_file: Option<PathBuf>,
    /// The file in which a script records when it injected a fault: the wall times just
    /// before and just after the fault, in nanoseconds since 1970, or one number for both.
    /// It is read at the end of the run. The summary then has the recovery time: from just
    /// before the fault until the acknowledgement of an append that was sent after it.
    #[arg(long)]
    pub mark_file: Option<PathBuf>,
}

/// Normalises the hunt's id to NFC, as the cluster does with new ids, so that the events in the
/// log equal the events sent. Names on macOS often come in decomposed form.
pub(crate) fn parse_hunt(name: &str) -> Result<String, Infallible> {
    Ok(name.nfc().collect())
}

fn parse_percent(text: &str) -> Result<f64, String> {
    let number: f64 = text
        .trim_end_matches('%')
        .parse()
        .map_err(|_| "give a percentage, such as 50%".to_owned())?;
    if (0.0..=100.0).contains(&number) {
        Ok(number / 100.0)
    } else {
        Err("it must be between 0% and 100%".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentages_are_within_bounds() {
        assert_eq!(parse_percent("50%"), Ok(0.5));
        assert_eq!(parse_percent("12.5"), Ok(0.125));
        assert!(parse_percent("101%").is_err());
        assert!(parse_percent("half").is_err());
    }
}
