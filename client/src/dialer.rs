//! Connections to the nodes over transports other than plain TCP.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint, Error};

use crate::credentials::Tls;

/// The bidirectional byte stream of a connection.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> ByteStream for T {}

/// A connection that is being made.
pub type Dialing = Pin<Box<dyn Future<Output = io::Result<Box<dyn ByteStream>>> + Send>>;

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

    /// Returns a dialer that adds TLS to the connections of `inner`, or to TCP. The timeout
    /// does not cover the handshake.
    pub(crate) fn secured(inner: Option<Self>, tls: Tls, connect_timeout: Duration) -> Self {
        Self::new(move |uri| {
            let (inner, tls) = (inner.clone(), tls.clone());
            Box::pin(async move {
                let address = uri.authority().expect("addresses are checked").clone();
                let dialing = async {
                    if let Some(inner) = inner {
                        return (inner.0)(uri).await;
                    }
                    let stream = TcpStream::connect(address.as_str()).await?;
                    stream.set_nodelay(true)?;
                    Ok(Box::new(stream) as Box<dyn ByteStream>)
                };
                let stream = tokio::time::timeout(connect_timeout, dialing).await??;
                let connector = tls.current_connector().await?;
                let (stream, _) = connector.connect(address.host(), stream).await?;
                Ok(Box::new(stream) as Box<dyn ByteStream>)
            })
        })
    }

    fn connector(
        self,
    ) -> impl tower::Service<
        Uri,
        Response = TokioIo<Box<dyn ByteStream>>,
        Error = io::Error,
        Future = impl Future<Output = io::Result<TokioIo<Box<dyn ByteStream>>>> + Send,
    > + Send
    + 'static {
        tower::service_fn(move |uri: Uri| {
            let dialed = (self.0)(uri);
            async { dialed.await.map(TokioIo::new) }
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
    pub(crate) dialer: Option<Dialer>,
}

impl NodeEndpoint {
    /// Returns a channel that connects, and reconnects, on use.
    pub(crate) fn connect_lazy(self) -> Channel {
        match self.dialer {
            None => self.endpoint.connect_lazy(),
            Some(dialer) => self
                .endpoint
                .connect_with_connector_lazy(dialer.connector()),
        }
    }

    /// Connects, and returns the channel.
    pub(crate) async fn connect(self) -> Result<Channel, Error> {
        match self.dialer {
            None => self.endpoint.connect().await,
            Some(dialer) => {
                self.endpoint
                    .connect_with_connector(dialer.connector())
                    .await
            }
        }
    }
}
