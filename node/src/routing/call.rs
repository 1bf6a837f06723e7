//! The caller, the deadline and the forwarding headers of a request.

use std::sync::Arc;
use std::time::Duration;

use huntlog_access::Role;
use tokio::time::Instant;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::auth::Caller;
use crate::limits;

/// The header that names the node that forwarded a request. A node that gets such a request
/// and does not lead refuses it, so a request makes one hop at most.
pub(crate) const FORWARDED_BY: &str = "huntlog-forwarded-by";
pub(crate) const FORWARDED_TO: &str = "huntlog-to-node-uuid";
pub(crate) const FORWARDED_FOR: &str = "huntlog-identity";
/// The name for which a node reads a group's events from another node.
pub(crate) const GROUPS_READER: &str = "groups";
/// The header that asks for only the public view in the response to a forwarded read.
pub(crate) const FORWARDED_PUBLIC: &str = huntlog_proto::PUBLIC_VIEW_HEADER;
/// The header that passes on [`huntlog_access::Identity::hides_player_ids`].
pub(crate) const FORWARDED_WITHOUT_IDS: &str = "huntlog-without-player-ids";
/// The header by which a node without the replica asks another to apply the caller's rights. Its
/// value says whether the caller is in the sender's access file.
pub(crate) const RELAYED: &str = "huntlog-relayed";
/// The header with the leader's client address, in the response to a forwarded request.
pub(crate) const LEADER: &str = "huntlog-leader";

const GRPC_TIMEOUT: &str = "grpc-timeout";

/// The maximum margin by which this node responds ahead of the caller's deadline. At the
/// deadline itself the transport silently drops the handler, so the caller would not get the
/// error's details.
const RESPONSE_MARGIN_MAX: Duration = Duration::from_millis(50);
const RESPONSE_MARGIN_MIN: Duration = Duration::from_millis(1);

/// The arrival of a request that has waited before its handler. The caller's timeout counts from then.
#[derive(Clone)]
pub(crate) struct QueuedSince(pub(crate) Instant);

/// A request in progress.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub caller: Caller,
    /// The time by which the request must have its response.
    pub deadline: Instant,
    /// The caller's own deadline, however late. It ends a stream, whose opening `deadline` limits.
    pub named_deadline: Option<Instant>,
    pub forwarded: bool,
    /// Whether that node has no replica, so that the request may still go on to one with more history.
    pub relayed: bool,
    /// Whether the client covers the partitions of pools.
    pub knows_pools: bool,
    pub is_over_http: bool,
}

/// Marks a request that an HTTP route makes.
#[derive(Clone, Copy)]
pub(crate) struct OverHttp;

impl Call {
    pub(crate) fn of<Q>(request: &tonic::Request<Q>) -> Self {
        let mut call = Self::new(request.metadata(), Caller::of(request));
        call.is_over_http = request.extensions().get::<OverHttp>().is_some();
        if let Some(QueuedSince(arrival)) = request.extensions().get()
            && let Some(named) = &mut call.named_deadline
        {
            *named -= arrival.elapsed();
            call.deadline = call.deadline.min(*named);
        }
        call
    }

    /// Describes a read of events, which may have asked for only the public view.
    pub(crate) fn of_read<Q>(request: &tonic::Request<Q>) -> Self {
        Self::of(request).or_public(request.metadata().contains_key(FORWARDED_PUBLIC))
    }

    /// Narrows the caller's rights to the public view, if that `is_asked` for.
    pub(crate) fn or_public(mut self, is_asked: bool) -> Self {
        if is_asked {
            let identity = Arc::make_mut(&mut self.caller.identity);
            identity.roles = [Role::Public].into();
            identity.answers = false;
        }
        self
    }

    /// Returns the call with the time for one more opening, which a stream needs after its start.
    pub(crate) fn renewed(&self) -> Self {
        let renewed = self
            .deadline
            .max(Instant::now() + limits::REQUEST_DEADLINE_DEFAULT);
        Self {
            deadline: self
                .named_deadline
                .map_or(renewed, |named| named.min(renewed)),
            ..self.clone()
        }
    }

    /// Reads the deadline and the forwarding mark from the headers.
    pub(crate) fn new(headers: &MetadataMap, caller: Caller) -> Self {
        let named = named_timeout(headers.as_ref());
        let named = named.map(|timeout| timeout.saturating_sub(response_margin(timeout)));
        let time = named.unwrap_or(limits::REQUEST_DEADLINE_DEFAULT);
        Self {
            caller,
            deadline: Instant::now() + time.min(limits::REQUEST_DEADLINE_MAX),
            named_deadline: named.map(|time| Instant::now() + time),
            forwarded: is_forwarded(headers),
            relayed: headers.contains_key(RELAYED),
            knows_pools: headers.contains_key(huntlog_proto::POOLS_HEADER),
            is_over_http: false,
        }
    }

    /// Whether a read may be passed on to a node that keeps more history.
    pub(crate) fn may_seek_history(&self) -> bool {
        !self.forwarded || self.relayed
    }

    pub(crate) fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

pub(super) fn is_forwarded(headers: &MetadataMap) -> bool {
    headers.contains_key(FORWARDED_BY)
}

/// Adds a header to a request or a response. A value that is not valid in a header is left
/// out.
pub(crate) fn add_header(headers: &mut MetadataMap, name: &'static str, value: &str) {
    if let Ok(value) = MetadataValue::try_from(value) {
        headers.insert(name, value);
    }
}

/// Returns the timeout that a gRPC request names.
pub(crate) fn named_timeout(headers: &http::HeaderMap) -> Option<Duration> {
    parse_timeout(headers.get(GRPC_TIMEOUT)?.to_str().ok()?)
}

fn response_margin(timeout: Duration) -> Duration {
    (timeout / 10).clamp(RESPONSE_MARGIN_MIN, RESPONSE_MARGIN_MAX)
}

/// Parses a timeout as "gRPC over HTTP/2" defines it: at most eight digits and a unit.
fn parse_timeout(header: &str) -> Option<Duration> {
    let (digits, unit) = header.split_at_checked(header.len().checked_sub(1)?)?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let value: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(value * 60 * 60),
        "M" => Duration::from_secs(value * 60),
        "S" => Duration::from_secs(value),
        "m" => Duration::from_millis(value),
        "u" => Duration::from_micros(value),
        "n" => Duration::from_nanos(value),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_timeout_headers_parse() {
        for (header, expected) in [
            ("2H", Duration::from_secs(7_200)),
            ("3M", Duration::from_secs(180)),
            ("4S", Duration::from_secs(4)),
            ("250m", Duration::from_millis(250)),
            ("5u", Duration::from_micros(5)),
            ("99999999n", Duration::from_nanos(99_999_999)),
        ] {
            assert_eq!(parse_timeout(header), Some(expected), "{header}");
        }
        for header in ["", "S", "1", "123456789S", "-1S", "1.5S", "1x", "1S ", "ä"] {
            assert_eq!(parse_timeout(header), None, "{header}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_deadline_ends_before_the_callers_timeout() {
        let call = |timeout: Option<&str>| {
            let mut headers = MetadataMap::new();
            if let Some(timeout) = timeout {
                headers.insert(GRPC_TIMEOUT, timeout.parse().expect("a header value"));
            }
            Call::new(&headers, Caller::local())
        };
        assert_eq!(call(None).time_left(), limits::REQUEST_DEADLINE_DEFAULT);
        assert_eq!(call(None).named_deadline, None);
        assert_eq!(call(Some("1S")).time_left(), Duration::from_millis(950));
        let in_an_hour = Instant::now() + Duration::from_hours(1) - RESPONSE_MARGIN_MAX;
        assert_eq!(call(Some("1H")).named_deadline, Some(in_an_hour));
        assert!(call(Some("99999999H")).named_deadline > Some(in_an_hour));
        assert_eq!(call(Some("100m")).time_left(), Duration::from_millis(90));
        assert_eq!(call(Some("2m")).time_left(), Duration::from_millis(1));
        assert_eq!(call(Some("1n")).time_left(), Duration::ZERO);
        assert_eq!(call(Some("9H")).time_left(), limits::REQUEST_DEADLINE_MAX);
    }

    #[test]
    fn a_forwarded_request_is_recognised_by_its_header() {
        let mut headers = MetadataMap::new();
        assert!(!is_forwarded(&headers));
        add_header(&mut headers, FORWARDED_BY, "2");
        assert!(is_forwarded(&headers));
        add_header(&mut headers, LEADER, "no\nheader");
        assert!(!headers.contains_key(LEADER));
    }
}
