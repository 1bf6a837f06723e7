//! The limits that no configuration changes.

use std::time::Duration;

/// The size of the configuration file, and of a token's.
pub(crate) const FILE_BYTES_MAX: u64 = 1 << 20;
/// The hunts, kinds, effects and custom types in one filter, as nodes limit them for a group.
pub(crate) const FILTER_VALUES_MAX: usize = 128;
/// The length of an endpoint's name. With the rest of its group's name, it fits 48 bytes.
pub(crate) const NAME_BYTES_MAX: usize = 32;

/// The failures in a row that open an endpoint's circuit breaker.
pub(crate) const FAILURES_TO_OPEN: u32 = 5;
/// The events that are parked without a delivery between them. More mean an outage after all.
pub(crate) const PARKED_IN_A_ROW_MAX: u32 = 3;
/// The failing events that an endpoint remembers. Forgetting one costs it an uncounted attempt.
pub(crate) const FAILING_EVENTS_MAX: usize = 65_536;
/// The retries of a line that a chat calls invalid. They rarely help, and hold up the line's hunt.
pub(crate) const INVALID_RETRIES_MAX: u32 = 2;
/// The requests in flight to an endpoint that has not responded yet.
pub(crate) const FIRST_CONCURRENCY: u32 = 4;
/// The successes for each rise of the concurrency after a failure.
pub(crate) const SUCCESSES_TO_RISE: u32 = 16;
/// The failures before the next rise that lower the concurrency. A rise can cost that many.
pub(crate) const FAILURES_TO_FALL: u32 = 3;
/// The longest `Retry-After` that counts as pacing. A longer one opens the circuit.
pub(crate) const PAUSE_MAX: Duration = Duration::from_mins(1);
pub(crate) const SLACK_INTERVAL: Duration = Duration::from_secs(1);
pub(crate) const HEADERS_MAX: usize = 64;
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_mins(5);
/// The part of a response that is read, and the time for it. Beyond either, the connection closes.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 10;
pub(crate) const RESPONSE_BODY_TIMEOUT: Duration = Duration::from_secs(1);
/// The part of a response that is quoted in a reason.
pub(crate) const QUOTED_BYTES_MAX: usize = 120;
/// The idle time of a connection to an endpoint. Common servers close theirs after 5 s, and a
/// request that crosses such a close fails.
pub(crate) const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// The time for one event above which others may have waited in memory past an erasure.
pub(crate) const SLOW_DELIVERY: Duration = Duration::from_millis(250);
/// The time after a slow delivery in which events are read again. Two events of each of 64
/// partitions can wait for each handler, and fast deliveries have sent them all by then.
pub(crate) const REREAD_PERIOD: Duration = SLOW_DELIVERY.saturating_mul(2 * 64);
/// The pause before a worker that the cluster has refused tries again.
pub(crate) const ATTACH_INTERVAL: Duration = Duration::from_secs(2);

/// The characters of a chat line, and of a name in it.
pub(crate) const LINE_CHARS_MAX: usize = 500;
pub(crate) const NAME_CHARS_MAX: usize = 80;
// Escaped, a line fits Slack's 3,000 characters and Discord's 2,000.
const _: () = assert!(LINE_CHARS_MAX * "&amp;".len() <= 3_000 && LINE_CHARS_MAX * 2 <= 2_000);

pub(crate) const SCOREBOARD_HUNTS_MAX: usize = 256;
pub(crate) const SCOREBOARD_POLL_INTERVAL: Duration = Duration::from_secs(1);
pub(crate) const FROZEN_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The rows that can be paged and searched: as many as a node puts into one response.
pub(crate) const LISTED_ROWS_MAX: u32 = 10_000;
/// The players whose ids are read with one call: as many as a node allows.
pub(crate) const PLAYERS_PAGE_SIZE: u32 = 1_000;
/// The rows that are shown above and below a linked row.
pub(crate) const NEIGHBOURS: usize = 3;
/// The least time between two reads of a hunt's history.
pub(crate) const HISTORY_INTERVAL: Duration = Duration::from_secs(15);
/// The same after a failure. More frequent refusals would fire HuntlogRequestsDenied.
pub(crate) const HISTORY_RETRY_INTERVAL: Duration = Duration::from_mins(3);
/// The moments of a history, the top ranks that are known at each, and the players in its chart.
pub(crate) const HISTORY_FRAMES: u32 = 60;
pub(crate) const HISTORY_RANKS: u32 = 100;
pub(crate) const LEADERS: usize = 8;
/// The time without a response from the cluster after which a scoreboard is marked as stale.
pub(crate) const SCOREBOARD_READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest silence on a stream. After twice as long, a page shows "not live".
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// The time for a request's headers, and for a client to accept any data that waits for it.
pub(crate) const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// The buffers of a client's connection, in the process and in the kernel.
pub(crate) const CLIENT_BUFFER_BYTES: usize = 32 << 10;
pub(crate) const ADMIN_CONNECTIONS_MAX: usize = 64;

pub(crate) const LOG_QUEUE_BYTES_MAX: usize = 4 << 20;
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(25);
