//! Every bound of the client, in one place.

use std::time::Duration;

/// The maximum number of in-flight batches of one session. The cluster refuses more.
pub const IN_FLIGHT_BATCHES_PER_SESSION: usize = 32;

/// The maximum number of events in one batch.
pub const BATCH_EVENTS: usize = 4_096;

/// The maximum size of a batch's encoded events, in bytes.
pub const BATCH_BYTES: usize = 4 << 20;

/// The maximum size of a batch in the cluster's log, in bytes. The log stores each player's
/// answer as typed, and also in normal form if that differs.
pub const LOGGED_BATCH_BYTES: usize = 5 << 20;

/// The maximum size of one encoded event, in bytes.
pub const EVENT_BYTES: usize = 1 << 20;

/// The maximum length of the name of a session, hunt or player, in bytes.
pub const NAME_BYTES: usize = huntlog_ids::ID_BYTES_MAX;

/// The maximum length of an idempotency key, in bytes.
pub const KEY_BYTES: usize = 255;

/// The maximum length of a title, or of a player's display name, in bytes.
pub const TEXT_BYTES: usize = 1_024;

/// The maximum length of an answer, as players type it, in bytes.
pub const ANSWER_BYTES: usize = 4 << 10;

/// The maximum size of a hunt's definition with hashes in place of its answers, in bytes.
pub const DEFINITION_BYTES: usize = 3 << 19;

/// The maximum number of clues in a hunt.
pub const HUNT_CLUES: usize = 4_096;

/// The maximum size of the in-flight batches on one connection, in bytes. A node allows
/// more (8 MiB), so it never refuses a batch because of this client's in-flight bytes.
pub const IN_FLIGHT_BYTES_PER_CONNECTION: usize = 6 << 20;

/// The maximum number of in-flight batches on a stream that several partitions share. A node reads
/// no more than this from a stream, so above this limit one partition would block the others.
pub const IN_FLIGHT_BATCHES_PER_SHARED_STREAM: usize = 4_096;

/// The initial congestion window of a connection, in batches. During slow start the window can
/// double with each round trip. Slow start ends when the cluster refuses a batch as overloaded,
/// or when a round trip exceeds the shortest so far by [`SLOW_START_DELAY_MAX`].
pub const INITIAL_WINDOW_BATCHES: usize = 256;

/// The increase of the round-trip time that ends slow start. It shows that batches already
/// queue in the cluster; a larger window would only lengthen the queue (the idea of
/// HyStart, RFC 9406). From then on the window grows by one batch with each round trip.
pub const SLOW_START_DELAY_MAX: Duration = Duration::from_millis(100);

/// The maximum number of requests that wait for the transport of one stream.
pub const STREAM_QUEUE_REQUESTS: usize = 256;

/// The largest keyed batch that shares a stream with others, in bytes. A larger one could hold them
/// up on a slow link.
pub(crate) const STREAMED_KEYED_BATCH_BYTES: usize = 16 << 10;

/// The space that each event takes in the client's buffer in addition to its encoded size:
/// its ticket and other bookkeeping.
pub const EVENT_OVERHEAD_BYTES: usize = 64;

/// The maximum size of a message from a node, in bytes. A page of events and a batch's
/// outcomes fit with room to spare.
pub const MESSAGE_BYTES: usize = 32 << 20;

/// The first delay of the exponential backoff, before jitter.
pub const BACKOFF_MIN: Duration = Duration::from_millis(10);

/// The longest delay between attempts while no leader can be reached. It is short, because
/// an election takes a few hundred milliseconds, and one probe at a time per connection
/// costs the cluster next to nothing.
pub const UNAVAILABLE_BACKOFF_MAX: Duration = Duration::from_millis(100);

/// The longest delay after a refusal for lack of room.
pub const OVERLOAD_BACKOFF_MAX: Duration = Duration::from_secs(2);

/// The minimum time that an open stream can be silent before the client gives up on it. A
/// node with nothing to send still reports its progress every second.
pub const STREAM_SILENCE_MIN: Duration = Duration::from_secs(3);

/// The time without a response after which a connection is pinged.
pub const PING_INTERVAL: Duration = Duration::from_secs(1);

/// The time without a byte from a node after which its connection counts as dead. A stream without
/// a deadline would otherwise wait for ever.
pub const CONNECTION_SILENCE: Duration = Duration::from_secs(3);

/// The time by which a response may be late before the client suspects the node, and asks all nodes
/// who leads.
pub const STREAM_DOUBT: Duration = Duration::from_millis(200);

/// The minimum pause between a client's leader queries to one node.
pub const FALLBACK_QUERY_INTERVAL: Duration = Duration::from_millis(100);

/// The minimum interval between new connections to an endpoint whose node refuses to serve.
pub(crate) const REDIAL_INTERVAL: Duration = Duration::from_millis(250);

/// The interval at which a node reports the progress of an idle subscription.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The time for which an unreachable node is avoided while another can be tried. It doubles
/// with each consecutive failure, from the first value to the second.
pub const SUSPECT: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// The time for which a node of another cluster is avoided.
pub const FOREIGN: Duration = Duration::from_mins(1);

/// The maximum number of discovered nodes that a client remembers besides its given endpoints.
pub const LEARNED_NODES: usize = 32;

/// The minimum time that a leader watch must have lasted to be reopened without a backoff.
pub const WATCH_STABLE: Duration = Duration::from_secs(5);

/// The HTTP/2 window of a stream, in bytes.
pub const STREAM_WINDOW_BYTES: u32 = 4 << 20;

/// The HTTP/2 window of a connection, in bytes.
pub const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// The longest wait of a new producer for the only original partition, if pools can serve it
/// meanwhile. It outlasts an election.
pub(crate) const HOME_OPENING: Duration = Duration::from_secs(3);

/// The interval at which a client asks for the members.
pub const MEMBERS_INTERVAL: Duration = Duration::from_secs(2);

// A node of another cluster is avoided for longer than a node of the client's own cluster,
// however often the latter has failed.
const _: () = assert!(SUSPECT.1.as_millis() < FOREIGN.as_millis());
const _: () = assert!(EVENT_BYTES <= BATCH_BYTES);
const _: () = assert!(BATCH_BYTES < IN_FLIGHT_BYTES_PER_CONNECTION);
const _: () = assert!(BATCH_BYTES < MESSAGE_BYTES);
const _: () =
    assert!(STREAM_QUEUE_REQUESTS * STREAMED_KEYED_BATCH_BYTES < IN_FLIGHT_BYTES_PER_CONNECTION);

/// The longest timeout that a batch can have. It is well below the hour for which the cluster
/// remembers a session, so a session outlives every batch in progress.
pub const TIMEOUT: Duration = Duration::from_mins(30);

/// The most deliveries that a worker can have in flight in one partition.
pub const WORKER_CREDIT: u32 = 4_096;

/// The most deliveries whose effects share a batch.
pub const ACKS_PER_BATCH: usize = 256;

/// The most batches of effects that a worker has in flight in one partition. The more there are,
/// the smaller they get.
pub const EFFECT_BATCHES_IN_FLIGHT: usize = 4;

/// The interval between a worker's renewals on one of its streams to each leader. An idle worker
/// notices a silent leader only by a late renewal, so this is about as long as an election.
pub(crate) const RENEWAL_INTERVAL: Duration = Duration::from_millis(350);

/// The longest interval between two renewals of a worker's lease, and the longest wait for one.
pub const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The longest delay that a handler can ask for.
pub const DELAY: Duration = Duration::from_hours(24);

/// The longest reason of a failure that the cluster keeps, in bytes.
pub const REASON_BYTES: usize = 200;

/// The most distinct times of a [`Timeline`](crate::Timeline). A node folds no more changes either.
pub const TIMELINE_TIMES: usize = 2_000_000;

/// The most partitions of a cluster, those of pools included.
pub const PARTITIONS: u32 = huntlog_ids::PARTITIONS_MAX;

/// The most shards of a [`Track`](crate::Track). No pool has more partitions.
pub const TRACK_SHARDS: u32 = PARTITIONS;
