//! The sources of a configuration: a file, environment variables, flags.

use std::ffi::OsString;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use huntlog_util::diagnostics::offset_of;
use huntlog_util::environment::is_service_link;
use huntlog_util::input::{self, LineColumn};
use huntlog_util::path::absolute;
use toml::de::{DeTable, DeValue};

use super::fault::{Findings, Location, hint};
use super::keys::{KEYS, VARIABLE_PREFIX, flag, section_of, variable};
use super::raw::{RawConfig, RawValue};
use crate::limits;

/// The variables with our prefix that do not set a key: the path of the configuration, and
/// those that huntctl reads.
const OTHER_VARIABLES: [&str; 4] = [
    "HUNTLOG_CONFIG",
    "HUNTLOG_CONTEXT",
    "HUNTLOG_ENDPOINTS",
    "HUNTLOG_LOG",
];

/// The path that stands for no configuration file.
pub(crate) const NO_FILE: &str = "/dev/null";

/// The origin of a fault that would be reported at the file, if there were one.
pub(crate) const NO_FILE_ORIGIN: &str = "flags and variables (no --config)";

/// Returns the file to use if none is named.
pub(crate) fn default_file() -> &'static str {
    const SYSTEM_FILE: &str = "/etc/huntlog/node.toml";
    // An unreadable file or a broken link has to be reported: the file may be what turns TLS on.
    match fs::symlink_metadata(SYSTEM_FILE) {
        Err(error) if error.kind() == ErrorKind::NotFound => NO_FILE,
        _ => SYSTEM_FILE,
    }
}

/// Returns the next step for a user who has configured no node.
pub(super) fn no_file_advice() -> String {
    // Only the container images have this file.
    const SAMPLE: &str = "/etc/huntlog/insecure.toml";
    let advice = "there is no configuration file; name one with --config, or write one with `huntlog-node config init`";
    match Path::new(SAMPLE).exists() {
        true => format!("{advice}; to try a single node without TLS, use `run --config {SAMPLE}`"),
        false => advice.to_owned(),
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Sources {
    pub file: PathBuf,
    /// Environment variables. Variables that do not concern the configuration are ignored.
    pub environment: Vec<(OsString, OsString)>,
    /// Values given by flags, each with the path of its key.
    pub flags: Vec<(&'static str, String)>,
}

impl Sources {
    /// Returns the text of the file. Reports a fault if the file is unusable.
    pub(super) fn read_file(&self, findings: &mut Findings) -> String {
        if self.file.as_os_str() == NO_FILE {
            return String::new();
        }
        let read = input::read_text(&self.file, limits::CONFIG_FILE_BYTES_MAX);
        read.unwrap_or_else(|error| {
            findings.error(Location::WholeFile, format!("cannot be read ({error})"));
            String::new()
        })
    }

    /// Formats `place` for a fault message. `text` is the file's text.
    pub(super) fn origin(&self, text: &str, place: Location) -> String {
        match place {
            Location::File(_) if self.file.as_os_str() == NO_FILE => NO_FILE_ORIGIN.to_owned(),
            Location::WholeFile => absolute(&self.file).display().to_string(),
            Location::File(offset) => {
                let LineColumn { line, column } = LineColumn::of(text, offset);
                format!("{}:{line}:{column}", self.file.display())
            }
            Location::Variable(index) => self.environment[index].0.display().to_string(),
            Location::Flag(index) => format!("--{}", flag(self.flags[index].0)),
        }
    }

    /// Gathers the values of all sources: flags override variables, which override the
    /// file. Values that belong to no key are reported. `text` is the text of the file.
    /// Returns `None` if the file is unreadable or is not TOML, because further faults in a
    /// half-parsed file would only mislead.
    pub(super) fn gather<'a>(
        &'a self,
        text: &'a str,
        findings: &mut Findings,
    ) -> Option<RawConfig<'a>> {
        if !findings.0.is_empty() {
            return None;
        }
        let (table, errors) = DeTable::parse_recoverable(text);
        for error in &errors {
            let place = Location::File(offset_of(error));
            findings.error(place, format!("not valid TOML: {}", error.message()));
        }
        if !errors.is_empty() {
            return None;
        }
        let mut raw = RawConfig::new();
        add_entries(&mut raw, "", table.get_ref(), findings);
        self.add_variables(&mut raw, findings);
        for (index, (path, value)) in self.flags.iter().enumerate() {
            add(
                &mut raw,
                path,
                Location::Flag(index),
                DeValue::String(value.into()),
            );
        }
        Some(raw)
    }

    fn add_variables<'a>(&'a self, raw: &mut RawConfig<'a>, findings: &mut Findings) {
        for (index, (name, value)) in self.environment.iter().enumerate() {
            let place = Location::Variable(index);
            let name = name.to_str().unwrap_or_default();
            let Some(rest) = name.strip_prefix(VARIABLE_PREFIX) else {
                continue;
            };
            if OTHER_VARIABLES.contains(&name) {
                continue;
            }
            let key = KEYS.iter().find(|key| variable(key.path) == name);
            match (key, value.to_str()) {
                (Some(key), Some(value)) => {
                    add(raw, key.path, place, DeValue::String(value.into()));
                }
                (Some(_), None) => findings.error(place, "is not UTF-8"),
                (None, _) if is_service_link(name, value) => {}
                (None, _) => {
                    let known = KEYS.iter().map(|key| variable(key.path));
                    let hint = hint(name, known.chain(OTHER_VARIABLES.map(str::to_owned)));
                    let text = format!("nothing reads this environment variable; {hint}");
                    // A name with `__` is clearly meant to set a key, so an unknown one is an
                    // error, not a warning.
                    match rest.contains("__") {
                        true => findings.error(place, text),
                        false => findings.warn(place, text),
                    }
                }
            }
        }
    }
}

fn add<'a>(raw: &mut RawConfig<'a>, path: &str, place: Location, content: DeValue<'a>) {
    raw.push(RawValue {
        name: path.to_owned(),
        place,
        content,
    });
}

/// Adds the sections of the file, or the keys of the section that `prefix` names.
fn add_entries<'a>(
    raw: &mut RawConfig<'a>,
    prefix: &str,
    entries: &DeTable<'a>,
    findings: &mut Findings,
) {
    let paths = || KEYS.iter().map(|key| key.path.to_owned());
    for (name, value) in entries {
        let path = format!("{prefix}{}", name.get_ref());
        let place = Location::File(name.span().start);
        let is_section = KEYS.iter().any(|key| section_of(key.path) == path);
        match value.get_ref() {
            content if paths().any(|known| known == path) => {
                add(
                    raw,
                    &path,
                    Location::File(value.span().start),
                    content.clone(),
                );
            }
            DeValue::Table(keys) if is_section => {
                add(raw, &path, place, value.get_ref().clone());
                add_entries(raw, &format!("{path}."), keys, findings);
            }
            _ if is_section => {
                findings.error(place, format!("{path} must be a section: write [{path}]"));
            }
            DeValue::Table(_) if prefix.is_empty() => {
                let mut sections: Vec<_> = KEYS
                    .iter()
                    .map(|key| format!("[{}]", section_of(key.path)))
                    .collect();
                sections.dedup();
                findings.unknown(place, "section", &format!("[{path}]"), sections);
            }
            _ => findings.unknown(place, "key", &path, paths()),
        }
    }
}
