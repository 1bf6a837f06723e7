//! A stopped node's data directory as the source of a restore.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use huntlog_machine::Machine;
use huntlog_proto::peer::AdoptRequest;
use huntlog_raft::{LogId, MachineRules, Members, NodeId, PartitionId, SnapshotDescription};
use huntlog_storage::{LogEntry, PartitionLog, ReadOnlyStorage, SnapshotInfo, Storage};
use prost::Message as _;

use super::{Chunk, Claim, Origin, SourceLog, decode};
use crate::restore::RestoreError;

/// The data directory of a stopped node.
pub struct DirectorySource<'a> {
    pub(super) origin: Origin,
    storage: &'a Storage,
    is_damaged: bool,
    node_id: NodeId,
    /// The members of partition 0.
    roster: Members,
}

/// The end of a node's log, which the node has received from the leader that wrote it.
pub(in crate::restore) struct Tail {
    node_id: NodeId,
    last: LogId,
    members: Members,
}

/// Returns the last entry that its own leader has replicated to a majority of the voters. Raft commits
/// such an entry, also if no node has saved that yet.
pub(in crate::restore) fn committed_by_majority(tails: &[Tail]) -> Option<LogId> {
    let is_committed = |tail: &&Tail| {
        let (id, members) = (tail.last, &tail.members);
        let holders = tails.iter().filter(|it| {
            (it.last.term, it.last.node_id) == (id.term, id.node_id)
                && it.last.index >= id.index
                && it.members.log_id == members.log_id
                && members.voters.contains(&it.node_id)
        });
        // Two sources can be copies of one directory.
        let holders = BTreeSet::from_iter(holders.map(|it| it.node_id));
        !members.joint && 2 * holders.len() > members.voters.len()
    };
    let committed = tails.iter().filter(is_committed).map(|it| it.last);
    committed.max_by_key(|id| id.index)
}

impl<'a> DirectorySource<'a> {
    /// Reads the identity of the node whose directory is at `name`.
    ///
    /// # Errors
    /// When the node never belonged to a cluster, or its memberships cannot be read.
    pub(crate) fn open(name: String, opened: &'a ReadOnlyStorage) -> Result<Self, RestoreError> {
        let storage = &opened.storage;
        let identity = storage.identity().filter(|it| !it.cluster_id.is_empty());
        let found =
            identity.and_then(|it| Some((AdoptRequest::decode(it.members.clone()).ok()?, it)));
        let (adoption, identity) = found.ok_or_else(|| {
            RestoreError::Incomplete(format!(
                "the node of {name} never belonged to a cluster; name another"
            ))
        })?;
        let partitions = adoption.partition_count.max(1);
        let ends = storage.partitions().into_iter().map(|id| id.0 + 1);
        let origin = Origin {
            name,
            cluster_id: identity.cluster_id,
            partitions,
            total_partitions: ends.fold(partitions, u32::max),
        };
        Ok(Self {
            origin,
            storage,
            is_damaged: opened.damage.is_some(),
            node_id: identity.node_id,
            roster: last_members(storage, PartitionId(0))?,
        })
    }

    pub(super) fn tail(&self, partition: u32) -> Option<Tail> {
        let log = self.storage.partition(PartitionId(partition));
        let (last, vote) = log.last().zip(log.vote())?;
        // A later leader can replicate an entry to a majority, and yet be overruled (figure 8 of the
        // Raft paper).
        let is_firsthand = (vote.term, vote.node_id) == (last.term, last.node_id);
        let members = is_firsthand.then(|| last_members(self.storage, log.id()).ok())??;
        Some(Tail {
            node_id: self.node_id,
            last,
            members,
        })
    }

    pub(super) fn claim(&self, partition: u32, proven: Option<LogId>) -> Claim {
        let log = self.storage.partition(PartitionId(partition));
        let snapshot = self.snapshots(&log).pop();
        // Every member follows partition 0. Elsewhere, an assigned replica is complete once it votes.
        let votes = || {
            last_members(self.storage, log.id()).is_ok_and(|it| it.voters.contains(&self.node_id))
        };
        let is_current = partition == 0
            || !self.roster.is_placed()
            || self.roster.keeps(self.node_id, log.id()) && votes();
        let in_log = self.committed_end(&log, proven).checked_sub(1);
        Claim {
            last: in_log.max(snapshot.map(|it| it.log_id.index)),
            is_damaged: self.is_damaged,
            outdated: match is_current {
                _ if self.is_damaged => Some("is damaged"),
                true => None,
                false => Some("has no current replica of it"),
            },
        }
    }

    /// Returns the snapshots, oldest first. One from after the damage would leave no events.
    fn snapshots(&self, log: &PartitionLog) -> Vec<SnapshotInfo> {
        let mut all = self.storage.snapshots().list(log.id());
        all.retain(|it| !self.is_damaged || is_in_log(log, it));
        all
    }

    /// Returns the index after the last entry of `log` that is known to be committed.
    fn committed_end(&self, log: &PartitionLog, proven: Option<LogId>) -> u64 {
        // The commit index is saved lazily. Snapshots prove more, and so does every entry: it has
        // the digest of one that its leader had applied.
        let newest = self.snapshots(log).pop();
        let newest = newest.filter(|it| is_in_log(log, it)).map(|it| it.log_id);
        let proven = proven.filter(|id| log.id_at(id.index) == Some(*id));
        let known = [log.committed(), log.last_purged(), newest, proven];
        let known_end = known.iter().flatten().map(|id| id.index + 1).max();
        let mut end = known_end.unwrap_or(0);
        for chunk in read_chunks(log.clone(), end..log_end(log)).map_while(Result::ok) {
            let checks = chunk.iter().filter_map(|entry| decode(entry)?.check());
            end = checks.map(|it| it.index + 1).fold(end, u64::max);
        }
        end
    }

    pub(super) fn log(
        &self,
        partition: u32,
        proven: Option<LogId>,
        rules: &MachineRules,
    ) -> Result<SourceLog<'_>, RestoreError> {
        let log = self.storage.partition(PartitionId(partition));
        let mut left_out = Vec::new();
        let machine = self.base(&log, rules, &mut left_out)?;
        let base = machine.view().last_applied();
        let start = base.map_or(0, |id| id.index + 1);
        let is_replaced = base.is_some_and(|id| log.id_at(id.index).is_some_and(|it| it != id));
        let end = if is_replaced { 0 } else { log_end(&log) };
        let committed_end = self.committed_end(&log, proven).max(start);
        if end > committed_end {
            left_out.push(format!(
                "log indexes {committed_end} to {}, which are not known to be committed",
                end - 1
            ));
        }
        let chunks = read_chunks(log, start..committed_end.min(end)).map(|entries| {
            Ok(Chunk {
                entries: entries?,
                complete_until_ms: None,
            })
        });
        Ok(SourceLog {
            machine,
            chunks: Box::new(chunks),
            head: None,
            left_out,
        })
    }

    /// Returns the oldest intact state that the log continues.
    fn base(
        &self,
        log: &PartitionLog,
        rules: &MachineRules,
        left_out: &mut Vec<String>,
    ) -> Result<Machine, RestoreError> {
        let snapshots = self.storage.snapshots();
        let mut bases = self.snapshots(log);
        // The node may have stopped between receiving a snapshot and dropping the log before it.
        let received = bases.pop_if(|newest| !is_in_log(log, newest));
        bases.retain(|it| it.log_id.index + 1 >= log.history_start());
        if received.is_none() && log.history_start() == 0 {
            return Ok(rules.empty(log.id()));
        }
        for info in received.iter().chain(&bases) {
            let reader = snapshots.open(info).map_err(io::Error::other);
            match reader
                .map_err(Into::into)
                .and_then(|mut it| rules.restore(&mut it))
            {
                Ok(machine) => return Ok(machine),
                Err(error) => left_out.push(format!(
                    "the history from {} on: {error}",
                    info.path.display()
                )),
            }
        }
        Err(RestoreError::Incomplete(format!(
            "{} has no intact snapshot that its log continues",
            self.origin.name
        )))
    }
}

fn log_end(log: &PartitionLog) -> u64 {
    log.last().map_or(0, |id| id.index + 1)
}

/// Returns the newest membership that the node has stored.
pub(crate) fn last_members(
    storage: &Storage,
    partition: PartitionId,
) -> Result<Members, RestoreError> {
    let log = storage.partition(partition);
    let snapshots = storage.snapshots();
    let described = snapshots.list(partition).iter().rev().find_map(|it| {
        Some((
            SnapshotDescription::decode(snapshots.open(it).ok()?.meta()).ok()?,
            it.log_id.index + 1,
        ))
    });
    let (mut description, start) = described.unwrap_or_default();
    let range = start.max(log.history_start())..log_end(&log);
    // The replay reports damage, and can still restore to a time before it.
    for chunk in read_chunks(log, range).map_while(Result::ok) {
        chunk
            .iter()
            .try_for_each(|entry| description.advance(entry))?;
    }
    Ok(description.members())
}

fn is_in_log(log: &PartitionLog, snapshot: &SnapshotInfo) -> bool {
    let id = snapshot.log_id;
    log.id_at(id.index) == Some(id) || log.last_purged().is_some_and(|it| it.index >= id.index)
}

fn read_chunks(
    log: PartitionLog,
    mut range: Range<u64>,
) -> impl Iterator<Item = Result<Vec<LogEntry>, RestoreError>> {
    std::iter::from_fn(move || {
        if range.is_empty() {
            return None;
        }
        let read = log.read_history(range.clone(), threshold!(LOG_READ_BYTES_MAX));
        let last = read.as_ref().ok().and_then(|entries| entries.last());
        range.start = last.map_or(range.end, |entry| entry.id.index + 1);
        Some(read.map_err(Into::into))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the tail of `node` in a Raft group of three, whose membership is at `members_index`.
    fn tail(node: u64, term: u64, index: u64, members_index: u64) -> Tail {
        let id = |index| LogId {
            term,
            node_id: NodeId(1),
            index,
        };
        let members = Members {
            log_id: Some(LogId {
                term: 1,
                ..id(members_index)
            }),
            voters: (1..=3).map(NodeId).collect(),
            ..SnapshotDescription::default().members()
        };
        Tail {
            node_id: NodeId(node),
            last: id(index),
            members,
        }
    }

    #[test]
    fn an_entry_is_committed_only_on_a_majority_of_one_leadership() {
        let index = |other| committed_by_majority(&[tail(1, 2, 9, 0), other]).map(|id| id.index);
        assert_eq!(index(tail(2, 2, 7, 0)), Some(7));
        assert_eq!(index(tail(1, 2, 7, 0)), None, "the same node");
        assert_eq!(index(tail(4, 2, 7, 0)), None, "a learner");
        assert_eq!(index(tail(2, 3, 7, 0)), None, "another term");
        assert_eq!(index(tail(2, 2, 7, 5)), None, "another membership");
    }
}
