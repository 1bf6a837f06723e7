//! The map from each error to its row in the table, and to its metadata.

use std::collections::HashMap;

use huntlog_machine::groups::{GroupRefusal, Stale};
use huntlog_machine::past::{PastError, Point};
use huntlog_machine::{Cut, Forked, KeyWindow, Refusal, SessionRefusal};
use huntlog_raft::{MemberNode, NodeId, PartitionId};

use super::error::{ApiError, by_partition};
use super::table::{self, Row};
use crate::cluster::{FormationError, InitError, MemberError};
use crate::partition::{
    AdminError, Lack, ReadEventsError, ReadIndexError, RoomResource, TimeJump, UntilTimeError,
    WriteError, time_in_words,
};
use crate::wire::stale_name;

/// A row of the table, with the metadata that a program needs to handle the failure.
pub(super) struct ErrorMapping {
    pub(super) row: Row,
    pub(super) metadata: HashMap<String, String>,
}

impl From<Row> for ErrorMapping {
    fn from(row: Row) -> Self {
        Self {
            row,
            metadata: HashMap::new(),
        }
    }
}

impl Row {
    fn with(self, key: &str, value: impl ToString) -> ErrorMapping {
        ErrorMapping::from(self).with(key, value)
    }
}

impl ErrorMapping {
    fn with(mut self, key: &str, value: impl ToString) -> Self {
        self.metadata.insert(key.to_owned(), value.to_string());
        self
    }

    fn with_any(self, key: &str, value: Option<impl ToString>) -> Self {
        match value {
            Some(value) => self.with(key, value),
            None => self,
        }
    }

    pub(super) fn of(error: &ApiError) -> Self {
        match error {
            // The request could not be routed to its partition or its leader.
            ApiError::Starting | ApiError::Waiting(_) => table::STARTING.into(),
            ApiError::Stopping | ApiError::Drained => table::DRAINING.into(),
            ApiError::UnknownPartition {
                partition,
                partitions,
            } => table::UNKNOWN_PARTITION
                .with("partition", partition)
                .with("partitions", partitions),
            ApiError::Quarantined(id) => table::QUARANTINED.with("partition", id),
            ApiError::NotHere {
                hunt,
                partition,
                partitions,
            } => Self::not_here(table::NOT_HERE, hunt, *partition, *partitions),
            ApiError::BackupOmitsPools => table::BACKUP_OMITS_POOLS.into(),
            ApiError::NotHosted { partition, host } => table::NOT_HOSTED
                .with("partition", partition)
                .with_any("leader_id", host.as_ref().map(|it| it.0))
                .with_any("leader_address", host.as_ref().map(|it| &it.1)),
            ApiError::PoolPending(pool) => table::POOL_PENDING.with("pool", pool),
            ApiError::PoolReserved {
                hunt,
                partition,
                partitions,
            } => Self::not_here(table::POOL_RESERVED, hunt, *partition, *partitions),
            ApiError::Invalid(_) => table::INVALID.into(),
            ApiError::NoLeader => table::NO_LEADER.into(),
            // Writes.
            ApiError::Write(error) => Self::write(error),
            ApiError::KeysFull {
                limit,
                window,
                wait,
            } => {
                let (row, window) = match window {
                    KeyWindow::Day => (table::DAY_KEYS_FULL, "day"),
                    KeyWindow::Short => (table::SHORT_KEYS_FULL, "short"),
                };
                let retry_after = Some(*wait);
                Row { retry_after, ..row }
                    .with("limit", limit)
                    .with("window", window)
            }
            ApiError::Refused(refusal) => Self::refusal(refusal),
            ApiError::BatchRejected { event, hunt } => table::BATCH_REJECTED
                .with("event", event.position)
                .with("hunt", hunt)
                .with("reject_reason", event.reason.name())
                .with_any("until", event.locked_until_ms().map(precise_time)),
            ApiError::SessionRefused(refusal) => match refusal {
                SessionRefusal::TableFull { max_sessions } => {
                    table::SESSIONS_FULL.with("limit", max_sessions)
                }
                SessionRefusal::Forked(forked) => Self::old_epoch(forked),
                SessionRefusal::LoadsFull { limit } => table::LOADS_FULL.with("limit", limit),
                SessionRefusal::Superseded { current } => {
                    table::OPENING_SUPERSEDED.with("actual", current)
                }
                SessionRefusal::OtherFingerprint => table::OTHER_CONTENT.into(),
                SessionRefusal::Contended => table::SESSION_CONTENDED.into(),
                SessionRefusal::Fenced { epoch, current } => table::OPENING_FENCED
                    .with("epoch", epoch)
                    .with("actual", current),
            },
            ApiError::Unreachable {
                leader,
                address,
                sent,
                ..
            } => match sent {
                true => table::ANSWER_LOST,
                false => table::NOT_REACHED,
            }
            .with("leader_id", leader)
            .with("leader_address", address),
            // Groups.
            ApiError::Group { group, refusal } => match refusal {
                GroupRefusal::Unknown => table::GROUP_UNKNOWN,
                GroupRefusal::Exists => table::GROUP_EXISTS,
                GroupRefusal::GroupsFull | GroupRefusal::KeysFull => table::GROUPS_FULL,
                GroupRefusal::Fixed => table::GROUP_FIXED,
                GroupRefusal::BeyondEnd => table::GROUP_BEYOND_END,
                GroupRefusal::Outdated => table::WORKER_DETACHED,
            }
            .with("group", group),
            ApiError::WorkerFenced { group, worker } => table::WORKER_FENCED
                .with("group", group)
                .with("worker", worker),
            ApiError::WorkerDetached => table::WORKER_DETACHED.into(),

            // The caller's rights.
            ApiError::Unauthenticated(_) => table::UNAUTHENTICATED.into(),
            ApiError::Forbidden {
                identity,
                lack,
                field,
            } => table::FORBIDDEN
                .with("identity", identity)
                .with("permission", lack.permission())
                .with_any("scope", lack.scope())
                .with_any("field", field.as_ref()),
            ApiError::Quota {
                identity,
                limit,
                quota,
                retry_after,
            } => {
                let retry_after = Some(*retry_after);
                Row {
                    retry_after,
                    ..table::QUOTA
                }
                .with("identity", identity)
                .with("limit", limit)
                .with_any("events_per_second", quota.events_per_second)
                .with_any("bytes_per_second", quota.bytes_per_second)
                .with_any("subscriptions", quota.subscriptions)
            }
            ApiError::AuditUnavailable(_) => table::AUDIT_UNAVAILABLE.into(),
            ApiError::ForwardedElsewhere { .. } | ApiError::NotAMember(_) => {
                table::FORWARDED_ELSEWHERE.into()
            }
            // Reads, deadlines and resource limits.
            ApiError::KeptElsewhere { .. } | ApiError::PastElsewhere => {
                table::KEPT_ELSEWHERE.into()
            }
            ApiError::OlderElsewhere { asked, readable } => table::KEPT_ELSEWHERE
                .with("asked", asked)
                .with("readable", readable),
            ApiError::Past(error) => Self::past(error),
            ApiError::MomentNotHere {
                hunt,
                partition,
                partitions,
            } => Self::not_here(table::MOMENT_NOT_HERE, hunt, *partition, *partitions),
            ApiError::HolderLost { .. } | ApiError::Relayed(_) => table::HOLDER_LOST.into(),
            ApiError::ReplayUnfinished { progress_ppm } => {
                table::REPLAY_UNFINISHED.with("progress_ppm", progress_ppm)
            }
            ApiError::Deadline => table::DEADLINE.into(),
            ApiError::ReadIndex(error) => Self::read_index(error),
            ApiError::Behind { asked, end } => {
                table::BEHIND.with("expected", asked).with("actual", end)
            }
            ApiError::ReadEvents(error) => Self::read_events(error),
            ApiError::Thawed { partition, offset } => table::THAWED
                .with("partition", partition)
                .with("thawed_from", offset),
            ApiError::BeforeEarliestTime {
                earliest_ms,
                earliest_offset,
                ..
            } => table::BEFORE_EARLIEST_TIME
                .with("earliest_time", precise_time(*earliest_ms))
                .with("earliest", earliest_offset),
            ApiError::UntilTime(error) => match error {
                UntilTimeError::TooLate { present_ms, .. } => {
                    table::UNTIL_TOO_LATE.with("log_time", precise_time(*present_ms))
                }
                UntilTimeError::Clocks(error) => Self::write(error),
                UntilTimeError::NoTick { .. } => table::BEHIND.into(),
            },
            ApiError::PoolAdded => table::POOL_ADDED.into(),
            ApiError::EventsChanged => table::KEPT_ELSEWHERE.into(),
            ApiError::ForeignPosition { wanted, own } => table::WRONG_CLUSTER
                .with("expected", wanted)
                .with("actual", own)
                .with("field", "start"),
            ApiError::BeyondEnd { asked, end } => {
                table::BEYOND_END.with("asked", asked).with("end", end)
            }
            ApiError::BeyondRevision { hunt, revision, .. } => table::BEYOND_REVISION
                .with("hunt", hunt)
                .with("revision", revision),
            ApiError::HuntUnknown(hunt) => {
                table::NOT_FOUND.with("missing", "hunt").with("hunt", hunt)
            }
            ApiError::PlayerUnknown { hunt, player } => table::NOT_FOUND
                .with("missing", "player")
                .with("hunt", hunt)
                .with("player", player),
            ApiError::NoRoute => table::NOT_FOUND.with("missing", "route"),
            ApiError::AmendmentTooSlow => table::AMENDMENT_TOO_SLOW.into(),
            ApiError::TooMuch { .. } => table::OVERLOADED.into(),
            ApiError::Stalled { next_offset } => table::STALLED.with("next_offset", next_offset),
            // Administration, and the cluster as a whole.
            ApiError::Admin(error) => Self::admin(error),
            ApiError::Member(error) => Self::member(error),
            ApiError::Init(error) => match error {
                InitError::NotListed(_) => table::NOT_LISTED.into(),
                InitError::NotCoordinator { id, client_address } => table::NOT_COORDINATOR
                    .with("leader_id", id)
                    .with("leader_address", client_address),
                InitError::Silent(_) => table::INITIAL_SILENT.into(),
                InitError::ClientAddresses(_) => table::WRONG_CLIENT_ADDRESS.into(),
                InitError::Formation(FormationError::Identity(_)) => table::NODE_FAILED.into(),
                InitError::Formation(_) => table::WRONG_INITIAL.into(),
            },
            ApiError::WrongCluster { wanted, own, .. } => table::WRONG_CLUSTER
                .with("expected", wanted)
                .with("actual", own),
            ApiError::Restored { cuts, .. } => Self::forked(table::HISTORY_FORKED, cuts),
            ApiError::LogNotRetained { asked, earliest } => table::LOG_NOT_RETAINED
                .with("asked", asked)
                .with("earliest", earliest),
            ApiError::MembersDiffer { listed, present } => table::MEMBERS_DIFFER
                .with("expected", listed)
                .with("actual", present),
            ApiError::NotFormed => table::NOT_FORMED.into(),
            ApiError::Dropped => table::NODE_FAILED.into(),
        }
    }

    fn leader(leader: NodeId, address: Option<&str>) -> Self {
        table::NOT_LEADER
            .with("leader_id", leader)
            .with_any("leader_address", address)
    }

    fn not_here(row: Row, hunt: &str, partition: PartitionId, partitions: u32) -> Self {
        row.with("hunt", hunt)
            .with("partition", partition)
            .with("partitions", partitions)
    }

    fn forked(row: Row, cuts: &[(PartitionId, Cut)]) -> Self {
        row.with("cut_log_index", by_partition(cuts, |cut| cut.log_index))
            .with("cut_offset", by_partition(cuts, |cut| cut.offset))
    }

    fn old_epoch(forked: &Forked) -> Self {
        Self::forked(table::OLD_EPOCH, &[(forked.partition, forked.cut)])
    }

    fn time_jump(row: Row, jump: &TimeJump) -> Self {
        row.with("log_time", time_in_words(jump.log_ms))
            .with("clock_time", time_in_words(jump.clock_ms))
    }

    fn level(row: Row, have: u32, need: u32) -> Self {
        row.with("have", have).with("need", need)
    }

    fn write(error: &WriteError) -> Self {
        let client_address = |node: &MemberNode| node.client_address.clone();
        match error {
            WriteError::NotLeader { leader, node } => {
                Self::leader(*leader, node.as_ref().map(client_address).as_deref())
            }
            WriteError::NoLeader | WriteError::HandingOver(_) => table::NO_LEADER.into(),
            WriteError::Overloaded { .. }
            | WriteError::PartitionOverloaded
            | WriteError::RoomUncertain => table::OVERLOADED.into(),
            WriteError::NoRoom(Lack { node, resource }) => match resource {
                RoomResource::Memory => table::NO_MEMORY,
                RoomResource::Disk => table::NO_DISK,
            }
            .with("node_id", node)
            .with("resource", resource),
            WriteError::Stopping => table::DRAINING.into(),
            WriteError::FeatureLevel { have, need } => {
                Self::level(table::LEVEL_TOO_LOW, *have, *need)
            }
            WriteError::LevelNotServed { .. } => table::LEVEL_NOT_SERVED.into(),
            WriteError::TimeJump(jump) => Self::time_jump(table::TIME_JUMP, jump),
            WriteError::TimeMatters { hunt, doubt } => {
                Self::time_jump(table::TIME_JUMP, doubt).with("hunt", hunt)
            }
            WriteError::ClocksUnknown => table::CLOCKS_UNKNOWN.into(),
            WriteError::LeadershipLost => table::LEADERSHIP_LOST.into(),
            WriteError::NodeFailed => table::NODE_FAILED.into(),
        }
    }

    fn refusal(refusal: &Refusal) -> Self {
        match refusal {
            Refusal::SequenceGap { expected, actual } => table::SEQUENCE_GAP
                .with("expected", expected)
                .with("sequence", actual),
            Refusal::PayloadMismatch { sequence } => {
                table::PAYLOAD_MISMATCH.with("sequence", sequence)
            }
            Refusal::Fenced { epoch, actual } => {
                table::FENCED.with("epoch", actual).with("actual", epoch)
            }
            Refusal::NotHere {
                hunt,
                partition,
                partitions,
            } => Self::not_here(table::BATCH_NOT_HERE, hunt, *partition, *partitions),
            Refusal::AckStale { position, why } => {
                let stale = table::ACK_STALE
                    .with("ack", position)
                    .with("why", stale_name(*why));
                match why {
                    Stale::Rejected(reason) => stale.with("reject_reason", reason.name()),
                    _ => stale,
                }
            }
            Refusal::Forked(forked) => Self::old_epoch(forked),
            Refusal::KeyReused(earlier) => table::KEY_REUSED
                .with("log_index", earlier.log_index)
                .with("committed_at", precise_time(earlier.time_ms))
                .with_any("offset", earlier.first_offset),
            Refusal::KeyUsedUp => table::KEY_USED_UP.into(),
            Refusal::KeysFull { limit } => table::KEYS_FULL.with("limit", limit),
            Refusal::SessionUnknown => table::SESSION_UNKNOWN.into(),
            Refusal::RevisionMismatch {
                hunt,
                expected,
                actual,
            } => table::REVISION_MISMATCH
                .with("hunt", hunt)
                .with("expected", expected.revision())
                .with("actual", actual),
        }
    }

    fn read_events(error: &ReadEventsError) -> Self {
        match error {
            ReadEventsError::BeforeHistory { asked, earliest } => table::BEFORE_HISTORY
                .with("asked", asked)
                .with("earliest", earliest),
            ReadEventsError::JustDeleted { .. } => table::KEPT_ELSEWHERE.into(),
            ReadEventsError::NoRecord { .. } | ReadEventsError::Storage(_) => {
                table::NOT_READABLE.into()
            }
            ReadEventsError::Decode { .. } | ReadEventsError::Format(_) => table::DAMAGED.into(),
            ReadEventsError::Interrupted(_) => table::NODE_FAILED.into(),
        }
    }

    fn past(error: &PastError<ReadEventsError>) -> Self {
        let nearest = |row: Row, why: &str, point: &Point| {
            row.with("why", why)
                .with("offset", point.end_offset)
                .with("revision", point.revision)
                .with("time", precise_time(point.time_ms))
        };
        match error {
            PastError::Future { present } => nearest(table::MOMENT_IN_FUTURE, "future", present),
            PastError::BeforeCreation { earliest } => {
                nearest(table::MOMENT_TOO_EARLY, "before_creation", earliest)
                    .with("earliest", earliest.end_offset)
            }
            PastError::NotKept { earliest } => {
                nearest(table::MOMENT_TOO_EARLY, "not_kept", earliest)
                    .with("earliest", earliest.end_offset)
            }
            PastError::TooLarge {
                changes,
                state_bytes,
                bounds,
            } => table::HUNT_TOO_LARGE
                .with("changes", changes)
                .with("state_bytes", state_bytes)
                .with("changes_max", bounds.changes_max)
                .with("state_bytes_max", bounds.state_bytes_max),
            PastError::MemoryInUse { bytes } => table::OVERLOADED.with("state_bytes", bytes),
            PastError::Definition(_) => table::INVALID.into(),
            PastError::Abandoned => table::DEADLINE.into(),
            PastError::Damaged { .. } => table::DAMAGED.into(),
            PastError::Archive(error) => Self::read_events(error),
        }
    }

    fn read_index(error: &ReadIndexError) -> Self {
        match error {
            ReadIndexError::NoLeader => table::NO_LEADER_TO_READ.into(),
            ReadIndexError::Leader(_) => table::NO_READ_INDEX.into(),
            ReadIndexError::Behind { applied, wanted } => table::BEHIND
                .with("expected", wanted)
                .with("actual", applied),
            ReadIndexError::Crowded => table::OVERLOADED.into(),
            ReadIndexError::Stopping => table::DRAINING.into(),
        }
    }

    fn admin(error: &AdminError) -> Self {
        match error {
            AdminError::NotLeader(_) => table::NOT_LEADER.into(),
            AdminError::NoVoter(_) => table::NO_VOTER.into(),
            AdminError::Drained(node) => table::NODE_DRAINED.with("node_id", node),
            AdminError::Silent(node) => table::SUCCESSOR_SILENT.with("node_id", node),
            AdminError::NoSuccessor(_) => table::NO_SUCCESSOR.into(),
            AdminError::NoQuorum { answering, voters } => table::NO_QUORUM
                .with("answering", answering)
                .with("needed", voters / 2 + 1),
            AdminError::LastInService(_) => table::LAST_IN_SERVICE.into(),
            AdminError::OtherLeads { wanted, leader } => table::OTHER_LEADS
                .with("node_id", wanted)
                .with("leader_id", leader),
            AdminError::NoOtherVoter => table::NO_OTHER_VOTER.into(),
            AdminError::Timeout(_) => table::NOT_DONE_YET.into(),
            AdminError::ClocksPast(jump) => Self::time_jump(table::CLOCKS_PAST, jump),
            AdminError::ClocksDiffer(doubt) => Self::time_jump(table::CLOCKS_DIFFER, doubt),
            AdminError::ClocksUnknown => table::CLOCKS_UNKNOWN.into(),
            AdminError::Empty => table::LOG_EMPTY.into(),
            AdminError::Snapshot(_) | AdminError::Stopped(_) => table::NODE_FAILED.into(),
        }
    }

    fn member(error: &MemberError) -> Self {
        match error {
            MemberError::NotLeader(_) => table::CHANGE_NOT_LEADER.into(),
            MemberError::HandedOver { leader, node } => {
                Self::leader(*leader, Some(&node.client_address))
            }
            MemberError::NotHandedOver(_) => table::NOT_HANDED_OVER.into(),
            MemberError::InProgress => table::IN_PROGRESS.into(),
            MemberError::IdTaken { id, known, .. } => table::MEMBER_EXISTS
                .with("node_id", id)
                .with("address", &known.0)
                .with("client_address", &known.1),
            MemberError::IdRetired(id) => table::ID_RETIRED.with("node_id", id),
            MemberError::AddressTaken { address, by } => table::ADDRESS_TAKEN
                .with("address", address)
                .with("node_id", by),
            MemberError::DirectoryTaken { by, .. } => table::DIRECTORY_TAKEN.with("node_id", by),
            MemberError::Emptied { id, .. } => table::EMPTIED.with("node_id", id),
            MemberError::NotAMember(id) => table::NO_MEMBER
                .with("missing", "member")
                .with("node_id", id),
            MemberError::LastVoter(_) => table::LAST_VOTER.into(),
            MemberError::TooMany { limit, .. } => table::TOO_MANY_MEMBERS.with("limit", limit),
            MemberError::Unreachable { address, .. } => {
                table::NEWCOMER_UNREACHABLE.with("address", address)
            }
            MemberError::ClientsFindNobody { id, address, .. } => table::CLIENTS_FIND_NOBODY
                .with("node_id", id)
                .with("address", address),
            MemberError::WrongNode { address, .. } => {
                table::WRONG_NEWCOMER.with("address", address)
            }
            MemberError::Silent(id) => table::MEMBER_SILENT.with("node_id", id),
            MemberError::NewcomerLevel {
                address,
                levels,
                level,
            } => Self::level(table::NEWCOMER_LEVEL, levels.max, *level).with("address", address),
            MemberError::LevelsDiffer { have, need, unable } => {
                let nodes = ids(unable.iter().map(|(id, ..)| id));
                Self::level(table::LEVELS_DIFFER, *have, *need).with("nodes", nodes)
            }
            MemberError::LevelInProgress { have, need } => {
                Self::level(table::LEVEL_IN_PROGRESS, *have, *need)
            }
            MemberError::LevelUnconfirmed { have, need, cause } => {
                let mut told = Self::read_index(cause);
                told.row.advice = "bring unreachable nodes back, then retry";
                told.with("have", have).with("need", need)
            }
            MemberError::LevelSilent { have, need, silent } => {
                let nodes = ids(silent.iter().map(|(id, _)| id));
                Self::level(table::LEVEL_SILENT, *have, *need).with("nodes", nodes)
            }
            MemberError::CatchingUp { id, matched, last } => table::CATCHING_UP
                .with("node_id", id)
                .with("actual", matched)
                .with("expected", last),
            MemberError::QuorumLoss { loss, .. } => table::QUORUM_AT_RISK
                .with("answering", loss.answering())
                .with("needed", loss.needed),
            MemberError::Unfit(_)
            | MemberError::NoRoom { .. }
            | MemberError::TooManyPartitions { .. } => table::INVALID.into(),
            MemberError::TooFewNodes { nodes, replicas } => table::TOO_FEW_NODES
                .with("actual", nodes)
                .with("expected", replicas),
            MemberError::Leaving { id, .. } => table::LEAVING.with("node_id", id),
            MemberError::PoolExists(pool) => table::POOL_EXISTS.with("pool", &pool.name),
            MemberError::PrefixTaken(pool) => table::POOL_EXISTS.with("pool", pool),
            MemberError::OldConsumers(_) => table::OLD_CONSUMERS.into(),
            MemberError::PoolPending { pool, .. } => table::POOL_UNFINISHED.with("pool", pool),
            MemberError::Unfinished { .. } => table::UNFINISHED.into(),
        }
    }
}

/// Formats a log time as RFC 3339, with its milliseconds.
pub(super) fn precise_time(time_ms: u64) -> String {
    crate::wire::timestamp_of_ms(time_ms).to_string()
}

/// Joins node ids with commas.
fn ids<'a>(ids: impl Iterator<Item = &'a NodeId>) -> String {
    ids.map(NodeId::to_string).collect::<Vec<_>>().join(",")
}
