//! Certificates and TLS handshakes, for nodes and their clients.
//!
//! rustls does the cryptography. This crate reads the files, finds out to whom a certificate
//! belongs, and explains each failure with its file and its remedy.
//!
//! Sessions are never resumed: a resumed session is not verified again, so it would outlive
//! the withdrawal of its certificate.

#![warn(missing_docs)]

mod accept;
mod authorities;
mod certificate;
mod connect;
mod files;
#[cfg(any(test, feature = "issue"))]
pub mod issue;
#[cfg(test)]
mod tests;

pub use accept::{ClientCertificates, Refused, acceptor};
pub use authorities::{Authorities, Side};
pub use certificate::{Certificate, Chain, Holder, in_utc};
pub use connect::{Connector, TlsRefused};
pub use files::{FileError, Keys};
pub use rustls;
pub use tokio_rustls::{self, TlsAcceptor};
