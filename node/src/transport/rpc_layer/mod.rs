//! A layer around the services of the client port. It counts the bytes of large responses that
//! clients have not received, adds details to the transport's refusals, and refuses requests
//! for another cluster.

mod counted_body;
mod errors;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use http::{HeaderMap, HeaderValue, Request, Response};
use huntlog_proto::{CLUSTER_ID_HEADER, RECEIPTS_HEADER};
use pin_project_lite::pin_project;
use tokio::sync::Semaphore;
use tonic::body::Body;
use tower::{Layer, Service};

use super::ConnectionInfo;
use super::large_requests::share_body;
use crate::admission::UnsentBytes;
use crate::errors::{ApiError, Operation};
use crate::partition::Cuts;
use crate::routing::NodeContext;
use crate::telemetry::Method;
use huntlog_raft::{LocalIdentity, Peers};

use counted_body::CountedBody;
use errors::{named_faults, shorten_message};

pub(crate) use counted_body::ResponsePath;
pub(crate) use errors::named_fault;

/// The layer that guards the requests and responses of clients.
#[derive(Clone)]
pub(crate) struct RpcLayer {
    peers: Arc<Peers>,
    unsent: UnsentBytes,
    arriving_bytes: Arc<Semaphore>,
    cuts_of: Arc<CutsOf>,
}

/// [`Partitions::cuts_of`](crate::partition::Partitions::cuts_of) for this node.
type CutsOf = dyn Fn(&str) -> Option<Cuts> + Send + Sync;

impl RpcLayer {
    pub(crate) fn new(context: Arc<NodeContext>) -> Self {
        Self {
            peers: context.peers().clone(),
            unsent: context.budgets().unsent().clone(),
            arriving_bytes: context.budgets().arriving_bytes.clone(),
            cuts_of: Arc::new(move |cluster_id| context.partitions().cuts_of(cluster_id)),
        }
    }
}

impl<S> Layer<S> for RpcLayer {
    type Service = GuardedService<S>;

    fn layer(&self, inner: S) -> GuardedService<S> {
        GuardedService {
            inner,
            layer: self.clone(),
        }
    }
}

/// A service behind an [`RpcLayer`].
#[derive(Clone)]
pub(crate) struct GuardedService<S> {
    inner: S,
    layer: RpcLayer,
}

impl<S> Service<Request<Body>> for GuardedService<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
{
    type Response = Response<CountedBody>;
    type Error = S::Error;
    type Future = GuardedCall<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let method = Method::from_path(request.uri().path());
        if method.takes_large_messages() {
            share_body(&mut request, self.layer.arriving_bytes.clone());
        }
        if request.headers().contains_key(RECEIPTS_HEADER)
            && let Some(connection) = request.extensions().get::<ConnectionInfo>()
        {
            connection.activity.send_receipts();
        }
        let way = ConnectionInfo::usage_in(request.extensions()).map(|connection| ResponsePath {
            connection,
            unsent: self.layer.unsent.clone(),
            appends: method.appends(),
            pages: None,
        });
        let own = self.layer.peers.identity();
        let refused = wrong_cluster(
            &*self.layer.cuts_of,
            &own,
            request.uri().path(),
            request.headers(),
        );
        // With the header, the client would take this node for one of an unrelated cluster.
        let is_named = !matches!(refused, Some(ApiError::Starting));
        GuardedCall {
            // A refused request goes no further.
            inner: match refused {
                Some(_) => None,
                None => Some(self.inner.call(request)),
            },
            refused,
            cluster: HeaderValue::try_from(own.cluster_id)
                .ok()
                .filter(|_| is_named),
            way,
        }
    }
}

/// The services that a node offers before it belongs to a cluster, by the start of their paths.
const SERVED_WITHOUT_CLUSTER: [&str; 3] = [
    "/huntlog.v1.AdminService/",
    "/huntlog.v1.DebugService/",
    "/grpc.",
];

/// Returns the error for a request that names a cluster other than this node's.
fn wrong_cluster(
    cuts_of: &CutsOf,
    own: &LocalIdentity,
    path: &str,
    headers: &HeaderMap,
) -> Option<ApiError> {
    let wanted = headers.get(CLUSTER_ID_HEADER)?.as_bytes();
    if own.cluster_id.is_empty() {
        // By the time that a handler has read the request, this node may serve another cluster,
        // such as a restored one (I25).
        let is_served = SERVED_WITHOUT_CLUSTER.iter().any(|it| path.starts_with(it));
        return (!is_served).then_some(ApiError::Starting);
    }
    if wanted == own.cluster_id.as_bytes() {
        return None;
    }
    let wanted = String::from_utf8_lossy(wanted).into_owned();
    let (node, own) = (own.node_id, own.cluster_id.clone());
    Some(match cuts_of(&wanted) {
        None => ApiError::Starting,
        Some(cuts) if cuts.is_empty() => ApiError::WrongCluster { wanted, node, own },
        Some(cuts) => ApiError::Restored { wanted, own, cuts },
    })
}

pin_project! {
    /// A request in progress.
    pub(crate) struct GuardedCall<F> {
        #[pin]
        inner: Option<F>,
        refused: Option<ApiError>,
        cluster: Option<HeaderValue>,
        way: Option<ResponsePath>,
    }
}

impl<F, E> Future for GuardedCall<F>
where
    F: Future<Output = Result<Response<Body>, E>>,
{
    type Output = Result<Response<CountedBody>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let mut response = match this.inner.as_pin_mut() {
            Some(inner) => named_faults(ready!(inner.poll(cx))?),
            None => {
                let refused = this.refused.take().unwrap_or(ApiError::Dropped);
                refused.into_status(Operation::Write).into_http()
            }
        };
        if let Some(cluster) = this.cluster.take().filter(|id| !id.is_empty()) {
            response.headers_mut().insert(CLUSTER_ID_HEADER, cluster);
        }
        shorten_message(response.headers_mut());
        let mut way = this.way.take();
        if let Some(way) = &mut way {
            way.pages = response.extensions_mut().remove();
        }
        Poll::Ready(Ok(response.map(|inner| CountedBody { inner, way })))
    }
}

#[cfg(test)]
mod tests;
