//! The HTTP server of the client port and of the peer port. tonic's own server is not used, because
//! it takes no executor, and reads need [`MovableTasks`].

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, Stream, StreamExt as _, TryFutureExt as _};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::rt::Executor as _;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto::{Builder, Http2Builder};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::server::Connected as _;
use tonic::{Status, TimeoutExpired};
use tower::Service as _;
use tower::util::BoxCloneSyncService;

use super::movable::{Http1Request, MovableTasks, move_to_read_pool, poll_move_to_close};
use super::page_body::send_attached_pages;
use super::timer::MainTimer;
use super::{Connection, ConnectionInfo};
use crate::errors::{Operation, PUSHBACK, after_unknown_attempt};
use crate::routing::{NodeContext, QueuedSince, named_timeout};
use crate::telemetry::Method;

/// The header that gRPC's built-in retries add to each attempt but the first (gRFC A6).
const PREVIOUS_ATTEMPTS: &str = "grpc-previous-rpc-attempts";

/// All that a port serves, behind its layers.
pub(crate) type PortService = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// Returns a service that runs the reads among `routes` in the read pool.
pub(crate) fn with_read_pool(routes: Routes, context: Arc<NodeContext>) -> PortService {
    let mut routes = routes.prepare();
    PortService::new(tower::service_fn(move |mut request: Request<Body>| {
        let is_read = Method::from_path(request.uri().path()).is_read();
        if is_read {
            request.extensions_mut().insert(QueuedSince(Instant::now()));
        }
        // Routes are always ready, and a handler does nothing before it is polled.
        let response = routes.call(request).map_ok(send_attached_pages);
        if !is_read {
            return response.left_future();
        }
        let context = context.clone();
        let read = async move {
            match move_to_read_pool(&context).await {
                Ok(()) => response.await,
                Err(error) => Ok(error.into_status(Operation::Read).into_http()),
            }
        };
        read.right_future()
    }))
}

pub(crate) struct HttpServer {
    tasks: MovableTasks,
    builder: Builder<MovableTasks>,
}

impl HttpServer {
    pub(crate) fn new(context: &NodeContext) -> Self {
        let read_pool = context.read_pool().threads.clone();
        let tasks = MovableTasks { read_pool };
        let mut builder = Builder::new(tasks.clone());
        // hyper's limit for headers also runs between requests. The connection has its own limits.
        builder.http1().header_read_timeout(None);
        builder.http2().timer(MainTimer::new());
        Self { tasks, builder }
    }

    pub(crate) fn http2(&mut self) -> Http2Builder<'_, MovableTasks> {
        self.builder.http2()
    }

    /// Serves connections until `stop` is cancelled. Each counts in `open` until its last request
    /// has ended.
    pub(crate) async fn serve(
        self,
        service: PortService,
        incoming: impl Stream<Item = io::Result<Connection>>,
        stop: CancellationToken,
        open: TaskTracker,
    ) {
        let mut incoming = pin!(incoming.take_until(stop.cancelled()));
        while let Some(accepted) = incoming.next().await {
            let Ok(connection) = accepted else { continue };
            let builder = if connection.is_http1 {
                self.builder.clone().http1_only()
            } else {
                self.builder.clone().http2_only()
            };
            let serving =
                serve_connection(builder, connection, service.clone(), stop.child_token());
            self.tasks.execute(open.track_future(serving));
        }
    }
}

async fn serve_connection(
    builder: Builder<MovableTasks>,
    connection: Connection,
    service: PortService,
    stop: CancellationToken,
) {
    let service = ConnectionService {
        port: service,
        info: connection.connect_info(),
        is_http1: connection.is_http1,
    };
    let (is_client, usage) = (service.info.share.is_some(), service.info.usage.clone());
    let mut serving = pin!(builder.serve_connection(TokioIo::new(connection), service));
    let ended = match stop.run_until_cancelled(&mut serving).await {
        Some(ended) => ended,
        None => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection failed");
        // A stream's reader usually leaves in this way, without a shutdown. An evicted connection
        // closes at once, because a writer may be waiting for its slot.
        let is_evicted = poll_fn(|context| usage.poll_unwanted(context))
            .now_or_never()
            .is_some();
        if is_client && !is_evicted {
            poll_fn(|_| poll_move_to_close()).await;
        }
    }
}

/// A port's service for one connection. No layer of a port limits its concurrency, so the service is
/// always ready.
struct ConnectionService {
    port: PortService,
    info: ConnectionInfo,
    is_http1: bool,
}

type Responding = BoxFuture<'static, Result<Response<Body>, Infallible>>;

impl hyper::service::Service<Request<Incoming>> for ConnectionService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Responding;

    fn call(&self, mut request: Request<Incoming>) -> Responding {
        request.extensions_mut().insert(self.info.clone());
        let timeout = named_timeout(request.headers());
        let is_repeat = request.headers().contains_key(PREVIOUS_ATTEMPTS);
        let mut response = self.port.clone().call(request.map(Body::new));
        if is_repeat {
            response = response.map_ok(admit_earlier_attempts).boxed();
        }
        if self.is_http1 {
            respond_by_http1(response).boxed()
        } else if let Some(timeout) = timeout {
            let expired = |_| Ok(Status::cancelled(TimeoutExpired(()).to_string()).into_http());
            let began = Instant::now();
            let left = move || timeout.saturating_sub(began.elapsed());
            let response = response.map_ok(move |it| forbid_late_retry(it, left()));
            tokio::time::timeout(timeout, response)
                .map(move |ended| ended.unwrap_or_else(expired))
                .boxed()
        } else {
            response
        }
    }
}

/// gRPC shows its caller only the last attempt, and any earlier one may have been applied (I10).
fn admit_earlier_attempts(mut response: Response<Body>) -> Response<Body> {
    let refusal = Status::from_header_map(response.headers());
    if let Some(status) = refusal.as_ref().and_then(after_unknown_attempt) {
        let rewritten = status.into_http::<Body>().into_parts().0;
        response.headers_mut().extend(rewritten.headers);
    }
    response
}

/// gRPC waits for a pushback even beyond the deadline, and then reports only the timeout. A negative
/// pushback makes it report the error at once.
fn forbid_late_retry(mut response: Response<Body>, left: Duration) -> Response<Body> {
    let pushback = response.headers().get(PUSHBACK);
    let delay_ms = pushback.and_then(|it| it.to_str().ok()?.parse().ok());
    if delay_ms.is_some_and(|ms| Duration::from_millis(ms) >= left) {
        response.headers_mut().insert(PUSHBACK, (-1).into());
    }
    response
}

async fn respond_by_http1(response: Responding) -> Result<Response<Body>, Infallible> {
    let in_progress = Http1Request::begin().await;
    Ok(response.await?.map(|body| {
        Body::new(body.map_err(move |status| {
            // The request lasts as long as its response's body.
            let _in_progress = &in_progress;
            status
        }))
    }))
}
