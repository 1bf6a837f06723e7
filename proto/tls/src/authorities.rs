//! The trusted certificate authorities, and verification under them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::UnixTime;
use rustls::server::{ClientCertVerifierBuilder, ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, RootCertStore};

use crate::certificate::{Certificate, Chain, SELF_SIGNED, explain_content, in_utc};
use crate::files::{FileError, provider};

/// The end of a connection at which a certificate is presented.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// The end that dials.
    Client,
    /// The end that listens.
    Server,
}

/// The CAs of one file.
#[derive(Debug, Clone)]
pub struct Authorities {
    /// The file.
    pub path: PathBuf,
    /// The certificates of the CAs that had not expired when the file was read.
    pub bundle: Chain,
    pub(crate) roots: Arc<RootCertStore>,
    /// The others, which only explain why their certificates are refused.
    expired: Vec<Certificate>,
}

impl Authorities {
    /// Reads a bundle of CAs. Expired ones are left out, because rustls would trust them.
    ///
    /// # Errors
    /// When the file cannot be used, or holds no valid CA.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        let refuse = |fault: String| FileError::new(path, fault);
        let all = Chain::read(path)?;
        // Refuse leaf certificates: if one were trusted as a CA, its holder could issue any
        // certificate.
        let mut leaves = all.certificates().iter();
        if let Some(leaf) = leaves.find(|it| !it.is_ca) {
            return Err(refuse(format!(
                "the certificate of {} in it is not a CA's; name the certificate of its issuer, {}",
                leaf.subject, leaf.issuer
            )));
        }
        let (expired, valid): (Vec<_>, Vec<_>) = all
            .0
            .iter()
            .cloned()
            .partition(|ca| ca.not_after < SystemTime::now());
        let valid: Vec<_> = valid.iter().map(Certificate::der).collect();
        let bundle = Chain::parse(&valid).ok_or_else(|| {
            let end = in_utc(all.not_after());
            refuse(format!(
                "the CA expired on {end}; make a new one with `huntctl cert init`"
            ))
        })?;
        let mut roots = RootCertStore::empty();
        for ca in valid {
            roots.add(ca).map_err(|error| {
                refuse(format!(
                    "a certificate in it cannot be used ({error}); remove it"
                ))
            })?;
        }
        Ok(Self {
            path: path.to_owned(),
            bundle,
            roots: Arc::new(roots),
            expired,
        })
    }

    pub(crate) fn client_verifier(&self) -> ClientCertVerifierBuilder {
        WebPkiClientVerifier::builder_with_provider(self.roots.clone(), provider())
    }

    /// Verifies that `chain` is valid now, for use at `side`. Host names are not checked.
    ///
    /// # Errors
    /// The fault of the chain and its remedy, phrased to follow the words "the certificate".
    pub fn verify_chain(&self, chain: &Chain, side: Side) -> Result<(), String> {
        let encoded = chain.encoded();
        let (leaf, intermediates) = (&encoded[0], &encoded[1..]);
        let now = UnixTime::since_unix_epoch(UNIX_EPOCH.elapsed().unwrap_or_default());
        let verified = match side {
            Side::Client => {
                let verifier = self.client_verifier().build().expect("there is a CA");
                verifier
                    .verify_client_cert(leaf, intermediates, now)
                    .map(drop)
            }
            Side::Server => ParsedCertificate::try_from(leaf).and_then(|leaf| {
                let algorithms = provider().signature_verification_algorithms.all;
                verify_server_cert_signed_by_trust_anchor(
                    &leaf,
                    &self.roots,
                    intermediates,
                    now,
                    algorithms,
                )
            }),
        };
        self.check_expiry(chain)?;
        verified.map_err(|error| self.explain_fault(&error, Some(chain)))
    }

    /// Checks that the CA of `chain` has not expired since the file was read. rustls omits this
    /// check.
    ///
    /// # Errors
    /// As for [`Self::verify_chain`].
    pub fn check_expiry(&self, chain: &Chain) -> Result<(), String> {
        match self.issuer_of(chain).map(|ca| ca.not_after) {
            Some(end) if end < SystemTime::now() => Err(format!(
                "is of a CA that expired on {}; make a new one with `huntctl cert init`",
                in_utc(end)
            )),
            _ => Ok(()),
        }
    }

    /// Returns the CA with this subject, expired or not. Of several, it is the one that lasts longest.
    #[must_use]
    pub fn find(&self, subject: &str) -> Option<&Certificate> {
        let all = self.bundle.certificates().iter().chain(&self.expired);
        all.filter(|ca| ca.subject == subject)
            .max_by_key(|ca| ca.not_after)
    }

    /// Returns the CA of `chain`, as [`Self::find`] does.
    #[must_use]
    pub fn issuer_of(&self, chain: &Chain) -> Option<&Certificate> {
        let issuers = chain
            .certificates()
            .iter()
            .filter_map(|it| self.find(&it.issuer));
        issuers.max_by_key(|ca| ca.not_after)
    }

    /// Returns the certificate that expires first on the path from the leaf of `chain` to one of these
    /// CAs. A handshake needs no other, such as a cross-signed copy of the root.
    #[must_use]
    pub fn first_to_expire<'a>(&self, chain: &'a Chain) -> &'a Certificate {
        let trusted = |subject: &str| {
            let mut valid = self.bundle.certificates().iter();
            valid.find(|ca| ca.subject == subject)
        };
        let issuer = |issued: &&Certificate| {
            // A trusted intermediate still counts, since other parties may trust only its root.
            let is_last = trusted(&issued.subject).is_some()
                || trusted(&issued.issuer).is_some_and(|ca| ca.subject == ca.issuer);
            let issuers = chain
                .certificates()
                .iter()
                .filter(|ca| ca.subject == issued.issuer);
            issuers.max_by_key(|ca| ca.not_after).filter(|_| !is_last)
        };
        let path = std::iter::successors(Some(chain.leaf()), issuer);
        // Cross-signed certificates can form a cycle.
        let path = path.take(chain.certificates().len());
        path.min_by_key(|certificate| certificate.not_after)
            .unwrap_or(chain.leaf())
    }

    /// Explains the error of a handshake that this end has accepted, for its logs.
    #[must_use]
    pub fn explain_refusal(&self, error: &io::Error) -> String {
        match error.get_ref().and_then(|error| error.downcast_ref()) {
            Some(fault @ rustls::Error::InvalidCertificate(_)) => {
                format!(
                    "the caller's certificate {}",
                    self.explain_fault(fault, None)
                )
            }
            _ => error.to_string(),
        }
    }

    /// Explains why a certificate does not verify, phrased to follow the words "the certificate".
    /// A failed handshake does not hand out the `chain`.
    pub(crate) fn explain_fault(&self, error: &rustls::Error, chain: Option<&Chain>) -> String {
        let rustls::Error::InvalidCertificate(error) = error else {
            return format!("cannot be verified ({error})");
        };
        let date = |time: &UnixTime| in_utc(UNIX_EPOCH + Duration::from_secs(time.as_secs()));
        let issue = "issue a new one with `huntctl cert issue`";
        match error {
            CertificateError::ExpiredContext { not_after, .. } => {
                format!("expired on {}; {issue}", date(not_after))
            }
            CertificateError::NotValidYetContext { not_before, .. } => {
                format!("is not valid before {}; check the clocks", date(not_before))
            }
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                let top = chain.and_then(|chain| chain.certificates().last());
                if chain.is_some_and(|it| {
                    it.leaf().subject == it.leaf().issuer && self.issuer_of(it).is_none()
                }) {
                    return SELF_SIGNED.to_owned();
                }
                format!(
                    "was not issued by a CA in {}; name the right CA, add its certificate to that file, or append the intermediate CA to the certificate{}",
                    self.path.display(),
                    top.map(|top| format!(" (its issuer is {})", top.issuer))
                        .unwrap_or_default()
                )
            }
            CertificateError::NotValidForNameContext {
                expected,
                presented,
            } => {
                // rustls lists names as `DnsName("a")` and `IpAddress(10.0.0.1)`.
                let hosts = presented.iter().filter_map(|name| {
                    let host = name
                        .strip_prefix("DnsName")
                        .or(name.strip_prefix("IpAddress"))?;
                    Some(host.trim_matches(['(', '"', ')']))
                });
                format!(
                    "names the hosts [{}], but the connection is to {}; connect to one of them, or {issue}",
                    hosts.collect::<Vec<_>>().join(", "),
                    expected.to_str()
                )
            }
            other => explain_content(other),
        }
    }
}
