//! The limits of the peer protocol, and how they depend on each other.

use std::time::Duration;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// Size of one log entry.
pub const ENTRY_BYTES_MAX: usize = 6 * MIB;
/// Bytes that one read of the log returns; a larger entry is returned alone.
pub const LOG_READ_BYTES_MAX: usize = 2 * MIB;
/// Flow-control window of one read, or one worker's stream, forwarded to a peer.
pub const FORWARDED_READ_WINDOW_BYTES: u32 = 256 * 1024;
/// Flow-control window shared by all reads forwarded to one peer. It covers the sum of their
/// stream windows, so that a slow reader does not hold up the others. It does not bound their
/// memory; the node's message budgets do.
pub const FORWARDED_READS_WINDOW_BYTES: u32 = 1536 * 1024 * 1024;
/// Flow-control window shared by all workers' streams forwarded to one peer.
pub(crate) const FORWARDED_WORK_WINDOW_BYTES: u32 = 32 * 1024 * 1024;
/// Entry bytes of one AppendEntries message; a larger entry is sent alone.
pub(crate) const REPLICATION_BYTES_MAX: usize = LOG_READ_BYTES_MAX;
/// Entry bytes that are sent to a follower before it is known to have the entry before them.
pub(crate) const PROBE_BYTES_MAX: usize = 16 * KIB;
pub(crate) const REPLICATION_ENTRIES_MAX: u64 = 4096;
/// Entry bytes that a node has received from the leaders of all partitions and not yet synced, if its
/// memory allows that many. The rest waits at the leaders.
pub const REPLICATION_IN_FLIGHT_BYTES_PER_NODE_MAX: usize = 64 * MIB;
/// The largest entry that waits for apply in memory. A larger one is read again in its turn.
pub(crate) const APPLY_QUEUED_ENTRY_BYTES_MAX: usize = 4 * KIB;
/// Entry bytes after which a state machine lets other tasks run.
pub(crate) const APPLY_STEP_BYTES: usize = MIB;
pub const PEER_MESSAGE_BYTES_MAX: usize = REPLICATION_BYTES_MAX + ENTRY_BYTES_MAX + MIB;
/// Per-stream flow-control window for a peer's responses.
pub(crate) const PEER_STREAM_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// Per-connection flow-control window for a peer's responses.
pub(crate) const PEER_CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// The smallest flow-control window of a stream on the peer port.
const PEER_STREAM_WINDOW_BYTES_MIN: u32 = 1024 * 1024;
/// Returns the peer port's flow-control windows, per stream and per connection. The connection
/// window has room left even if every partition has one stalled stream.
pub fn peer_port_window_bytes(partitions: u32) -> (u32, u32) {
    let streams = partitions + 1;
    let stream = (PEER_CONNECTION_WINDOW_BYTES / streams).max(PEER_STREAM_WINDOW_BYTES_MIN);
    (stream, stream * streams)
}
pub const PEER_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay after which a second connection attempt starts alongside a slow first one.
pub(crate) const PEER_CONNECT_AGAIN: Duration = Duration::from_millis(200);
/// The least time for which a connection to the wrong node is kept, so that a lasting refusal does
/// not cost a handshake for each heartbeat.
pub const PEER_RECONNECT_PAUSE: Duration = Duration::from_millis(500);
/// Timeout for a peer to respond to a vote request, which it has to sync first. Within this time a
/// vote counts even if it arrives after the election timeout.
pub(crate) const VOTE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a peer to respond to a heartbeat or a leadership transfer.
pub const PEER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The silence after which a peer is pinged: a replication stream has no deadline of its
/// own.
pub const PEER_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The time without a byte from a peer after which its connection is closed.
pub const PEER_SILENCE_MAX: Duration = Duration::from_secs(3);
/// The time without progress after which replication counts as stalled, unless Raft's timers are
/// slow.
pub(crate) const STALL_TIMEOUT_MIN: Duration = Duration::from_secs(3);
/// The total size from which a message's entries stay in its buffer, instead of being copied.
pub(crate) const SHARED_PAYLOAD_BYTES_MIN: usize = 256 * 1024;
/// The time for which a message has to be arriving to count as a slow transfer.
pub(crate) const SLOW_TRANSFER_MIN: Duration = Duration::from_millis(250);
/// The pauses before a failed peer is retried, in openraft's notation.
pub(crate) const PEER_BACKOFF: &str = "20ms 40ms 80ms ...320ms";
/// The first and the longest pause before a snapshot is sent again to a peer that had no room.
pub(crate) const PEER_FULL_BACKOFF: (Duration, Duration) =
    (Duration::from_millis(20), Duration::from_secs(10));
/// The pause before entries are sent again to a peer that has stopped their partition.
pub(crate) const STOPPED_REPLICA_BACKOFF: Duration = Duration::from_millis(500);
/// The time for which a request with only the commit index waits for an entry to carry it.
pub(crate) const COMMIT_NOTICE_DELAY_MAX: Duration = Duration::from_millis(3);
/// The most bytes of small writes that a peer connection combines.
pub(crate) const CORKED_BYTES_MAX: usize = 16 * KIB;
/// The most times that such a connection lets other tasks run before it flushes.
pub(crate) const CORKED_YIELDS_MAX: u32 = 4;
/// The most heartbeats, or responses to them, in one message.
pub const BEATS_PER_MESSAGE_MAX: usize = huntlog_ids::PARTITIONS_MAX as usize;
/// The most in-flight heartbeats from one peer. Each waits for at most [`PEER_RESPONSE_TIMEOUT`].
pub const BEATS_IN_FLIGHT_MAX: usize = 16 * BEATS_PER_MESSAGE_MAX;
pub(crate) const CONFLICT_HINT_IDS_MAX: usize = 64;
/// The highest term or log index that is accepted from a peer. No cluster lives long enough
/// to reach it, and it leaves room for arithmetic without overflow.
pub(crate) const PEER_NUMBER_MAX: u64 = 1 << 62;
/// The most by which a peer's term may exceed this node's. Even a thousand elections a second
/// would take a month to open such a gap. Terms never decrease, so a bogus term, once accepted,
/// would be permanent.
pub(crate) const TERM_AHEAD_MAX: u64 = 1 << 32;
pub(crate) const SNAPSHOT_CHUNK_BYTES: usize = 256 * KIB;
/// Snapshots received at once, across all partitions.
pub(crate) const SNAPSHOT_INSTALLS_MAX: usize = 1;
/// The silence after which a snapshot stream is aborted.
pub(crate) const SNAPSHOT_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
pub const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for a stopping node to apply the entries that Raft has given to its state machine.
/// The rest is applied at the next start.
pub const APPLY_REST_TIMEOUT: Duration = Duration::from_secs(1);

const _: () = assert!(ENTRY_BYTES_MAX < PEER_MESSAGE_BYTES_MAX);
// The in-flight budget is large enough for a follower to receive entries while it syncs earlier
// ones. It is small enough not to fill the storage's queue, since a full queue would stall
// Raft.
const _: () = assert!(8 * ENTRY_BYTES_MAX <= REPLICATION_IN_FLIGHT_BYTES_PER_NODE_MAX);
const _: () = assert!(
    2 * REPLICATION_IN_FLIGHT_BYTES_PER_NODE_MAX <= huntlog_storage::limits::QUEUE_BYTES_MAX
);
const _: () = assert!(PEER_STREAM_WINDOW_BYTES <= PEER_CONNECTION_WINDOW_BYTES);
// With one partition, a full message fits into the stream window. If it did not fit, every full
// message would cost an extra round trip.
const _: () = assert!(REPLICATION_BYTES_MAX < PEER_CONNECTION_WINDOW_BYTES as usize / 2);
const _: () = assert!(SNAPSHOT_CHUNK_BYTES < PEER_MESSAGE_BYTES_MAX);
// The storage accepts the largest possible entry.
const _: () = assert!(ENTRY_BYTES_MAX <= huntlog_storage::limits::ENTRY_BYTES_MAX);
