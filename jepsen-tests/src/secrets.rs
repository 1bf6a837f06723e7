//! The CA of a test cluster, and the files that its nodes and clients get from it.
//!
//! Everything here panics if a file in the cluster's own directory cannot be written.

use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use huntlog_client::Tls;
use huntlog_tls::issue::{Authority, valid_for};
use huntlog_tls::tokio_rustls::client::TlsStream;
use huntlog_tls::{Authorities, Connector, Holder, Keys};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint, Error, Uri};

use crate::config::NodeSpec;

/// The identity of the harness itself, with every right.
const ROOT: &str = "[[identity]]\nname = 'root'\nlifecycle = true\nanswers = true\n\
    roles = ['producer', 'reader', 'operator', 'admin']\n";

/// A CA in a directory, which has `ca.pem`, and `NAME.pem` with `NAME.key` for each client.
#[derive(Debug, Clone)]
pub struct Secrets {
    dir: PathBuf,
    authority: Arc<Authority>,
}

impl Secrets {
    /// Makes a CA in `dir`, and the certificate of the client `root`.
    pub fn generate(dir: &Path) -> Self {
        fs::create_dir_all(dir).expect("a directory");
        let (authority, issued) = Authority::generate(valid_for(365)).expect("a CA");
        issued.write(dir, "ca").expect("written");
        let secrets = Self {
            dir: dir.to_owned(),
            authority: Arc::new(authority),
        };
        secrets.issue("root", "client/root", valid_for(90));
        secrets
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Writes `NAME.pem` and `NAME.key` for a caller. `holder` is `client/NAME` or `node/ID`.
    pub fn issue(&self, name: &str, holder: &str, validity: Range<SystemTime>) {
        let issued = self
            .authority
            .issue(&holder.parse().expect("a holder"), &[""; 0], validity);
        issued
            .expect("issued")
            .write(&self.dir, name)
            .expect("written");
    }

    /// Writes `node.pem` and `node.key` into the node's directory.
    pub fn certify_node(&self, spec: &NodeSpec, validity: Range<SystemTime>) {
        let issued = self
            .authority
            .issue(&Holder::Node(spec.id), &[&spec.ip], validity);
        issued
            .expect("issued")
            .write(&spec.dir, "node")
            .expect("written");
    }

    fn own_files(&self, name: &str) -> (PathBuf, PathBuf) {
        (
            self.file(&format!("{name}.pem")),
            self.file(&format!("{name}.key")),
        )
    }

    /// Returns the client library's TLS settings, with the client certificate `name` if given.
    pub fn tls(&self, name: Option<&str>) -> Tls {
        let own = name.map(|name| self.own_files(name));
        Tls::from_files(self.file("ca.pem"), own).expect("sound files")
    }

    /// Returns huntctl's flags for the certificate `name`.
    pub fn flags(&self, name: &str) -> [String; 3] {
        let (cert, key) = self.own_files(name);
        let files = [("ca", self.file("ca.pem")), ("cert", cert), ("key", key)];
        files.map(|(flag, file)| format!("--tls-{flag}={}", file.display()))
    }

    /// Returns a connector that presents the client certificate `name`, if given.
    pub fn connector(&self, name: Option<&str>) -> Connector {
        let own = name.map(|name| self.own_files(name));
        let keys = own.map(|(cert, key)| Keys::read(&cert, &key).expect("sound files"));
        Connector::new(Authorities::read(&self.file("ca.pem")).expect("a CA"), keys)
    }
}

/// Replaces the node's `access.toml` by one with `root` and these `identities`.
pub fn write_access(spec: &NodeSpec, identities: &str) {
    let new = spec.dir.join("access.new");
    fs::write(&new, format!("{ROOT}{identities}")).expect("written");
    fs::rename(new, spec.dir.join("access.toml")).expect("renamed");
}

/// Makes the connection of a gRPC channel to `uri`.
pub(crate) async fn dial_tls(
    uri: Uri,
    connector: Connector,
) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
    let address = uri.authority().expect("an address");
    let stream = TcpStream::connect(address.as_str()).await?;
    stream.set_nodelay(true)?;
    let (stream, _) = connector.connect(address.host(), stream).await?;
    Ok(TokioIo::new(stream))
}

/// Connects to `address` over TLS.
///
/// # Errors
/// When nobody listens, or the handshake is refused.
pub async fn tls_channel(address: &str, connector: Connector) -> Result<Channel, Error> {
    let dial = tower::service_fn(move |uri| dial_tls(uri, connector.clone()));
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    endpoint
        .connect_timeout(Duration::from_secs(2))
        .connect_with_connector(dial)
        .await
}
