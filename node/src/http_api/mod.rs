//! HTTP and JSON on the client port.
//!
//! Each route calls the port's gRPC services within the process, through all of their layers. So
//! rights, quotas, limits, forwarding, metrics and audit are those of gRPC.

mod append;
mod events;
mod exchange;
mod filter;
mod hunts;
mod json;
mod openapi;
mod preconditions;
mod problem;
mod query;
mod route;
mod routes;
mod stream;

use std::sync::Arc;

use futures::FutureExt as _;
use http::header::{
    ALLOW, AUTHORIZATION, CACHE_CONTROL, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, EXPECT,
    X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use huntlog_proto::CLUSTER_ID_HEADER;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::body::Body;
use tower::{ServiceExt as _, service_fn};

use crate::admission::RequestBudgets;
use crate::auth::AuditLine;
use crate::errors::{ApiError, Operation, Resource, Unauthenticated};
use crate::limits;
use crate::transport::{
    AccessLayer, ConnectionInfo, PortService, is_foreign, is_known_host, move_to_read_pool,
};
use exchange::Exchange;
use problem::Problem;
use query::Query;

type Responded = Result<Response<Body>, Problem>;

struct HttpApi {
    access: AccessLayer,
    grpc: PortService,
    /// The permits to convert the large documents of appends.
    conversions: Arc<Semaphore>,
    /// A permit for each byte of the large appends that wait for their conversion.
    waiting_bytes: Arc<Semaphore>,
    /// The same for the responses to reads.
    waiting_read_bytes: Semaphore,
}

/// Returns the service of the client port: `grpc`, and the HTTP routes on top of it.
pub(crate) fn with_http(
    grpc: PortService,
    access: AccessLayer,
    budgets: &RequestBudgets,
) -> PortService {
    let api = Arc::new(HttpApi {
        access,
        grpc,
        conversions: Arc::new(Semaphore::new(limits::HTTP_CONVERSIONS_MAX)),
        waiting_bytes: budgets.arriving_bytes.clone(),
        waiting_read_bytes: Semaphore::new(budgets.shares().arriving),
    });
    PortService::new(service_fn(move |request| match is_grpc(&request) {
        true => api.grpc.clone().oneshot(request).left_future(),
        false => api.clone().respond(request).map(Ok).boxed().right_future(),
    }))
}

/// Whether a request is for the gRPC services. A browser sends their content type to another origin
/// only after a preflight request, which is refused.
fn is_grpc(request: &Request<Body>) -> bool {
    let content_type = request.headers().get(CONTENT_TYPE);
    request.version() == Version::HTTP_2
        && content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"))
}

impl HttpApi {
    async fn respond(self: Arc<Self>, request: Request<Body>) -> Response<Body> {
        let operation = match *request.method() {
            Method::POST => Operation::Write,
            _ => Operation::Read,
        };
        let cluster_id = self.access.context.peers().identity().cluster_id;
        let (mut head, mut body) = request.into_parts();
        let is_head = head.method == Method::HEAD;
        if is_head {
            head.method = Method::GET;
        }
        let last_id = head
            .headers
            .get(stream::LAST_ID_HEADER)
            .filter(|id| !id.is_empty() && head.uri.path() == stream::PATH)
            .and_then(|id| id.to_str().ok().map(str::to_owned));
        let (is_http1, awaits_consent) = (
            head.version < Version::HTTP_2,
            head.headers.contains_key(EXPECT),
        );
        let responded = self
            .dispatch(Request::from_parts(head, ()), &mut body)
            .await;
        let mut response = responded.unwrap_or_else(|problem| match &last_id {
            Some(last_id) => stream::refuse_reconnection(problem, last_id),
            None => problem.into_response(operation),
        });
        if is_head && let Some(length) = std::mem::take(response.body_mut()).size_hint().exact() {
            response.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        let headers = response.headers_mut();
        let is_read = body.is_end_stream() || !awaits_consent && discard(body).await;
        if is_http1 && !is_read {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if let Some(id) = HeaderValue::try_from(cluster_id)
            .ok()
            .filter(|it| !it.is_empty())
        {
            headers.insert(CLUSTER_ID_HEADER, id);
        }
        response
    }

    async fn dispatch(self: Arc<Self>, mut request: Request<()>, body: &mut Body) -> Responded {
        let connection = request.extensions().get::<ConnectionInfo>();
        let connection = connection.expect("requests come by connections").clone();
        // This comes first, because a burst of readers would otherwise be routed before an append.
        if request.method() == Method::GET {
            // The connection must not count as idle while it waits.
            let _queued = connection.usage.open();
            move_to_read_pool(&self.access.context).await?;
        }
        self.check_browser(&request, &connection)?;

        let matches = Vec::from_iter(routes::matching(request.uri().path()));
        let allowed = Vec::from_iter(matches.iter().map(|(route, _)| route.method.as_str()));
        let mut matches = matches.into_iter();
        let Some((route, ids)) = matches.find(|(route, _)| route.method == request.method()) else {
            if allowed.is_empty() {
                return Err(ApiError::NoRoute.into());
            }
            let allowed = allowed.join(", ").replace("GET", "GET, HEAD");
            let problem = Problem::invalid("method", format!("this path takes {allowed}"));
            let mut response = problem
                .with_status(StatusCode::METHOD_NOT_ALLOWED)
                .into_response(Operation::Write);
            let allowed = allowed.try_into().expect("methods are tokens");
            response.headers_mut().insert(ALLOW, allowed);
            return Ok(response);
        };

        // The gRPC call checks this again, but an unauthenticated request's body must not be read.
        self.access
            .admit(&connection.auth, route.rpc(), request.headers_mut())?;
        preconditions::refuse_unsupported(&route.method, request.headers())?;
        let _open = connection.usage.open();
        let (head, ()) = request.into_parts();
        let exchange = Exchange {
            query: Query::parse(head.uri.query().unwrap_or_default(), route.parameters)?,
            headers: head.headers,
            api: self,
            connection,
            ids,
        };
        (route.handler)(exchange, body).await
    }

    /// Refuses requests that a web page could have made its visitor's browser send.
    fn check_browser(
        &self,
        request: &Request<()>,
        connection: &ConnectionInfo,
    ) -> Result<(), Problem> {
        let (security, auth) = (&self.access.security, &connection.auth);
        let config = &security.config;
        let is_anonymous = auth.is_plain() && !request.headers().contains_key(AUTHORIZATION);
        // A page's images and scripts are fetched without `Origin`.
        let site = request.headers().get("sec-fetch-site");
        let is_embedded = site.is_some_and(|site| site != "none" && site != "same-origin");
        let is_loopback = config.listen.client.ip().to_canonical().is_loopback();
        let (status, why) = if is_embedded || is_foreign(request) {
            (StatusCode::FORBIDDEN, Unauthenticated::WebPage)
        } else if is_anonymous && !is_loopback && !config.http.anonymous {
            (StatusCode::UNAUTHORIZED, Unauthenticated::AnonymousHttp)
        } else if is_anonymous && !is_known_host(request, &config.http.hosts) {
            (
                StatusCode::MISDIRECTED_REQUEST,
                Unauthenticated::UnknownHost,
            )
        } else {
            return Ok(());
        };
        let error = ApiError::from(why);
        security.record_refusal(&error, || AuditLine {
            remote: auth.remote,
            method: Some("http"),
            ..AuditLine::default()
        });
        Err(Problem::from(error).with_status(status))
    }
}

/// Reads the rest of a body for a moment, and returns whether it has ended. Many clients miss a
/// response that comes while they are still sending.
async fn discard(mut body: Body) -> bool {
    let rest = async { while let Some(Ok(_)) = body.frame().await {} };
    tokio::time::timeout(limits::HTTP_DISCARD_TIME_MAX, rest)
        .await
        .is_ok()
}

/// Takes `bytes` from `budget`, unless they are few.
fn reserve(budget: &Semaphore, bytes: usize) -> Result<SemaphorePermit<'_>, ApiError> {
    let counted = bytes.saturating_sub(limits::HTTP_SMALL_BYTES_MAX);
    let permit = budget.try_acquire_many(counted.try_into().unwrap_or(u32::MAX));
    let resource = Resource::ArrivingBytes;
    permit.map_err(|_| ApiError::TooMuch { resource })
}

fn response(content_type: &'static str, body: impl Into<axum::body::Body>) -> Response<Body> {
    let mut response = Response::new(Body::new(body.into()));
    let content_type = HeaderValue::from_static(content_type);
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}
