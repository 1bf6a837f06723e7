//! The values of the keys about TLS and access.

use std::path::Path;

use serde::{Deserialize, Serialize};
use toml::de::DeValue;

use super::address::is_host_name;
use super::fault::Findings;
use super::raw::RawValue;

/// The kinds of connections that a node takes and makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TlsMode {
    /// `Required` if any file for TLS is configured, otherwise `Off`.
    Auto,
    Off,
    /// Both kinds, while a cluster changes from one to the other.
    Permissive,
    Required,
}

impl TlsMode {
    pub(super) fn resolve(self, has_files: bool) -> Self {
        match self {
            Self::Auto if has_files => Self::Required,
            Self::Auto => Self::Off,
            chosen => chosen,
        }
    }
}

/// The proofs of identity that a node takes from clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientProof {
    CertificateOrToken,
    Certificate,
}

pub(crate) fn is_set(path: &Path) -> bool {
    !path.as_os_str().is_empty()
}

/// Reads a list of names that `check` accepts. A flag or a variable separates them by commas.
pub(super) fn names(raw: &RawValue<'_>, check: fn(&str) -> Option<String>) -> Option<Vec<String>> {
    match &raw.content {
        DeValue::String(names) if raw.is_bare() => names.split_terminator(',').map(check).collect(),
        DeValue::Array(names) => names
            .iter()
            .map(|name| check(name.get_ref().as_str()?))
            .collect(),
        _ => None,
    }
}

pub(super) fn host_names(raw: &RawValue<'_>, findings: &mut Findings) -> Option<Vec<String>> {
    let hosts = names(raw, |name| {
        is_host_name(name).then(|| name.to_ascii_lowercase())
    });
    hosts.or_else(|| raw.must_be("a list of host names without ports or wildcards", findings))
}
