//! Recovery from an older snapshot, after the newest was lost.
//!
//! When openraft starts, it applies the entries after the newest snapshot. Its log may be
//! purged up to that snapshot, so losing the snapshot can leave a gap between the previous
//! snapshot and the log. This node may still have the purged entries as history. It applies
//! them to the older state, and writes the result as a new snapshot that ends where openraft's
//! log begins. If the history does not reach back far enough, the partition does not start.

use std::ops::Range;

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
    let rules = rules.clone();
    huntlog_raft::blocking::spawn_blocking(move || write_snapshot(&log, &snapshots, range, &rules))
        .await?
}

fn write_snapshot(
    log: &PartitionLog,
    snapshots: &SnapshotStore,
    range: Range<u64>,
    rules: &MachineRules,
) -> Result<(), RebuildRecordsError> {
    tracing::warn!(
        partition = log.id().0,
        ?range,
        "the newest readable snapshot is older than the purge point; rebuilding it from the retained log"
    );
    let (mut machine, mut description) = newest_state(log, snapshots, rules)?;
    replay(log, &mut machine, range, |applied| {
        for (entry, _) in applied {
            description.advance(&entry)?;
        }
        Ok(())
    })?;
    let last = log
        .last_purged()
        .expect("only what was purged is brought forward");
    let mut writer =
        snapshots.create(log.id(), last, description.encode(machine.view().level()))?;
    machine
        .view()
        .write_to(&mut writer)
        .map_err(RebuildRecordsError::Write)?;
    writer.finish()?;
    Ok(())
}

/// Returns the state of the newest snapshot, or an empty one.
fn newest_state(
    log: &PartitionLog,
    snapshots: &SnapshotStore,
    rules: &MachineRules,
) -> Result<(Machine, SnapshotDescription), RebuildRecordsError> {
    let Some(info) = snapshots.newest(log.id()) else {
        return Ok((rules.empty(log.id()), SnapshotDescription::default()));
    };
    let mut reader = snapshots.open(&info)?;
    let description =
        SnapshotDescription::decode(reader.meta()).map_err(RebuildRecordsError::Meta)?;
    Ok((rules.restore(&mut reader)?, description))
}
