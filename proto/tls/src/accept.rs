//! The listening end of a handshake.

use std::io;
use std::sync::Arc;

use rustls::server::NoServerSessionStorage;
use rustls::{AlertDescription, CertificateError, Error, ServerConfig};
use tokio_rustls::TlsAcceptor;

use crate::authorities::Authorities;
use crate::files::{Keys, provider};

/// Whether a client has to present a certificate. A presented certificate is always verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientCertificates {
    /// The handshake fails without one.
    Required,
    /// The client can prove its identity later, by a token.
    Optional,
}

/// Creates an acceptor that presents `keys`, and speaks the first of the ALPN `protocols` that a
/// client offers.
#[must_use]
pub fn acceptor(
    keys: &Keys,
    authorities: &Authorities,
    clients: ClientCertificates,
    protocols: &[&str],
) -> TlsAcceptor {
    let verifier = match clients {
        ClientCertificates::Required => authorities.client_verifier(),
        ClientCertificates::Optional => authorities.client_verifier().allow_unauthenticated(),
    };
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports them")
        .with_client_cert_verifier(verifier.build().expect("there is a CA"))
        .with_cert_resolver(keys.signer.clone());
    config.alpn_protocols = protocols.iter().copied().map(Vec::from).collect();
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config).into()
}

/// The reason why a TLS handshake with a client failed, as the server sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refused {
    /// The client presented no certificate.
    NoCertificate,
    /// One end does not know the CA of the other.
    UnknownCa,
    /// A certificate has expired, or is not valid yet.
    Expired,
    /// The client rejected this end's certificate, usually for its host names.
    WrongName,
    /// The client's certificate is not meant for this port.
    WrongIdentity,
    /// The client broke the protocol.
    Protocol,
    /// The client took too long.
    Timeout,
    /// The client spoke no TLS.
    Plain,
}

impl Refused {
    /// Every reason.
    pub const ALL: [Self; 8] = [
        Self::NoCertificate,
        Self::UnknownCa,
        Self::Expired,
        Self::WrongName,
        Self::WrongIdentity,
        Self::Protocol,
        Self::Timeout,
        Self::Plain,
    ];

    /// Classifies the error of a handshake. Returns `None` if the client has only gone away, as
    /// health checks do, and callers that gave up on a paused node.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Self> {
        Some(
            match error.get_ref().and_then(|error| error.downcast_ref()) {
                None
                | Some(Error::AlertReceived(
                    AlertDescription::CloseNotify | AlertDescription::UserCanceled,
                )) => return None,
                Some(Error::NoCertificatesPresented) => Self::NoCertificate,
                Some(Error::InvalidCertificate(fault)) => match fault {
                    CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                        Self::UnknownCa
                    }
                    CertificateError::Expired
                    | CertificateError::ExpiredContext { .. }
                    | CertificateError::NotValidYetContext { .. } => Self::Expired,
                    _ => Self::WrongIdentity,
                },
                Some(Error::AlertReceived(AlertDescription::UnknownCA)) => Self::UnknownCa,
                Some(Error::AlertReceived(AlertDescription::CertificateExpired)) => Self::Expired,
                Some(Error::AlertReceived(AlertDescription::BadCertificate)) => Self::WrongName,
                Some(_) => Self::Protocol,
            },
        )
    }

    /// Returns the stable name, for metrics and the audit log.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::NoCertificate => "no_certificate",
            Self::UnknownCa => "unknown_ca",
            Self::Expired => "expired",
            Self::WrongName => "wrong_name",
            Self::WrongIdentity => "wrong_identity",
            Self::Protocol => "protocol",
            Self::Timeout => "timeout",
            Self::Plain => "plain",
        }
    }
}
