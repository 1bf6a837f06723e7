//! The cluster that a command calls, and the credentials to use. Flags override the context, which
//! overrides the defaults.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use crate::bench::{CleanUp, Cluster};
use crate::exposition::Scraper;
use huntlog_access::TOKEN_PREFIX;
use huntlog_client::{Client, ClientOptions, Tls, Token};
use huntlog_conditions::thresholds::CERTIFICATE_WARNING;
use huntlog_tls::{Authorities, Chain, in_utc};
use huntlog_util::input;
use huntlog_util::path::absolute;

use crate::context::{Context, find_context};
use crate::failure::Failure;
use crate::nodes::find_address;
use crate::output;

const DEFAULT_ENDPOINT: &str = "127.0.0.1:7650";

/// A context whose files have been read. It has at least one endpoint.
pub(crate) struct Destination {
    pub context: Context,
    pub options: ClientOptions,
    token: Option<String>,
    /// Whether the credentials may be sent only to the endpoints. This is so if they come from a
    /// context that was not named explicitly, and that context supplies no CA with which to
    /// authenticate other nodes.
    endpoints_only: bool,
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
        client.observe_replays(crate::progress::show_replay);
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
            && let Some(Ok(authorities)) = self.context.tls_ca.as_deref().map(Authorities::read)
            && let first = authorities.first_to_expire(&chain)
            && first.ends_within(seconds, share)
            && first.not_after.elapsed().is_err()
        {
            let (file, end) = (file.display(), in_utc(first.not_after));
            output::warn(&[format!("{file} is valid until {end}; issue a new one")]);
        }
    }

    /// Returns the endpoints and the credentials for a benchmark.
    pub(crate) fn into_cluster(self, clean_up: CleanUp) -> Result<Cluster, Failure> {
        Ok(Cluster {
            scraper: Scraper::new(self.context.read_connector()?, self.token),
            endpoints: self.context.endpoints,
            options: self.options,
            clean_up,
        })
    }

    /// Returns the address for a single-node command: that of the `given` node, or the first endpoint.
    pub(crate) async fn choose_node(&self, given: Option<String>) -> Result<String, Failure> {
        let endpoints = &self.context.endpoints;
        let node = given.unwrap_or_else(|| endpoints[0].clone());
        if let Ok(id) = node.parse() {
            return find_address(&self.client()?, &self.options, id).await;
        }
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

/// Returns whether all `endpoints` are on this machine, and nothing listens at any.
pub(crate) fn are_local_and_down(endpoints: &[String]) -> bool {
    let is_down = |it: SocketAddr| it.ip().is_loopback() && TcpStream::connect(it).is_err();
    endpoints.iter().all(|it| it.parse().is_ok_and(is_down))
}

/// Reads the token in the file at `path`. No error quotes a token.
fn read_token(path: &Path) -> Result<String, Failure> {
    let read = input::read_text(path, input::DOCUMENT_BYTES_MAX);
    let is_token = path.to_string_lossy().starts_with(TOKEN_PREFIX);
    let path = absolute(path).display().to_string();
    Err(Failure::Usage(match read {
        Ok(text) => match Token::new(&text) {
            Ok(_) => return Ok(text.trim().to_owned()),
            Err(_) => format!(
                "{path}: it has to hold a token and nothing else, as `huntctl token new --out` writes it"
            ),
        },
        Err(_) if is_token => {
            "--token-file takes a file that holds the token, not the token itself".to_owned()
        }
        Err(error) => {
            format!("{path}: it cannot be read ({error}); check the path and its permissions")
        }
    }))
}
