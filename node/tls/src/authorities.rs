//! The trusted certificate authorities, and verification under them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::UnixTime;
use rustls::server::{ClientCertVerifierBuilder, ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, RootCertStore};

use crate::certificate::{Chain, in_utc};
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
        let valid = all
            .certificates()
            .iter()
            .filter(|ca| ca.not_after >= SystemTime::now());
        let valid: Vec<_> = valid.map(|ca| ca.der()).collect();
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
        verified.map_err(|error| self.explain_fault(&error))?;
        self.check_expiry(chain)
    }

    /// Checks that the CA of `chain` has not expired since the file was read. rustls omits this
    /// check.
    ///
    /// # Errors
    /// As for [`Self::verify_chain`].
    pub fn check_expiry(&self, chain: &Chain) -> Result<(), String> {
        match self.not_after(chain) {
            Some(end) if end < SystemTime::now() => Err(format!(
                "is of a CA that expired on {}; make a new one with `huntctl cert init`",
                in_utc(end)
            )),
            _ => Ok(()),
        }
    }

    /// Returns the time at which the CA of `chain` expires.
    #[must_use]
    pub fn not_after(&self, chain: &Chain) -> Option<SystemTime> {
        let issued = |name: &String| chain.certificates().iter().any(|it| it.issuer == *name);
        let issuers = self
            .bundle
            .certificates()
            .iter()
            .filter(|ca| issued(&ca.subject));
        issuers.map(|ca| ca.not_after).max()
    }

    /// Explains why a certificate does not verify, phrased to follow the words "the certificate".
    pub(crate) fn explain_fault(&self, error: &rustls::Error) -> String {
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
            CertificateError::UnknownIssuer | CertificateError::BadSignature => format!(
                "was not issued by a CA in {}; name the right CA, or add its certificate to that file",
                self.path.display()
            ),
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
                    "names the hosts [{}], and {} was dialled; dial one of them, or {issue}",
                    hosts.collect::<Vec<_>>().join(", "),
                    expected.to_str()
                )
            }
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                "is signed with an algorithm that is not supported, such as ECDSA P-521 or an RSA-PSS key; \
                 use a CA whose key is ECDSA P-256 or P-384, Ed25519, or RSA"
                    .to_owned()
            }
            other => format!("cannot be used here ({other}); {issue}"),
        }
    }
}
