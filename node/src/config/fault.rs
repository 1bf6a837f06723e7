//! Errors and warnings about a configuration, each with its location and how to fix it.

use derive_more::Display;
use huntlog_util::diagnostics::most_similar;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Display)]
#[display(rename_all = "lowercase")]
pub enum Severity {
    /// The node runs, but the operator should know.
    Warning,
    /// The node does not start.
    Error,
}

/// A fault of a configuration. It is displayed on one line, as compilers do:
/// `FILE:LINE:COLUMN: error: what, and what to do`.
#[derive(Clone, Debug, PartialEq, Eq, Display)]
#[display("{origin}: {severity}: {text}")]
pub struct Fault {
    /// The place in the file, the environment variable or the flag.
    pub origin: String,
    /// Whether the node can start despite the fault.
    pub severity: Severity,
    pub text: String,
}

/// All faults of a configuration, in the order of the file; at least one of them is an
/// error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
pub struct Faults(pub Vec<Fault>);

/// The place where a value is written. Faults are sorted by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Location {
    WholeFile,
    /// The offset in the file, in bytes.
    File(usize),
    /// The index of the environment variable.
    Variable(usize),
    /// The index of the flag.
    Flag(usize),
}

impl Location {
    /// The end of the file. Any offset past the end is treated as the end.
    pub(crate) const END_OF_FILE: Self = Self::File(usize::MAX);
}

/// The faults found so far, in any order.
#[derive(Debug, Default)]
pub(super) struct Findings(pub Vec<(Location, Severity, String)>);

impl Findings {
    pub(crate) fn error(&mut self, place: Location, text: impl Into<String>) {
        self.0.push((place, Severity::Error, text.into()));
    }

    pub(crate) fn warn(&mut self, place: Location, text: impl Into<String>) {
        self.0.push((place, Severity::Warning, text.into()));
    }

    /// Reports `name` as unknown. `noun` is the kind of name, such as "key".
    pub(crate) fn unknown(
        &mut self,
        place: Location,
        noun: &str,
        name: &str,
        known: impl IntoIterator<Item = String>,
    ) {
        let hint = hint(name, known);
        self.error(place, format!("there is no {noun} {name}; {hint}"));
    }
}

/// Suggests a replacement for an unknown name: the most similar known name or, if none is
/// similar, all names of its section. The section is the part before the last dot.
pub(super) fn hint(unknown: &str, known: impl IntoIterator<Item = String>) -> String {
    fn section(path: &str) -> &str {
        path.rsplit_once('.').map_or("", |(section, _)| section)
    }
    let known: Vec<_> = known.into_iter().collect();
    if let Some(path) = most_similar(unknown, known.iter().map(String::as_str)) {
        return format!("did you mean {path}?");
    }
    let here = known.iter().filter(|it| section(it) == section(unknown));
    match &here.map(String::as_str).collect::<Vec<_>>()[..] {
        [] => "remove it".to_owned(),
        names => format!("expected one of {}", names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_suggest_a_similar_key_or_list_the_sections_keys() {
        let hint = |unknown| {
            let known = ["raft.heartbeat_ms", "log.level", "log.format"];
            hint(unknown, known.map(str::to_owned))
        };
        assert_eq!(hint("raft.hartbeat_ms"), "did you mean raft.heartbeat_ms?");
        assert_eq!(hint("heartbeat"), "did you mean raft.heartbeat_ms?");
        assert_eq!(hint("log.colour"), "expected one of log.level, log.format");
        assert_eq!(hint("colour"), "remove it");
    }
}
