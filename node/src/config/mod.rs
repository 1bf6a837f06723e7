//! A node's configuration: a TOML file, overridden by environment variables, overridden by
//! flags.
//!
//! Loading has three steps. The sources are gathered into a raw configuration, which keeps
//! the place of each value. The table of keys gives each value its type, or its default.
//! Validation checks the values against each other. The result is a [`Config`] or
//! [`Faults`]: every fault, with its place and its remedy.
//!
//! There are few keys on purpose: a value that an operator has no reason to change is a
//! constant in [`crate::limits`].

mod address;
mod cluster_files;
mod fault;
#[cfg(test)]
mod fuzz;
mod keys;
mod log;
mod members;
mod raw;
mod security;
mod sources;
pub mod template;
#[cfg(test)]
mod tests;
mod validate;

use std::collections::BTreeMap;

pub(crate) use address::Address;
pub(crate) use cluster_files::disagreements;
pub(crate) use fault::{Fault, Faults, Severity};
pub use keys::{
    AdminConfig, AuditConfig, ClusterConfig, Config, HttpConfig, KEYS, ListenConfig, LogConfig,
    NodeConfig, RaftConfig, RetentionConfig, SecurityConfig, SnapshotConfig, TlsConfig, flag,
    variable,
};
pub use log::LogFormat;
pub(crate) use log::LogLevel;
pub(crate) use log::parse_filter;
pub use members::Member;
pub(crate) use security::is_set;
pub use security::{ClientProof, TlsMode};
pub(crate) use sources::Sources;
pub(crate) use sources::{NO_FILE, NO_FILE_ORIGIN, default_file};

/// A configuration that a node can start with.
#[derive(Clone, Debug)]
pub struct Loaded {
    pub config: Config,
    /// The faults that do not keep the node from starting; each is a warning.
    pub warnings: Vec<Fault>,
    /// The place in the file, the variable or the flag that sets a key, by the key's path.
    pub origins: BTreeMap<String, String>,
}

impl Config {
    /// Reads and validates a configuration.
    ///
    /// # Errors
    /// Returns the first faults, warnings included: first those in the file, by position, then those
    /// in variables and flags.
    pub(crate) fn load(sources: &Sources) -> Result<Loaded, Faults> {
        let mut findings = fault::Findings::default();
        let text = sources.read_file(&mut findings);
        let mut origins = BTreeMap::new();
        let config = sources.gather(&text, &mut findings).and_then(|raw| {
            for value in &raw {
                origins.insert(value.name.clone(), sources.origin(&text, value.place));
            }
            let settings = keys::Settings::read(&raw, &mut findings);
            validate::check_listeners(&settings, &mut findings);
            validate::check_timers(&settings, &mut findings);
            validate::check_membership(&settings, &mut findings);
            validate::check_security(&settings, &mut findings);
            if sources.file.as_os_str() == NO_FILE && !origins.contains_key("node.id") {
                findings.error(fault::Location::END_OF_FILE, sources::no_file_advice());
            }
            settings.config()
        });
        let mut findings = findings.0;
        // Errors are kept before warnings, since they decide whether the node starts.
        findings.sort_by_key(|(place, severity, _)| (*severity == Severity::Warning, *place));
        findings.truncate(huntlog_util::input::FAULTS_MAX);
        findings.sort_by_key(|(place, ..)| *place);
        let faults: Vec<_> = findings
            .into_iter()
            .map(|(place, severity, what)| Fault {
                origin: sources.origin(&text, place),
                severity,
                text: huntlog_util::text::shortened(&what),
            })
            .collect();
        let sound = faults
            .iter()
            .all(|fault| fault.severity == Severity::Warning);
        match config {
            Some(config) if sound => Ok(Loaded {
                config,
                warnings: faults,
                origins,
            }),
            _ => Err(Faults(faults)),
        }
    }
}

impl NodeConfig {
    /// Returns the memory that the node may use, given the limit that it has `found` itself.
    pub(crate) fn memory_within(&self, found: Option<u64>) -> Option<u64> {
        let configured = Some(self.memory_bytes).filter(|bytes| *bytes > 0);
        configured.into_iter().chain(found).min()
    }
}

impl RaftConfig {
    /// Returns the last log index of `partition` whose digest is ignored; 0 if there is none.
    pub(crate) fn ignored_digests(&self, partition: u32) -> u64 {
        match self.ignore_digests_partition == u64::from(partition) {
            true => self.ignore_digests_through,
            false => 0,
        }
    }
}
