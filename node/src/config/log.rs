//! The filter and the format of log lines.

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use tracing_subscriber::filter::{EnvFilter, ParseError};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// `Human` when standard error is a terminal, otherwise `Json`.
    Auto,
    Human,
    /// One JSON object per line.
    Json,
}

/// A level for huntlog's own events, or a filter in `tracing`'s syntax.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LogLevel(pub(super) String);

/// The reason why a text is not a [`LogLevel`].
#[derive(Debug, thiserror::Error)]
pub enum InvalidLogLevel {
    /// A bare word that is not a level. `tracing` would take it for the name of a module,
    /// and silence all other modules.
    #[error("{0} is not a log level")]
    NotALevel(String),
    #[error(transparent)]
    Filter(#[from] ParseError),
}

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// The filter for libraries. They log their internals at info; events that concern an
/// operator are at warn. openraft also warns of each failed attempt to reach a peer, so
/// only its errors are logged. This node itself reports an unreachable peer, once.
const LIBRARIES: &str = "warn,openraft=error";
/// The filter for the errors that openraft logs after its core has stopped. It logs one for
/// each message that still comes from a peer, even during a normal shutdown. The reason for
/// the stop is logged elsewhere. It also logs each membership change that a change of leader
/// interrupts, although it returns that error.
const ECHOES: &str = "openraft::raft::raft_inner=off,openraft::raft::stream_append=off,\
                      openraft::core::heartbeat=off,openraft::raft::api::management=off";

impl LogLevel {
    pub(crate) fn filter(&self) -> EnvFilter {
        self.parsed().expect("it was parsed when the level was")
    }

    fn parsed(&self) -> Result<EnvFilter, ParseError> {
        parse_filter(&self.directives())
    }

    fn directives(&self) -> String {
        match self.0.as_str() {
            // A directive applies to all crates whose names begin with its target.
            level @ ("info" | "debug" | "trace") => format!("{LIBRARIES},huntlog={level}"),
            "warn" => LIBRARIES.to_owned(),
            filter => filter.to_owned(),
        }
    }
}

/// Parses a filter in `tracing`'s syntax. The errors that openraft logs after its core has
/// stopped are suppressed, unless `filter` names their modules.
pub(crate) fn parse_filter(filter: &str) -> Result<EnvFilter, ParseError> {
    // A directive for a module overrides directives for its parent modules. If two name the
    // same module, the later one wins.
    EnvFilter::builder().parse(format!("{ECHOES},{filter}"))
}

impl FromStr for LogLevel {
    type Err = InvalidLogLevel;

    fn from_str(text: &str) -> Result<Self, InvalidLogLevel> {
        let level_of = |word: &str| {
            LEVELS
                .into_iter()
                .find(|level| word.eq_ignore_ascii_case(level))
        };
        for directive in text.split(',').map(str::trim) {
            if !directive.contains(['=', '[']) && level_of(directive).is_none() {
                return Err(InvalidLogLevel::NotALevel(format!("{directive:?}")));
            }
        }
        let level = Self(level_of(text).unwrap_or(text).to_owned());
        level.parsed()?;
        Ok(level)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_level_applies_only_to_huntlog_targets() {
        let level: LogLevel = "Debug".parse().expect("a level");
        assert_eq!(level.directives(), format!("{LIBRARIES},huntlog=debug"));
        let filter: LogLevel = "info,openraft=debug".parse().expect("a filter");
        assert_eq!(filter.directives(), "info,openraft=debug");
        let silent = "openraft::raft::raft_inner=off";
        assert!(filter.filter().to_string().contains(silent));
        let named: LogLevel = "openraft::raft::raft_inner=warn".parse().expect("a filter");
        assert!(!named.filter().to_string().contains(silent));
    }

    #[test]
    fn an_unknown_log_level_is_refused() {
        for text in ["infoo", "", "info,verbose", "openraft=loud"] {
            assert!(text.parse::<LogLevel>().is_err(), "{text}");
        }
    }
}
