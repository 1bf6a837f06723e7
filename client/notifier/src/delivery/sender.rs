//! Signed requests to one endpoint. Redirects are not followed.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use httpdate::parse_http_date;
use huntlog_client::limits::DELAY;
use huntlog_tls::rustls::{ClientConfig, crypto};
use huntlog_util::text::printable;
use huntlog_util::time::wall_ns;
use hyper::body::Incoming;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Request, StatusCode, Uri};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{HttpConnector, proxy::Tunnel};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use percent_encoding::percent_decode_str;
use ring::hmac;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

use super::address;
use super::message::Message;
use super::quote::quote;
use crate::config::{Endpoint, Format};
use crate::limits;

type Connector = BoxCloneSyncService<Uri, TokioIo<TcpStream>, io::Error>;

pub(super) struct Sender {
    client: Client<HttpsConnector<Connector>, Full<Bytes>>,
    url: Uri,
    format: Format,
    secrets: Vec<hmac::Key>,
    headers: Vec<(HeaderName, HeaderValue)>,
    timeout: Duration,
}

/// A status of success, and the time until the endpoint takes another request, if it has said so.
type Accepted = (StatusCode, Option<Duration>);

/// A request that the endpoint has not accepted.
#[derive(Debug, Clone)]
pub(crate) struct Failed {
    pub(super) cause: Cause,
    /// The status, or the error of the connection.
    pub(super) reason: String,
    /// The start of the response. It can repeat a player's event, so it stays out of the cluster's
    /// log, where no erasure would reach it.
    pub(super) quote: String,
    pub(super) retry_after: Option<Duration>,
}

impl Failed {
    /// Returns the reason with the quote, for the notifier's own output.
    pub(crate) fn in_full(&self) -> String {
        match self.quote.is_empty() {
            true => self.reason.clone(),
            false => format!("{}: {}", self.reason, self.quote),
        }
    }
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
        #[expect(deprecated, reason = "aws-lc is a large C build")]
        let tls = ClientConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports them")
            .with_root_certificates(endpoint.roots.clone())
            .with_no_client_auth();
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(limits::POOL_IDLE_TIMEOUT)
            .build(HttpsConnector::from((connector(endpoint), tls)));
        Self {
            client,
            url: url_of(endpoint),
            format: endpoint.format,
            secrets: endpoint.secrets.clone(),
            headers: endpoint.headers.clone(),
            timeout: endpoint.timeout,
        }
    }

    pub(super) async fn send(&self, message: &Message) -> Result<Accepted, Failed> {
        let failed = |cause, reason| Failed {
            cause,
            reason,
            quote: String::new(),
            retry_after: None,
        };
        let response = match timeout(self.timeout, self.client.request(self.request(message))).await
        {
            Ok(Ok(response)) => response,
            Ok(Err(error)) if error.is_connect() => {
                let reason = describe("cannot connect", &error);
                return Err(failed(Cause::Unavailable, reason));
            }
            Ok(Err(error)) => return Err(failed(Cause::Unknown, describe("no response", &error))),
            Err(_) => {
                let reason = format!("no response within {:?}", self.timeout);
                return Err(failed(Cause::Unknown, reason));
            }
        };
        // The status decides, even if the rest of the response never arrives.
        let (head, body) = response.into_parts();
        let (status, body) = (head.status, read_start(body).await);
        let is_discord = self.format == Format::Discord;
        let pause = is_discord.then(|| discord_reset(&head.headers)).flatten();
        let cause = match status.as_u16() {
            200..300 => return Ok((status, pause)),
            410 => Cause::Gone,
            // A chat's webhook has been deleted, or has lost its token or its channel.
            401 | 403 | 404 if self.format != Format::CloudEvents => Cause::Gone,
            429 | 503 => Cause::Unavailable,
            400 | 413 if self.format != Format::CloudEvents => Cause::Invalid,
            400 | 409 | 413 | 422 if self.format == Format::CloudEvents => Cause::Refused,
            _ => Cause::Unknown,
        };
        let note = match status.is_redirection() {
            true => " (redirects are not followed)",
            false => "",
        };
        let retry_after = match is_discord {
            true => discord_retry_after(self.url.path(), &head.headers, &body),
            false => wait_in(&head.headers, "retry-after"),
        };
        Err(Failed {
            cause,
            reason: format!("HTTP {}{note}", status.as_u16()),
            quote: quote(&body, &self.url, &self.headers).trim_end().to_owned(),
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
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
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

fn connector(endpoint: &Endpoint) -> Connector {
    // A proxy resolves the endpoint's name itself, so only the proxy's own name is resolved here.
    let allow_private = endpoint.allow_private || endpoint.proxy.is_some();
    let has_tls = endpoint.url.scheme_str() == Some("https");
    // A slow look-up has to fail before the request's timeout, which would count against the event.
    let timeout = endpoint.timeout / 3;
    let resolver =
        tower::service_fn(move |name| address::resolve(name, allow_private, has_tls, timeout));
    let mut tcp = HttpConnector::new_with_resolver(BoxCloneSyncService::new(resolver));
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    // This leaves time to report a host that never responds as unreachable.
    tcp.set_connect_timeout(Some(endpoint.timeout / 2));
    let Some(proxy) = &endpoint.proxy else {
        return Connector::new(tcp.map_err(io::Error::other));
    };
    let mut tunnel = Tunnel::new(proxy.clone(), tcp);
    if let Some((user, _)) = (proxy.authority()).and_then(|it| it.as_str().rsplit_once('@')) {
        let credentials = STANDARD.encode(Vec::from_iter(percent_decode_str(user)));
        tunnel = tunnel.with_auth(format!("Basic {credentials}").parse().expect("ASCII"));
    }
    // The tunnel's default port is 443 for any scheme.
    let add_port = |url: Uri| match (url.scheme_str(), url.host(), url.port_u16()) {
        (Some("http"), Some(host), None) => format!("{host}:80").parse::<Uri>().expect("a host"),
        _ => url.clone(),
    };
    // A proxy that never responds is as unreachable as such a host.
    let tunnel = tower::timeout::Timeout::new(tunnel.map_request(add_port), endpoint.timeout / 2);
    Connector::new(tunnel.map_err(io::Error::other))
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

/// Returns the start of a body. Enough of it is read so that the connection can be reused.
async fn read_start(mut body: Incoming) -> Vec<u8> {
    let mut bytes = Vec::new();
    let read = async {
        while bytes.len() < limits::RESPONSE_BYTES_MAX
            && let Some(Ok(frame)) = body.frame().await
        {
            bytes.extend_from_slice(frame.data_ref().map_or(&[], |it| it));
        }
    };
    let _ = timeout(limits::RESPONSE_BODY_TIMEOUT, read).await;
    bytes
}

/// The outer errors of the HTTP library say nothing but the stage that has failed.
fn describe(stage: &str, error: &(dyn Error + 'static)) -> String {
    let causes = std::iter::successors(error.source(), |it| (*it).source());
    let innermost = causes.last().unwrap_or(error).to_string();
    let advice = match &innermost {
        it if it.contains("CaUsedAsEndEntity") => {
            "; the receiver's certificate is marked as a CA, so issue one with CA:FALSE"
        }
        it if it.contains("unsuccessful") => "; the proxy refuses CONNECT to this host and port",
        _ => "",
    };
    format!("{stage}: {}{advice}", printable(&innermost))
}

fn wait_in(headers: &HeaderMap, name: &str) -> Option<Duration> {
    parse_retry_after(headers.get(name)?.to_str().ok()?, SystemTime::now())
}

/// Returns the time until Discord's rate limit resets, if it is used up. Its unit is always seconds.
fn discord_reset(headers: &HeaderMap) -> Option<Duration> {
    let is_used_up = headers.get("x-ratelimit-remaining")? == "0";
    wait_in(headers, "x-ratelimit-reset-after").filter(|_| is_used_up)
}

/// Returns the wait that Discord asks for, in seconds or, before API 8, in whole milliseconds.
/// In doubt, the shorter reading costs a retry, while the longer one silences the channel.
fn discord_retry_after(path: &str, headers: &HeaderMap, body: &[u8]) -> Option<Duration> {
    // The CDN in front of Discord has its own page for a ban, and always counts in seconds.
    let is_ban = !body.starts_with(b"{") && body.windows(4).any(|it| it == b"1015");
    let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let version = (path.split('/')).find_map(|it| it.strip_prefix('v')?.parse::<u32>().ok());
    let may_be_ms = version < Some(8) && !body["retry_after"].is_f64() && !is_ban;
    let in_body = parse_retry_after(&body["retry_after"].to_string(), SystemTime::now());
    let in_header = wait_in(headers, "retry-after");
    // A header far below the body's number is in seconds.
    let known = discord_reset(headers).or(in_header.filter(|it| Some(*it * 10) < in_body));
    let asked = in_body.or(in_header).map(|it| {
        let is_too_long = it > known.map_or(limits::PAUSE_MAX, |known| known * 10);
        let is_ms = may_be_ms && is_too_long && it.subsec_nanos() == 0;
        if is_ms { it / 1_000 } else { it }
    });
    asked.max(known)
}

/// Parses seconds or a date. The result is at most the longest delay of a group.
fn parse_retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    let wait = match text.parse::<f64>() {
        Ok(seconds) if seconds >= 0.0 => Duration::try_from_secs_f64(seconds).ok(),
        _ => Some(parse_http_date(text).ok()?.duration_since(now).ok()?),
    };
    Some(wait.unwrap_or(Duration::MAX).min(DELAY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discords_wait_is_understood_in_either_unit() {
        for (retry_after, remaining, reset, body, ms) in [
            ("1950", "0", "2", "", 2_000),
            ("40", "0", "1", r#"{"retry_after":40}"#, 1_000),
            ("1950", "", "", "", 1_950),
            ("3600", "", "", "error code: 1015", 3_600_000),
            ("", "", "", r#"{"retry_after":1950}"#, 1_950),
            ("2", "0", "1.5", r#"{"retry_after":1.5}"#, 1_500),
            ("2", "", "", "", 2_000),
            ("300", "0", "300", "", 300_000),
            ("91", "4", "1", r#"{"retry_after":90.5}"#, 90_500),
            ("300", "", "", r#"{"retry_after":300.0}"#, 300_000),
            ("300", "", "", r#"{"retry_after":300000}"#, 300_000),
            ("1", "", "", r#"{"retry_after":40}"#, 1_000),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in [
                ("retry-after", retry_after),
                ("x-ratelimit-remaining", remaining),
                ("x-ratelimit-reset-after", reset),
            ] {
                headers.insert(name, HeaderValue::from_static(value));
            }
            let wait = discord_retry_after("/api/webhooks/1/a", &headers, body.as_bytes());
            assert_eq!(wait, Some(Duration::from_millis(ms)), "{headers:?} {body}");
        }
    }

    #[test]
    fn discords_wait_is_in_seconds_from_api_8_on() {
        for (version, ms) in [(6, 300), (8, 300_000), (10, 300_000)] {
            let path = format!("/api/v{version}/webhooks/1/a");
            let wait = discord_retry_after(&path, &HeaderMap::new(), br#"{"retry_after":300}"#);
            assert_eq!(wait, Some(Duration::from_millis(ms)), "{path}");
        }
    }

    #[tokio::test]
    async fn a_proxy_gets_only_the_host_and_its_credentials() {
        use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("a port");
        let address = listener.local_addr().expect("bound");
        let more = format!("proxy = 'http://ada:p%40ss@{address}'\nheaders = 'X-Key: hush'");
        let sender = Sender::new(&crate::config::tests::endpoint(&more));
        let proxy = async {
            let mut stream = BufReader::new(listener.accept().await.expect("accepted").0);
            let mut heads = [String::new(), String::new()];
            for (head, status) in heads.iter_mut().zip(["200 OK", "204 No Content"]) {
                while !head.ends_with("\r\n\r\n") {
                    assert_ne!(stream.read_line(head).await.expect("read"), 0);
                }
                let response = format!("HTTP/1.1 {status}\r\n\r\n");
                stream.write_all(response.as_bytes()).await.expect("sent");
            }
            (heads, stream)
        };
        let ping = Message::ping();
        let send = async { sender.send(&ping).await.expect("accepted").0 };
        let (status, ([connect, post], _stream)) = tokio::join!(send, proxy);
        assert_eq!(status, StatusCode::NO_CONTENT);
        assert!(connect.starts_with("CONNECT a.invalid:80 "), "{connect}");
        assert!(connect.contains("Basic YWRhOnBAc3M=") && !connect.contains("hush"));
        assert!(post.contains("x-key: hush") && !post.contains("Basic"));
    }

    #[test]
    fn retry_after_is_seconds_or_a_date_and_is_bounded() {
        let now = parse_http_date("Sat, 04 May 2024 10:00:00 GMT").expect("a date");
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
