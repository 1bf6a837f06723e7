//! The admin port: metrics and probes over HTTP, for people, scrapers and
//! orchestrators. Nothing on it changes the node.
//!
//! - `/metrics`: OpenMetrics text.
//! - `/livez`: 200 until the node fails permanently and needs a restart, then 503.
//! - `/readyz`: 200 while the node serves, otherwise 503 with every reason.

use std::{
    future::{Future, IntoFuture as _},
    sync::Arc,
};

use axum::{
    Router, extract::State, http::header, middleware, response::IntoResponse, routing::get,
};
use tokio::{sync::oneshot, time::sleep};

use self::{
    guard::{Guard, Visitor, guard_request},
    listener::BoundedListener,
    probes::{livez, readyz},
};
use crate::auth::Security;
use crate::limits;
use crate::platform::Listen;
use crate::telemetry::{Health, Metrics};

mod guard;
mod listener;
mod probes;
#[cfg(test)]
mod tests;

/// The state that the handlers read.
#[derive(Clone, Debug)]
struct Sources {
    metrics: Arc<Metrics>,
    health: Health,
}

/// The admin port, bound but not served yet.
pub(crate) struct AdminServer {
    listener: BoundedListener,
    router: Router,
}

impl AdminServer {
    /// Creates a server on `listener`. It has at most `places` connections open at once.
    pub(crate) fn new(
        listener: Box<dyn Listen>,
        places: usize,
        security: Arc<Security>,
        metrics: Arc<Metrics>,
        health: Health,
    ) -> Self {
        let router = Router::new()
            .route("/metrics", get(exposition))
            .route("/livez", get(livez))
            .route("/readyz", get(readyz))
            .layer(middleware::from_fn_with_state(
                Guard::new(security.clone(), places),
                guard_request,
            ))
            .with_state(Sources { metrics, health });
        Self {
            listener: BoundedListener::new(listener, places, security),
            router,
        }
    }

    /// Serves until `stop` completes, then waits for open requests, but no longer than
    /// [`limits::ADMIN_DRAIN_TIMEOUT`].
    pub(crate) async fn serve(self, stop: impl Future<Output = ()> + Send + 'static) {
        let (stopping, drain) = oneshot::channel();
        let stop = async move {
            stop.await;
            // This fails if the server has already ended by itself.
            let _ = stopping.send(());
        };
        let service = self.router.into_make_service_with_connect_info::<Visitor>();
        let serving = axum::serve(self.listener, service).with_graceful_shutdown(stop);
        let too_long = async {
            let _ = drain.await;
            sleep(limits::ADMIN_DRAIN_TIMEOUT).await;
        };
        tokio::select! {
            // Serving returns no error: failed accepts are logged and retried.
            _ = serving.into_future() => {}
            () = too_long => tracing::debug!("admin requests were still open at shutdown"),
        }
    }
}

async fn exposition(State(sources): State<Sources>) -> impl IntoResponse {
    let content_type = [(header::CONTENT_TYPE, Metrics::CONTENT_TYPE)];
    (content_type, sources.metrics.scrape(&sources.health).await)
}
