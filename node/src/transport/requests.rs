//! A layer around the services of a port. It counts requests by method and outcome. It also
//! tracks each connection's open requests, so that only idle connections are closed to make
//! room.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use http::{HeaderMap, Request, Response};
use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;
use tonic::{Code, Status};
use tower::{Layer, Service};

use super::ConnectionInfo;
use crate::admission::OpenRequest;
use crate::telemetry::{Method, Metrics, RpcPort};

#[derive(Debug, Clone)]
pub(crate) struct RequestsLayer {
    port: RpcPort,
    metrics: Arc<Metrics>,
}

impl RequestsLayer {
    pub(crate) fn new(port: RpcPort, metrics: Arc<Metrics>) -> Self {
        Self { port, metrics }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct CountedRequests<S>(S, RequestsLayer);

impl<S> Layer<S> for RequestsLayer {
    type Service = CountedRequests<S>;

    fn layer(&self, inner: S) -> CountedRequests<S> {
        CountedRequests(inner, self.clone())
    }
}

/// A request in progress. If it is dropped without an outcome, it counts as cancelled.
struct Count {
    layer: RequestsLayer,
    method: Method,
    arrived: Instant,
    outcome: Option<Code>,
    /// The guard that counts the request as open on its connection; `None` for a watcher of
    /// the cluster, and in tests without connections.
    open: Option<OpenRequest>,
}

impl Count {
    /// Records the outcome. Only the first one seen counts.
    fn record_outcome(&mut self, headers: &HeaderMap) {
        let status = headers.get(Status::GRPC_STATUS);
        let code = status.map(|status| Code::from_bytes(status.as_bytes()));
        self.outcome = self.outcome.or(code);
    }
}

impl Drop for Count {
    fn drop(&mut self) {
        let RequestsLayer { port, metrics } = &self.layer;
        let code = self.outcome.unwrap_or(Code::Cancelled);
        let took = self.arrived.elapsed();
        metrics.rpc.observe(*port, self.method, code.into(), took);
        // Slow appends are logged through their own traces, not here.
        let is_exempt =
            self.method.appends() || self.method.is_stream() || self.method.is_administrative();
        if *port == RpcPort::Client && !is_exempt {
            metrics.slow.note_request(self.method, code, took);
        }
    }
}

impl<S, Q, A> Service<Request<Q>> for CountedRequests<S>
where
    S: Service<Request<Q>, Response = Response<A>>,
{
    type Response = Response<OpenBody<A>>;
    type Error = S::Error;
    type Future = OpenCall<S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Q>) -> Self::Future {
        let layer = self.1.clone();
        let method = Method::from_path(request.uri().path());
        layer.metrics.rpc.note_arrival(layer.port, method);
        let count = Count {
            layer,
            method,
            arrived: Instant::now(),
            outcome: None,
            open: ConnectionInfo::open_in(request.extensions()),
        };
        OpenCall {
            inner: self.0.call(request),
            count: Some(count),
        }
    }
}

pin_project! {
    /// A request in progress.
    pub(crate) struct OpenCall<F> {
        #[pin]
        inner: F,
        count: Option<Count>,
    }
}

impl<F, A, E> Future for OpenCall<F>
where
    F: Future<Output = Result<Response<A>, E>>,
{
    type Output = Result<Response<OpenBody<A>>, E>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let response = ready!(this.inner.poll(context))?;
        let mut count = this.count.take().expect("a future ends once");
        // A response without a body carries its status in these headers.
        count.record_outcome(response.headers());
        // Idle clients watch the cluster too, so a watch must not prevent eviction (D29).
        if count.method.watches_cluster() {
            count.open = None;
        }
        Poll::Ready(Ok(response.map(|inner| OpenBody { inner, count })))
    }
}

pin_project! {
    /// A response's body. The request counts as open until the body is dropped.
    pub(crate) struct OpenBody<A> {
        #[pin]
        inner: A,
        count: Count,
    }
}

impl<A: Body<Error = Status>> Body for OpenBody<A> {
    type Data = A::Data;
    type Error = A::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<A::Data>, A::Error>>> {
        let this = self.project();
        let frame = ready!(this.inner.poll_frame(context));
        match frame
            .as_ref()
            .map(|frame| frame.as_ref().map(Frame::trailers_ref))
        {
            Some(Ok(Some(trailers))) => this.count.record_outcome(trailers),
            Some(Err(status)) => this.count.outcome = Some(status.code()),
            _ => {}
        }
        if let Some(open) = &this.count.open {
            open.answered();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
