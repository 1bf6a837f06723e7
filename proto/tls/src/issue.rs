//! A small certificate authority, for clusters that have no other. Keys are ECDSA P-256.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::net::IpAddr;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};

use crate::certificate::{Holder, SCHEME, server_name};
use crate::files::{FileError, Keys, read_key};

/// The beginning of the common name of every CA made here.
const CA_NAME: &str = "huntlog CA ";

/// The reason why no certificate was made.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// A host cannot be named in a certificate.
    #[error("`{0}` is neither a DNS name nor an IP address; name the host without a port")]
    Host(String),
    /// A host is 0.0.0.0 or `::`.
    #[error("{0} is a listen address; name the host that callers connect to")]
    Wildcard(IpAddr),
    /// The key or the certificate could not be generated.
    #[error("the certificate cannot be made: {0}")]
    Generate(#[from] rcgen::Error),
}

/// A certificate and its private key, in PEM.
#[derive(Clone)]
pub struct Issued {
    /// The certificate.
    pub cert: String,
    /// The private key.
    pub key: String,
}

impl Issued {
    /// Writes `NAME.pem` and `NAME.key` into `dir`. Only the owner can read the key. Each file
    /// is replaced by a rename, so that a node never reads half of it.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn write(&self, dir: &Path, name: &str) -> Result<(), FileError> {
        for (extension, text, mode) in [("key", &self.key, 0o600), ("pem", &self.cert, 0o644)] {
            let path = dir.join(format!("{name}.{extension}"));
            let temporary = path.with_added_extension("new");
            // A file left by an earlier attempt could have another mode.
            let _ = std::fs::remove_file(&temporary);
            let file = OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(mode)
                .open(&temporary);
            file.and_then(|mut file| {
                file.write_all(text.as_bytes())
                    .and_then(|()| file.sync_all())
            })
            .and_then(|()| std::fs::rename(&temporary, &path))
            .map_err(|error| FileError::new(&path, format!("it cannot be written ({error})")))?;
        }
        Ok(())
    }
}

/// Returns a validity period that ends in `days`. It is backdated by an hour, to allow for
/// clocks that are behind.
#[must_use]
pub fn valid_for(days: u16) -> Range<SystemTime> {
    let now = SystemTime::now();
    now - Duration::from_hours(1)..now + Duration::from_hours(24 * u64::from(days))
}

/// A CA with its private key.
#[derive(Debug)]
pub struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// Makes a new CA. Also returns its certificate and key, to be kept.
    ///
    /// # Errors
    /// When the system has no random numbers.
    pub fn generate(validity: Range<SystemTime>) -> Result<(Self, Issued), IssueError> {
        let key = generate_key()?;
        // Each CA has a name of its own, so that two can share a bundle during a rotation.
        let tag = key
            .public_key_raw()
            .last_chunk()
            .expect("a key has four bytes");
        let name = format!("{CA_NAME}{:08x}", u32::from_be_bytes(*tag));
        let mut params = params_of(&name, validity);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let issued = Issued {
            cert: params.self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        };
        Ok((Self(Issuer::new(params, key)), issued))
    }

    /// Reads a CA that [`Self::generate`] has made. It must be the first in `cert`.
    ///
    /// # Errors
    /// When a file cannot be used, or another program has made the CA.
    pub fn read(cert: &Path, key: &Path) -> Result<Self, FileError> {
        let keys = Keys::read(cert, key)?;
        let own = keys.chain.leaf();
        let name = own
            .subject
            .strip_prefix("CN=")
            .filter(|name| name.starts_with(CA_NAME));
        let (Some(name), Ok(key)) = (name, KeyPair::try_from(&read_key(key)?)) else {
            let fault = "this CA was not made by `huntctl cert init`; issue certificates with the tool that made it";
            return Err(FileError::new(cert, fault));
        };
        Ok(Self(Issuer::new(
            params_of(name, own.not_before..own.not_after),
            key,
        )))
    }

    /// Issues a certificate to `holder`. Only a node's certificate is valid for a server, under
    /// the names in `hosts`.
    ///
    /// # Errors
    /// When a name cannot be put into a certificate.
    pub fn issue(
        &self,
        holder: &Holder,
        hosts: &[impl AsRef<str>],
        validity: Range<SystemTime>,
    ) -> Result<Issued, IssueError> {
        let mut params = params_of(&holder.to_string(), validity);
        for host in hosts.iter().map(AsRef::as_ref) {
            let name = server_name(host).ok_or_else(|| IssueError::Host(host.to_owned()))?;
            params.subject_alt_names.push(match name.to_str().parse() {
                Ok(ip) if IpAddr::is_unspecified(&ip) => return Err(IssueError::Wildcard(ip)),
                Ok(ip) => SanType::IpAddress(ip),
                Err(_) => SanType::DnsName(host.try_into()?),
            });
        }
        let uri = format!("{SCHEME}{holder}").try_into()?;
        params.subject_alt_names.push(SanType::URI(uri));
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if matches!(holder, Holder::Node(_)) {
            params
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = generate_key()?;
        Ok(Issued {
            cert: params.signed_by(&key, &self.0)?.pem(),
            key: key.serialize_pem(),
        })
    }
}

/// Makes a P-256 key. rcgen's default, P-384, makes a handshake several times as expensive.
fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn params_of(common_name: &str, validity: Range<SystemTime>) -> CertificateParams {
    let mut params = CertificateParams::default();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params.not_before = validity.start.into();
    params.not_after = validity.end.into();
    params
}
