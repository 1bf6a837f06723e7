//! Keyed appends over HTTP/1.1. A failed request counts as an error, and is not repeated.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http_body_util::BodyExt as _;
use huntlog_client::proto::{self, event_outcome::Outcome};
use huntlog_client::{AppendError, Appended, Cause, Disposition, Reason, Refusal};
use huntlog_proto::resolver;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, header};
use hyper_util::rt::TokioIo;
use serde::Deserialize;

/// The fields that a benchmark needs of a response, or of a problem.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Body {
    partition: u32,
    log_index: u64,
    duplicate: bool,
    outcomes: Option<Vec<EventOutcome>>,
    reason: String,
    disposition: Option<String>,
}

#[derive(Debug, Deserialize)]
struct EventOutcome {
    accepted: Option<Accepted>,
}

#[derive(Debug, Deserialize)]
struct Accepted {
    offset: u64,
}

impl From<EventOutcome> for proto::EventOutcome {
    fn from(outcome: EventOutcome) -> Self {
        let accepted = outcome.accepted.map(|it| proto::Accepted {
            offset: it.offset,
            ..Default::default()
        });
        Self {
            outcome: accepted.map(Outcome::Accepted),
        }
    }
}

/// A caller with one connection, which is made at first use and again after a failure.
#[derive(Debug)]
pub(super) struct HttpCaller {
    address: String,
    timeout: Duration,
    has_short_window: bool,
    connection: Option<SendRequest<String>>,
}

impl HttpCaller {
    pub(super) fn new(address: String, timeout: Duration, has_short_window: bool) -> Self {
        Self {
            address,
            timeout,
            has_short_window,
            connection: None,
        }
    }

    pub(super) async fn append(
        &mut self,
        key: &str,
        events: Vec<proto::Event>,
    ) -> Result<Appended, AppendError> {
        let sent_at = Instant::now();
        match tokio::time::timeout(self.timeout, self.post(key, &events)).await {
            Ok(Ok((true, body))) => Ok(Appended {
                partition: body.partition,
                sequence: 0,
                duplicate: body.duplicate,
                log_index: body.log_index,
                committed_at: None,
                outcomes: body
                    .outcomes
                    .map(|all| all.into_iter().map(Into::into).collect()),
                attempts: 1,
                sent_at,
            }),
            Ok(Ok((false, body))) => Err(failure(&body.reason, body.disposition.as_deref())),
            Ok(Err(error)) => Err(failure(&error.to_string(), None)),
            Err(_) => Err(failure("time-out", None)),
        }
    }

    /// Returns whether the request has succeeded, and the response's body.
    async fn post(
        &mut self,
        key: &str,
        events: &[proto::Event],
    ) -> Result<(bool, Body), Box<dyn Error + Send + Sync>> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let socket = resolver::connect(&self.address).await?;
                socket.set_nodelay(true)?;
                let (connection, transport) = handshake(TokioIo::new(socket)).await?;
                tokio::spawn(transport);
                connection
            }
        };
        let events = Vec::from_iter(events.iter().map(huntlog_json::Event::from));
        let mut request = Request::post("/v1/events")
            .header(header::HOST, &self.address)
            .header(header::CONTENT_TYPE, "application/json")
            .header("idempotency-key", key);
        if self.has_short_window {
            request = request.header("idempotency-window", "short");
        }
        let request = request.body(serde_json::to_string(&events)?)?;
        connection.ready().await?;
        let (head, body) = connection.send_request(request).await?.into_parts();
        let body = serde_json::from_slice(&body.collect().await?.to_bytes())?;
        self.connection = Some(connection);
        Ok((head.status.is_success(), body))
    }
}

/// Creates the error that the recorder counts under `reason`.
fn failure(reason: &str, disposition: Option<&str>) -> AppendError {
    let cause = |disposition| {
        Cause::Refused(Arc::new(Refusal {
            code: tonic::Code::Unknown,
            reason: Reason::parse(reason),
            message: String::new(),
            advice: String::new(),
            shows_disposition: false,
            disposition,
            retry_after: None,
            metadata: Default::default(),
            violations: Vec::new(),
        }))
    };
    match disposition.is_some_and(|it| it.eq_ignore_ascii_case("not_applied")) {
        true => AppendError::NotApplied {
            cause: cause(Disposition::NotApplied),
        },
        false => AppendError::Unknown {
            cause: cause(Disposition::Unknown),
        },
    }
}
