//! PEM files of certificates and keys.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use huntlog_util::input;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::certificate::{Chain, explain_content};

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

/// Reads a PEM file, without what editors and `cat` add to one: byte order marks, indentation,
/// other line endings, and an END line that runs into the next BEGIN line.
fn read_pem(path: &Path) -> Result<String, FileError> {
    let bytes = input::read_file(path, FILE_BYTES_MAX).map_err(|error| {
        // The user of a service or a container may not know the working directory.
        let tried = std::path::absolute(path);
        FileError::new(
            tried.as_deref().unwrap_or(path),
            format!("it cannot be read ({error})"),
        )
    })?;
    // Comments between the certificates can be in any encoding.
    let text = String::from_utf8_lossy(&bytes).replace('\u{feff}', "");
    let text = text
        .replace("\r\n", "\n")
        .replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(Vec::from_iter(text.split(['\n', '\r']).map(str::trim)).join("\n"))
}

pub(crate) fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    let pem = read_pem(path)?;
    // A key of the traditional format says so in a header, and would be decoded as if it were plain.
    if pem.contains("Proc-Type: 4,ENCRYPTED") || pem.contains("BEGIN ENCRYPTED") {
        let fault = "the key is encrypted; make an unencrypted copy with `openssl pkey`";
        return Err(FileError::new(path, fault));
    }
    // The parser's error is left out, since it can quote the key.
    PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| {
        let fault = "it holds no whole private key; name a PEM file with an unencrypted key";
        FileError::new(path, fault)
    })
}

/// Whether `line` begins a certificate that the PEM parser would pass over, and is no comment.
fn is_skipped_certificate(line: &str) -> bool {
    let begins = line.split_once("-BEGIN ").map_or("", |(_, label)| label);
    ["CERTIFICATE-", "PKCS7-"]
        .iter()
        .any(|it| begins.contains(it))
        && line != "-----BEGIN CERTIFICATE-----"
        && !line.starts_with('#')
}

impl Chain {
    /// Reads all certificates of a PEM file.
    ///
    /// # Errors
    /// When the file cannot be read, holds no certificate, or holds a damaged one.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        let pem = read_pem(path)?;
        if let Some((number, _)) = (1..)
            .zip(pem.lines())
            .find(|(_, it)| is_skipped_certificate(it))
        {
            return Err(FileError::new(
                path,
                format!(
                    "line {number} begins a certificate in a form that is not read; it has to be exactly -----BEGIN CERTIFICATE-----, as `openssl x509` writes it"
                ),
            ));
        }
        let encoded: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
        let fault = match encoded.as_deref() {
            Ok([]) => {
                "it holds no certificate; name a PEM file with BEGIN CERTIFICATE in it, and convert DER or PKCS #12 first"
            }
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
        let mut chain = Chain::read(cert)?;
        chain.put_leaf_first();
        let certified = CertifiedKey::from_der(chain.encoded(), read_key(key)?, &provider());
        let certified = certified.map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => FileError::new(key, format!(
                "this key does not fit the certificate {}; name the key that was made with it",
                cert.display()
            )),
            rustls::Error::InvalidCertificate(why) => FileError::new(cert, format!("the certificate {}", explain_content(&why))),
            _ => FileError::new(key, "this kind of key is not supported; use ECDSA P-256 or P-384, Ed25519, or RSA of 2,048 to 4,096 bits"),
        })?;
        Ok(Self {
            path: cert.to_owned(),
            chain,
            signer: Arc::new(certified.into()),
        })
    }
}
