//! The second replay: it writes the new data directory.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use huntlog_machine::{
    Cut, EntryBuilder, Fork, LATEST_LEVEL, Machine, encode_fork, encode_raise_level, release_of,
};
use huntlog_raft::{LogId, NodeId, PartitionId, SnapshotDescription, restored};
use huntlog_storage::{LogEntry, PartitionLog, Storage};

use super::plan::describe;
use super::source::apply;
use super::{PartitionPlan, Plan, Replay, RestoreError, Source};
use crate::cluster::mint;
use crate::config::Config;

/// Writes `source` through the cuts of `plan` into the empty `target`, for the node of `config`.
/// No node may start on the directory unless this succeeds. Blocks.
///
/// # Errors
/// When the target cannot be written, or the source has changed since the plan was made.
pub fn write(
    source: &dyn Source,
    plan: &Plan,
    replay: Replay<'_>,
    config: &Config,
    target: &Storage,
) -> Result<(), RestoreError> {
    let release = release_of(LATEST_LEVEL).expect("it is this release's");
    target.raise_data_version(LATEST_LEVEL, release)?;
    let (name, id) = (&config.cluster.name, NodeId(config.node.id));
    mint(target, name, id, source.partitions())?;

    for planned in &plan.partitions {
        let log = source.open(planned.partition, &replay.rules(planned.partition))?;
        let mut writer = Writer {
            target,
            log: target.partition(PartitionId(planned.partition)),
            machine: log.machine,
            bytes_since_snapshot: 0,
        };
        if let Some(base) = writer.last() {
            writer.take_snapshot()?;
            writer.log.purge(base, Box::new(drop));
        }
        let mut chunks = log.chunks;
        while writer.last().map(|id| id.index) < planned.cut_log_index {
            let Some(chunk) = chunks.next() else { break };
            let mut entries = chunk?;
            entries.retain(|entry| Some(entry.id.index) <= planned.cut_log_index);
            (replay.progress)(entries.iter().map(|it| it.payload.len() as u64).sum());
            writer.append(entries.into_iter().map(restored::without_members).collect())?;
            // Retention deletes history up to a snapshot, so it needs some along the way.
            if writer.bytes_since_snapshot >= config.snapshot.every_bytes {
                writer.take_snapshot()?;
            }
        }
        writer.fork(&plan.parent_cluster_id, planned)?;
    }
    Ok(())
}

/// One partition of the new directory. Writes take no callback: a failed one fails the storage, and
/// with it the next wait.
struct Writer<'a> {
    target: &'a Storage,
    log: PartitionLog,
    machine: Machine,
    bytes_since_snapshot: u64,
}

impl Writer<'_> {
    fn last(&self) -> Option<LogId> {
        self.machine.view().last_applied()
    }

    fn append(&mut self, entries: Vec<LogEntry>) -> Result<(), RestoreError> {
        let before = self.last();
        let mut records = Vec::new();
        for entry in &entries {
            records.push((entry.id.index, apply(&mut self.machine, entry)?.record));
            self.bytes_since_snapshot += entry.payload.len() as u64;
        }
        // The disk writes one chunk while the next is applied.
        before.map_or(Ok(()), |id| self.log.wait_durable(id.index))?;
        self.log.append(entries, Box::new(drop));
        self.log
            .put_records(records)
            .map_err(|error| RestoreError::Write(error.into()))
    }

    fn take_snapshot(&mut self) -> Result<(), RestoreError> {
        let (view, last) = (
            self.machine.view(),
            self.last().expect("an entry was applied"),
        );
        let description = SnapshotDescription::without_members(last).encode(view.level());
        let mut file = self
            .target
            .snapshots()
            .create(self.log.id(), last, description)?;
        view.write_to(&mut file)
            .map_err(|error| RestoreError::Write(error.into()))?;
        file.finish()?;
        self.bytes_since_snapshot = 0;
        Ok(())
    }

    /// Ends the log with the latest feature level and the fork.
    fn fork(
        mut self,
        parent_cluster_id: &str,
        planned: &PartitionPlan,
    ) -> Result<(), RestoreError> {
        if describe(self.machine.view()).digest != planned.digest {
            return Err(RestoreError::Digest {
                partition: planned.partition,
                log_index: planned.cut_log_index.unwrap_or(0),
                digest: planned.digest.clone(),
            });
        }
        let cut = self.last().unwrap_or(LogId {
            term: 0,
            node_id: NodeId(0),
            index: 0,
        });
        if self.last().is_none() {
            let payload = Bytes::new();
            self.append(vec![LogEntry { id: cut, payload }])?;
        }
        // A counter of restores would repeat when one backup is restored twice. The time does not,
        // and grows faster than the old cluster's tokens, which grow by one for each entry.
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let now_us = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        let fork = Fork {
            parent_cluster_id: parent_cluster_id.into(),
            cut: Cut {
                log_index: cut.index,
                offset: planned.cut_offset,
            },
            token_floor: now_us.max(self.machine.view().token_at(cut.index + 1)),
        };
        let mut last = cut;
        for command in [encode_raise_level(LATEST_LEVEL), encode_fork(&fork)] {
            let mut entry = EntryBuilder::new(planned.cut_time_ms, self.machine.view().digest());
            entry.push(&command);
            last = restored::next_id(cut, last);
            let payload = entry.finish();
            self.append(vec![LogEntry { id: last, payload }])?;
        }
        self.log.save_committed(Some(last));
        let (done, saved) = std::sync::mpsc::channel();
        let vote = restored::vote_after(last);
        self.log
            .save_vote(vote, Box::new(move |result| drop(done.send(result))));
        self.take_snapshot()?;
        // A simulated storage has no thread.
        while self.target.step() {}
        let saved = saved
            .recv()
            .map_err(|error| RestoreError::Write(error.into()))?;
        saved.map_err(|error| RestoreError::Write(error.into()))
    }
}
