//! The table of responses: the reason, the code and the advice for each failure.
//!
//! The reasons are defined by `huntlog.v1.ErrorReason` in the public API, which also
//! documents their metadata.

use std::time::Duration;

use huntlog_proto::v1::{Disposition, ErrorReason as Reason};
use tonic::Code;

use crate::limits;

#[derive(Debug, Clone, Copy)]
pub(super) struct Row {
    pub(super) reason: Reason,
    pub(super) code: Code,
    /// Whether a write was applied.
    pub(super) disposition: Disposition,
    /// The delay before a retry; `None` if a retry cannot help.
    pub(super) retry_after: Option<Duration>,
    /// The advice to the caller. It must be right also if an earlier attempt may have been applied.
    pub(super) advice: &'static str,
}

const NOT: Disposition = Disposition::NotApplied;
const UNKNOWN: Disposition = Disposition::Unknown;

/// The retry delay during an election, or after a connection broke.
const SOON: Option<Duration> = Some(limits::RETRY_DELAY_NO_LEADER);
/// The retry delay while a node starts, stops, or is away.
const LATER: Option<Duration> = Some(limits::RETRY_DELAY_UNAVAILABLE);
const OVERLOAD: Option<Duration> = Some(limits::RETRY_DELAY_OVERLOADED);
const SESSIONS: Option<Duration> = Some(limits::RETRY_DELAY_SESSIONS_FULL);
const ROOM: Option<Duration> = Some(limits::RETRY_DELAY_NO_ROOM);
const NEVER: Option<Duration> = None;

/// No advice beyond a retry. The words for that depend on the disposition, so `response.rs` adds them.
const RETRY: &str = "";

macro_rules! table {
    ($($name:ident: $reason:ident, $code:ident, $disposition:ident, $retry:ident, $advice:expr;)*) => {
        $(pub(super) const $name: Row = Row {
            reason: Reason::$reason,
            code: Code::$code,
            disposition: $disposition,
            retry_after: $retry,
            advice: $advice,
        };)*
    };
}

table! {
    // Any request.
    STARTING: Starting, Unavailable, NOT, LATER, RETRY;
    DRAINING: Draining, Unavailable, NOT, LATER, "use another node";
    NO_LEADER: NoLeader, Unavailable, NOT, SOON, RETRY;
    NOT_LEADER: NotLeader, Unavailable, NOT, SOON, RETRY;
    NOT_REACHED: Unreachable, Unavailable, NOT, SOON, RETRY;
    ANSWER_LOST: Unreachable, Unavailable, UNKNOWN, SOON, RETRY;
    FORWARDED_ELSEWHERE: WrongNode, Unavailable, NOT, LATER, "retry";
    NODE_FAILED: NodeFailed, Unavailable, UNKNOWN, LATER, RETRY;
    DEADLINE: Deadline, DeadlineExceeded, UNKNOWN, SOON, RETRY;
    OVERLOADED: Overloaded, ResourceExhausted, NOT, OVERLOAD, RETRY;
    INVALID: Invalid, InvalidArgument, NOT, NEVER, "correct the request";
    UNKNOWN_PARTITION: UnknownPartition, NotFound, NOT, NEVER, "AdminService.GetStatus lists the partitions";
    NOT_HERE: NotHere, FailedPrecondition, NOT, NEVER, "send the request to that partition";
    QUARANTINED: Quarantined, Unavailable, NOT, LATER, "use another node";
    NOT_FOUND: NotFound, NotFound, NOT, NEVER, "";
    WRONG_CLUSTER: WrongCluster, FailedPrecondition, NOT, NEVER, "use a node of the intended cluster";
    HISTORY_FORKED: HistoryForked, FailedPrecondition, NOT, NEVER, "connect with a new client, resubmit the lost batches, and discard what was derived from the lost events";

    // Access.
    UNAUTHENTICATED: Unauthenticated, Unauthenticated, NOT, NEVER, "";
    FORBIDDEN: Forbidden, PermissionDenied, NOT, NEVER, "use another identity, or have the nodes' access file changed";
    QUOTA: Quota, ResourceExhausted, NOT, OVERLOAD, "retry after the delay, or have the quota raised";
    AUDIT_UNAVAILABLE: AuditUnavailable, FailedPrecondition, NOT, NEVER, "make that file writable, then retry";

    // Appends.
    LEADERSHIP_LOST: LeadershipLost, Unavailable, UNKNOWN, SOON, RETRY;
    LEVEL_NOT_SERVED: NoLeader, Unavailable, NOT, SOON, "retry; if it persists, `huntctl cluster health` says what the cluster waits for";
    LEVEL_TOO_LOW: FeatureLevel, FailedPrecondition, NOT, NEVER, "upgrade every node, then activate the level with `huntctl cluster finalize`";
    TIME_JUMP: TimeJump, Unavailable, NOT, LATER, "retry in a few minutes; to end the wait, fix the clocks, or, if they are correct, run `huntctl cluster accept-time --until T` with a time T later than they show";
    CLOCKS_UNKNOWN: NoLeader, Unavailable, NOT, LATER, "retry; if it persists, start the nodes that are down";
    SESSIONS_FULL: SessionsFull, ResourceExhausted, NOT, SESSIONS, "open it again later, when one has become idle";
    KEYS_FULL: KeysFull, ResourceExhausted, NOT, SESSIONS, "retry later, when old keys have expired";
    DAY_KEYS_FULL: KeysFull, ResourceExhausted, NOT, LATER, "retry then, or now with the short window, which has its own keys (in HTTP, `Idempotency-Window: short`)";
    SHORT_KEYS_FULL: KeysFull, ResourceExhausted, NOT, LATER, "retry then, and send several events in each request";
    NO_MEMORY: NoRoom, ResourceExhausted, NOT, ROOM, "delete a hunt or a group that is no longer needed, wait until idempotency keys and idle sessions expire, send a large batch in parts, or give the nodes more memory";
    NO_DISK: NoRoom, ResourceExhausted, NOT, ROOM, "set or lower `retention.max_bytes` and restart the nodes, or give them more disk space";
    KEY_REUSED: KeyReused, FailedPrecondition, NOT, NEVER, "that batch stands; use a new key only for a new request";
    KEY_USED_UP: KeyReused, FailedPrecondition, NOT, NEVER, "use a new key";
    BATCH_REJECTED: BatchRejected, FailedPrecondition, NOT, NEVER, "decide again; an idempotency key can stay the same";
    LOADS_FULL: LoadsFull, FailedPrecondition, NOT, NEVER, "open the session without a fingerprint; in huntctl, leave --resume out";
    SESSION_CONTENDED: SessionContended, Aborted, NOT, SOON, "open it again";
    FENCED: Fenced, FailedPrecondition, NOT, NEVER, "this producer must stop";
    OPENING_FENCED: Fenced, FailedPrecondition, NOT, NEVER, "another program owns the session now: stop, or open it as a new owner, without an epoch";
    OPENING_SUPERSEDED: Fenced, FailedPrecondition, NOT, NEVER, "another program owns the session now: stop, or open it with a new nonce";
    OLD_EPOCH: HistoryForked, FailedPrecondition, NOT, NEVER, "open the session without an epoch, and resubmit the batches after its last sequence";
    SEQUENCE_GAP: SequenceGap, FailedPrecondition, NOT, NEVER, "resend from that sequence";
    PAYLOAD_MISMATCH: PayloadMismatch, FailedPrecondition, NOT, NEVER, "use a new sequence for a new batch";
    OTHER_CONTENT: PayloadMismatch, FailedPrecondition, NOT, NEVER, "use another name";
    SESSION_UNKNOWN: SessionUnknown, FailedPrecondition, NOT, NEVER, "open the session again";
    REVISION_MISMATCH: RevisionMismatch, FailedPrecondition, NOT, NEVER, "read the hunt and decide again; an idempotency key can stay the same";
    BATCH_NOT_HERE: NotHere, FailedPrecondition, NOT, NEVER, "the sequence is used up; send the hunt's events in a session of that partition";

    // Groups.
    GROUP_UNKNOWN: GroupUnknown, NotFound, NOT, NEVER, "create it, or check the list of groups";
    GROUP_EXISTS: GroupExists, AlreadyExists, NOT, NEVER, "update it, or choose another name";
    GROUPS_FULL: GroupsFull, FailedPrecondition, NOT, NEVER, "first delete a group, or release or skip the group's held keys";
    GROUP_FIXED: Invalid, InvalidArgument, NOT, NEVER, "create another group";
    GROUP_BEYOND_END: OutOfRange, OutOfRange, NOT, NEVER, "name an offset of the log";
    ACK_STALE: AckStale, FailedPrecondition, NOT, NEVER, "the sequence is used up; drop that delivery with its events, and send the rest under the next sequence";
    WORKER_FENCED: WorkerFenced, FailedPrecondition, NOT, NEVER, "stop this process, or give it another name";
    WORKER_DETACHED: WorkerDetached, Unavailable, UNKNOWN, SOON, "attach again, and send the in-flight deliveries and the unconfirmed acknowledgements";

    // Reads.
    NO_READ_INDEX: Unreachable, Unavailable, NOT, SOON, "retry, or ask for a stale read (--stale)";
    NO_LEADER_TO_READ: NoLeader, Unavailable, NOT, SOON, "retry, or ask for a stale read (--stale)";
    BEHIND: Deadline, DeadlineExceeded, NOT, LATER, RETRY;
    KEPT_ELSEWHERE: NotReadableHere, Unavailable, NOT, LATER, "retry here, or use another node";
    NOT_READABLE: NotReadableHere, Unavailable, NOT, LATER, "use another node";
    HOLDER_LOST: Unreachable, Unavailable, NOT, LATER, "resume from the last offset seen, on any node";
    BEYOND_REVISION: OutOfRange, OutOfRange, NOT, NEVER, "read the hunt from its start";
    BEYOND_END: OutOfRange, OutOfRange, NOT, NEVER, "ask for an offset up to the end";
    THAWED: OutOfRange, OutOfRange, NOT, NEVER, "continue from that offset, and skip the events that you already have";
    BEFORE_HISTORY: OutOfRange, OutOfRange, NOT, NEVER, "to accept the gap, start from `earliest`";
    BEFORE_EARLIEST_TIME: OutOfRange, OutOfRange, NOT, NEVER, "name that time or a later one; to accept the gap, read from `earliest`, or start a group at its beginning";
    UNTIL_TOO_LATE: OutOfRange, OutOfRange, NOT, NEVER, "read again once that time has passed, or leave it out to read up to the end";
    POOL_ADDED: PoolPending, Unavailable, NOT, SOON, "resume from the last cursor";
    LOG_NOT_RETAINED: OutOfRange, OutOfRange, NOT, NEVER, "use another node, which may retain more, or start a new backup";
    DAMAGED: Damaged, DataLoss, NOT, NEVER, "use another node, and replace this one's data";
    STALLED: Stalled, ResourceExhausted, NOT, OVERLOAD, "resume after the last message, and read messages faster";

    // The past of a hunt.
    MOMENT_IN_FUTURE: OutOfRange, OutOfRange, NOT, NEVER, "name that moment or an earlier one";
    MOMENT_TOO_EARLY: OutOfRange, OutOfRange, NOT, NEVER, "a read can name that moment or a later one, but a what-if or an amendment needs the history since the hunt's creation";
    MOMENT_NOT_HERE: NotHere, FailedPrecondition, NOT, NEVER, "name an offset of that partition, a revision or a time";
    REPLAY_UNFINISHED: Deadline, DeadlineExceeded, NOT, SOON, "repeat the request at this node, which then continues";
    AMENDMENT_TOO_SLOW: HuntTooLarge, ResourceExhausted, NOT, NEVER, "pause the hunt, and repeat the amendment";
    HUNT_TOO_LARGE: HuntTooLarge, ResourceExhausted, NOT, NEVER, "give the node more memory, name an earlier moment, or read the hunt's events and replay them yourself; to correct such a hunt, append `answers_changed` and use `huntctl player credit`";

    // An operator's requests about leadership, snapshots and time.
    NO_VOTER: Invalid, InvalidArgument, NOT, NEVER, "name a voter, or none";
    NODE_DRAINED: NodeDrained, FailedPrecondition, NOT, NEVER, "name another node, or undrain that one first";
    SUCCESSOR_SILENT: NodeSilent, FailedPrecondition, NOT, NEVER, "name another node, or start that one first";
    NO_SUCCESSOR: NoSuccessor, FailedPrecondition, NOT, NEVER, "start or undrain another voter first";
    NO_QUORUM: NoQuorum, FailedPrecondition, NOT, NEVER, "bring unreachable nodes back first";
    LAST_IN_SERVICE: LastInService, FailedPrecondition, NOT, NEVER, "start or undrain another voter before you drain this one";
    OTHER_LEADS: OtherLeads, FailedPrecondition, UNKNOWN, NEVER, "";
    NO_OTHER_VOTER: NoOtherVoter, FailedPrecondition, NOT, NEVER, "add a voter first";
    NOT_DONE_YET: Deadline, DeadlineExceeded, UNKNOWN, LATER, "check the status before you retry";
    CLOCKS_DIFFER: TimeJump, FailedPrecondition, NOT, NEVER, "fix the wrong clock, or start the voters that are down";
    CLOCKS_PAST: TimeJump, FailedPrecondition, NOT, NEVER, "fix the clocks, or accept a time later than they show";
    LOG_EMPTY: LogEmpty, FailedPrecondition, NOT, NEVER, "append something first";

    // Forming a cluster.
    NOT_LISTED: Invalid, InvalidArgument, NOT, NEVER, "send the request to a listed node, or add this one to the list";
    NOT_COORDINATOR: NotCoordinator, Unavailable, NOT, LATER, "send the request to that node";
    INITIAL_SILENT: NodeUnreachable, Unavailable, NOT, LATER, "start them, or correct their addresses, then retry";
    WRONG_CLIENT_ADDRESS: WrongNode, FailedPrecondition, NOT, NEVER, "correct the list";
    WRONG_INITIAL: WrongNode, FailedPrecondition, NOT, NEVER, "correct the list, or those nodes' configurations";
    MEMBERS_DIFFER: MembersDiffer, AlreadyExists, NOT, NEVER, "list the existing members, or add and remove members instead";
    NOT_FORMED: NotFormed, FailedPrecondition, NOT, NEVER, "name the members of a new cluster, or add this node to one that exists";

    // Changing a cluster's members.
    CHANGE_NOT_LEADER: NotLeader, Unavailable, NOT, LATER, RETRY;
    NOT_HANDED_OVER: NotHandedOver, Unavailable, NOT, LATER, RETRY;
    IN_PROGRESS: ChangeInProgress, FailedPrecondition, NOT, NEVER, "wait until the member list shows that it is done, then retry";
    MEMBER_EXISTS: MemberExists, AlreadyExists, NOT, NEVER, "give its current addresses, or choose an id never used before";
    ID_RETIRED: IdRetired, AlreadyExists, NOT, NEVER, "choose an id never used before";
    ADDRESS_TAKEN: AddressTaken, AlreadyExists, NOT, NEVER, "choose another address, or use `member replace` if that node is lost";
    DIRECTORY_TAKEN: WrongNode, FailedPrecondition, NOT, NEVER, "give the new node an empty data directory of its own";
    EMPTIED: NodeEmptied, FailedPrecondition, NOT, NEVER, "restore its directory, or start it emptied under an id never used before, and use `member replace`";
    NO_MEMBER: NotFound, NotFound, NOT, NEVER, "check the member list";
    LAST_VOTER: LastVoter, FailedPrecondition, NOT, NEVER, "add and promote another voter first";
    TOO_MANY_MEMBERS: TooManyMembers, FailedPrecondition, NOT, NEVER, "remove one first";
    NEWCOMER_UNREACHABLE: NodeUnreachable, FailedPrecondition, NOT, NEVER, "start the node without cluster.initial_members, or correct the address, then retry";
    CLIENTS_FIND_NOBODY: NodeSilent, FailedPrecondition, NOT, NEVER, "correct the address, then retry; if clients can reach that address although this node cannot, use force to add the node anyway";
    WRONG_NEWCOMER: WrongNode, FailedPrecondition, NOT, NEVER, "correct the address or that node's configuration; a node of another cluster needs an empty data directory";
    MEMBER_SILENT: NodeSilent, FailedPrecondition, NOT, NEVER, "start it, then retry; force promotes it anyway, but an unreachable voter counts as one failure";
    CATCHING_UP: CatchingUp, Unavailable, NOT, LATER, "retry until it has caught up";
    QUORUM_AT_RISK: QuorumAtRisk, FailedPrecondition, NOT, NEVER, "bring unreachable nodes back, or remove them first; force makes the change anyway, at the cost of the quorum";
    UNFINISHED: ChangeUnfinished, DeadlineExceeded, UNKNOWN, NEVER, "it continues once enough voters are reachable: check the member list or the active feature level before you retry";

    // Placement and pools.
    NOT_HOSTED: NotLeader, Unavailable, NOT, SOON, "retry, or use a node that has one";
    TOO_FEW_NODES: TooFewNodes, FailedPrecondition, NOT, NEVER, "add or start a node first, or choose fewer replicas";
    LEAVING: CatchingUp, Unavailable, UNKNOWN, LATER, "the removal goes on by itself; retry to wait for it, or cancel it";
    POOL_EXISTS: PoolExists, AlreadyExists, NOT, NEVER, "choose another name";
    OLD_CONSUMERS: OldConsumers, FailedPrecondition, NOT, NEVER, "upgrade or stop them, or use force to add the pool anyway";
    BACKUP_OMITS_POOLS: OldConsumers, FailedPrecondition, NOT, NEVER, "back up with the huntctl of this release";
    POOL_UNFINISHED: PoolPending, Unavailable, UNKNOWN, LATER, "repeat the request to complete it";
    POOL_PENDING: PoolPending, Unavailable, NOT, SOON, "retry; if `huntctl pool add` was interrupted, repeat that";
    POOL_RESERVED: NotHere, FailedPrecondition, NOT, NEVER, "send the events to the pool once it is listed; if `huntctl pool add` was interrupted, repeat that";

    // Raising the feature level.
    NEWCOMER_LEVEL: FeatureLevel, FailedPrecondition, NOT, NEVER, "run a release on it that reads that level, then retry";
    LEVELS_DIFFER: FeatureLevel, FailedPrecondition, NOT, NEVER, "upgrade these nodes, then retry";
    LEVEL_IN_PROGRESS: ChangeInProgress, FailedPrecondition, NOT, NEVER, "wait until it is done, then retry";
    LEVEL_SILENT: NodeSilent, FailedPrecondition, NOT, NEVER, "start them, or remove them from the cluster, then retry";
}
