//! The facts that huntlog reads from X.509 certificates (RFC 5280).

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::SystemTime;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use x509_cert::Version;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{self, DateTime, Decode as _};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, SubjectAltName};

/// The scheme of the URI that names a certificate's holder.
pub(crate) const SCHEME: &str = "huntlog:";

/// The holder of a certificate. It is written like `node/3` or `client/game-1`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// The node with this id.
    Node(u64),
    /// The identity of this name in the access file.
    Client(String),
}

impl FromStr for Holder {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let holder = match text.split_once('/') {
            Some(("node", id)) => id.parse().ok().filter(|id| *id > 0).map(Self::Node),
            Some(("client", name)) if !name.is_empty() => Some(Self::Client(name.to_owned())),
            _ => None,
        };
        // Accept only the canonical spelling, so that `node/+03` cannot evade a CA's policy.
        let holder = holder.filter(|holder| holder.to_string() == text);
        holder.ok_or("write node/ID or client/NAME")
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "node/{id}"),
            Self::Client(name) => write!(f, "client/{name}"),
        }
    }
}

/// A parsed certificate. Parsing does not verify it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Certificate {
    /// The holder that the `huntlog:` URI names. Without such a URI, the holder is a client,
    /// named by the first DNS name, the common name or the SPIFFE ID. `None` if there is no name,
    /// or if the URI is malformed or one of several.
    pub holder: Option<Holder>,
    /// The only `spiffe://` URI of a certificate that has no `huntlog:` URI.
    pub spiffe_id: Option<String>,
    /// The DNS names and IP addresses at which the holder can serve.
    pub hosts: Vec<String>,
    /// The distinguished name of the subject (RFC 4514).
    pub subject: String,
    /// The distinguished name of the issuer.
    pub issuer: String,
    /// Whether this is the certificate of a CA.
    pub is_ca: bool,
    /// The start of the validity.
    pub not_before: SystemTime,
    /// The end of the validity.
    pub not_after: SystemTime,
    der: Vec<u8>,
}

impl Certificate {
    fn parse(der: &[u8]) -> der::Result<Self> {
        let parsed = x509_cert::Certificate::from_der(der)?.tbs_certificate;
        let names = parsed.get::<SubjectAltName>()?.unwrap_or_default().1.0;
        let (mut uris, mut hosts, mut ips) = (Vec::new(), Vec::new(), Vec::new());
        let mut spiffe_ids = Vec::new();
        for name in &names {
            match name {
                GeneralName::UniformResourceIdentifier(uri) => {
                    uris.extend(uri.as_str().strip_prefix(SCHEME));
                    spiffe_ids.extend(Some(uri.as_str()).filter(|it| it.starts_with("spiffe://")));
                }
                GeneralName::DnsName(host) => hosts.push(host.to_string()),
                GeneralName::IpAddress(ip) => ips.extend(ip_of(ip.as_bytes())),
                _ => {}
            }
        }
        let mut attributes = parsed.subject.0.iter().flat_map(|part| part.0.iter());
        let common_name = attributes
            .find(|attribute| attribute.oid == COMMON_NAME)
            .and_then(|name| String::from_utf8(name.value.value().to_vec()).ok());
        let spiffe_id = match (&uris[..], &spiffe_ids[..]) {
            ([], [id]) => Some((*id).to_owned()),
            _ => None,
        };
        let holder = match uris[..] {
            [] => hosts
                .first()
                .cloned()
                .or(common_name)
                .or(spiffe_id.clone())
                .map(Holder::Client),
            [uri] => uri.parse().ok(),
            _ => None,
        };
        // X.509 version 1 has no extension that marks a CA, so a self-issued certificate counts
        // as one.
        let is_old_root = parsed.version == Version::V1 && parsed.subject == parsed.issuer;
        hosts.extend(ips.iter().map(IpAddr::to_string));
        Ok(Self {
            holder,
            spiffe_id,
            hosts,
            subject: parsed.subject.to_string(),
            issuer: parsed.issuer.to_string(),
            is_ca: parsed
                .get::<BasicConstraints>()?
                .map_or(is_old_root, |(_, it)| it.ca),
            not_before: parsed.validity.not_before.to_system_time(),
            not_after: parsed.validity.not_after.to_system_time(),
            der: der.to_vec(),
        })
    }

    /// Returns the encoded certificate.
    #[must_use]
    pub fn der(&self) -> CertificateDer<'static> {
        self.der.clone().into()
    }

    /// Whether less validity is left than both `seconds` and this `share` of the lifetime.
    #[must_use]
    pub fn ends_within(&self, seconds: f64, share: f64) -> bool {
        let since = |time| {
            self.not_after
                .duration_since(time)
                .unwrap_or_default()
                .as_secs_f64()
        };
        since(SystemTime::now()) <= seconds.min(since(self.not_before) * share)
    }

    /// Returns the holder for a message.
    #[must_use]
    pub fn holder_in_words(&self) -> String {
        let holder = self.holder.as_ref();
        holder.map_or("nobody".to_owned(), Holder::to_string)
    }

    /// Whether a client that dials `host` accepts this certificate's names.
    #[must_use]
    pub fn covers_host(&self, host: &str) -> bool {
        match (ParsedCertificate::try_from(&self.der()), server_name(host)) {
            (Ok(parsed), Some(name)) => rustls::client::verify_server_name(&parsed, &name).is_ok(),
            _ => false,
        }
    }
}

/// One or more certificates: a leaf with its intermediates, or a bundle of CAs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Chain(pub(crate) Vec<Certificate>);

impl Chain {
    /// Parses certificates. Returns `None` if there is none, or if one is malformed.
    #[must_use]
    pub fn parse(encoded: &[CertificateDer<'_>]) -> Option<Self> {
        let parsed = encoded.iter().map(|der| Certificate::parse(der).ok());
        let parsed: Vec<_> = parsed.collect::<Option<_>>()?;
        (!parsed.is_empty()).then_some(Self(parsed))
    }

    /// Returns the first certificate.
    #[must_use]
    pub fn leaf(&self) -> &Certificate {
        &self.0[0]
    }

    /// Returns all certificates, the leaf first.
    #[must_use]
    pub fn certificates(&self) -> &[Certificate] {
        &self.0
    }

    /// Returns the earliest expiry time among the certificates.
    #[must_use]
    pub fn not_after(&self) -> SystemTime {
        self.first_to_expire().not_after
    }

    /// Returns the certificate that expires first.
    #[must_use]
    pub fn first_to_expire(&self) -> &Certificate {
        let first = self.0.iter().min_by_key(|it| it.not_after);
        first.unwrap_or(self.leaf())
    }

    /// Puts the leaf first, as TLS wants it. Many tools write a chain from its root.
    pub(crate) fn put_leaf_first(&mut self) {
        if self.leaf().is_ca && self.0.last().is_some_and(|last| !last.is_ca) {
            self.0.reverse();
        }
        let leaf = self.0.iter().position(|it| !it.is_ca).unwrap_or(0);
        self.0[..=leaf].rotate_right(1);
    }

    pub(crate) fn encoded(&self) -> Vec<CertificateDer<'static>> {
        self.0.iter().map(Certificate::der).collect()
    }
}

fn ip_of(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

/// Parses a DNS name or an IP address, which can be in brackets.
pub(crate) fn server_name(host: &str) -> Option<ServerName<'static>> {
    host.trim_matches(['[', ']']).to_owned().try_into().ok()
}

/// Formats a time as RFC 3339, to the second.
#[must_use]
pub fn in_utc(time: SystemTime) -> String {
    DateTime::from_system_time(time).map_or_else(|_| format!("{time:?}"), |time| time.to_string())
}

pub(crate) const SELF_SIGNED: &str =
    "is self-signed, or is a CA's own; have a CA issue one, as `huntctl cert init` does";

/// Explains a fault of a certificate itself, phrased to follow the words "the certificate".
pub(crate) fn explain_content(error: &CertificateError) -> String {
    let issue = "issue a new one with `huntctl cert issue`";
    let cause = match error {
        CertificateError::Other(other) => other.0.downcast_ref(),
        _ => None,
    };
    match (error, cause) {
        (CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }, _) => {
            "is signed with an algorithm that is not supported, such as SHA-1, ECDSA with SHA-512, P-521 or an RSA-PSS key; \
             use a CA whose key is ECDSA P-256 or P-384, Ed25519, or RSA, and sign with SHA-256 or SHA-384"
                .to_owned()
        }
        (CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. }, _) => {
            format!("cannot be used here: its extended key usage lacks serverAuth or clientAuth; {issue}")
        }
        (_, Some(webpki::Error::UnsupportedCertVersion)) => {
            format!("is of X.509 version 1, which has no extensions; sign it with some (openssl -extfile), or {issue}")
        }
        (_, Some(webpki::Error::CaUsedAsEndEntity)) => SELF_SIGNED.to_owned(),
        (_, Some(webpki::Error::EndEntityUsedAsCa)) => {
            "was issued by a certificate that is not marked as a CA (basicConstraints); issue that one again".to_owned()
        }
        (_, Some(cause)) => format!("breaks a rule of X.509 ({cause}); {issue}"),
        (other, None) => format!("cannot be used here ({other}); {issue}"),
    }
}
