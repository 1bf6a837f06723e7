//! The failures of requests.

use std::time::Duration;

use huntlog_access::{Forbidden, Quota};
use huntlog_machine::groups::GroupRefusal;
use huntlog_machine::past::PastError;
use huntlog_machine::{Cut, KeyWindow, Refusal, RejectedEvent, SessionRefusal};
use huntlog_raft::{NodeId, PartitionId};

use super::mapping::precise_time;
use crate::cluster::{InitError, MemberError};
use crate::limits;
use crate::partition::{AdminError, ReadEventsError, ReadIndexError, UntilTimeError, WriteError};
use crate::wire::InvalidRequest;

/// The reason why a request failed. `table.rs` defines the answer that the caller gets for
/// each.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    #[error("this node is starting")]
    Starting,
    #[error("this node does not serve yet: {0}")]
    Waiting(String),
    #[error("this node is stopping")]
    Stopping,
    #[error("an operator has drained this node, so it is out of service")]
    Drained,
    #[error("there is no partition {partition}: the cluster has {partitions}, numbered from 0")]
    UnknownPartition {
        partition: PartitionId,
        partitions: u32,
    },
    #[error(
        "this node has stopped partition {0}, whose state is damaged or differs from that of other nodes"
    )]
    Quarantined(PartitionId),
    /// A filter names hunts of other partitions. `hunt` is the first of them.
    #[error(
        "the filter names a hunt of another partition: `{hunt}` belongs to partition {}",
 huntlog_machine::partition_among(*partition, *partitions)
    )]
    NotHere {
        hunt: String,
        partition: PartitionId,
        partitions: u32,
    },
    #[error("the cluster has pools, which this client's backup would omit")]
    BackupOmitsPools,
    /// This node's replica of the partition is dormant.
    #[error("this node has no replica of partition {partition}")]
    NotHosted {
        partition: PartitionId,
        /// A node that has one, and its client address.
        host: Option<(NodeId, String)>,
    },
    /// The node that a request was relayed to has refused it.
    #[error("{}", .0.message())]
    Relayed(tonic::Status),
    #[error("the pool `{0}` is being added")]
    PoolPending(String),
    /// A batch has reached an original partition with a hunt of a pool that is being added.
    #[error("`{hunt}` belongs to a pool that is being added")]
    PoolReserved {
        hunt: String,
        partition: PartitionId,
        partitions: u32,
    },
    #[error(transparent)]
    Invalid(#[from] InvalidRequest),
    #[error("no leader is known")]
    NoLeader,
    /// The partition refused the write, or does not know its outcome.
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(
        "the partition holds {limit} idempotency keys, its limit for such events; it has room for this batch in {} s",
        wait.as_secs()
    )]
    KeysFull {
        limit: u32,
        window: KeyWindow,
        wait: Duration,
    },
    #[error(transparent)]
    SessionRefused(#[from] SessionRefusal),
    #[error("the leader, node {leader} at {address}, was not reached: {cause}")]
    Unreachable {
        leader: NodeId,
        address: String,
        /// Whether any part of the request may have been sent.
        sent: bool,
        cause: String,
    },
    #[error(
        "this node retains events from offset {earliest}, but the read starts at {asked}; another member has them, or has not reported its history yet"
    )]
    KeptElsewhere {
        asked: u64,
        /// The first offset kept here.
        earliest: u64,
    },
    #[error(
        "offset {asked} cannot be read now, but offset {readable} can; a node that was not reached may have the older events"
    )]
    OlderElsewhere { asked: u64, readable: u64 },
    #[error("node {holder}, which has the requested events, was not reached: {cause}")]
    HolderLost { holder: NodeId, cause: String },
    #[error("the deadline has passed")]
    Deadline,
    #[error("the deadline has passed after {} % of the hunt's replay", progress_ppm / 10_000)]
    ReplayUnfinished { progress_ppm: u64 },
    #[error(transparent)]
    ReadIndex(#[from] ReadIndexError),
    #[error("this node has applied everything below offset {end}, and the read asks for {asked}")]
    Behind { asked: u64, end: u64 },
    #[error(transparent)]
    ReadEvents(#[from] ReadEventsError),
    #[error(transparent)]
    UntilTime(#[from] UntilTimeError),
    #[error("a pool has been added, whose partitions this stream lacks")]
    PoolAdded,
    #[error("the events have changed during the read")]
    EventsChanged,
    #[error("the position belongs to cluster {wanted}, and this is cluster {own}")]
    ForeignPosition { wanted: String, own: String },
    #[error(
        "a thaw has made the events from offset {offset} public, and this reader has passed them"
    )]
    Thawed { partition: PartitionId, offset: u64 },
    #[error("offset {asked} is beyond the end of the log, {end}")]
    BeyondEnd {
        asked: u64,
        /// One past the last event.
        end: u64,
    },
    #[error(
        "{} is before the retained history of partition {partition}, which begins at {}",
        precise_time(*asked_ms),
        precise_time(*earliest_ms)
    )]
    BeforeEarliestTime {
        partition: PartitionId,
        asked_ms: u64,
        earliest_ms: u64,
        earliest_offset: u64,
    },
    #[error("the amendment takes too long to compute for a hunt that is being played")]
    AmendmentTooSlow,
    #[error("hunt `{hunt}` is at revision {revision}, so a read cannot start at {asked}")]
    BeyondRevision {
        hunt: String,
        asked: u64,
        revision: u64,
    },
    #[error(
        "the batch is atomic, and hunt `{hunt}` rejects its event {} (counted from 0) as {}",
        event.position,
        event.reason.name()
    )]
    BatchRejected { event: RejectedEvent, hunt: String },
    #[error("there is no hunt `{0}`")]
    HuntUnknown(String),
    #[error("hunt `{hunt}` has no player `{player}`")]
    PlayerUnknown { hunt: String, player: String },
    #[error(
        "there is no such route: /v1/openapi.json lists them, gRPC needs HTTP/2 and its content type, and metrics and probes are on the admin port"
    )]
    NoRoute,
    /// The past of a hunt cannot be told.
    #[error(transparent)]
    Past(#[from] PastError<ReadEventsError>),
    #[error("this node does not keep that part of the hunt's history; another member may")]
    PastElsewhere,
    #[error(
        "the moment is in another partition: `{hunt}` belongs to partition {}",
 huntlog_machine::partition_among(*partition, *partitions)
    )]
    MomentNotHere {
        hunt: String,
        partition: PartitionId,
        partitions: u32,
    },
    #[error("group `{group}`: {refusal}")]
    Group {
        group: String,
        refusal: GroupRefusal,
    },
    #[error("another process has taken the name `{worker}` in group `{group}`")]
    WorkerFenced { group: String, worker: String },
    /// A worker's stream has lost its host.
    #[error(
        "the stream is detached: the leader has changed, the group was reset, the lease has ended, or the worker has a newer stream"
    )]
    WorkerDetached,
    #[error("{}", resource.shortage())]
    TooMuch { resource: Resource },
    #[error(
        "nothing was read from this stream for {} s", limits::READER_STALL_MAX.as_secs()
    )]
    Stalled {
        /// The offset to resume from. Every matching event below it has been handed to the
        /// transport.
        next_offset: u64,
    },
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error(transparent)]
    Member(#[from] MemberError),
    #[error(transparent)]
    Init(#[from] InitError),
    #[error(
        "the request was forwarded to the wrong node (this is node {node} of cluster {cluster})"
    )]
    ForwardedElsewhere { node: NodeId, cluster: String },
    #[error("the request comes from node {0}, which is not a member here")]
    NotAMember(NodeId),
    #[error(transparent)]
    Unauthenticated(#[from] Unauthenticated),
    #[error("identity `{identity}` {lack}{}", field.as_ref().map_or(String::new(), |it| format!(" ({it})")))]
    Forbidden {
        identity: String,
        lack: Forbidden,
        /// The path of the field that needs the right.
        field: Option<String>,
    },
    #[error("identity `{identity}` has used up its quota of {limit}")]
    Quota {
        identity: String,
        limit: &'static str,
        quota: Quota,
        retry_after: Duration,
    },
    #[error("the audit log is unavailable: {0}")]
    AuditUnavailable(String),
    #[error("the request is meant for cluster {wanted}, and this is node {node} of cluster {own}")]
    WrongCluster {
        wanted: String,
        node: NodeId,
        own: String,
    },
    /// The request is meant for a cluster from which this one was restored.
    #[error(
        "this cluster, {own}, was restored from cluster {wanted}, whose events from these offsets on are lost: {}",
        by_partition(.cuts, |cut| cut.offset)
    )]
    Restored {
        wanted: String,
        own: String,
        cuts: crate::partition::Cuts,
    },
    #[error("this node retains the log from index {earliest} on, and index {asked} is needed")]
    LogNotRetained { asked: u64, earliest: u64 },
    #[error("the cluster already exists, and its members are {present}, not {listed}")]
    MembersDiffer { listed: String, present: String },
    #[error("this node belongs to no cluster, and none is being formed")]
    NotFormed,
    #[error("this node dropped the request")]
    Dropped,
}

/// Formats one number of each cut, as in `0:123,1:77`.
pub(super) fn by_partition(cuts: &[(PartitionId, Cut)], number: fn(&Cut) -> u64) -> String {
    let parts = cuts.iter().map(|(id, cut)| format!("{id}:{}", number(cut)));
    Vec::from_iter(parts).join(",")
}

impl ApiError {
    /// Whether the caller lacks a right, here or on the node that the request was relayed to.
    pub(crate) fn is_forbidden(&self) -> bool {
        match self {
            Self::Relayed(status) => status.code() == tonic::Code::PermissionDenied,
            other => matches!(other, Self::Forbidden { .. }),
        }
    }

    pub(crate) fn unknown_group(group: &str) -> Self {
        Self::Group {
            group: group.to_owned(),
            refusal: GroupRefusal::Unknown,
        }
    }
}

/// The reason why a caller is not authenticated. Each message says what to do next.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unauthenticated {
    #[error(
        "this node wants an identity: present a certificate (--tls-cert) or a token (--token-file, or the header `Authorization: Bearer`)"
    )]
    NoProof,
    #[error("the header `authorization` must be given once, as `Bearer` and a token")]
    MalformedToken,
    #[error(
        "a token was sent without TLS, where others can read it: use TLS (--tls-ca), and replace the token"
    )]
    TokenInTheClear,
    #[error(
        "this node takes no tokens (security.clients): present only a certificate (--tls-cert)"
    )]
    TokensOff,
    #[error("no identity has this token: add its hash to the node's access file")]
    UnknownToken,
    #[error(
        "the certificate names no identity: issue one with the single URI huntlog:client/NAME, or a SPIFFE ID"
    )]
    Nameless,
    #[error("the certificate's identity `{0}` is unknown: add it to the node's access file")]
    UnknownName(String),
    #[error(
        "no identity can have the certificate's name `{0}`: issue one with the URI huntlog:client/NAME"
    )]
    InvalidName(String),
    #[error(
        "identity `{0}` is unknown to the node that serves this request: give all nodes the same access file"
    )]
    UnknownToLeader(String),
    #[error("identity `{name}` expired on {time}: change `expires` in the node's access file")]
    Expired { name: String, time: String },
    #[error("the certificate is that of node {0}, and the request speaks for another node")]
    OtherNode(NodeId),
    #[error("a web page cannot use this port: send the request from a server")]
    WebPage,
    #[error(
        "this port is not on loopback, so HTTP needs a token or a certificate, unless the node has http.anonymous = true"
    )]
    AnonymousHttp,
    #[error(
        "this node does not know the name in Host: use its IP address or a token, or add the name to http.hosts"
    )]
    UnknownHost,
}

/// A resource that a node has a limited amount of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource {
    AppendBytes,
    ConnectionBytes,
    /// One partition's part of the appends in flight on a connection or a stream.
    PartitionAppends,
    Watchers,
    Reads,
    QueuedReads,
    BackupReads,
    Subscribers,
    SubscribingConnections,
    /// Bytes of answers that clients have not received yet.
    Responses,
    GroupWorkers,
    /// The definition by which plain answers are hashed.
    Definitions,
    /// Requests about the past that wait for a fold.
    Folds,
    ScoreboardHistories,
    ArrivingBytes,
    LongConversions,
    SubscriberMemory,
}

impl Resource {
    fn shortage(self) -> String {
        match self {
            Self::AppendBytes => "this node has used up its budget for appends in flight".to_owned(),
            Self::ConnectionBytes => format!(
                "this connection has {} MiB of appends in flight, its limit",
                limits::IN_FLIGHT_BYTES_PER_CONNECTION_MAX >> 20
            ),
            Self::PartitionAppends => "this partition's appends in flight have used up their share of the connection or stream".to_owned(),
            Self::Definitions => "plain answers cannot be hashed while a definition may be in flight".to_owned(),
            Self::LongConversions => "this node is normalising the texts of as many large batches as it can".to_owned(),
            Self::GroupWorkers => "the group has 256 workers, its limit".to_owned(),
            Self::Folds => format!("{} queries about the past are waiting on this node, its limit", limits::FOLDS_WAITING_MAX),
            Self::ArrivingBytes => "this node has used up its budget for large messages in progress".to_owned(),
            Self::ScoreboardHistories => format!("this node is sending {} scoreboard histories, its limit", limits::HISTORIES_MAX),
            Self::Watchers => format!(
                "this node accepts at most {} watchers of the cluster, and {} on one connection",
                limits::CLUSTER_WATCHERS_MAX,
                limits::CLUSTER_WATCHERS_PER_CONNECTION_MAX
            ),
            Self::BackupReads => format!(
                "this node is sending its log to {} backups, its limit",
                limits::BACKUP_READS_MAX
            ),
            Self::Reads => format!(
                "too many reads are in flight; this node runs {} reads of players' events at once, and {} other reads",
                limits::LOOKUPS_MAX,
                limits::SCANS_MAX
            ),
            Self::QueuedReads => format!("{} reads are waiting on this node, its limit; spread the readers over the nodes", limits::READS_QUEUED_MAX),
            Self::Subscribers => format!(
                "this node has {} subscribers, its limit; use another node, or one subscription for many players",
                limits::SUBSCRIBERS_MAX
            ),
            Self::SubscribingConnections => "subscribers hold all the connections that this node allows them; one connection can carry many subscriptions, and more memory and a higher limit of open files allow more connections".to_owned(),
            Self::Responses => "clients are not reading their responses, which have used up the budget of this connection or this node".to_owned(),
            Self::SubscriberMemory => "this node has too little memory left for further subscribers; use another node".to_owned(),
        }
    }
}
