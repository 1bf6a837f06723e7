//! PEM files of certificates and keys.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::certificate::Chain;

/// Maximum size of a file. A system's bundle of all public CAs takes a quarter of it.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A file that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {fault}", path.display())]
pub struct FileError {
    /// The file.
    pub path: PathBuf,
    /// The reason, and the next step.
    pub fault: String,
}

impl FileError {
    /// Describes a `fault` of the file at `path`.
    pub fn new(path: &Path, fault: impl Into<String>) -> Self {
        Self {
            path: path.to_owned(),
            fault: fault.into(),
        }
    }
}

#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but aws-lc is a large C build"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        // P-384 is omitted: rustls chooses it whenever both ends support it, and it costs more
        // than all the rest of a handshake. Every client supports P-256 (RFC 8446, section
        // 9.1).
        kx_groups: vec![kx_group::X25519, kx_group::SECP256R1],
        ..rustls::crypto::ring::default_provider()
    })
}

fn read_file(path: &Path) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    let fault = match read {
        Ok(count) if (count as u64) < FILE_BYTES_MAX => return Ok(bytes),
        Ok(_) => "it is too large for certificates or a key; check the path".to_owned(),
        Err(error) => format!("it cannot be read ({error}); check the path and its permissions"),
    };
    Err(FileError::new(path, fault))
}

pub(crate) fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    // The parser's error is left out, since it can quote the key.
    PrivateKeyDer::from_pem_slice(&read_file(path)?).map_err(|_| {
        let fault = "it holds no whole private key; name a PEM file with an unencrypted key";
        FileError::new(path, fault)
    })
}

impl Chain {
    /// Reads all certificates of a PEM file.
    ///
    /// # Errors
    /// When the file cannot be read, holds no certificate, or holds a damaged one.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        let bytes = read_file(path)?;
        let encoded: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
        let fault = match encoded.as_deref() {
            Ok([]) => "it holds no certificate; name a PEM file that has BEGIN CERTIFICATE in it",
            _ => "a certificate in it is cut off or damaged; copy the whole file again",
        };
        let chain = encoded.ok().and_then(|encoded| Self::parse(&encoded));
        chain.ok_or_else(|| FileError::new(path, fault))
    }
}

/// A certificate with its private key.
#[derive(Debug, Clone)]
pub struct Keys {
    /// The file of the certificate.
    pub path: PathBuf,
    /// The certificate and its intermediates.
    pub chain: Chain,
    pub(crate) signer: Arc<SingleCertAndKey>,
}

impl Keys {
    /// Reads a certificate and its key.
    ///
    /// # Errors
    /// When a file cannot be used, or the key belongs to another certificate.
    pub fn read(cert: &Path, key: &Path) -> Result<Self, FileError> {
        let chain = Chain::read(cert)?;
        let certified = CertifiedKey::from_der(chain.encoded(), read_key(key)?, &provider());
        let certified = certified.map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => FileError::new(key, format!(
                "this key does not fit the certificate {}; name the key that was made with it",
                cert.display()
            )),
            rustls::Error::InvalidCertificate(why) => FileError::new(cert, format!(
                "it cannot be used ({why}); issue an X.509 v3 certificate, as `huntctl cert issue` does"
            )),
            _ => FileError::new(key, "this kind of key is not supported; use ECDSA P-256 or P-384, Ed25519, or RSA of 2,048 to 4,096 bits"),
        })?;
        Ok(Self {
            path: cert.to_owned(),
            chain,
            signer: Arc::new(certified.into()),
        })
    }
}
