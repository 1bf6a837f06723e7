//! The checks before each request of the admin port.

use std::sync::{Arc, OnceLock};

use axum::extract::connect_info::{ConnectInfo, Connected};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use axum::serve::IncomingStream;
use http::StatusCode;
use http::header::{CONNECTION, WWW_AUTHENTICATE};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::listener::BoundedListener;
use crate::auth::{AuditLine, ConnectionAuth, Security};
use crate::platform::Port;
use crate::transport::{is_foreign, is_known_host};

/// Whether a request is trusted: it comes over loopback, or its caller is authenticated. Every
/// request that reaches a handler has this value in its extensions.
#[derive(Debug, Clone, Copy)]
pub(super) struct Trusted(pub(super) bool);

/// The other end of a connection.
#[derive(Debug, Clone)]
pub(super) struct Visitor {
    auth: Arc<ConnectionAuth>,
    /// The permit that allows the connection to stay open between requests.
    place: Arc<OnceLock<OwnedSemaphorePermit>>,
}

impl Connected<IncomingStream<'_, BoundedListener>> for Visitor {
    fn connect_info(stream: IncomingStream<'_, BoundedListener>) -> Self {
        Self {
            auth: stream.io().auth.clone(),
            place: Arc::default(),
        }
    }
}

/// The state of the checks.
///
/// Probes, scrapers and people can each keep a quarter of the port's connections open. Further
/// connections are closed after one response. So the last quarter is never held for long, and no
/// kind of visitor locks another out.
pub(super) struct Guard {
    security: Arc<Security>,
    probes: Arc<Semaphore>,
    scrapers: Arc<Semaphore>,
    people: Arc<Semaphore>,
}

impl Guard {
    pub(super) fn new(security: Arc<Security>, places: usize) -> Arc<Self> {
        let quarter = || Arc::new(Semaphore::new(places / 4));
        Arc::new(Self {
            security,
            probes: quarter(),
            scrapers: quarter(),
            people: quarter(),
        })
    }

    /// Refuses requests that a web page has made a browser send.
    fn check_browser(&self, request: &Request) -> Result<(), (StatusCode, &'static str)> {
        if !is_known_host(request, &self.security.config.admin.hosts) {
            let why = "this node does not know the name in Host: use its IP address, or add the name to admin.hosts";
            return Err((StatusCode::MISDIRECTED_REQUEST, why));
        }
        match is_foreign(request) {
            false => Ok(()),
            true => Err((
                StatusCode::FORBIDDEN,
                "pages of another origin cannot use this port",
            )),
        }
    }
}

/// Passes a request on to `next`, or refuses it and closes its connection.
pub(super) async fn guard_request(
    State(guard): State<Arc<Guard>>,
    ConnectInfo(Visitor { auth, place }): ConnectInfo<Visitor>,
    mut request: Request,
    next: Next,
) -> Response {
    let security = &guard.security;
    let about = || AuditLine {
        remote: auth.remote,
        method: Some(Port::Admin.label()),
        ..AuditLine::default()
    };
    let close = [(CONNECTION, "close")];
    if let Err((status, why)) = guard.check_browser(&request) {
        security.audit.note_refusal(&AuditLine {
            event: "refused",
            outcome: Some(status.as_str().to_owned()),
            reason: Some(why.to_owned()),
            ..about()
        });
        return (status, close, format!("{why}\n")).into_response();
    }
    let (places, is_open) = match request.uri().path() {
        "/livez" | "/readyz" => (&guard.probes, true),
        "/metrics" => (&guard.scrapers, security.config.listen.metrics_open),
        _ => (&guard.people, false),
    };
    let unknown = match auth.is_loopback() {
        true => None,
        false => security.authenticate(&auth, request.headers()).err(),
    };
    request.extensions_mut().insert(Trusted(unknown.is_none()));
    if let Some(why) = unknown.filter(|_| !is_open) {
        let text = format!("{why}\n");
        security.record_refusal(&why.into(), about);
        return (
            StatusCode::UNAUTHORIZED,
            close,
            [(WWW_AUTHENTICATE, "Bearer")],
            text,
        )
            .into_response();
    }
    let may_stay = match place.get() {
        Some(held) => Arc::ptr_eq(held.semaphore(), places),
        None => places
            .clone()
            .try_acquire_owned()
            .is_ok_and(|free| place.set(free).is_ok()),
    };
    ((!may_stay).then_some(close), next.run(request).await).into_response()
}
