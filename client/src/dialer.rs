//! Connections to the nodes over transports other than plain TCP.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use huntlog_proto::keepalive::{Activity, Keepalive};
use huntlog_proto::resolver;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint, Error};
use tower::ServiceExt as _;

use crate::credentials::Tls;
use crate::limits;

/// The bidirectional byte stream of a connection.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> ByteStream for T {}

/// A connection that is being made.
pub type Dialing = Pin<Box<dyn Future<Output = io::Result<Box<dyn ByteStream>>> + Send>>;

type Connection = TokioIo<Keepalive<Box<dyn ByteStream>>>;

/// A transport for the connections of a [`Client`](crate::Client) in place of plain TCP: a
/// proxy, a tunnel, or a simulated network.
#[derive(Clone)]
pub struct Dialer(Arc<dyn Fn(Uri) -> Dialing + Send + Sync>);

impl Dialer {
    /// Creates a dialer that connects with `dial`, which is given the node's
    /// `http://host:port`.
    pub fn new(dial: impl Fn(Uri) -> Dialing + Send + Sync + 'static) -> Self {
        Self(Arc::new(dial))
    }

    /// Returns a dialer for plain TCP.
    pub(crate) fn tcp(connect_timeout: Duration) -> Self {
        // An error that names DNS has to come before the timeout of the whole attempt.
        let resolve = move |name: Name| async move {
            resolver::resolve(name.as_str(), connect_timeout / 2).await
        };
        let mut tcp = HttpConnector::new_with_resolver(tower::service_fn(resolve));
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(connect_timeout));
        Self::new(move |uri| {
            let connecting = tcp.clone().oneshot(uri);
            Box::pin(async {
                let stream = connecting.await.map_err(io::Error::other)?;
                Ok(Box::new(stream.into_inner()) as Box<dyn ByteStream>)
            })
        })
    }

    /// Returns a dialer that adds TLS to the connections of `inner`. The timeout does not cover
    /// the handshake.
    pub(crate) fn secured(inner: Self, tls: Tls, connect_timeout: Duration) -> Self {
        Self::new(move |uri| {
            let (inner, tls) = (inner.clone(), tls.clone());
            Box::pin(async move {
                let address = uri.authority().expect("addresses are checked").clone();
                let stream = tokio::time::timeout(connect_timeout, (inner.0)(uri)).await??;
                let connector = tls.current_connector().await?;
                let (stream, _) = connector.connect(address.host(), stream).await?;
                Ok(Box::new(stream) as Box<dyn ByteStream>)
            })
        })
    }

    fn connector(
        self,
        activity: Arc<Activity>,
    ) -> impl tower::Service<
        Uri,
        Response = Connection,
        Error = io::Error,
        Future = impl Future<Output = io::Result<Connection>> + Send,
    > + Send
    + 'static {
        activity.send_receipts();
        tower::service_fn(move |uri: Uri| {
            let (dialed, activity) = ((self.0)(uri), Arc::clone(&activity));
            async {
                let stream = Keepalive::new(dialed.await?, limits::CONNECTION_SILENCE, activity);
                Ok(TokioIo::new(stream))
            }
        })
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialer").finish_non_exhaustive()
    }
}

/// The endpoint of one node, and the dialer that reaches it.
#[derive(Debug, Clone)]
pub(crate) struct NodeEndpoint {
    pub(crate) endpoint: Endpoint,
    pub(crate) dialer: Dialer,
}

impl NodeEndpoint {
    /// Returns a channel that connects, and reconnects, on use.
    pub(crate) fn connect_lazy(self, activity: Arc<Activity>) -> Channel {
        let connector = self.dialer.connector(activity);
        self.endpoint.connect_with_connector_lazy(connector)
    }

    /// Connects, and returns the channel.
    pub(crate) async fn connect(self) -> Result<Channel, Error> {
        let connector = self.dialer.connector(Arc::default());
        self.endpoint.connect_with_connector(connector).await
    }
}
