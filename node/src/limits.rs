//! Every bound of a node: sizes, queues, buffers, tables, retries and
//! deadlines, and how they depend on each other.
//!
//! Invariant I11: nothing grows without a limit named here. Past a limit the response is
//! `RESOURCE_EXHAUSTED` with a retry delay (or `INVALID_ARGUMENT` when the request itself
//! is too large), and requests that were accepted before are not affected. The limits are
//! constants, because an operator has no reason to change them. Settings for operators are
//! in [`crate::config`].
//!
//! Some limits are defined elsewhere. Limits that decide replicated outcomes (sessions,
//! stored results, idle time) must be the same on all nodes, so they belong to the log's
//! version and are the machine's `Limits`. Limits of the files on disk are in
//! `huntlog_storage::limits`. Limits between peers are in `huntlog_raft::limits`, and are
//! re-exported here.
//!
//! A node's budgets for buffers and caches are shares of its memory. This file has their greatest
//! sizes, and `partition/room/shares.rs` the shares.
//!
//! Sizes are bytes of the encoded protobuf message unless said otherwise.
//!
//! Some limits follow from those of a request:
//!
//! | derived | bytes at most | follows from |
//! |---|---|---|
//! | the response to a batch | 4 MiB, gRPC's default | [`BATCH_EVENTS_MAX`] outcomes of [`OUTCOME_BYTES_MAX`], [`UNLOCKED_BYTES_PER_RESPONSE`] |
//! | a message to a reader | [`READ_MESSAGE_BYTES_MAX`] | [`EVENT_BYTES_MAX`], one event's effects |
//! | records read at once | [`RECORDS_READ_BYTES_MAX`] plus one record, for each of [`DISK_READS_MAX`] readers | the machine's `RECORD_BYTES_MAX` |

use std::time::Duration;

pub(crate) use huntlog_machine::limits::{AMENDMENT_ENTRY_EVENTS_MAX, AMENDMENT_EVENTS_MAX};
pub use huntlog_raft::limits::*;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

// --- Requests of clients ----------------------------------------------------

pub use huntlog_validation::limits::{
    ANSWER_SALT_BYTES_MAX, BATCH_BYTES_MAX, COMMAND_BYTES_MAX, DEFINITION_BYTES_MAX,
    EVENT_BYTES_MAX, FAULT_TEXT_BYTES_MAX, FAULTS_MAX, ID_BYTES_MAX, REQUEST_OVERHEAD_BYTES_MAX,
    TEXT_BYTES_MAX, TYPED_ANSWER_BYTES_MAX,
};

pub(crate) const BATCH_EVENTS_MAX: usize = 4096;
/// Maximum number of expected revisions in one batch: one for each hunt that its events can
/// concern.
pub(crate) const BATCH_EXPECTED_REVISIONS_MAX: usize = BATCH_EVENTS_MAX;
/// Minimum size of the nonce that opens a session. Shorter nonces could repeat by chance.
pub(crate) const SESSION_NONCE_BYTES_MIN: usize = 8;
pub(crate) const SESSION_NONCE_BYTES_MAX: usize = 64;
pub(crate) const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;
pub(crate) const SESSION_IN_FLIGHT_BATCHES_MAX: usize = 32;
/// Maximum number of hunts, players and types in one filter, together.
pub(crate) const FILTER_VALUES_MAX: usize = 1024;
/// Maximum number of the newest events that one read can ask for.
pub(crate) const READ_LAST_MAX: u32 = 10_000;
/// Number of offsets that the search for the newest events reads first. Each further window is twice as wide.
pub(crate) const LAST_WINDOW_OFFSETS_MIN: u64 = 1_024;
/// Size of the entries after which such a search counts as long, and waits for its turn.
pub(crate) const SHORT_SEARCH_BYTES_MAX: usize = 2 * MIB;
/// Number of offsets from which on a survey counts as long, and waits for the others of its filter.
pub(crate) const LONG_SURVEY_OFFSETS_MIN: u64 = 16_384;
/// Maximum number of long searches that run at once. More would share the pool until all time out.
pub(crate) const LONG_SEARCHES_MAX: usize = 4;
/// Maximum number of offsets that are surveyed at once for the places of players' events.
pub(crate) const SURVEY_OFFSETS_MAX: u64 = 65_536;
/// Number of each player's newest events whose places a node remembers.
pub(crate) const PLACES_PER_PLAYER: usize = 24;
/// Maximum size of those places on a node.
pub(crate) const PLAYER_PLACES_BYTES_MAX: usize = 128 * MIB;
/// Maximum number of partitions in which one read searches for the newest events at once.
pub(crate) const PARTITIONS_SEARCHED_MAX: usize = 4;
/// Number of passed freezes that a cursor lists for a partition. It summarises the older ones.
pub(crate) const CURSOR_FREEZES_MAX: usize = 8;
/// Time after which a reader that waits for the log to reach a time asks the leader again.
pub(crate) const TICK_REQUEST_INTERVAL: Duration = Duration::from_millis(50);
/// Time for which a resumed subscription waits for all partitions, before it begins with some.
pub(crate) const PARTITIONS_AWAITED: Duration = Duration::from_millis(500);
/// Time for which it then goes on without a partition that has failed.
pub(crate) const PARTITION_MISSED_MAX: Duration = Duration::from_secs(2);
/// Number of items on a page when the request names no size.
pub(crate) const PAGE_ITEMS_DEFAULT: usize = 100;
/// Maximum number of items on a page. A request for more is refused.
pub(crate) const PAGE_ITEMS_MAX: usize = 1000;
pub(crate) const SCOREBOARD_ROWS_MAX: usize = 10_000;
/// Maximum size of all display names on a page of a scoreboard.
pub(crate) const SCOREBOARD_NAMES_BYTES_MAX: usize = 768 * KIB;

/// Maximum size of a message on the client port. tonic's default of 4 MiB would be too
/// small for a full batch with the rest of its request.
pub(crate) const CLIENT_MESSAGE_BYTES_MAX: usize = BATCH_BYTES_MAX + REQUEST_OVERHEAD_BYTES_MAX;
/// Maximum size of a request to a service that takes no events: queries, and requests of
/// operators.
pub(crate) const QUESTION_BYTES_MAX: usize = 64 * KIB;
pub(crate) const CLIENT_HEADERS_BYTES_MAX: u32 = 16 * 1024;

// All expected revisions fit. Each has the hunt's id, a varint of ten bytes, and three
// tag-length pairs of at most four bytes.
const _: () = assert!(
    BATCH_EXPECTED_REVISIONS_MAX * (ID_BYTES_MAX + 10 + 12) + 4 * ID_BYTES_MAX
        <= REQUEST_OVERHEAD_BYTES_MAX
);
const _: () = assert!(EVENT_BYTES_MAX <= BATCH_BYTES_MAX);
const _: () = assert!(PAGE_ITEMS_DEFAULT <= PAGE_ITEMS_MAX);
const _: () = assert!(SESSION_NONCE_BYTES_MIN <= SESSION_NONCE_BYTES_MAX);

// The size limit of a definition allows the maximum number of clues, even if all ids have the
// maximum length and each clue has one prerequisite.
const _: () = assert!(
    huntlog_machine::limits::CLUES_MAX * (3 + 2 * ID_FIELD_BYTES + 2 * (32 + 2))
        <= DEFINITION_BYTES_MAX
);

// --- Responses to clients ---------------------------------------------------

/// Maximum size of a message to a client: the default limit of gRPC clients.
pub(crate) const RESPONSE_BYTES_MAX: usize = 4 * MIB;
/// Maximum size of all items on a page together. A page ends before the item that would
/// exceed it.
pub(crate) const PAGE_BYTES_MAX: usize = MIB;
/// Maximum number of winners that the response for a hunt names, for all its treasures
/// together.
pub(crate) const HUNT_WINNERS_MAX: usize = 4096;

/// Size of an encoded field with an id, including its tag and length.
const ID_FIELD_BYTES: usize = ID_BYTES_MAX + 3;
/// Size of an encoded field with a number.
const NUMBER_FIELD_BYTES: usize = 11;
/// Size of an encoded field with a time: seconds, nanoseconds, tag and length.
const TIME_FIELD_BYTES: usize = 2 * NUMBER_FIELD_BYTES + 2;
/// Maximum size of a response without its lists: ids, numbers, and the time it refers to.
pub(crate) const RESPONSE_HEAD_BYTES_MAX: usize = KIB;
pub(crate) const CLUE_STATS_BYTES_MAX: usize = 3 + ID_FIELD_BYTES + 2 * NUMBER_FIELD_BYTES;
/// Maximum size of a treasure's statistics, without its winners.
pub(crate) const TREASURE_STATS_BYTES_MAX: usize = 4 + ID_FIELD_BYTES + 2 * NUMBER_FIELD_BYTES;
/// Maximum size of a row of a scoreboard, without the text of its name.
pub(crate) const SCOREBOARD_ROW_BYTES_MAX: usize =
    8 + ID_FIELD_BYTES + 6 * NUMBER_FIELD_BYTES + 2 * TIME_FIELD_BYTES;
/// Maximum size of a hunt with its definition, statistics and winners.
pub(crate) const HUNT_BYTES_MAX: usize = DEFINITION_BYTES_MAX
    + huntlog_machine::limits::CLUES_MAX * CLUE_STATS_BYTES_MAX
    + huntlog_machine::limits::TREASURES_MAX * TREASURE_STATS_BYTES_MAX
    + HUNT_WINNERS_MAX * ID_FIELD_BYTES;
/// Maximum size of a page of a scoreboard. A page always has all the requested rows,
/// because clients count them to find the next page.
pub(crate) const SCOREBOARD_BYTES_MAX: usize = SCOREBOARD_ROWS_MAX * SCOREBOARD_ROW_BYTES_MAX
    + SCOREBOARD_NAMES_BYTES_MAX
    + huntlog_machine::limits::CLUES_MAX * CLUE_STATS_BYTES_MAX;
/// Maximum size of a player's state in a response. In the worst case it lists every clue with
/// a lockout and its progress, every hint, and every treasure.
pub(crate) const PLAYER_BYTES_MAX: usize = TEXT_BYTES_MAX
    + 2 * huntlog_machine::limits::CLUES_MAX * (ID_FIELD_BYTES + 20)
    + DEFINITION_BYTES_MAX
    + SCOREBOARD_ROW_BYTES_MAX
    + (huntlog_machine::limits::CLUES_MAX + huntlog_machine::limits::TREASURES_MAX)
        * ID_FIELD_BYTES;

const _: () = assert!(HUNT_BYTES_MAX + RESPONSE_HEAD_BYTES_MAX <= RESPONSE_BYTES_MAX);
const _: () = assert!(SCOREBOARD_BYTES_MAX + RESPONSE_HEAD_BYTES_MAX <= RESPONSE_BYTES_MAX);
const _: () = assert!(PLAYER_BYTES_MAX + RESPONSE_HEAD_BYTES_MAX <= RESPONSE_BYTES_MAX);
const _: () = assert!(PAGE_BYTES_MAX + RESPONSE_HEAD_BYTES_MAX <= RESPONSE_BYTES_MAX);
// A definition that predates `DEFINITION_BYTES_MAX` can exceed it because of its answer hashes.
// It is then returned without the hashes. The rest always fits, because it was sent in one
// event.
const _: () = assert!(EVENT_BYTES_MAX <= DEFINITION_BYTES_MAX);

/// Responses below this size do not count towards the limits on unread responses, because they
/// take no more memory than the open requests themselves.
pub(crate) const UNSENT_BYTES_COUNTED_MIN: usize = 64 * KIB;
/// Maximum size of the unsent responses of one connection: those that the client has not
/// received yet. A response that would exceed it is refused.
pub(crate) const UNSENT_BYTES_PER_CONNECTION_MAX: usize = 32 * MIB;
/// Maximum size of all responses that a node's clients have not read yet. Pages of events come
/// on top of it, since they have budgets of their own.
pub(crate) const UNSENT_BYTES_MAX: usize = 128 * MIB;

const _: () = assert!(RESPONSE_BYTES_MAX <= MESSAGE_BUDGET_BYTES_MIN);
const _: () = assert!(4 * UNSENT_BYTES_PER_CONNECTION_MAX <= UNSENT_BYTES_MAX);

// --- Connections and requests -----------------------------------------------

/// File descriptors that a node needs for itself: segments that readers keep open, the log,
/// the index, snapshots, ports and threads, and connections to its peers.
pub(crate) const DESCRIPTORS_RESERVED: usize = huntlog_storage::limits::OPEN_SEGMENTS_MAX
    + DESCRIPTORS_OF_FILES
    + PEER_CONNECTIONS_PER_MEMBER * (MEMBERS_MAX - 1);
/// File descriptors reserved for everything except segments and peer connections. An idle node
/// has about 25 descriptors open in total.
const DESCRIPTORS_OF_FILES: usize = 48;
/// Usual number of connections to each other member at once: one for entries, one for
/// heartbeats, and one for snapshots, forwarded requests or forwarded reads.
const PEER_CONNECTIONS_PER_MEMBER: usize = 3;
/// Minimum number of file descriptors with which a node starts. With fewer, clients could
/// not reach it.
pub const DESCRIPTORS_MIN: usize = DESCRIPTORS_RESERVED + 48;
/// Maximum number of connections on the client port, if the process can open that many. At
/// the limit, a new connection replaces the one that has been idle for longest, or waits
/// while all are in use.
pub const CLIENT_CONNECTIONS_MAX: usize = 24_576;
/// The connections that subscribers leave to writers and operators, unless that is over half of all.
const CONNECTIONS_WITHOUT_SUBSCRIPTIONS: usize = 4096;
/// Returns the maximum number of `connections` that may carry subscriptions.
pub(crate) const fn subscribing_connections_max(connections: usize) -> usize {
    if connections < 2 * CONNECTIONS_WITHOUT_SUBSCRIPTIONS {
        connections.div_ceil(2)
    } else {
        connections - CONNECTIONS_WITHOUT_SUBSCRIPTIONS
    }
}
// Only the limit of open files can leave subscribers short of connections, as their error says.
const _: () = assert!(SUBSCRIBERS_MAX < subscribing_connections_max(CLIENT_CONNECTIONS_MAX));
/// Time after which a connection without open requests counts as idle. So a new connection
/// has this time to send its first request.
pub(crate) const CONNECTION_IDLE_MIN: Duration = Duration::from_millis(100);
/// Time after which a connection with open requests counts as idle, if nothing was sent on
/// it. If an unused `AppendStream` is closed this way, its client opens another one.
pub(crate) const CONNECTION_SILENT_MIN: Duration = Duration::from_secs(30);
/// Deadline for the start of a new connection: the HTTP/2 preface on the gRPC ports, a
/// whole request on the admin port.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of open requests on one connection. A client that has all of a node's
/// subscriptions can still append.
pub(crate) const CLIENT_STREAMS_PER_CONNECTION_MAX: u32 = 16_384;
const _: () = assert!(SUBSCRIBERS_MAX < CLIENT_STREAMS_PER_CONNECTION_MAX as usize);
/// Maximum number of requests on one connection that the client has cancelled before this node
/// has handled them. Beyond it the connection is closed, as a protection against floods. The
/// limit is high because a node that resumes after a stall receives the cancellations of all
/// expired requests at once. tokio lets the connection's task read a mebibyte of such requests
/// before any handler runs.
pub(crate) const RESETS_PENDING_MAX: usize = 16_384;
/// Maximum number of streams that the transport itself resets in the lifetime of one
/// connection. Normally the transport ignores the remaining frames of a refused request. If
/// thousands of requests are refused within seconds, it resets their streams instead, which
/// counts towards this limit. A higher limit costs memory, because resets queue up for a client
/// that reads nothing.
pub(crate) const RESETS_OF_ERRORS_MAX: usize = 16_384;
/// Minimum number of bytes that a cancelled request takes on a connection: its headers, a
/// message, and the reset.
const GIVEN_UP_REQUEST_BYTES_MIN: usize = 64;
/// The largest HTTP/2 frame that either port accepts. A sender makes one system call for each frame.
pub(crate) const FRAME_BYTES_MAX: u32 = 128 * 1024;
const _: () = assert!(FRAME_BYTES_MAX as usize <= huntlog_proto::keepalive::ARRIVAL_BYTES_MAX);
pub(crate) const CLIENT_STREAM_WINDOW_BYTES: u32 = 2 * 1024 * 1024;
/// Flow-control window of one client connection: the bytes that a client can send before it has
/// to wait for this node to read them. h2 also limits the number of unread frames, and closes a
/// connection beyond [`SMALL_FRAMES_UNREAD_MIN`] of them if they are very small.
pub(crate) const CLIENT_CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// The number of unread DATA frames that a client connection can have. h2 charges each up to
/// 256 bytes against half of the connection's window, and neither hyper nor tonic can change that.
pub(crate) const SMALL_FRAMES_UNREAD_MIN: usize = CLIENT_CONNECTION_WINDOW_BYTES as usize / 2 / 256;
/// Silence after which a client is sent a keepalive ping.
pub(crate) const CLIENT_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);
/// Time without a byte from a client after which its connection is closed.
pub(crate) const CLIENT_SILENCE_MAX: Duration = Duration::from_secs(30);
/// The deadline of a unary request that does not set one.
pub(crate) const REQUEST_DEADLINE_DEFAULT: Duration = Duration::from_secs(10);
/// Maximum deadline of a request. A later one is shortened to it.
pub(crate) const REQUEST_DEADLINE_MAX: Duration = Duration::from_secs(300);
/// Extra time that a forwarding node waits for the response to a batch of an `AppendStream`. This
/// lets the leader time out first, and the leader's error is more informative.
pub(crate) const FORWARD_RESPONSE_GRACE: Duration = Duration::from_secs(1);
/// Time allowed for a deposed leader to respond to forwarded requests. A hung leader keeps its
/// connections open, so without this limit callers would wait for it instead of asking the new
/// leader.
pub(crate) const DEPOSED_RESPONSE_GRACE: Duration = Duration::from_millis(200);

const _: () = assert!(MIB / GIVEN_UP_REQUEST_BYTES_MIN <= RESETS_PENDING_MAX);
const _: () = assert!(CONNECTION_IDLE_MIN.as_millis() < HANDSHAKE_TIMEOUT.as_millis());
const _: () = assert!(SUBSCRIBE_PROGRESS_INTERVAL.as_millis() < CONNECTION_SILENT_MIN.as_millis());
const _: () = assert!(CLIENT_STREAM_WINDOW_BYTES <= CLIENT_CONNECTION_WINDOW_BYTES);
// A client that keeps to the batches in flight that a stream allows has its connection left open.
const _: () = assert!(APPEND_STREAM_IN_FLIGHT_BATCHES_MAX < SMALL_FRAMES_UNREAD_MIN);
const _: () = assert!(REQUEST_DEADLINE_DEFAULT.as_millis() <= REQUEST_DEADLINE_MAX.as_millis());

// --- Certificates, quotas and the audit log ----------------------------------

/// Interval at which the certificates and the access file are read again.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a changed access file has to stay the same before it is put in force.
pub(crate) const RELOAD_CONFIRMATION: Duration = Duration::from_millis(200);
/// Interval at which open connections are checked against the files in force.
pub(crate) const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of identities that a warning about different access files names.
pub(crate) const DIFFERING_NAMES_MAX: usize = 16;
/// Time for which an unused quota accumulates. A burst can exceed the accumulated amount by one
/// batch.
pub(crate) const QUOTA_BURST: Duration = Duration::from_secs(2);
/// Shortest time for which an identity is refused once it has exceeded its quota.
pub(crate) const QUOTA_PAUSE_MIN: Duration = Duration::from_millis(100);
/// Delay before a subscription that a quota has refused is tried again.
pub(crate) const RETRY_DELAY_SUBSCRIPTIONS: Duration = Duration::from_secs(1);
/// Size at which the audit log is rotated.
pub(crate) const AUDIT_FILE_BYTES_MAX: u64 = 64 << 20;
pub(crate) const AUDIT_FILES_MAX: usize = 8;
/// Maximum size of a value in a line of the audit log.
pub(crate) const AUDIT_VALUE_BYTES_MAX: usize = 2 * KIB;
/// Maximum number of lines that wait to be written to the audit log.
pub(crate) const AUDIT_QUEUE_LINES_MAX: usize = 1_024;
/// Maximum number of an identity's refusals that are audited each second. The rest are counted.
pub(crate) const AUDIT_REFUSALS_PER_SECOND_MAX: usize = 10;
/// Maximum number of an identity's refusals that are audited each minute. At this rate, a
/// caller needs weeks to push other lines out of the files.
pub(crate) const AUDIT_REFUSALS_PER_MINUTE_MAX: usize = 60;
/// Maximum size of the description of one organiser's event in the audit log.
pub(crate) const AUDIT_EVENT_BYTES_MAX: usize = 512;
/// Time for which an administrative call waits for its line to be on disk.
pub(crate) const AUDIT_TIMEOUT: Duration = Duration::from_secs(3);

// --- Appends on their way into the log --------------------------------------

/// Maximum size of all appends in flight on a node, forwarded ones included.
pub const IN_FLIGHT_BYTES_MAX: usize = 64 * MIB;
/// Maximum size of the appends in flight of one connection, so that one client cannot take
/// the whole budget.
pub(crate) const IN_FLIGHT_BYTES_PER_CONNECTION_MAX: usize = 8 * MIB;
/// Minimum number of bytes charged to the budget for one append. A small append's bookkeeping
/// (waiter, queue slots, spans) takes more memory than its payload.
pub(crate) const IN_FLIGHT_BYTES_PER_APPEND_MIN: usize = KIB;
/// Maximum number of appends in flight on a node, if each is counted with
/// [`IN_FLIGHT_BYTES_PER_APPEND_MIN`].
pub const IN_FLIGHT_APPENDS_MAX: usize = IN_FLIGHT_BYTES_MAX / IN_FLIGHT_BYTES_PER_APPEND_MIN;
/// Maximum number of batches in flight of one `AppendStream`. At this number the node
/// stops reading from the stream.
pub(crate) const APPEND_STREAM_IN_FLIGHT_BATCHES_MAX: usize = 4096;
/// The bytes beyond which an idle append stream gives up its buffer.
pub(crate) const STREAM_BUFFER_BYTES_MAX: usize = 128 * KIB;
/// The bytes of text to normalise, from which on a batch is converted off the runtime's threads.
pub(crate) const CONVERSION_SHORT_BYTES_MAX: usize = 128 * KIB;
/// Maximum number of such conversions at once. Each takes a thread.
pub(crate) const LONG_CONVERSIONS_MAX: usize = 8;
/// The most memory that an append takes once it is decoded, without waiting for a turn.
pub(crate) const DECODED_SMALL_BYTES_MAX: usize = 8 * MIB;
/// Maximum number of refusals that wait for earlier responses, on a stream of several partitions.
/// At this number the node stops reading from the stream.
pub(crate) const APPEND_STREAM_REFUSALS_MAX: usize = 4096;
/// Age at which the oldest batch of a stream's longest queue is abandoned, once the stream has
/// reached [`APPEND_STREAM_REFUSALS_MAX`].
pub(crate) const APPEND_STREAM_STALL_MAX: Duration = Duration::from_millis(200);

/// Size up to which the proposer puts waiting commands into one entry.
pub(crate) const ENTRY_BYTES_TARGET: usize = MIB;
/// Number of events up to which the proposer puts waiting commands into one entry.
pub(crate) const ENTRY_EVENTS_TARGET: usize = 4096;
/// Interval at which the proposer checks that it still has a quorum, while it waits for entries
/// in flight.
pub(crate) const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Time without contact after which a leader counts as gone. For a follower, this is contact
/// with the leader. For the leader, it is contact with a quorum. If the leader's lease is
/// longer, the lease is used instead. After this time, requests that wait for the leader fail.
/// They could otherwise wait for ever, because no new leader is elected without a quorum.
pub const LEADER_SILENCE_MAX: Duration = Duration::from_secs(1);
/// Time without contact from any leader after which a drained node stands for election. A
/// node in service would have been elected by then.
pub(crate) const DRAINED_SILENCE_MAX: Duration = Duration::from_secs(3);
/// Interval at which a follower checks whether it still hears from its leader.
pub(crate) const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of entries that the proposer has handed to Raft and that are not applied
/// yet.
pub(crate) const ENTRIES_IN_FLIGHT_MAX: usize = 16;
/// The same limit while another partition of the node is active, or while entries are small and
/// commit fast. More entries in flight would be smaller ones, and each has a fixed cost.
pub(crate) const ENTRIES_IN_FLIGHT_REDUCED: usize = 2;
/// The same limit for small entries beside an active partition, if no commit beats [`SLOW_COMMIT`].
pub(crate) const ENTRIES_IN_FLIGHT_SLOW: u32 = 8;
/// The time of a commit from which on waiting for an entry in flight costs more than another entry.
pub(crate) const SLOW_COMMIT: Duration = Duration::from_millis(8);
pub(crate) const SMALL_ENTRY_BYTES: usize = 16 * KIB;
/// The time that a command waits for a second one on a busy leader, before the timer's rounding. It
/// waits only if the gap before it was shorter.
pub(crate) const SHARING_WAIT_MAX: Duration = Duration::from_micros(2_500);
/// The gap below which commands count as one burst.
pub(crate) const BURST_GAP: Duration = Duration::from_micros(300);
/// The time below which a commit counts as fast. With slow disks or long links, waiting for an
/// entry in flight would add too much latency.
pub(crate) const FAST_COMMIT: Duration = Duration::from_millis(2);
/// The time for which one fast commit makes a partition count as fast. Overload slows most commits
/// down, and that is when fewer entries help most.
pub(crate) const FAST_COMMIT_MEMORY: Duration = Duration::from_secs(10);
/// Factor by which a partition's recent bytes have to exceed another's for that one to be cold.
pub(crate) const HOT_TO_COLD_RATIO: u128 = 8;
/// The smallest value of [`ENTRY_BYTES_TARGET`] beside a cold partition, whose entries queue behind
/// this one's at the disk and on the connections to peers.
pub(crate) const ENTRY_BYTES_TARGET_BESIDE_COLD: usize = 128 * KIB;
/// The same target for each millisecond of the partition's fastest commit. Slow disks and long
/// links thus leave a partition 64 MiB/s.
pub(crate) const ENTRY_BYTES_TARGET_PER_COMMIT_MS: usize = 32 * KIB;
/// Time without an entry after which a partition no longer counts as active.
pub(crate) const PARTITION_IDLE: Duration = Duration::from_secs(1);

/// Maximum size of one outcome in the response to a batch: two ids, some numbers, framing, and a
/// fixed allowance for names of unlocked clues. Names beyond the allowance count towards
/// [`UNLOCKED_BYTES_PER_RESPONSE`].
pub(crate) const OUTCOME_BYTES_MAX: usize =
    2 * ID_BYTES_MAX + 64 + huntlog_machine::limits::UNLOCKED_BYTES_PER_EVENT_MIN;
/// Extra room for names of unlocked clues in the response to a batch. It is shared by all
/// outcomes that exceed their own allowance.
pub(crate) const UNLOCKED_BYTES_PER_RESPONSE: usize = MIB;

// The response to the largest batch fits gRPC's default limit.
const _: () = assert!(
    BATCH_EVENTS_MAX * OUTCOME_BYTES_MAX + UNLOCKED_BYTES_PER_RESPONSE + 4 * ID_BYTES_MAX < 4 * MIB
);
// A response has room for all names of unlocked clues that the machine keeps for an entry.
const _: () = assert!(
    huntlog_machine::Limits::DEFAULT.unlocked_bytes_per_entry <= UNLOCKED_BYTES_PER_RESPONSE as u64
);
// The largest record fits the storage's limit.
const _: () =
    assert!(huntlog_machine::limits::RECORD_BYTES_MAX <= huntlog_storage::limits::RECORD_BYTES_MAX);
// The largest append fits the share of one connection.
const _: () = assert!(CLIENT_MESSAGE_BYTES_MAX <= IN_FLIGHT_BYTES_PER_CONNECTION_MAX);
const _: () = assert!(IN_FLIGHT_BYTES_PER_CONNECTION_MAX <= MESSAGE_BUDGET_BYTES_MIN);
// A connection's flow-control window does not exceed its share of the append budget.
const _: () =
    assert!(CLIENT_CONNECTION_WINDOW_BYTES as usize <= IN_FLIGHT_BYTES_PER_CONNECTION_MAX);
const _: () = assert!(COMMAND_BYTES_MAX <= IN_FLIGHT_BYTES_PER_CONNECTION_MAX);
const _: () = assert!(ENTRY_BYTES_TARGET <= ENTRY_BYTES_MAX);
// A batch above the target size gets its own entry. Even with the largest batch, the entry has
// room for its header and its directory, which names every hunt once.
const _: () =
    assert!(BATCH_EVENTS_MAX * (ID_BYTES_MAX + 20) <= ENTRY_BYTES_MAX - COMMAND_BYTES_MAX);
const _: () = assert!(BATCH_EVENTS_MAX <= ENTRY_EVENTS_TARGET);
const _: () = assert!(APPEND_STREAM_IN_FLIGHT_BATCHES_MAX <= IN_FLIGHT_APPENDS_MAX);
const _: () = assert!(SESSION_IN_FLIGHT_BATCHES_MAX <= APPEND_STREAM_IN_FLIGHT_BATCHES_MAX);

// --- The log and its readers ------------------------------------------------

/// Size of each of the two caches for the newest log entries. The storage's cache serves
/// replication and the state machine. The other cache holds applied entries for live
/// subscribers and readers. A node's partitions share both.
pub(crate) const TAIL_CACHE_BYTES: usize = 24 * MIB;

/// Maximum size of the records that a reader or a replay loads at once. A larger record is
/// loaded alone. Limiting the entries is not enough, because a record can be a thousand times
/// as large as its entry.
pub(crate) const RECORDS_READ_BYTES_MAX: usize = 4 * MIB;
/// Maximum number of simultaneous disk reads of a node's logs, for readers and subscribers.
/// Each read holds one chunk of entries and their records in memory.
pub(crate) const DISK_READS_MAX: usize = 4;
/// Maximum size of the entries that a node's readers keep in memory from one message to
/// the next. An entry that does not fit is read from disk again.
pub(crate) const ENTRIES_KEPT_BYTES_MAX: usize = 32 * MIB;

/// Maximum number of open `Read` streams on a node.
pub const READS_MAX: usize = SCANS_MAX + LOOKUPS_MAX;
/// The part of them for reads that the index of players' events serves.
pub(crate) const LOOKUPS_MAX: usize = 48;
/// Time after which a lookup counts as a scan, so that slow clients do not lock other lookups out.
pub(crate) const LOOKUP_TIME_MAX: Duration = Duration::from_millis(250);
/// The part for all other reads.
pub(crate) const SCANS_MAX: usize = 256;
/// Maximum number of reads that wait for the read pool, and of those that wait for a stream or
/// a turn.
pub(crate) const READS_QUEUED_MAX: usize = 8192;
/// The bytes of log that a reader scans before it needs a turn of the read pool.
pub(crate) const SHORT_STEP_BYTES_MAX: usize = 64 * KIB;
/// The bytes of log that a reader scans in one turn. It finishes the entry that exceeds them.
pub(crate) const LONG_STEP_BYTES_TARGET: usize = 512 * KIB;
/// The cost of an entry, and of an event whose place is known, as the bytes that take as long to scan.
pub(crate) const STEP_ITEM_COST_BYTES: usize = 128;
/// The factor by which an entry counts less if it is only loaded, and not scanned.
pub(crate) const SCAN_TO_LOAD_RATIO: usize = 64;
/// Maximum number of scans that hold room in one message budget while they wait for their turn.
pub(crate) const SCANS_WITH_ROOM_MAX: usize = 16;
/// Maximum number of short steps that wait for the disk. Further ones queue with the scans.
pub(crate) const SHORT_STEPS_ON_DISK_MAX: usize = 8;
/// The number of subscribers' filters up to which each is tested against the state's indexes, to
/// save decoding an entry that concerns none.
pub(crate) const FEEDS_TESTED_MAX: usize = 16;
/// Size at which a node's indexes of players' events drop their least recently used events.
pub(crate) const PLAYER_INDEXES_BYTES_MAX: usize = 256 * MIB;
/// Time after which a chunk of those indexes is dropped if no reader has used it.
pub(crate) const PLAYER_INDEX_UNUSED_MAX: Duration = Duration::from_mins(15);
/// The number of full chunks that fit into that budget.
pub(crate) const PLAYER_INDEX_CHUNKS: usize = 16;
/// The number of chunks after which a subscriber lets the others follow, before it extends the index.
pub(crate) const PLAYER_INDEX_LEAD_CHUNKS: usize = PLAYER_INDEX_CHUNKS / 4;
/// The number of lists into which a chunk sorts the players' events.
pub(crate) const PLAYER_INDEX_BUCKETS: u64 = 16_384;
/// The most hunts in a filter that each use an index of their own. A longer list has one index.
pub(crate) const PLAYER_INDEXES_PER_READER_MAX: usize = 16;
/// Maximum number of the newest matches that are listed for one filter of subscribers. A subscriber
/// that is further behind reads like any other reader.
pub(crate) const FEED_PLACES_MAX: usize = 64;
/// Maximum number of views of hunts that a port keeps between the pages of lists.
pub(crate) const KEPT_VIEWS_MAX: usize = 16;
/// Time for which such a view waits for the request of the next page.
pub(crate) const KEPT_VIEW_UNUSED_MAX: Duration = Duration::from_secs(60);

/// `ReadLog` streams on a node. Each holds one read of the log in memory.
pub(crate) const BACKUP_READS_MAX: usize = 4;
/// The payload bytes of a `ReadLog` message, unless its only entry is larger.
pub(crate) const BACKUP_MESSAGE_BYTES_TARGET: usize = 512 * KIB;
/// The entries of a `ReadLog` message.
pub(crate) const BACKUP_MESSAGE_ENTRIES_MAX: u64 = 4_096;

/// The most entries that a compaction has in memory at once.
pub(crate) const COMPACT_ENTRIES_MAX: u64 = 4_096;

/// The time for which a compaction waits for a leader's decision on a dormant replica.
pub(crate) const COMPACT_CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of the messages prepared for all `Read` streams of a node together.
pub(crate) const READ_BUFFERS_BYTES_MAX: usize = 128 * MIB;
/// Maximum number of queries that a node relays at once. Further ones wait.
pub(crate) const RELAYED_QUERIES_MAX: usize = 256;
/// The largest page whose buffer a relayed subscription keeps without a charge to the budget.
pub(crate) const RELAYED_SMALL_PAGE_BYTES_MAX: usize = 16 * KIB;
/// Time after its last larger page at which a relayed subscription gives up that buffer.
pub(crate) const RELAYED_BUFFER_UNUSED_MAX: Duration = Duration::from_secs(5);
/// Time for which a relayed subscription waits for its client without a charge to the budget.
pub(crate) const RELAYED_WAIT_UNCHARGED_MAX: Duration = Duration::from_millis(100);
/// Usual size of a message of events to a reader.
pub const READ_MESSAGE_BYTES_TARGET: usize = 256 * KIB;
/// Maximum size of a message to a reader: the target size, plus one event with its effects.
pub(crate) const READ_MESSAGE_BYTES_MAX: usize = READ_MESSAGE_BYTES_TARGET + EVENT_BYTES_MAX + MIB;
/// Maximum number of messages prepared ahead for a reader.
pub const READ_MESSAGES_AHEAD_MAX: usize = 2;
/// Maximum number of callers that wait for a read index. One call to the leader serves all
/// of them.
pub(crate) const READ_INDEX_WAITERS_MAX: usize = 65_536;
/// Maximum number of such calls that a partition has in flight.
pub(crate) const READ_INDEX_CALLS_MAX: usize = 64;
/// Time for which callers wait for the previous call to end, before they get a call beside it.
pub(crate) const READ_INDEX_CALL_GAP: Duration = Duration::from_millis(1);

/// Maximum number of `WatchCluster` streams on a port.
pub(crate) const CLUSTER_WATCHERS_MAX: usize = CLIENT_CONNECTIONS_MAX;
/// Maximum number of these streams on one connection.
pub(crate) const CLUSTER_WATCHERS_PER_CONNECTION_MAX: usize = 4;
/// Minimum interval between two `WatchCluster` reports. It coalesces the many leader changes that
/// follow a node's failure.
pub(crate) const CLUSTER_REPORT_INTERVAL_MIN: Duration = Duration::from_millis(10);

pub const SUBSCRIBERS_MAX: usize = 16_000;
/// Maximum size of the messages prepared for one reader or subscriber and not yet sent.
pub(crate) const READER_BUFFER_BYTES_MAX: usize = MIB;
/// Maximum size of the messages prepared for all subscribers of a node together.
pub(crate) const SUBSCRIBER_BUFFERS_BYTES_MAX: usize = 128 * MIB;
/// Time that a reader or subscriber may leave its messages unread. Its stream then ends with an
/// error that gives the offset to resume from.
pub(crate) const READER_STALL_MAX: Duration = Duration::from_secs(30);
/// Interval at which stalled clients are disconnected while another stream waits for room in
/// the message budget.
pub(crate) const STALLED_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time between two progress messages to a subscriber.
pub(crate) const SUBSCRIBE_PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The period at which progress messages are sent together, so that they share wake-ups and writes.
pub(crate) const SUBSCRIBE_PROGRESS_GRID: Duration = Duration::from_millis(25);
/// Time for which a replica that is not current keeps the subscriptions that have no events left
/// to send. With the default timers, a failover is over well before.
pub(crate) const SUBSCRIBE_LEADERLESS_MAX: Duration = Duration::from_secs(3);

// Stalled clients cannot fill the window that relayed reads share. A relayed subscription keeps its
// upstream through a stall only while the budget covers its window.
const _: () = assert!(
    SUBSCRIBER_BUFFERS_BYTES_MAX
        + (READS_MAX + RELAYED_QUERIES_MAX) * FORWARDED_READ_WINDOW_BYTES as usize
        <= FORWARDED_READS_WINDOW_BYTES as usize
);
// All entries in flight fit the cache if they have the usual size, so they can be replicated
// from memory.
const _: () = assert!(ENTRIES_IN_FLIGHT_MAX * ENTRY_BYTES_TARGET <= TAIL_CACHE_BYTES);
const _: () = assert!(READ_MESSAGE_BYTES_TARGET <= READER_BUFFER_BYTES_MAX);
const _: () = assert!(READER_BUFFER_BYTES_MAX <= SUBSCRIBER_BUFFERS_BYTES_MAX);
const _: () = assert!(READER_BUFFER_BYTES_MAX <= READ_BUFFERS_BYTES_MAX);
// Messages prepared ahead take at most half of each budget. The largest message has room in
// the other half.
const _: () = assert!(READ_MESSAGE_BYTES_MAX <= SUBSCRIBER_BUFFERS_BYTES_MAX / 2);
const _: () = assert!(READ_MESSAGE_BYTES_MAX <= READ_BUFFERS_BYTES_MAX / 2);
// Half of the budget is enough to hold one message of the usual size for each scan.
const _: () = assert!(SCANS_MAX * READ_MESSAGE_BYTES_TARGET <= READ_BUFFERS_BYTES_MAX / 2);
// The windows of relayed reads leave the other half to messages.
const _: () =
    assert!(SCANS_MAX * FORWARDED_READ_WINDOW_BYTES as usize <= READ_BUFFERS_BYTES_MAX / 2);
// A message has room for one event and all of its effects.
const _: () = assert!(
    EVENT_BYTES_MAX + UNLOCKED_BYTES_PER_RESPONSE
        <= READ_MESSAGE_BYTES_MAX - READ_MESSAGE_BYTES_TARGET
);
const _: () = assert!(READ_MESSAGE_BYTES_MAX <= RESPONSE_BYTES_MAX);
// The event that creates the largest hunt fits into a message to a reader.
const _: () = assert!(
    READ_MESSAGE_BYTES_TARGET + DEFINITION_BYTES_MAX + 2 * RESPONSE_HEAD_BYTES_MAX
        <= READ_MESSAGE_BYTES_MAX
);

// --- Peers ------------------------------------------------------------------

/// Maximum number of voters in a cluster. More voters would only make every write wait for
/// more disks.
pub(crate) const VOTERS_MAX: usize = 7;
/// Maximum number of members in a cluster, learners included.
pub(crate) const MEMBERS_MAX: usize = 2 * VOTERS_MAX;
/// Maximum length of the list of removed members' ids. Beyond it the lowest ids are dropped,
/// and every id below the lowest listed one counts as used.
pub(crate) const RETIRED_IDS_MAX: usize = 1024;
/// Maximum number of entries by which a learner may lag when it is promoted. A voter that lags
/// further would hold up commits.
pub(crate) const PROMOTE_LAG_ENTRIES_MAX: u64 = 1_000;
/// Deadline for the response to a membership change. The change itself can finish later.
pub(crate) const MEMBER_CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for which a call waits for the other partitions to follow a change of the members.
pub(crate) const PARTITIONS_FOLLOW_TIMEOUT: Duration = Duration::from_secs(4);
/// The time after which a node warns of partitions that have not followed such a change.
pub(crate) const PARTITIONS_BEHIND_WARNING: Duration = Duration::from_secs(10);
/// Maximum time for which a leaderless partition keeps a starting node from becoming ready.
pub(crate) const PARTITIONS_READY_WAIT_MAX: Duration = Duration::from_secs(5);
/// Maximum number of partitions that replay their logs at once while a node starts.
pub(crate) const PARTITIONS_STARTING_MAX: usize = 4;
/// Maximum number of leaderships that a node transfers at once, to drain or to balance leaders.
pub(crate) const TRANSFERS_MAX: usize = 4;
/// Interval at which a node checks whether it leads too many partitions.
pub(crate) const BALANCE_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum lag, in entries, at which a voter keeps its place in the order of successors.
pub(crate) const SUCCESSOR_LAG_ENTRIES_MAX: u64 = 64;
/// The interval at which the leader of partition 0 reviews the placement.
pub(crate) const PLACEMENT_INTERVAL: Duration = Duration::from_millis(200);
/// The time after which a replica that has left a node takes a snapshot, and again until it unloads.
pub(crate) const DORMANT_UNLOAD_AFTER: Duration = Duration::from_secs(10);
/// The time after which a dormant replica asks for that snapshot again.
pub(crate) const DORMANT_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
/// The time for which an unloaded replica waits for its leader's report, before it trusts its log.
pub(crate) const DORMANT_REPORT_WAIT: Duration = Duration::from_secs(3);
/// The entries whose size is read from the index at once, and the precision of a replica's size.
pub(crate) const MEASURE_CHUNK_BYTES: usize = 4 << 20;
/// Maximum number of such reads for one replica in one measurement.
pub(crate) const MEASURE_CHUNKS_MAX: usize = 1024;
pub(crate) const HEAL_AFTER_DEFAULT: Duration = Duration::from_secs(600);
/// The healing delays that an operator can choose. A shorter one could not tell a restart from a
/// loss.
pub(crate) const HEAL_AFTER: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(5)..=Duration::from_secs(30 * 24 * 3600);
/// The silence after which a move gives up its target node, and a replica counts as missing, unless
/// the healing delay is shorter.
pub(crate) const PLACEMENT_SILENCE_MAX: Duration = Duration::from_secs(10);

/// The silence after which a member whose release may be too old no longer holds the level back.
pub(crate) const OUTDATED_SILENCE_MIN: Duration = Duration::from_secs(5);
/// The time that each founder of a new partition leaves to the one before it.
pub(crate) const FOUNDER_TURN: Duration = Duration::from_secs(2);
/// The clients without knowledge of pools that a node lists.
pub(crate) const OLD_CONSUMERS_LISTED_MAX: usize = 16;
/// The time for which a node warns of such a client after its last stream.
pub(crate) const OLD_CONSUMERS_REMEMBERED: Duration = Duration::from_secs(60);
/// The time for which a starting node waits until the machine has its listen addresses. After a
/// power cut, a DHCP server or a VPN can take minutes longer than the node's machine.
pub(crate) const LISTEN_ADDRESS_WAIT: Duration = Duration::from_secs(300);
/// Pause between two attempts to listen on such an address.
pub(crate) const LISTEN_RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Maximum number of connections on the peer port: a few from each member, and dead ones
/// that keepalive has not closed yet.
pub(crate) const PEER_CONNECTIONS_MAX: usize = 256;
/// Maximum number of open requests and streams on one peer connection. Each unary append that a
/// follower forwards counts as one request.
pub(crate) const PEER_STREAMS_PER_CONNECTION_MAX: u32 = 65_536;
/// The shortest Raft timer that the configuration accepts, in milliseconds.
pub(crate) const RAFT_TIMER_MIN_MS: u64 = 5;
/// Time for the look-up of a new member's name. It outlasts one silent name server, and ends before a
/// request's default deadline, so that the error names DNS.
pub(crate) const NEWCOMER_LOOKUP_TIMEOUT: Duration = Duration::from_secs(7);
/// The padding of a hello that tests a path. It fills an Ethernet frame.
pub(crate) const HELLO_PADDING_BYTES: usize = 1_500;
/// Interval at which a follower tests its path to the leader.
pub(crate) const CALL_TEST_INTERVAL: Duration = Duration::from_secs(1);
/// Deadline of a short request to another node, such as a hello.
pub(crate) const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// Pause before a background job that has failed is tried again. It doubles with each further
/// failure.
pub(crate) const JOB_RETRY_PAUSE_MIN: Duration = Duration::from_secs(10);
/// The longest pause before a background job is tried again.
pub(crate) const JOB_RETRY_PAUSE_MAX: Duration = Duration::from_secs(600);

/// Size of the entries that one step of the search for a person's events reads.
pub(crate) const MENTION_SEARCH_STEP_BYTES: usize = 1 << 20;

pub(crate) const DIGEST_COMPARISON_INTERVAL: Duration = Duration::from_secs(1);
pub const CLOCK_EXCHANGE_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which an empty node listens for former peers before it forms a cluster by itself. Each
/// of them sends a hello in that time, which arrives unless the node's IP address has changed.
pub(crate) const FORMER_PEERS_WAIT: Duration =
    CLOCK_EXCHANGE_INTERVAL.saturating_add(Duration::from_millis(500));
/// Pause after the address of a first node has refused a greeting. Its next owner would raise an
/// alert for a steady series of refusals.
pub(crate) const REFUSED_GREETING_PAUSE: Duration = Duration::from_secs(3600);
/// Time for which a reading of a peer's clock is valid.
pub const CLOCK_FRESH: Duration = Duration::from_secs(10);
/// Longest time for which the readings of a host's two clocks count as simultaneous.
pub(crate) const CLOCK_READING_MAX_MS: i64 = 100;
/// Maximum difference between two clocks that agree. A node whose own clock differs from the
/// voters' time by more reports a warning.
pub(crate) const CLOCK_SKEW_MAX: Duration = Duration::from_secs(1);
/// Time for which a step of a wall clock must last before its node follows it.
pub const CLOCK_STEP_DELAY: Duration = Duration::from_mins(3);
/// Time after a machine's boot in which its wall clock is not believed if it shows a long outage.
pub const BOOT_CLOCK_DELAY: Duration = Duration::from_mins(1);
/// Time by which a log may be ahead of the clocks without a warning.
pub(crate) const LOG_TIME_LEAD_WARNING: Duration = Duration::from_secs(5);
/// Largest jump in the log's time that causes no warning. The warning about a larger jump names
/// the hunts that it starts or ends.
pub(crate) const TIME_STEP_TOLD: Duration = Duration::from_hours(24);
/// Largest jump in the log's time without an operator's consent. A jump cannot be undone,
/// because the log's time never goes back.
pub(crate) const TIME_STEP_MAX: Duration = Duration::from_hours(400 * 24);
/// Latest time that the log reaches without an operator's consent: the beginning of the
/// year 2100, in milliseconds since 1970.
pub(crate) const LOG_TIME_MAX_MS: u64 = 4_102_444_800_000;
/// Maximum number of hunts named in the warning about a jump in the log's time.
pub(crate) const HUNTS_DUE_NAMED_MAX: usize = 10;

// A reading of a peer's clock stays valid even if the next few exchanges fail.
const _: () = assert!(5 * CLOCK_EXCHANGE_INTERVAL.as_millis() <= CLOCK_FRESH.as_millis());
const _: () = assert!(CLOCK_SKEW_MAX.as_millis() < TIME_STEP_TOLD.as_millis());
const _: () = assert!(TIME_STEP_TOLD.as_millis() < TIME_STEP_MAX.as_millis());

// --- Refusals ---------------------------------------------------------------

pub(crate) const RETRY_DELAY_OVERLOADED: Duration = Duration::from_millis(100);
/// Retry delay while no leader is known: about the time of an election after a crash.
pub(crate) const RETRY_DELAY_NO_LEADER: Duration = Duration::from_millis(20);
/// Retry delay when the session limit is reached. No new session can be opened until an
/// existing one becomes idle.
pub(crate) const RETRY_DELAY_SESSIONS_FULL: Duration = Duration::from_secs(10);
/// Retry delay while no quorum has room. Only an operator, retention or an expiry makes room.
pub(crate) const RETRY_DELAY_NO_ROOM: Duration = Duration::from_secs(1);
/// Maximum total size of the field paths and fault texts in one error. These details are sent
/// in headers, and clients accept only 8 KiB of headers.
pub(crate) const FAULT_DETAILS_BYTES_MAX: usize = 2 * KIB;
/// Maximum size of an error's message, as encoded in a header.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 * KIB;
/// Maximum size of an error's message and details together, as encoded in headers.
pub(crate) const STATUS_BYTES_MAX: usize = 7 * KIB + KIB / 2;
/// Retry delay on a node that is starting or stopping. Another node can be tried at once.
pub(crate) const RETRY_DELAY_UNAVAILABLE: Duration = Duration::from_millis(200);

// --- The end of a node's life -----------------------------------------------

/// Time that a leader waits for appends in flight before it hands over. It holds back new
/// appends meanwhile.
pub(crate) const HELD_APPENDS_WAIT_MAX: Duration = Duration::from_secs(1);
/// Time for another node to take over leadership, once appends in flight are applied. Slow syncs
/// extend it by up to 3 s, which the assertions on deadlines leave out.
pub(crate) const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for requests in flight to get their responses when the node stops.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time for an orderly stop. It is limited because a disk or a peer can hang.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(12);

const _: () = assert!(LEADER_SILENCE_MAX.as_millis() < DRAINED_SILENCE_MAX.as_millis());

const _: () = assert!(
    HELD_APPENDS_WAIT_MAX.as_millis()
        + 2 * LEADER_TRANSFER_TIMEOUT.as_millis()
        + APPLY_REST_TIMEOUT.as_millis()
        + DRAIN_TIMEOUT.as_millis()
        < STOP_TIMEOUT.as_millis()
);
// Appends that are held back during a leadership transfer get a response before the default
// deadline, whichever node takes over.
const _: () = assert!(
    HELD_APPENDS_WAIT_MAX.as_millis() + LEADER_TRANSFER_TIMEOUT.as_millis()
        < REQUEST_DEADLINE_DEFAULT.as_millis()
);
const _: () = assert!(
    HELD_APPENDS_WAIT_MAX.as_millis() + LEADER_TRANSFER_TIMEOUT.as_millis()
        < MEMBER_CHANGE_TIMEOUT.as_millis()
);

// --- HTTP on the client port ------------------------------------------------

/// Maximum number of JSON values in a request's body: 32 for each event of a full batch.
pub(crate) const HTTP_BODY_VALUES_MAX: usize = 32 * BATCH_EVENTS_MAX;
/// Time within which a request's body has to arrive.
pub(crate) const HTTP_BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which the body of a refused request is read and discarded.
pub(crate) const HTTP_DISCARD_TIME_MAX: Duration = Duration::from_secs(1);
/// Time after which an HTTP/1 connection is closed if this node has sent nothing on it.
pub(crate) const HTTP_IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Size above which the rest of a page goes into the next chunk of server-sent events.
pub(crate) const STREAM_CHUNK_BYTES_TARGET: usize = 2 * MIB;
const _: () = assert!(4 * STREAM_CHUNK_BYTES_TARGET <= MESSAGE_BUDGET_BYTES_MIN);
/// Maximum size of a message that is converted to or from JSON without waiting for a turn.
pub(crate) const HTTP_SMALL_BYTES_MAX: usize = 16 * KIB;
/// Maximum number of larger messages of appends that are converted at once.
pub(crate) const HTTP_CONVERSIONS_MAX: usize = 2;
/// Maximum size of the larger messages that are arriving, or wait for their conversion. Requests,
/// also over gRPC, have this much, and so do the responses to reads.
pub(crate) const ARRIVING_BYTES_MAX: usize = 64 * MIB;
/// Time after which a page of events ends, even if it is not full. The page ends with the next progress
/// message, and so before a proxy's timeout of 5 s.
pub(crate) const HTTP_PAGE_TIME_MAX: Duration = Duration::from_secs(3);

const _: () = assert!(
    HTTP_BODY_TIMEOUT.as_secs() + REQUEST_DEADLINE_DEFAULT.as_secs() < HTTP_IDLE_TIMEOUT.as_secs()
);

// --- The admin port ---------------------------------------------------------

/// Maximum number of connections on the admin port. At the limit, the one that has been
/// idle for longest is closed to make room for the next.
pub(crate) const ADMIN_CONNECTIONS_MAX: usize = 256;
/// Time after which an admin connection is closed if this node has sent nothing on it.
pub(crate) const ADMIN_IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for open admin requests to end when the node stops.
pub(crate) const ADMIN_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

// --- Log lines ---------------------------------------------------------------

/// Maximum size of the lines queued for standard error. Further lines are dropped and counted.
pub(crate) const LOG_QUEUE_BYTES_MAX: usize = 4 * MIB;
/// Time to write the waiting lines at the end of the process, and after a panic.
pub(crate) const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

// --- The recent past, for diagnosis -----------------------------------------

/// Maximum size of the newest log lines that are kept in memory.
pub(crate) const LOG_RING_BYTES_MAX: usize = 4 * MIB;
/// Maximum size of the lines about slow requests that are kept in memory: enough for about two
/// thousand lines.
pub(crate) const SLOW_RING_BYTES_MAX: usize = MIB;
/// Size at which a line that is kept in memory is cut.
pub(crate) const RING_LINE_BYTES_MAX: usize = 16 * KIB;
/// Maximum number of slow requests logged in a second. Further ones are only counted.
pub(crate) const SLOW_LINES_PER_SECOND_MAX: usize = 10;
/// Interval at which a copy of the metrics is saved, as a baseline for `huntctl doctor`.
pub(crate) const EARLIER_METRICS_INTERVAL: Duration = Duration::from_mins(5);
/// Maximum number of segments, and of snapshots, that a node's description lists.
pub(crate) const DESCRIBED_FILES_MAX: usize = 4_096;

const _: () = assert!(RING_LINE_BYTES_MAX <= PAGE_BYTES_MAX);
// Both lists of files fit into one response. A file's name has at most 255 bytes.
const _: () = assert!(2 * DESCRIBED_FILES_MAX * 280 + MIB <= RESPONSE_BYTES_MAX);

// --- The disk ---------------------------------------------------------------

pub(crate) const RETENTION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time for which a leader's retention waits for snapshots on their way to followers.
pub(crate) const RETENTION_DELAY_MAX: Duration = Duration::from_secs(600);
/// Time for which a reading of the clocks must last before retention deletes because of it.
pub(crate) const CLOCK_TRUST_DELAY: Duration = Duration::from_hours(1);
/// Smallest size limit that the retention accepts: two segments.
pub(crate) const RETENTION_BYTES_MIN: u64 = 128 << 20;
/// The segments that retention replays before it deletes them and goes on.
pub(crate) const RETENTION_REPLAY_SEGMENTS: usize = 64;
/// The cost of beginning a run of a filtered read, as the bytes of log that take as long to read.
pub(crate) const READ_RUN_COST_BYTES: usize = 4 * KIB;
/// The widest gap between matching entries that a filtered read reads through, in entries.
pub(crate) const READ_GAP_MAX: u64 = 4;
/// The most runs of matching entries that a filtered read takes from the disk at a time.
pub(crate) const READ_RUNS_MAX: usize = 256;
/// The length at which a run is no longer extended. No message has room for more entries.
pub(crate) const READ_RUN_ENTRIES: u64 = 4_096;
/// Time after which an unfinished write means that the disk is hung. The node then warns, and a
/// leader hands over to a node whose disk works. On a busy disk shared by three nodes, the
/// longest measured sync is under a tenth of this time.
pub(crate) const WRITE_AGE_MAX: Duration = Duration::from_secs(1);
pub(crate) const WRITE_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Free disk space that a copy of a replica has to leave. A busy log fills it in a few minutes.
pub const DISK_SPARE_BYTES_MIN: u64 = 1 << 30;

/// Speed at which a scrub reads sealed segments. It is low, to leave the disk to the log
/// and its readers: a terabyte takes a day and a half.
pub(crate) const SCRUB_BYTES_PER_SECOND: u64 = 8 << 20;
pub(crate) const SCRUB_START_DELAY: Duration = Duration::from_secs(10);
pub(crate) const SCRUB_PAUSE: Duration = Duration::from_secs(24 * 60 * 60);

const _: () = assert!(huntlog_storage::limits::SCRUB_STEP_BYTES < SCRUB_BYTES_PER_SECOND);

// --- Memory and disk --------------------------------------------------------

/// The least size of a budget for messages, however little memory a node has.
pub(crate) const MESSAGE_BUDGET_BYTES_MIN: usize = 8 * MIB;
/// Maximum size of the page cache of the storage's index.
pub(crate) const INDEX_CACHE_BYTES_MAX: usize = 16 * MIB;
/// The size that the indexes of players' events keep on a full node.
pub(crate) const PLAYER_INDEXES_BYTES_MIN: usize = MIB;
/// The memory that a node needs for each connection that it allows on its client port.
pub(crate) const MEMORY_PER_CONNECTION_BYTES: u64 = 48 << 10;
/// The memory for each subscriber that a node still accepts when its memory is critical.
pub(crate) const MEMORY_PER_LAST_SUBSCRIBER_BYTES: u64 = 1 << 20;
/// The memory for each session that a full node keeps however idle it is. They take about a tenth.
pub(crate) const MEMORY_PER_KEPT_SESSION_BYTES: u64 = 8 << 10;
/// Interval at which the leader of a full cluster looks for sessions to evict.
pub(crate) const SESSION_EVICTION_INTERVAL: Duration = Duration::from_secs(1);
/// The most memory that a byte of the log or of a snapshot is expected to add to the state. A
/// registration of 25 bytes adds 650.
pub(crate) const STATE_PER_LOG_BYTE_MAX: u64 = 32;
/// The least memory that a byte of a snapshot is expected to take. A session of 190 bytes takes 710.
pub(crate) const STATE_PER_SNAPSHOT_BYTE_MIN: u64 = 4;
/// The most disk space that a byte of the log is expected to take, with its part of the index.
pub(crate) const DISK_PER_LOG_BYTE_MAX: u64 = 2;
/// Interval at which an idle node measures its room.
pub(crate) const ROOM_REVIEW_INTERVAL: Duration = Duration::from_millis(250);
/// The least time between two requests of a leader for its members' room.
pub(crate) const ROOM_REPORT_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// The number of hellos that a node with room may miss before callers get a refusal in place of a retry.
pub(crate) const HELLOS_AWAITED_MAX: u32 = 5;
/// The memory that a node needs for each thread that decodes requests, and for each long conversion.
pub(crate) const MEMORY_PER_THREAD_BYTES: usize = 4 * huntlog_proto::codec::DECODED_BYTES_MAX;
/// Time for which a follower waits for apply to make room, before it takes another entry anyway.
pub(crate) const INTAKE_WAIT_MAX: Duration = Duration::from_millis(200);
/// Memory beyond its heap that a follower risks for entries which cannot be committed without it.
pub(crate) const NEEDED_ENTRIES_OVERDRAFT_BYTES: u64 = 2 << 20;
/// Time for which a follower delays its refusal of entries. The others commit them meanwhile, if
/// they can.
pub(crate) const INTAKE_REFUSAL_PAUSE: Duration = Duration::from_millis(500);
/// Interval at which a leader offers a snapshot to a member whose memory is exhausted.
pub(crate) const SNAPSHOT_OFFER_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which the leader waits for that snapshot to be written.
pub(crate) const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

// The largest message of each kind fits its budget. Messages to readers need half of theirs.
const _: () = assert!(WORK_MESSAGE_BYTES_MAX <= MESSAGE_BUDGET_BYTES_MIN);
const _: () = assert!(2 * READ_MESSAGE_BYTES_MAX <= MESSAGE_BUDGET_BYTES_MIN);
const _: () = assert!(ENTRY_BYTES_MAX <= MESSAGE_BUDGET_BYTES_MIN);

// --- The past of hunts ------------------------------------------------------

/// The budget for the past of a node that does not know its memory.
pub(crate) const PAST_BYTES_DEFAULT: u64 = 512 << 20;
/// The number of players from which on a hunt's size is remembered, since measuring it takes a while.
pub(crate) const SIZE_KEPT_PLAYERS_MIN: u64 = 1_000;
/// Time for which that size is remembered.
pub(crate) const SIZE_KEPT_MAX: Duration = Duration::from_secs(5);
/// Maximum number of folds that run at once.
pub(crate) const FOLDS_MAX: usize = 2;
/// Maximum number of questions about the past that wait for a turn to fold.
pub(crate) const FOLDS_WAITING_MAX: usize = 64;
/// The time after which a fold offers its core to other threads, between two entries.
pub(crate) const FOLD_SLICE: Duration = Duration::from_micros(250);
/// Maximum size of the records, or of the entries, that a fold reads ahead.
pub(crate) const FOLD_READ_BYTES_MAX: usize = 256 * KIB;
/// Maximum memory of the checkpoints of all hunts, counted as if they shared nothing.
pub(crate) const CHECKPOINTS_BYTES_MAX: u64 = 64 << 20;
/// The number of checkpoints that stay beyond that while the budget has room, so that interrupted folds can continue.
pub(crate) const CHECKPOINTS_MIN: usize = FOLDS_MAX + 1;
/// Maximum number of what-ifs that are kept for a repeat of their request.
pub(crate) const KEPT_WHAT_IFS_MAX: usize = 2;
/// The time for which an unused checkpoint or a what-if is kept. So long, confirming one needs no new replay.
pub(crate) const KEPT_FOLD_LIFETIME: Duration = Duration::from_mins(10);
/// The longest time for which appends are held while an amendment's entry is computed.
pub(crate) const AMENDMENT_HOLD_MAX: Duration = Duration::from_secs(3);
/// The bytes up to which an amendment repeats its reason in its corrections.
pub(crate) const AMENDMENT_REASONS_BYTES_MAX: usize = 768 * KIB;
/// The time after which a leader tries again to finish an amendment.
pub(crate) const AMENDMENT_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The number of changes after which a history sends its frames so far, and frees its turn.
pub(crate) const HISTORY_CHANGES_PER_TURN: u64 = 100_000;
/// Maximum number of histories of scoreboards under way. Each holds a folded hunt.
pub(crate) const HISTORIES_MAX: usize = 8;
/// Maximum number of frames of a history by count or by interval.
pub(crate) const HISTORY_FRAMES_MAX: u64 = 1_000;
/// The number of frames of a history that asks for none.
pub(crate) const HISTORY_FRAMES_DEFAULT: u64 = 100;
/// Maximum number of a frame's rows from the top, and also of players that are followed.
pub(crate) const HISTORY_ROWS_MAX: usize = 100;
/// The number of rows from the top in a history that asks for none.
pub(crate) const HISTORY_ROWS_DEFAULT: usize = 10;
/// The number of a frame's marks beyond which solves are left out. Other marks have twice the room.
pub(crate) const FRAME_SOLVES_MAX: usize = 256;
pub(crate) const WHAT_IF_RANKS_MAX: usize = 2_000;
/// The most changed or refused keys of a definition that a what-if lists.
pub(crate) const WHAT_IF_KEYS_MAX: usize = 100;
pub(crate) const WHAT_IF_EVENTS_BYTES_MAX: usize = 2 * MIB;

// An amendment's batch fits into an entry, with room for its header.
const _: () = assert!(
    huntlog_machine::limits::AMENDMENT_ENTRY_BYTES_MAX + AMENDMENT_REASONS_BYTES_MAX + 64 * KIB
        <= COMMAND_BYTES_MAX
);
// The list holds at least one event, even the largest definition, so every batch makes progress.
const _: () = assert!(DEFINITION_BYTES_MAX + RESPONSE_HEAD_BYTES_MAX <= WHAT_IF_EVENTS_BYTES_MAX);
// A what-if's events fit into a batch, and its response into a message. A listed outcome has two ids
// and the beginning of an answer. The matrix has at most 28 by 28 outcomes of each kind of event.
const _: () = {
    use huntlog_machine::limits::WHAT_IF_ANSWER_BYTES_MAX;
    assert!(
        AMENDMENT_EVENTS_MAX <= BATCH_EVENTS_MAX && WHAT_IF_EVENTS_BYTES_MAX <= BATCH_BYTES_MAX
    );
    let outcomes = PAGE_ITEMS_MAX * (2 * ID_FIELD_BYTES + WHAT_IF_ANSWER_BYTES_MAX + 64);
    let (ranks, matrix) = (WHAT_IF_RANKS_MAX * (ID_FIELD_BYTES + 64), 25 * 28 * 28 * 32);
    assert!(WHAT_IF_EVENTS_BYTES_MAX + outcomes + ranks + matrix + 128 * KIB <= RESPONSE_BYTES_MAX);
};

// --- Configuration ----------------------------------------------------------

pub(crate) const CONFIG_FILE_BYTES_MAX: u64 = MIB as u64;

/// The entries that two nodes compare, by their distance from the last one that both have
/// committed. The last ones can be equal although the logs have forked, since blank entries have no
/// content.
pub(crate) const COMPARED_ENTRIES: [u64; 6] = [0, 1, 2, 4, 16, 64];

// Groups.

pub(crate) const GROUP_NAME_BYTES_MAX: usize = 48;
pub(crate) const WORKER_NAME_BYTES_MAX: usize = 64;
pub(crate) const GROUP_FILTER_VALUES_MAX: usize = 128;
/// The longest reason that is kept of a failure, a hold or a pause.
pub(crate) const GROUP_REASON_BYTES_MAX: usize = 200;
/// The most deliveries that a worker has in flight, in one partition.
pub(crate) const WORKER_CREDIT_MAX: u32 = 4_096;
/// Deliveries pause once a worker has this many uncommitted settlements.
pub(crate) const UNCONFIRMED_MAX: usize = 8_192;
/// The most settlements in one message: all that a worker can have to repeat when it attaches.
pub(crate) const SETTLEMENTS_MAX: usize = UNCONFIRMED_MAX + WORKER_CREDIT_MAX as usize;
/// The first and the longest wait after a handler was unavailable, if the worker names none.
pub(crate) const UNAVAILABLE_WAIT_MS: (u64, u64) = (1_000, 60_000);
/// The number of keys that are unavailable in a row, at which their worker gets nothing for a
/// while.
pub(crate) const UNAVAILABLE_KEYS_MAX: u32 = 3;
pub(crate) const WORK_MESSAGE_BYTES_MAX: usize = 8 * MIB;
pub(crate) const BATCH_ACKS_MAX: usize = 256;
pub(crate) const PROGRESS_KEYS_MAX: usize = 8_192;
/// The least time between two progress commits, and also the longest wait of a progress commit for
/// an entry. So a settlement is proposed within twice this time.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(10);
/// The interval at which a floor is written that has only passed events of no interest.
pub(crate) const IDLE_FLOOR_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which a coordinator counts time against leases.
pub(crate) const GROUP_TICK: Duration = Duration::from_millis(250);
/// The time for which a worker's first message waits for a leader, and then for its coordinator.
pub(crate) const ATTACH_WAIT_MAX: Duration = Duration::from_secs(1);
/// The events that one group keeps in memory before their delivery.
pub(crate) const LOOK_AHEAD_BYTES_MAX: usize = 16 * MIB;
/// The same for all groups of a node. Each can exceed its part by one read.
pub(crate) const LOOK_AHEAD_NODE_BYTES_MAX: usize = 128 * MIB;
/// The memory that a coordinator needs for a failing key, with a small event that it keeps.
pub(crate) const COORDINATOR_BYTES_PER_KEY_MAX: u64 = 1 << 10;
/// The time for which a look-ahead stays full before events are dropped for an idle worker's sake.
pub(crate) const LOOK_AHEAD_STUCK_MS: u64 = 500;
/// The largest event that a failing key keeps in memory, outside the look-ahead.
pub(crate) const GROUP_KEPT_EVENT_BYTES_MAX: usize = KIB;
/// The most parked events of a group that are replayed at a time.
pub(crate) const GROUP_REPLAYS_MAX: usize = 32;
/// The most keys whose events are found by the indexes of their hunts, instead of by a scan.
pub(crate) const GROUP_NARROW_KEYS_MAX: usize = 16;
/// The most log that is read to count a lag, on either side of the floor.
pub(crate) const LAG_READ_BYTES_MAX: usize = 32 * MIB;
/// The log up to which neighbouring ranges of that count are remembered as one.
pub(crate) const LAG_RANGE_BYTES_TARGET: usize = 64 * KIB;
/// The least time between two counts of a group's lag for the metrics.
pub(crate) const LAG_INTERVAL: Duration = Duration::from_secs(2);

/// The most that a progress commit or a worker's message says of one key.
const KEY_REPORT_BYTES_MAX: usize = 2 * ID_BYTES_MAX + GROUP_REASON_BYTES_MAX + 72;
const _: () = assert!(PROGRESS_KEYS_MAX * KEY_REPORT_BYTES_MAX + MIB / 2 <= COMMAND_BYTES_MAX);
const _: () = assert!(SETTLEMENTS_MAX * KEY_REPORT_BYTES_MAX <= WORK_MESSAGE_BYTES_MAX);
// A worker's session is named `group/GROUP/WORKER`.
const _: () = assert!(GROUP_NAME_BYTES_MAX + WORKER_NAME_BYTES_MAX + 7 <= ID_BYTES_MAX);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_in_flight_limit_matches_the_machines_stored_results() {
        let machine = huntlog_machine::Limits::default();
        assert_eq!(
            SESSION_IN_FLIGHT_BATCHES_MAX,
            machine.max_in_flight as usize
        );
        assert!(machine.max_in_flight <= machine.results_per_session);
    }
}
