//! Contexts, and the user's file of named ones. That file holds the paths of keys and tokens, never
//! their content.

use std::collections::BTreeMap;
use std::env;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use huntlog_tls::{Authorities, Connector, Keys};
use huntlog_util::diagnostics::{describe_toml_error, offset_of};
use huntlog_util::input::{self, LineColumn};
use huntlog_util::path::{create_dir, inherit_owner};
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::failure::Failure;
use crate::output;

/// The settings for calling a cluster, as flags give them and as `context add` stores them.
#[derive(Debug, Clone, Default, clap::Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Context {
    /// Nodes to connect to first, as host:port,host:port; the others are discovered [default:
    /// those of the context, or 127.0.0.1:7650].
    #[arg(
        long,
        global = true,
        env = "HUNTLOG_ENDPOINTS",
        value_delimiter = ',',
        value_name = "ADDRESSES"
    )]
    pub endpoints: Vec<String>,
    /// Use TLS, and trust the nodes that a CA in this PEM file has certified.
    #[arg(long, global = true, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// The certificate that proves the caller's identity.
    #[arg(long, global = true, value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// The private key of --tls-cert.
    #[arg(long, global = true, value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
    /// A file with the token that proves the caller's identity.
    #[arg(long, global = true, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// The prefix of the session names that `event`, `hunt` and `player` generate, for an identity
    /// whose `sessions` are limited.
    #[arg(long, global = true, value_name = "PREFIX")]
    pub session_prefix: Option<String>,
}

impl Context {
    pub(crate) fn has_identity(&self) -> bool {
        self.tls_cert.is_some() || self.tls_key.is_some() || self.token_file.is_some()
    }

    /// Fills unset fields from `stored`. The stored identity is taken whole or not at all:
    /// otherwise a stored token would take precedence over a certificate given by a flag.
    pub(crate) fn fill_from(&mut self, stored: Self) {
        if !self.has_identity() {
            self.tls_cert = stored.tls_cert;
            self.tls_key = stored.tls_key;
            self.token_file = stored.token_file;
        }
        if self.endpoints.is_empty() {
            self.endpoints = stored.endpoints;
        }
        self.tls_ca = self.tls_ca.take().or(stored.tls_ca);
        self.session_prefix = self.session_prefix.take().or(stored.session_prefix);
    }

    /// Returns the files of the caller's certificate and key.
    pub(crate) fn own_files(&self) -> Result<Option<(PathBuf, PathBuf)>, Failure> {
        let fault = match (&self.tls_cert, &self.tls_key, &self.tls_ca) {
            (None, None, _) => return Ok(None),
            (Some(cert), Some(key), Some(_)) => return Ok(Some((cert.clone(), key.clone()))),
            (Some(_), None, _) => "--tls-cert needs its private key; give --tls-key",
            (None, Some(_), _) => "--tls-key needs its certificate; give --tls-cert",
            (_, _, None) => "--tls-cert needs the CA of the nodes; give --tls-ca",
        };
        Err(Failure::Usage(fault.to_owned()))
    }

    /// Returns the connector for handshakes outside the client library; `None` without TLS.
    pub(crate) fn read_connector(&self) -> Result<Option<Connector>, Failure> {
        let Some(ca) = &self.tls_ca else {
            return Ok(None);
        };
        let keys = self.own_files()?.map(|(cert, key)| Keys::read(&cert, &key));
        Ok(Some(Connector::new(
            Authorities::read(ca)?,
            keys.transpose()?,
        )))
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ContextsFile {
    pub current: Option<String>,
    pub contexts: BTreeMap<String, Context>,
    #[serde(skip)]
    pub path: PathBuf,
}

/// Returns the XDG base directory that `variable` names, or else `default` in the home directory.
pub(crate) fn user_directory(variable: &str, default: &str) -> Option<PathBuf> {
    let directory = |name: &str| {
        env::var_os(name)
            .filter(|it| !it.is_empty())
            .map(PathBuf::from)
    };
    directory(variable).or_else(|| Some(directory("HOME")?.join(default)))
}

pub(crate) fn locate_file() -> Result<PathBuf, Failure> {
    let fault = "contexts are kept under XDG_CONFIG_HOME or HOME; set one of them";
    user_directory("XDG_CONFIG_HOME", ".config")
        .map(|base| base.join("huntlog/contexts.toml"))
        .ok_or_else(|| Failure::Usage(fault.to_owned()))
}

impl ContextsFile {
    pub(crate) fn read(path: PathBuf) -> Result<Self, Failure> {
        let text = match input::read_text(&path, input::DOCUMENT_BYTES_MAX) {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                String::new()
            }
            read => read.map_err(Failure::input(&path))?,
        };
        let file: Self = toml::from_str(&text).map_err(|error| {
            let (path, place) = (path.display(), LineColumn::of(&text, offset_of(&error)));
            Failure::Usage(format!(
                "{path}: {place}: {}; correct the file, or remove it",
                describe_toml_error(&text, &error)
            ))
        })?;
        Ok(Self { path, ..file })
    }

    /// Writes the file, and warns if a variable overrides its current context.
    pub(crate) fn save(&self) -> Result<(), Failure> {
        self.write()
            .map_err(Failure::io(format!("writing {}", self.path.display())))?;
        for variable in ["HUNTLOG_ENDPOINTS", "HUNTLOG_CONTEXT"] {
            if self.current.is_some() && env::var_os(variable).is_some_and(|it| !it.is_empty()) {
                output::warn(&[format!(
                    "the current context is not used while {variable} is set"
                )]);
            }
        }
        Ok(())
    }

    /// Replaces the file by a rename. Like every temporary file, the new one has mode 0600.
    fn write(&self) -> io::Result<()> {
        let text = toml::to_string(self).map_err(io::Error::other)?;
        let directory = self.path.parent().unwrap_or(Path::new("."));
        create_dir(directory, 0o700)?;
        let mut file = NamedTempFile::new_in(directory)?;
        inherit_owner(file.path())?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(&self.path)?;
        Ok(())
    }

    pub(crate) fn context(&self, name: &str) -> Result<&Context, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            Failure::Usage(format!(
                "{} has no context `{name}`; see `huntctl context list`, or add it with `huntctl context add`",
                self.path.display()
            ))
        })
    }
}

/// Returns the context that is `named`, or else the current one, with its name.
pub(crate) fn find_context(named: Option<&str>) -> Result<Option<(String, Context)>, Failure> {
    let file = match locate_file() {
        Err(_) if named.is_none() => return Ok(None),
        path => ContextsFile::read(path?)?,
    };
    let name = named.or(file.current.as_deref());
    name.map(|name| Ok((name.to_owned(), file.context(name)?.clone())))
        .transpose()
}
