//! The dialling end of a handshake.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::Resumption;
use rustls::{AlertDescription as Alert, ClientConfig, Error};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::authorities::{Authorities, Side};
use crate::certificate::{Chain, in_utc, server_name};
use crate::files::{Keys, provider};

/// The longest wait for a server's first bytes. A node sends them at once, but a proxy may wait
/// for the client to send first.
const VERDICT_TIMEOUT: Duration = Duration::from_millis(400);

/// A handshake failure that persists until a file or a setting is changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsRefused {
    /// The server does not speak TLS.
    #[error("this node speaks no TLS: drop --tls-ca, or set tls.cert on the node")]
    NoTls,
    /// One end does not accept the other. The text has the reason and the next step.
    #[error("{0}")]
    Handshake(String),
}

impl TlsRefused {
    /// Finds the refusal among the causes of `error`.
    pub fn within<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Self> {
        std::iter::successors(Some(error), |error| error.source())
            .find_map(|error| error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
    }
}

/// The client side of TLS connections that carry HTTP/2.
#[derive(Debug, Clone)]
pub struct Connector {
    config: Arc<ClientConfig>,
    authorities: Authorities,
    keys: Option<Keys>,
}

impl Connector {
    /// Creates a connector that trusts `authorities`, and presents `keys` if there are any.
    #[must_use]
    pub fn new(authorities: Authorities, keys: Option<Keys>) -> Self {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports them")
            .with_root_certificates(authorities.roots.clone());
        let mut config = match &keys {
            Some(keys) => builder.with_client_cert_resolver(keys.signer.clone()),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.resumption = Resumption::disabled();
        Self {
            config: Arc::new(config),
            authorities,
            keys,
        }
    }

    /// Returns rustls's configuration, as a basis for connections of other protocols.
    #[must_use]
    pub fn config(&self) -> &ClientConfig {
        &self.config
    }

    /// Secures `stream`, a connection to `host`. Also returns the server's verified chain.
    ///
    /// # Errors
    /// An error of the connection, or one that holds a [`TlsRefused`].
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        stream: S,
    ) -> io::Result<(TlsStream<S>, Chain)> {
        let refuse = |why: &str| io::Error::other(TlsRefused::Handshake(why.to_owned()));
        let name = server_name(host)
            .ok_or_else(|| refuse("no certificate can name this host; connect by another name"))?;
        let connecting = TlsConnector::from(self.config.clone()).connect(name, stream);
        let mut stream = connecting
            .await
            .map_err(|error| self.explain_error(error))?;
        // In TLS 1.3 the server judges the client's certificate after the client has finished
        // (RFC 8446, section 4.4.2.4). Waiting for the verdict makes a refusal a failure to
        // connect, so that no request is left with an unknown outcome.
        match tokio::time::timeout(VERDICT_TIMEOUT, stream.fill_buf()).await {
            Ok(Err(error)) => return Err(self.explain_error(error)),
            Ok(Ok([])) => {
                return Err(refuse(&self.own_fault().unwrap_or(
                    "the node closed the connection after the handshake, and its audit log says why: either the CA of this certificate has expired, or this is a peer port, which accepts only nodes; connect to the client port".to_owned(),
                )));
            }
            Ok(Ok(_)) | Err(_) => {}
        }
        let chain = stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(Chain::parse);
        let chain =
            chain.ok_or_else(|| refuse("the node's certificate is malformed; replace it"))?;
        let trusted = self.authorities.check_expiry(&chain);
        trusted.map_err(|fault| refuse(&format!("the node's certificate {fault}")))?;
        Ok((stream, chain))
    }

    /// Returns the fault of this end's certificate, if it can be told here. The CA file need not
    /// have that certificate's CA.
    fn own_fault(&self) -> Option<String> {
        let Keys { chain, path, .. } = self.keys.as_ref()?;
        let is_self_signed = chain.leaf().subject == chain.leaf().issuer;
        let can_tell = is_self_signed || self.authorities.issuer_of(chain).is_some();
        let fault = self
            .authorities
            .verify_chain(chain, Side::Client)
            .err()
            .filter(|_| can_tell)?;
        Some(format!("the certificate {} {fault}", path.display()))
    }

    fn explain_error(&self, error: io::Error) -> io::Error {
        let Some(cause) = error.get_ref().and_then(|error| error.downcast_ref()) else {
            return error;
        };
        let why = match (cause, &self.keys) {
            (Error::AlertReceived(Alert::ProtocolVersion) | Error::InvalidMessage(_), _) => {
                return io::Error::other(TlsRefused::NoTls);
            }
            (Error::InvalidCertificate(_), _) => {
                format!(
                    "the node's certificate {}",
                    self.authorities.explain_fault(cause, None)
                )
            }
            (Error::AlertReceived(Alert::NoApplicationProtocol), _) => {
                "this port speaks no gRPC; connect to the node's client port".to_owned()
            }
            (Error::AlertReceived(Alert::CertificateRequired), _) => {
                "this port requires a certificate: give --tls-cert and --tls-key".to_owned()
            }
            (Error::AlertReceived(alert), Some(keys)) => {
                let own = self
                    .own_fault()
                    .filter(|_| *alert != Alert::CertificateExpired);
                own.unwrap_or_else(|| explain_alert(*alert, keys))
            }
            _ => format!("the TLS handshake failed ({cause}); check the address"),
        };
        io::Error::other(TlsRefused::Handshake(why))
    }
}

/// Explains the `alert` with which a server has refused `keys`.
fn explain_alert(alert: Alert, keys: &Keys) -> String {
    let (file, leaf) = (keys.path.display(), keys.chain.leaf());
    match alert {
        Alert::UnknownCA | Alert::DecryptError => format!(
            "the node does not know the CA of {file}, {}, or that CA has expired; use a certificate of the cluster's CA, followed by its intermediate CAs",
            keys.chain.certificates().last().unwrap_or(leaf).issuer
        ),
        Alert::CertificateExpired if leaf.not_before.elapsed().is_err() => format!(
            "{file} is not valid before {}; check the clocks",
            in_utc(leaf.not_before)
        ),
        Alert::CertificateExpired if keys.chain.not_after().elapsed().is_ok() => format!(
            "{file} expired on {}; issue a new one with `huntctl cert issue`",
            in_utc(keys.chain.not_after())
        ),
        Alert::CertificateExpired => {
            format!("{file} is not valid by the node's clock; check the clocks")
        }
        _ => format!("the node refuses {file} ({alert:?}); its log has the reason"),
    }
}
