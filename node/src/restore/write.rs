//! The second replay: it writes the new data directory.

use bytes::Bytes;
use huntlog_machine::{
    Batch, Cut, EncodedCommand, EntryBuilder, Fork, LATEST_LEVEL, Machine, PoolCommand,
    encode_backup_time, encode_batch, encode_fork, encode_open_session, encode_partitions,
    encode_pool_command, encode_raise_level, release_of,
};
use huntlog_raft::{LogId, NodeId, PartitionId, SnapshotDescription, restored};
use huntlog_storage::{LogEntry, PartitionLog, Storage};

use super::candidate::describe;
use super::source::{SourceLog, apply};
use super::{Erasure, PartitionPlan, Plan, Replay, RestoreError, Source, now_us};
use crate::cluster::{mint, mint_member};
use crate::config::Config;
use crate::limits;

/// Writes `sources` through the cuts of `plan` into the empty `target`, for the node of `config`.
/// No node may start on the directory unless this succeeds. Blocks.
///
/// # Errors
/// When the target cannot be written, or a source has changed since the plan was made.
pub fn write(
    sources: &[Source<'_>],
    plan: &Plan,
    replay: Replay<'_>,
    config: &Config,
    target: &Storage,
) -> Result<(), RestoreError> {
    let release = release_of(LATEST_LEVEL).expect("it is this release's");
    target.raise_data_version(LATEST_LEVEL, release)?;
    let (name, id) = (&config.cluster.name, NodeId(config.node.id));
    let original = sources[0].origin().partitions;
    match &plan.placement {
        None => drop(mint(target, name, id, original)?),
        Some(it) => mint_member(target, (name, &it.cluster_id), id, original, &it.nodes())?,
    }

    for planned in &plan.partitions {
        let rules = replay.rules(planned.partition);
        let is_chosen = |it: &&Source<'_>| Some(&it.origin().name) == planned.source.as_ref();
        let log = match sources.iter().find(is_chosen) {
            Some(source) => source.open(planned.partition, planned.cut_log_id, &rules)?,
            None => SourceLog::empty(planned.partition, &rules),
        };
        let mut writer = Writer {
            target,
            log: target.partition(PartitionId(planned.partition)),
            machine: log.machine,
            bytes_since_snapshot: 0,
        };
        if let Some(base) = writer.last() {
            writer.take_snapshot(None)?;
            writer.log.purge(base, Box::new(drop));
        }
        let mut chunks = log.chunks;
        while writer.last().map(|id| id.index) < planned.cut_log_index {
            let Some(chunk) = chunks.next() else { break };
            let mut entries = chunk?.entries;
            entries.retain(|entry| Some(entry.id.index) <= planned.cut_log_index);
            (replay.progress)(entries.iter().map(|it| it.payload.len() as u64).sum());
            writer.append(entries.into_iter().map(restored::without_members).collect())?;
            // Retention deletes history up to a snapshot, so it needs some along the way.
            if writer.bytes_since_snapshot >= config.snapshot.every_bytes {
                writer.take_snapshot(None)?;
            }
        }
        writer.fork(plan, planned, original)?;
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

    /// Appends `command` as an entry of its own, after the `cut`. Returns its log index.
    fn append_command(
        &mut self,
        cut: LogId,
        time_ms: u64,
        command: &EncodedCommand,
    ) -> Result<u64, RestoreError> {
        let mut entry = EntryBuilder::new(time_ms, self.machine.view().digest());
        entry.push(command);
        let id = restored::next_id(cut, self.last().unwrap_or(cut));
        let payload = entry.finish();
        self.append(vec![LogEntry { id, payload }])?;
        Ok(id.index)
    }

    /// Appends the plan's erasures in a new `session`.
    fn repeat_erasures(
        &mut self,
        cut: LogId,
        planned: &PartitionPlan,
        session: String,
    ) -> Result<(), RestoreError> {
        let (erasures, time_ms) = (&planned.repeated_erasures, planned.cut_time_ms);
        let opened = self.append_command(cut, time_ms, &encode_open_session(&session, &[]))?;
        let epoch = self.machine.view().token_at(opened);
        for (sequence, part) in (1..).zip(erasures.chunks(limits::BATCH_EVENTS_MAX / 3)) {
            let batch = Batch {
                session: session.clone(),
                epoch,
                sequence,
                expected: Vec::new(),
                events: (part.iter().flat_map(|it| it.events(self.machine.view()))).collect(),
            };
            self.append_command(cut, time_ms, &encode_batch(&batch))?;
        }
        match erasures
            .iter()
            .find(|it| it.is_missing_in(self.machine.view()))
        {
            None => Ok(()),
            Some(Erasure { hunt, .. }) => Err(RestoreError::Incomplete(format!(
                "an erasure in the hunt {hunt:?} cannot be repeated, because the partition's sessions or the hunt's players are at their limit; remove the directory, restore with --undo-erasures, and run the commands that it lists"
            ))),
        }
    }

    /// Takes a snapshot. Only a placed restore has written `members` before it.
    fn take_snapshot(&mut self, members: Option<&LogEntry>) -> Result<(), RestoreError> {
        let (view, last) = (
            self.machine.view(),
            self.last().expect("an entry was applied"),
        );
        let mut description = SnapshotDescription::without_members(last);
        members.map_or(Ok(()), |entry| description.advance(entry))?;
        let description = description.encode(view.level());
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

    /// Ends the log with the latest feature level, the fork and the repeated erasures.
    fn fork(
        mut self,
        plan: &Plan,
        planned: &PartitionPlan,
        original_partitions: u32,
    ) -> Result<(), RestoreError> {
        if describe(self.machine.view(), 0).digest != planned.digest {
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
        let now_us = (plan.placement.as_ref()).map_or_else(now_us, |it| it.planned_at_us);
        let fork = Fork {
            parent_cluster_id: plan.parent_cluster_id.as_str().into(),
            cut: Cut {
                log_index: cut.index,
                offset: planned.cut_offset,
            },
            token_floor: now_us.max(self.machine.view().token_at(cut.index + 1)),
        };
        let mut commands = vec![encode_raise_level(LATEST_LEVEL), encode_fork(&fork)];
        if planned.partition == 0 {
            for pool in &plan.added_pools {
                // A partition that was lost has forgotten the count, which the pools follow.
                commands.push(encode_partitions(original_partitions));
                commands.push(encode_pool_command(&PoolCommand::Add(pool.clone())));
            }
            commands.extend(plan.sets_backup_time.then(|| encode_backup_time(false)));
        }
        for command in commands {
            self.append_command(cut, planned.cut_time_ms, &command)?;
        }
        if !planned.repeated_erasures.is_empty() {
            self.repeat_erasures(cut, planned, format!("restore/{now_us}"))?;
        }
        let mut last = self.last().expect("the fork was applied");
        let members = plan.placement.as_ref().map(|it| {
            let (voters, nodes) = it.members_of(planned.partition);
            let founder = *voters.first().expect("every partition is placed");
            restored::members_after(last, founder, voters, nodes)
        });
        if let Some(entry) = &members {
            last = entry.id;
            self.append(vec![entry.clone()])?;
        }
        self.log.save_committed(Some(last));
        let (done, saved) = std::sync::mpsc::channel();
        let vote = restored::vote_after(last);
        self.log
            .save_vote(vote, Box::new(move |result| drop(done.send(result))));
        self.take_snapshot(members.as_ref())?;
        // A simulated storage has no thread.
        while self.target.step() {}
        let saved = saved
            .recv()
            .map_err(|error| RestoreError::Write(error.into()))?;
        saved.map_err(|error| RestoreError::Write(error.into()))
    }
}
