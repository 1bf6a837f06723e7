//! TLS handshakes, of the connections that a node accepts and of those that it makes.

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use http::Uri;
use huntlog_raft::NodeId;
use huntlog_tls::{Chain, Holder, Refused, TlsRefused};
use tokio::time::{Instant, timeout_at};

use super::accept::Connection;
use crate::auth::{Certificates, Handshake, Security};
use crate::platform::{ByteStream, Dial, Port};

fn completed(port: Port, chain: Option<Chain>, certificates: &Arc<Certificates>) -> Handshake {
    let verified = Arc::downgrade(certificates).into();
    Handshake {
        port,
        chain,
        verified,
    }
}

/// Secures an accepted connection, whose `first` bytes have been read, and returns whether the
/// ends have agreed on HTTP/2. After an error, the
/// connection can only be closed. The error is `None` if the caller has gone away, which is no
/// refusal.
pub(super) async fn accept_tls(
    connection: &mut Connection,
    mut first: &[u8],
    port: Port,
    certificates: &Arc<Certificates>,
    deadline: Instant,
) -> Result<bool, Option<(Refused, String)>> {
    let authorities = &certificates.end(port).authorities;
    let accepting = certificates
        .acceptor(port)
        .accept_with(connection.take_stream(), |tls| {
            tls.read_tls(&mut first)
                .expect("a new connection has room for a few bytes");
        });
    let accepted = tokio::select! {
        accepted = timeout_at(deadline, accepting.into_fallible()) => accepted.ok(),
        () = connection.unwanted() => None,
    };
    let late = || {
        Some((
            Refused::Timeout,
            "the client did not finish in time".to_owned(),
        ))
    };
    let stream = accepted.ok_or_else(late)?.map_err(|(error, stream)| {
        connection.set_stream(stream, None);
        Some((Refused::of(&error)?, authorities.explain_refusal(&error)))
    })?;
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    let chain = stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(Chain::parse);
    connection.set_stream(Box::new(stream), Some(completed(port, chain, certificates)));
    if let Some(chain) = connection.auth.chain()
        && let Err(fault) = authorities.check_expiry(chain)
    {
        let holder = chain.leaf().holder_in_words();
        return Err(Some((
            Refused::Expired,
            format!("the certificate of {holder} {fault}"),
        )));
    }
    if port == Port::Peer && connection.auth.node().is_none() {
        let holder = connection
            .auth
            .chain()
            .map(|chain| chain.leaf().holder_in_words());
        let holder = holder.as_deref().unwrap_or("nobody");
        return Err(Some((
            Refused::WrongIdentity,
            format!("the certificate of {holder} is not a node's"),
        )));
    }
    Ok(is_http2)
}

/// Returns the transport to other nodes: `inner`, with TLS unless that is off.
pub(crate) fn secure_dialer(inner: Arc<dyn Dial>, security: Arc<Security>) -> Arc<dyn Dial> {
    Arc::new(SecureDialer { inner, security })
}

#[derive(Clone)]
struct SecureDialer {
    inner: Arc<dyn Dial>,
    security: Arc<Security>,
}

impl Dial for SecureDialer {
    fn dial(
        &self,
        uri: Uri,
        peer: Option<NodeId>,
    ) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        match self.security.policy().certificates {
            Some(certificates) => Box::pin(self.clone().dial_tls(uri, peer, certificates)),
            None => self.inner.dial(uri, peer),
        }
    }
}

impl SecureDialer {
    async fn dial_tls(
        self,
        uri: Uri,
        peer: Option<NodeId>,
        certificates: Arc<Certificates>,
    ) -> io::Result<Box<dyn ByteStream>> {
        let port = peer.map_or(Port::Client, |_| Port::Peer);
        let stream = self.inner.dial(uri.clone(), peer).await?;
        let connecting = certificates
            .end(port)
            .connector
            .connect(uri.host().unwrap_or_default(), stream);
        let refuse = |why: &dyn ToString| {
            let why = why.to_string();
            self.security.warn_of_dial(&uri, &why);
            Err(io::Error::new(io::ErrorKind::InvalidData, why))
        };
        let (stream, chain) = match connecting.await {
            Ok(connected) => connected,
            Err(error) => {
                return match TlsRefused::within(&error) {
                    Some(TlsRefused::NoTls) if self.security.takes_plain() => {
                        self.inner.dial(uri, peer).await
                    }
                    Some(TlsRefused::NoTls) => refuse(
                        &"that node speaks no TLS; give it certificates, or set tls.mode = \"permissive\" here",
                    ),
                    Some(refusal) => refuse(refusal),
                    None => Err(error),
                };
            }
        };
        if let Some(id) = peer.filter(|id| chain.leaf().holder != Some(Holder::Node(id.0))) {
            let holder = chain.leaf().holder_in_words();
            return refuse(&format!(
                "{holder} answers in the place of node {id}; check the address"
            ));
        }
        let connection = Connection::dialled(
            Box::new(stream),
            completed(port, Some(chain), &certificates),
        )
        .await;
        self.security.connections.add(&connection.auth);
        Ok(Box::new(connection))
    }
}
