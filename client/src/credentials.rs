//! A client's credentials, and the CAs that it trusts to certify nodes.

use std::fmt;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use huntlog_tls::{Authorities, Connector, FileError, Keys};
use tokio::sync::Mutex;
use tonic::metadata::AsciiMetadataValue;

use crate::error::ConfigError;

/// The PEM files for TLS. They are read again for new connections, at most once a second, so a
/// renewed certificate needs no restart. While the files are unusable, their last valid content is
/// used.
#[derive(Debug, Clone)]
pub struct Tls(Arc<Files>);

#[derive(Debug)]
struct Files {
    ca: PathBuf,
    own: Option<(PathBuf, PathBuf)>,
    /// The last valid content, and the time of the last attempt to read the files.
    last_sound: Mutex<(Connector, Instant)>,
}

fn read_connector(ca: &Path, own: Option<&(PathBuf, PathBuf)>) -> Result<Connector, FileError> {
    let keys = own.map(|(cert, key)| Keys::read(cert, key)).transpose()?;
    Ok(Connector::new(Authorities::read(ca)?, keys))
}

impl Tls {
    /// Trusts the nodes that a CA in the file `ca` has certified. `own` names the files of the
    /// client's certificate and of its key; without them the client needs a [`Token`].
    ///
    /// # Errors
    /// When a file cannot be used.
    pub fn from_files(
        ca: impl Into<PathBuf>,
        own: Option<(PathBuf, PathBuf)>,
    ) -> Result<Self, ConfigError> {
        let ca: PathBuf = ca.into();
        // An error names its path, so it would show a private key that was given as one.
        let is_pem = |path: &Path| path.to_string_lossy().contains("-----BEGIN");
        if is_pem(&ca) || own.iter().any(|(cert, key)| is_pem(cert) || is_pem(key)) {
            let fault = "the path of a file is needed, not its content";
            return Err(FileError::new(Path::new("(PEM text)"), fault).into());
        }
        let last_sound = Mutex::new((read_connector(&ca, own.as_ref())?, Instant::now()));
        Ok(Self(Arc::new(Files {
            ca,
            own,
            last_sound,
        })))
    }

    pub(crate) async fn current_connector(self) -> io::Result<Connector> {
        let (connector, read_at) = &mut *self.0.last_sound.lock().await;
        if read_at.elapsed().as_secs() > 0 {
            *read_at = Instant::now();
            let files = Arc::clone(&self.0);
            let read = move || read_connector(&files.ca, files.own.as_ref());
            match tokio::task::spawn_blocking(read).await? {
                Ok(read) => *connector = read,
                Err(error) => tracing::warn!(%error, "the previous certificates stay in use"),
            }
        }
        Ok(connector.clone())
    }
}

/// A token, as `huntctl token new` prints it. It is sent only over TLS or to loopback.
#[derive(Clone)]
pub struct Token(pub(crate) AsciiMetadataValue);

impl Token {
    /// Takes a token. White space around it is ignored.
    ///
    /// # Errors
    /// When the text is not one word of ASCII.
    pub fn new(text: &str) -> Result<Self, ConfigError> {
        let text = text.trim();
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(ConfigError::InvalidToken);
        }
        let mut header: AsciiMetadataValue = format!("Bearer {text}").parse().expect("ASCII");
        header.set_sensitive(true);
        Ok(Self(header))
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").finish_non_exhaustive()
    }
}

/// Whether the `host:port` is on this machine.
pub(crate) fn is_loopback(address: &str) -> bool {
    let (host, _) = address.rsplit_once(':').unwrap_or_default();
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}
