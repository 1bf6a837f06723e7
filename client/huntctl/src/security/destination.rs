//! The cluster that a command calls, and the credentials to use. Flags override the context, which
//! overrides the defaults.

use std::path::PathBuf;

use huntlog_client::{Client, ClientOptions, Tls, Token};
use huntlog_conditions::thresholds::CERTIFICATE_WARNING;
use huntlog_tls::{Authorities, Chain, Connector, Keys, in_utc};
use serde::{Deserialize, Serialize};

use super::contexts::find_context;
use super::token::read_token;
use crate::exposition::Scraper;
use crate::failure::Failure;
use crate::output;

const DEFAULT_ENDPOINT: &str = "127.0.0.1:7650";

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
    /// The prefix of the session that `event`, `hunt` and `player` make up, for an identity
    /// whose `sessions` are limited.
    #[arg(long, global = true, value_name = "PREFIX")]
    pub session_prefix: Option<String>,
}

impl Context {
    fn has_identity(&self) -> bool {
        self.tls_cert.is_some() || self.tls_key.is_some() || self.token_file.is_some()
    }

    /// Fills unset fields from `stored`. The stored identity is taken whole or not at all:
    /// otherwise a stored token would take precedence over a certificate given by a flag.
    fn fill_from(&mut self, stored: Self) {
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
    fn own_files(&self) -> Result<Option<(PathBuf, PathBuf)>, Failure> {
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
    pub(super) fn read_connector(&self) -> Result<Option<Connector>, Failure> {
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

/// A context whose files have been read. It has at least one endpoint.
pub(crate) struct Destination {
    pub context: Context,
    pub options: ClientOptions,
    token: Option<String>,
    /// Whether the credentials may be sent only to the endpoints. This is so if they come from a
    /// context that was not named explicitly, and that context supplies no CA with which to
    /// authenticate other nodes.
    endpoints_only: bool,
    /// Whether reads are stale.
    pub(crate) is_stale: bool,
}

impl Destination {
    /// Completes `flags` from the context that is `named`, or else from the current context. The
    /// current context is ignored if endpoints are given, because they may be another cluster's.
    pub(crate) fn resolve(
        flags: &Context,
        named: Option<&str>,
        options: ClientOptions,
    ) -> Result<Self, Failure> {
        let named = named.filter(|name| !name.is_empty());
        let mut context = flags.clone();
        if named.is_none() && !flags.endpoints.is_empty() {
            return Self::read(context, options);
        }
        let Some((name, stored)) = find_context(named)? else {
            return Self::read(context, options);
        };
        let lends_identity = stored.has_identity() && !flags.has_identity();
        let lends_ca = stored.tls_ca.is_some() && flags.tls_ca.is_none();
        context.fill_from(stored);
        let read = Self::read(context, options);
        Ok(Self {
            endpoints_only: named.is_none() && lends_identity && !lends_ca,
            ..read.map_err(|failure| failure.during(&format!("with the context {name}")))?
        })
    }

    /// Reads the files of `context`, and adds them to `options`.
    pub(crate) fn read(mut context: Context, mut options: ClientOptions) -> Result<Self, Failure> {
        if context.endpoints.is_empty() {
            context.endpoints.push(DEFAULT_ENDPOINT.to_owned());
        }
        let own = context.own_files()?;
        let token = context.token_file.as_deref().map(read_token).transpose()?;
        options.tls = context
            .tls_ca
            .as_ref()
            .map(|ca| Tls::from_files(ca, own))
            .transpose()?;
        options.token = token.as_deref().map(Token::new).transpose()?;
        Ok(Self {
            context,
            options,
            token,
            endpoints_only: false,
            is_stale: false,
        })
    }

    /// Creates a client with connections of its own.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let client = Client::connect(&self.context.endpoints, self.options.clone())?;
        Ok(if self.is_stale {
            client.stale()
        } else {
            client
        })
    }

    /// Warns if the caller's certificate is about to expire. Nodes do not: they cannot know whether
    /// a client has a newer one, or will ever call again.
    pub(crate) fn warn_of_expiry(&self) {
        let Some(file) = &self.context.tls_cert else {
            return;
        };
        let (seconds, share) = CERTIFICATE_WARNING;
        if let Ok(chain) = Chain::read(file)
            && let first = chain.first_to_expire()
            && first.ends_within(seconds, share)
            && first.not_after.elapsed().is_err()
        {
            let (file, end) = (file.display(), in_utc(first.not_after));
            output::warn(&[format!("{file} is valid until {end}; issue a new one")]);
        }
    }

    /// Creates a client of the nodes' admin ports.
    pub(crate) fn scraper(&self) -> Result<Scraper, Failure> {
        Ok(Scraper::new(
            self.context.read_connector()?,
            self.token.clone(),
        ))
    }

    /// Returns the address for a single-node command: the `given` one, or the first endpoint.
    pub(crate) fn choose_node(&self, given: Option<String>) -> Result<String, Failure> {
        let endpoints = &self.context.endpoints;
        let node = given.unwrap_or_else(|| endpoints[0].clone());
        if self.endpoints_only && !endpoints.contains(&node) {
            return Err(Failure::Usage(format!(
                "{node} is not an endpoint of the current context; give --context to send its \
                 credentials there, or --endpoints to do without them"
            )));
        }
        Ok(node)
    }

    /// Creates a session name that is used nowhere else.
    pub(crate) fn throwaway_session(&self) -> String {
        let prefix = self.context.session_prefix.as_deref().unwrap_or_default();
        format!("{prefix}huntctl-{:016x}", rand::random::<u64>())
    }
}
