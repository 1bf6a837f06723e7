use std::convert::Infallible;
use std::future::{Ready, ready};

use bytes::Bytes;
use http_body::Frame;
use huntlog_raft::NodeId;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;
use tower::layer::util::Stack;

use super::errors::{GRPC_STATUS, fault_of};
use super::*;
use crate::telemetry::{Metrics, RpcPort};
use crate::transport::requests::{OpenBody, RequestsLayer};

type Layers = Stack<RpcLayer, RequestsLayer>;

/// A service that gives every request the same status, in a header or a trailer.
#[derive(Clone)]
struct Canned {
    header: Option<&'static str>,
    trailer: Option<&'static str>,
}

/// This node's cluster.
const OWN: &str = "cccccccccccccccccccccccccccccccc";

impl Service<Request<Body>> for Canned {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<Body>) -> Self::Future {
        let body = self.trailer.map_or_else(Body::empty, |status| {
            let mut trailers = HeaderMap::new();
            trailers.insert(GRPC_STATUS, status.parse().expect("a header value"));
            Body::new(Trailers(Some(trailers)))
        });
        let mut response = Response::new(body);
        if let Some(status) = self.header {
            let status = status.parse().expect("a header value");
            response.headers_mut().insert(GRPC_STATUS, status);
        }
        ready(Ok(response))
    }
}

/// A body that has trailers only.
struct Trailers(Option<HeaderMap>);

impl http_body::Body for Trailers {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(self.0.take().map(|trailers| Ok(Frame::trailers(trailers))))
    }
}

fn layer() -> (Layers, Arc<Metrics>) {
    let metrics = Arc::new(Metrics::new("test", 1, "test"));
    let layer = RpcLayer {
        arriving_bytes: Arc::new(Semaphore::new(0)),
        peers: Arc::new(Peers::new(
            LocalIdentity {
                cluster_name: "test".to_owned(),
                cluster_id: OWN.to_owned(),
                node_id: NodeId(1),
                node_uuid: "1".repeat(32),
                levels: huntlog_machine::LevelRange::SUPPORTED,
                partitions: 1,
            },
            Arc::new(huntlog_raft::Tcp),
        )),
        unsent: UnsentBytes::new(&crate::partition::Shares::default()),
        cuts_of: Arc::new(|_| Some(Vec::new())),
    };
    let counting = RequestsLayer::new(RpcPort::Client, metrics.clone());
    (Stack::new(layer, counting), metrics)
}

fn request() -> Request<Body> {
    Request::builder()
        .uri("/huntlog.v1.EventService/Append")
        .body(Body::empty())
        .expect("a request")
}

/// Whether the code was counted exactly once.
fn counted(metrics: &Metrics, code: &str) -> bool {
    metrics.encode().lines().any(|line| {
        line.starts_with("huntlog_rpc_total")
            && line.contains("huntlog.v1.EventService/Append")
            && line.contains(&format!("code=\"{code}\""))
            && line.ends_with(" 1")
    })
}

async fn call(canned: Canned, layer: &Layers) -> Response<OpenBody<CountedBody>> {
    let response = layer.layer(canned).call(request()).await;
    response.unwrap_or_else(|never| match never {})
}

async fn read_to_end(response: Response<OpenBody<CountedBody>>) {
    let mut body = response.into_body();
    let mut next = async || {
        std::future::poll_fn(|cx| http_body::Body::poll_frame(Pin::new(&mut body), cx)).await
    };
    while next().await.is_some() {}
}

#[tokio::test]
async fn a_trailer_status_is_counted_when_the_body_ends() {
    let (layer, metrics) = layer();
    let canned = Canned {
        header: None,
        trailer: Some("0"),
    };
    let response = call(canned, &layer).await;
    assert!(!counted(&metrics, "OK"));
    read_to_end(response).await;
    assert!(counted(&metrics, "OK"));
}

#[tokio::test]
async fn a_trailers_only_status_is_counted() {
    let (layer, metrics) = layer();
    let canned = Canned {
        header: Some("14"),
        trailer: None,
    };
    let response = call(canned, &layer).await;
    assert!(http_body::Body::is_end_stream(response.body()));
    drop(response);
    assert!(counted(&metrics, "UNAVAILABLE"));
}

#[tokio::test]
async fn a_dropped_response_is_counted_as_cancelled() {
    let (layer, metrics) = layer();
    let canned = Canned {
        header: None,
        trailer: Some("0"),
    };
    drop(call(canned.clone(), &layer).await);
    assert!(counted(&metrics, "CANCELLED"));

    let (layer, metrics) = self::layer();
    drop(layer.layer(canned).call(request()));
    assert!(counted(&metrics, "CANCELLED"));
}

#[test]
fn a_node_without_a_cluster_admits_no_stream_that_names_one() {
    let refusal = |path, headers: &HeaderMap| {
        wrong_cluster(&|_| None, &LocalIdentity::default(), path, headers)
    };
    let mut headers = HeaderMap::new();
    let work = "/huntlog.v1.GroupService/Work";
    assert!(refusal(work, &headers).is_none());
    headers.insert(CLUSTER_ID_HEADER, OWN.parse().expect("a header value"));
    assert!(matches!(refusal(work, &headers), Some(ApiError::Starting)));
    assert!(refusal("/huntlog.v1.AdminService/Status", &headers).is_none());
}

/// A request for another cluster reaches no service, and every response names the node's own
/// cluster.
#[tokio::test]
async fn a_request_for_another_cluster_is_refused() {
    let (layer, metrics) = layer();
    let canned = Canned {
        header: Some("0"),
        trailer: None,
    };
    for (meant, code) in [(None, "0"), (Some(OWN), "0"), (Some("dddd"), "9")] {
        let mut request = request();
        if let Some(meant) = meant {
            let meant = meant.parse().expect("a header value");
            request.headers_mut().insert(CLUSTER_ID_HEADER, meant);
        }
        let response = layer.layer(canned.clone()).call(request).await;
        let response = response.unwrap_or_else(|never| match never {});
        let header = |name| response.headers().get(name).expect("named");
        assert_eq!(header(GRPC_STATUS), code, "{meant:?}");
        assert_eq!(header(CLUSTER_ID_HEADER), OWN);
        if code != "0" {
            let status = Status::from_header_map(response.headers()).expect("a status");
            let info = status.get_details_error_info().expect("details");
            assert_eq!(info.reason, "WRONG_CLUSTER");
            assert_eq!(info.metadata["disposition"], "NOT_APPLIED");
            assert_eq!(info.metadata["expected"], "dddd");
            assert_eq!(info.metadata["actual"], OWN);
        }
    }
    assert!(counted(&metrics, "FAILED_PRECONDITION"));
}

/// I11: a status message is cut, because clients accept only 8 KiB of headers.
#[test]
fn an_oversized_status_message_is_truncated() {
    let status = Status::not_found(format!("there is no {}", "ä".repeat(1 << 20)));
    let mut headers = HeaderMap::new();
    status.add_header(&mut headers).expect("a header value");
    shorten_message(&mut headers);
    let status = Status::from_header_map(&headers).expect("a status");
    assert_eq!(
        (status.code(), status.message()),
        (Code::NotFound, "there is no")
    );
}

/// The details repeat a write's cause, so the longest faults leave little room for the message.
#[test]
fn an_error_with_the_longest_faults_fits_the_header_limit() {
    let (mut faults, long) = (
        huntlog_validation::faults::Faults::default(),
        "ä".repeat(1_000),
    );
    (0..3).for_each(|_| faults.add(&long, &*long));
    (0..1_000).for_each(|_| faults.add("batch.events[100].hunt", "an id is needed"));
    let error = ApiError::from(faults.finish(()).expect_err("it has faults"));
    let mut response = error.into_status(Operation::Write).into_http::<()>();
    shorten_message(response.headers_mut());
    let sizes = response.headers().iter();
    let bytes: usize = sizes
        .map(|(name, it)| name.as_str().len() + it.len() + 32)
        .sum();
    // The rest is for the HTTP status, the date and the cluster's id.
    assert!(bytes < 8 * 1024 - 220, "{bytes} bytes of headers");
}

#[test]
fn transport_decode_errors_are_reported_as_invalid_requests() {
    for (code, message, field) in [
        (
            Code::OutOfRange,
            "Error,%20decoded%20message%20length%20too%20large",
            "batch",
        ),
        (
            Code::OutOfRange,
            "too%20many%20items%20in%20Batch.events",
            "batch",
        ),
        (
            Code::Internal,
            "failed%20to%20decode%20Protobuf%20message",
            "message",
        ),
        (
            Code::Internal,
            "protocol%20error:%20invalid%20compression%20flag",
            "message",
        ),
    ] {
        assert_eq!(fault_of(code, message).expect(message).path, field);
    }
    let message =
        "length%20too%20large:%20found%2070000%20bytes,%20the%20limit%20is:%2065536%20bytes";
    let fault = fault_of(Code::OutOfRange, message).expect(message);
    assert!(
        fault.message.contains("larger than 65536 bytes"),
        "{fault:?}"
    );
    for (code, message) in [
        (Code::Internal, "something%20else"),
        (Code::Unknown, "failed%20to%20decode%20Protobuf%20message"),
    ] {
        assert!(fault_of(code, message).is_none(), "{message}");
    }
}
