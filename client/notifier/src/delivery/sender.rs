//! Signed requests to one endpoint. Redirects are not followed, and no proxy is used.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use huntlog_json::text::printable;
use huntlog_json::time::wall_ns;
use huntlog_tls::rustls::{ClientConfig, crypto};
use hyper::body::Incoming;
use hyper::{Request, StatusCode, Uri, header};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{HttpConnector, dns::Name};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use ring::hmac;
use tokio::time::timeout;
use tower::util::BoxCloneSyncService;

use super::address;
use super::message::Message;
use crate::config::{Endpoint, Format};
use crate::limits;

type Resolver = BoxCloneSyncService<Name, std::vec::IntoIter<SocketAddr>, io::Error>;

pub(super) struct Sender {
    client: Client<HttpsConnector<HttpConnector<Resolver>>, Full<Bytes>>,
    url: Uri,
    format: Format,
    secrets: Vec<hmac::Key>,
    timeout: Duration,
}

/// A request that the endpoint has not accepted.
#[derive(Debug, Clone)]
pub(crate) struct Failed {
    pub(super) cause: Cause,
    /// The status and the start of the response, or the error of the connection.
    pub(crate) reason: String,
    pub(super) retry_after: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// There is no connection, or the endpoint asks for a pause. The event is not at fault.
    Unavailable,
    /// The event or the endpoint is at fault. Only other requests can tell which.
    Unknown,
    /// As `Unknown`, but the status blames the request, which a broken database does not cause.
    Refused,
    /// A chat has found the message invalid.
    Invalid,
    /// The endpoint wants no more requests.
    Gone,
}

impl Sender {
    pub(super) fn new(endpoint: &Endpoint) -> Self {
        let allow_private = endpoint.allow_private;
        let resolver = tower::service_fn(move |name| address::resolve(name, allow_private));
        let mut tcp = HttpConnector::new_with_resolver(Resolver::new(resolver));
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        // This leaves time to report a host that never responds as unreachable.
        tcp.set_connect_timeout(Some(endpoint.timeout / 2));
        #[expect(deprecated, reason = "aws-lc is a large C build")]
        let tls = ClientConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports them")
            .with_root_certificates(endpoint.roots.clone())
            .with_no_client_auth();
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(limits::POOL_IDLE_TIMEOUT)
            .build(HttpsConnector::from((tcp, tls)));
        Self {
            client,
            url: url_of(endpoint),
            format: endpoint.format,
            secrets: endpoint.secrets.clone(),
            timeout: endpoint.timeout,
        }
    }

    pub(super) async fn send(&self, message: &Message) -> Result<StatusCode, Failed> {
        let failed = |cause, reason| Failed {
            cause,
            reason,
            retry_after: None,
        };
        let response = match timeout(self.timeout, self.client.request(self.request(message))).await
        {
            Ok(Ok(response)) => response,
            Ok(Err(error)) if error.is_connect() => {
                return Err(failed(
                    Cause::Unavailable,
                    describe("cannot connect", &error),
                ));
            }
            Ok(Err(error)) => return Err(failed(Cause::Unknown, describe("no response", &error))),
            Err(_) => {
                let reason = format!("no response within {:?}", self.timeout);
                return Err(failed(Cause::Unknown, reason));
            }
        };
        // The status decides, even if the rest of the response never arrives.
        let (head, body) = response.into_parts();
        let (status, quoted) = (head.status, read_start(body, &self.url).await);
        let retry_after = head.headers.get(header::RETRY_AFTER);
        let retry_after =
            retry_after.and_then(|it| parse_retry_after(it.to_str().ok()?, SystemTime::now()));
        let cause = match status.as_u16() {
            200..300 => return Ok(status),
            410 => Cause::Gone,
            429 | 503 => Cause::Unavailable,
            400 | 413 if self.format != Format::CloudEvents => Cause::Invalid,
            400 | 409 | 413 | 422 if self.format == Format::CloudEvents => Cause::Refused,
            _ => Cause::Unknown,
        };
        let note = if status.is_redirection() {
            " (redirects are not followed)"
        } else {
            ""
        };
        let reason = format!("HTTP {}{note}: {quoted}", status.as_u16());
        Err(Failed {
            cause,
            reason: reason.trim_end_matches([':', ' ']).to_owned(),
            retry_after,
        })
    }

    fn request(&self, message: &Message) -> Request<Full<Bytes>> {
        let media_type = match self.format {
            Format::CloudEvents => "application/cloudevents+json; charset=utf-8",
            Format::Slack | Format::Discord => "application/json",
        };
        let mut request = Request::post(self.url.clone())
            .header(header::CONTENT_TYPE, media_type)
            .header(
                header::USER_AGENT,
                concat!("huntlog-notifier/", env!("CARGO_PKG_VERSION")),
            );
        if !self.secrets.is_empty() {
            let (id, seconds) = (&message.id, wall_ns() / 1_000_000_000);
            let sign = |secret| {
                let mut signer = hmac::Context::with_key(secret);
                signer.update(format!("{id}.{seconds}.").as_bytes());
                signer.update(&message.body);
                format!("v1,{}", STANDARD.encode(signer.sign()))
            };
            let signatures = Vec::from_iter(self.secrets.iter().map(sign));
            request = request
                .header("webhook-id", id)
                .header("webhook-timestamp", seconds)
                .header("webhook-signature", signatures.join(" "));
        }
        (request.body(Full::new(message.body.clone()))).expect("the headers are ASCII")
    }
}

/// Without `wait`, Discord reports success even if it does not save the message.
fn url_of(endpoint: &Endpoint) -> Uri {
    let url = &endpoint.url;
    let waiting = match url.query() {
        _ if endpoint.format != Format::Discord => return url.clone(),
        Some(query) if query.split('&').any(|it| it.starts_with("wait=")) => return url.clone(),
        Some(_) => format!("{url}&wait=true"),
        None => format!("{url}?wait=true"),
    };
    waiting.parse().unwrap_or_else(|_| url.clone())
}

/// Returns the start of a body as one line. The rest is read so that the connection can be reused.
async fn read_start(mut body: Incoming, url: &Uri) -> String {
    let mut bytes = Vec::new();
    let read = async {
        while bytes.len() < limits::RESPONSE_BYTES_MAX
            && let Some(Ok(frame)) = body.frame().await
        {
            bytes.extend_from_slice(frame.data_ref().map_or(&[], |it| it));
        }
    };
    let _ = timeout(limits::RESPONSE_BODY_TIMEOUT, read).await;
    // Error pages often repeat the URL, which can be a secret.
    let mut text = String::from_utf8_lossy(&bytes).into_owned();
    for secret in [url.path(), url.query().unwrap_or_default()] {
        if secret.len() > 1 {
            text = text.replace(secret, "[url]");
        }
    }
    text.truncate(text.floor_char_boundary(4 * limits::QUOTED_BYTES_MAX));
    let line = printable(&Vec::from_iter(text.split_whitespace()).join(" "));
    match line.floor_char_boundary(limits::QUOTED_BYTES_MAX) {
        end if end < line.len() => format!("{}...", &line[..end]),
        _ => line,
    }
}

/// The outer errors of the HTTP library say nothing but the stage that has failed.
fn describe(stage: &str, error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |it| (*it).source());
    let innermost = causes
        .last()
        .map_or_else(|| error.to_string(), ToString::to_string);
    format!("{stage}: {}", printable(&innermost))
}

/// Parses seconds or a date. The result is at most the longest delay of a group.
fn parse_retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    let max = huntlog_client::limits::DELAY;
    match text.parse::<f64>() {
        Ok(seconds) if seconds >= 0.0 => {
            Some(Duration::from_secs_f64(seconds.min(max.as_secs_f64())))
        }
        _ => Some(
            httpdate::parse_http_date(text)
                .ok()?
                .duration_since(now)
                .ok()?
                .min(max),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date_and_is_bounded() {
        let now = httpdate::parse_http_date("Sat, 04 May 2024 10:00:00 GMT").expect("a date");
        for (text, ms) in [
            ("7", Some(7_000)),
            ("0.25", Some(250)),
            ("99999999999999999999999", Some(86_400_000)),
            ("Sat, 04 May 2024 10:01:00 GMT", Some(60_000)),
            ("Sat, 04 May 2024 09:00:00 GMT", None),
            ("-1", None),
            ("NaN", None),
        ] {
            assert_eq!(
                parse_retry_after(text, now),
                ms.map(Duration::from_millis),
                "{text}"
            );
        }
    }
}
