//! The cluster's nodes, and the identities with which the notifier calls them.

use std::path::{Path, PathBuf};

use huntlog_client::{Client, ClientOptions, ConfigError, Tls, Token};
use huntlog_util::table::Table;

use super::read_text;
use crate::limits;

/// The files that prove an identity.
#[derive(Debug, Default, PartialEq, clap::Args)]
pub(crate) struct Identity {
    /// The operator's certificate [default: the identity in the file].
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// The key of that certificate.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// The file with the operator's token.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

impl Identity {
    fn read(table: &mut Table<'_>, dir: &Path) -> Self {
        let mut path = |key| table.text(key, |path| Ok(dir.join(path)));
        Self {
            tls_cert: path("tls_cert"),
            tls_key: path("tls_key"),
            token_file: path("token_file"),
        }
    }

    pub(crate) fn is_given(&self) -> bool {
        *self != Self::default()
    }
}

#[derive(Clone)]
pub(crate) struct Cluster {
    nodes: Vec<String>,
    ca: Option<PathBuf>,
    has_identity: bool,
    options: ClientOptions,
}

impl Cluster {
    pub(super) fn read(table: &mut Table<'_>, dir: &Path) -> Self {
        let mut nodes = table.list("nodes", |node| {
            check_nodes(&[node.to_owned()], &ClientOptions::default()).map(|()| node.to_owned())
        });
        if nodes.is_empty() {
            nodes.push("127.0.0.1:7650".to_owned());
        }
        let ca = table.text("tls_ca", |path| Ok(dir.join(path)));
        let identity = Identity::read(table, dir);
        let cluster = Self {
            nodes,
            ca,
            has_identity: identity.is_given(),
            options: ClientOptions::default(),
        };
        cluster.with_identity(&identity, |key, why| table.error(key, why))
    }

    /// Returns the cluster with the identity in the scoreboard's `table`.
    pub(super) fn for_public(&self, table: &mut Table<'_>, dir: &Path) -> Self {
        let identity = Identity::read(table, dir);
        if !identity.is_given() && (self.has_identity || self.ca.is_some()) {
            let why = "the scoreboard needs an identity of its own, with the role `public`; \
                       give this key, or tls_cert and tls_key";
            table.error("token_file", why);
        }
        // An unusable CA has been reported with its own table.
        let report = |key: &str, why: &str| match key {
            "tls_ca" => {}
            _ => table.error(key, why),
        };
        let mut cluster = self.with_identity(&identity, report);
        cluster.options.timeout = limits::SCOREBOARD_READ_TIMEOUT;
        cluster
    }

    /// Reads the files of `identity`, and calls `report` with the key and the text of each fault.
    pub(crate) fn with_identity(
        &self,
        identity: &Identity,
        mut report: impl FnMut(&str, &str),
    ) -> Self {
        let mut options = ClientOptions::default();
        let own = identity.tls_cert.clone().zip(identity.tls_key.clone());
        match (&identity.tls_cert, &identity.tls_key, &self.ca) {
            (Some(_), None, _) => report("tls_cert", "a certificate needs its tls_key"),
            (None, Some(_), _) => report("tls_key", "a key needs its tls_cert"),
            (Some(_), _, None) => report("tls_cert", "a certificate needs tls_ca in [cluster]"),
            _ => {}
        }
        match self.ca.as_ref().map(|ca| Tls::from_files(ca, own)) {
            Some(Err(error)) => {
                let is_about = |file: &Option<PathBuf>| matches!(&error, ConfigError::Tls(it) if Some(&it.path) == file.as_ref());
                let files = [
                    ("tls_cert", &identity.tls_cert),
                    ("tls_key", &identity.tls_key),
                ];
                let found = files.iter().find(|(_, file)| is_about(file));
                report(found.map_or("tls_ca", |it| it.0), &error.to_string());
            }
            tls => options.tls = tls.and_then(Result::ok),
        }
        match identity.token_file.as_deref().map(read_token) {
            Some(Err(why)) => report("token_file", &why),
            token => options.token = token.and_then(Result::ok),
        }
        if self.ca.is_none() && check_nodes(&self.nodes, &options).is_err() {
            report(
                "token_file",
                "a token for another machine needs tls_ca in [cluster]",
            );
        }
        Self {
            options,
            ..self.clone()
        }
    }

    pub(crate) fn connect(&self) -> Result<Client, ConfigError> {
        Client::connect(&self.nodes, self.options.clone())
    }
}

/// Lets the client library judge the addresses. A client that follows no leader dials nobody.
fn check_nodes(nodes: &[String], options: &ClientOptions) -> Result<(), String> {
    let options = ClientOptions {
        follow_leader: false,
        ..options.clone()
    };
    (Client::connect(nodes, options).map(drop)).map_err(|error| error.to_string())
}

fn read_token(path: &Path) -> Result<Token, String> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if name.starts_with("hlt_") && !path.exists() {
        return Err("the name of a file is needed, not the token itself".to_owned());
    }
    Token::new(&read_text(path)?).map_err(|error| format!("{}: {error}", path.display()))
}
