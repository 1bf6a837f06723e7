//! The limits that no configuration changes.

use std::time::Duration;

/// The size of the configuration file, and of a token's.
pub(crate) const FILE_BYTES_MAX: u64 = 1 << 20;
/// The hunts, kinds and effects in one filter, as nodes limit them for a group.
pub(crate) const FILTER_VALUES_MAX: usize = 128;
/// The length of an endpoint's name. With the rest of its group's name, it fits 48 bytes.
pub(crate) const NAME_BYTES_MAX: usize = 32;

/// The failures in a row that open an endpoint's circuit breaker.
pub(crate) const FAILURES_TO_OPEN: u32 = 5;
/// The events that are parked without a delivery between them. More mean an outage after all.
pub(crate) const PARKED_IN_A_ROW_MAX: u32 = 3;
/// The failing events that an endpoint remembers. Forgetting one costs it an uncounted attempt.
pub(crate) const FAILING_EVENTS_MAX: usize = 65_536;
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_mins(5);
/// The part of a response that is read, and the time for it. Beyond either, the connection closes.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 10;
pub(crate) const RESPONSE_BODY_TIMEOUT: Duration = Duration::from_secs(1);
/// The part of a response that is quoted in a reason.
pub(crate) const QUOTED_BYTES_MAX: usize = 120;
/// The idle time of a connection to an endpoint. Common servers close theirs after 5 s, and a
/// request that crosses such a close fails.
pub(crate) const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause before a worker that the cluster has refused tries again.
pub(crate) const ATTACH_INTERVAL: Duration = Duration::from_secs(2);

/// The characters of a chat line, and of a name in it.
pub(crate) const LINE_CHARS_MAX: usize = 500;
pub(crate) const NAME_CHARS_MAX: usize = 80;
// Escaped, a line fits Slack's 3,000 characters and Discord's 2,000.
const _: () = assert!(LINE_CHARS_MAX * "&amp;".len() <= 3_000 && LINE_CHARS_MAX * 2 <= 2_000);

pub(crate) const SCOREBOARD_HUNTS_MAX: usize = 256;
pub(crate) const SCOREBOARD_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time without a response from the cluster after which a scoreboard is marked as stale.
pub(crate) const SCOREBOARD_READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest silence on a stream. The page's script reconnects after twice as long.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// The time for a request's headers, and for a client to accept any data that waits for it.
pub(crate) const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// The buffers of a client's connection, in the process and in the kernel.
pub(crate) const CLIENT_BUFFER_BYTES: usize = 32 << 10;
pub(crate) const ADMIN_CONNECTIONS_MAX: usize = 64;

pub(crate) const LOG_QUEUE_LINES: usize = 4_096;
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(25);
