//! The search for snapshots that pass their checksums, but do not load.
//!
//! It costs a whole load, so it runs only after a partition has failed to start.

use std::io::ErrorKind;

use huntlog_machine::RestoreError;
use huntlog_raft::{MachineRules, SnapshotDescription};
use huntlog_storage::{OpenError, PartitionLog, SnapshotReader, SnapshotStore};

use super::RebuildRecordsError;

/// Sets the newest snapshots aside until one loads, and returns whether there were any. Blocks.
///
/// # Errors
/// When the log cannot replace them. The files then stay, since another release may load them.
pub(in crate::partition) fn set_unloadable_snapshots_aside(
    log: &PartitionLog,
    snapshots: &SnapshotStore,
    rules: &MachineRules,
) -> Result<bool, RebuildRecordsError> {
    let all = snapshots.list(log.id());
    let with_fault = |info| Some((info, snapshot_fault(snapshots.open(info).ok()?, rules)?));
    let unloadable = Vec::from_iter(all.iter().rev().map_while(with_fault));
    let Some((newest, fault)) = unloadable.first() else {
        return Ok(false);
    };
    let base = all.iter().nth_back(unloadable.len());
    if base.map_or(0, |base| base.log_id.index + 1) < log.history_start() {
        return Err(RebuildRecordsError::OutOfReach(OpenError::Damaged {
            file: newest.path.display().to_string(),
            position: 0,
            what: format!("it cannot be loaded ({fault}), and the log is too short to rebuild it"),
        }));
    }
    for (info, fault) in unloadable {
        tracing::error!(fault, file = %info.path.display(), "a snapshot cannot be loaded and is set aside; the one before it, or the log, is used");
        snapshots.set_aside(info)?;
    }
    Ok(true)
}

/// Returns the fault in a snapshot's content. A failing disk is none, nor is another release's format.
pub(crate) fn snapshot_fault(mut reader: SnapshotReader, rules: &MachineRules) -> Option<String> {
    let error = match rules.restore(&mut reader) {
        Ok(machine) if machine.view().last_applied() == Some(reader.info().log_id) => {
            SnapshotDescription::decode(reader.meta()).err()?.into()
        }
        Ok(_) => return Some("it has the state of another log entry".to_owned()),
        Err(error) => error,
    };
    let is_of_content = match &error {
        RestoreError::Io(error) => matches!(
            error.kind(),
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof
        ),
        RestoreError::NotASnapshot
        | RestoreError::Decode(_)
        | RestoreError::HashMismatch { .. } => true,
        _ => false,
    };
    is_of_content.then(|| error.to_string())
}
