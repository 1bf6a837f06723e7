//! Deriving a snapshot from an older one: for retention, and after the newest was lost.
//!
//! When openraft starts, it applies the entries after the newest snapshot. Its log may be
//! purged up to that snapshot, so losing the snapshot can leave a gap between the previous
//! snapshot and the log. This node may still have the purged entries as history. It applies
//! them to the older state, and writes the result as a new snapshot that ends where openraft's
//! log begins. If the history does not reach back far enough, the partition does not start.

use huntlog_machine::Machine;
use huntlog_raft::{MachineRules, SnapshotDescription};
use huntlog_storage::{PartitionLog, SnapshotStore};

use super::rebuild_records::{RebuildRecordsError, replay};

/// Makes sure that no entries are missing between the newest snapshot and openraft's log.
pub(in crate::partition) async fn rebuild_snapshot(
    log: PartitionLog,
    snapshots: SnapshotStore,
    rules: &MachineRules,
) -> Result<(), RebuildRecordsError> {
    let range = snapshots.to_replay(&log)?;
    if range.is_empty() {
        return Ok(());
    }
    tracing::warn!(
        partition = log.id().0,
        ?range,
        "the newest readable snapshot is older than the purge point; rebuilding it from the retained log"
    );
    derive_snapshot(log, snapshots, range.end - 1, rules.clone(), || true).await
}

/// Writes the snapshot of a past log `index`, by a replay from the snapshot before it. The replay
/// goes on only while the node `has_memory`.
pub(super) async fn derive_snapshot(
    log: PartitionLog,
    snapshots: SnapshotStore,
    index: u64,
    rules: MachineRules,
    has_memory: impl Fn() -> bool + Send + 'static,
) -> Result<(), RebuildRecordsError> {
    let write = move || write_snapshot(&log, &snapshots, index, &rules, &has_memory);
    huntlog_raft::blocking::spawn_blocking(write).await?
}

fn write_snapshot(
    log: &PartitionLog,
    snapshots: &SnapshotStore,
    index: u64,
    rules: &MachineRules,
    has_memory: &dyn Fn() -> bool,
) -> Result<(), RebuildRecordsError> {
    let (mut machine, mut description) = state_before(log, snapshots, index, rules)?;
    let next = machine.view().last_applied().map_or(0, |id| id.index + 1);
    replay(log, &mut machine, next..index + 1, |applied| {
        for (entry, _) in applied {
            description.advance(&entry)?;
        }
        has_memory()
            .then_some(())
            .ok_or(RebuildRecordsError::NoMemory)
    })?;
    let last = machine
        .view()
        .last_applied()
        .expect("at least one entry was replayed");
    let mut writer =
        snapshots.create(log.id(), last, description.encode(machine.view().level()))?;
    machine
        .view()
        .write_to(&mut writer)
        .map_err(RebuildRecordsError::Write)?;
    writer.finish()?;
    Ok(())
}

/// Returns the state of the last snapshot before `index`, or an empty one.
fn state_before(
    log: &PartitionLog,
    snapshots: &SnapshotStore,
    index: u64,
    rules: &MachineRules,
) -> Result<(Machine, SnapshotDescription), RebuildRecordsError> {
    let mut all = snapshots.list(log.id()).into_iter();
    let Some(info) = all.rfind(|info| info.log_id.index < index) else {
        return Ok((rules.empty(log.id()), SnapshotDescription::default()));
    };
    let mut reader = snapshots.open(&info)?;
    let description =
        SnapshotDescription::decode(reader.meta()).map_err(RebuildRecordsError::Meta)?;
    Ok((rules.restore(&mut reader)?, description))
}
