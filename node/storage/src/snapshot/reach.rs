//! The check that a state can be rebuilt from the remaining snapshots and log.

use super::catalogue::place_of;
use super::{DIR, SnapshotStore};
use crate::error::OpenError;
use crate::files::Files;
use crate::partition::PartitionLog;
use crate::state::PartitionState;
use huntlog_ids::PartitionId;
use std::ops::Range;

/// Finds the purged entries that the newest readable snapshot does not contain; there are
/// usually none. At startup they are replayed on top of the snapshot, followed by the live log.
///
/// `newest` is the log index of that snapshot; `None` stands for an empty state. If some of the
/// entries are not kept, the error is the range from the snapshot to the last missing entry.
pub(crate) fn to_replay(
    state: &PartitionState,
    newest: Option<u64>,
) -> Result<Range<u64>, Range<u64>> {
    let from = newest.map_or(0, |index| index + 1);
    let purged_end = state.purged.map_or(0, |purged| purged.index + 1);
    if from >= purged_end {
        return Ok(purged_end..purged_end);
    }
    let kept_from = state.history_start();
    if kept_from <= from {
        Ok(from..purged_end)
    } else {
        Err(from..kept_from)
    }
}

pub(crate) fn describe(missing: &Range<u64>, partition: PartitionId) -> String {
    format!(
        "entries {} to {} of partition {partition} are missing: they were deleted from the log, and no readable snapshot covers them",
        missing.start,
        missing.end - 1
    )
}

/// Finds the file to blame for missing entries: the partition's newest snapshot that covers
/// entry `from`. That file must be damaged or set aside, or it would have been used. If there
/// is none, returns the snapshots' directory.
pub(crate) fn lost_file(names: &[String], partition: PartitionId, from: u64) -> String {
    let lost = names
        .iter()
        .filter(|name| place_of(name).is_some_and(|(of, id)| of == partition && id.index >= from));
    lost.max()
        .map_or_else(|| DIR.to_owned(), |name| format!("{DIR}/{name}"))
}

impl SnapshotStore {
    /// Finds the purged entries that the newest snapshot does not contain, or all purged
    /// entries if there is no snapshot. The range is empty unless a newer snapshot was lost.
    /// The caller replays these entries on top of the snapshot, followed by the live log.
    ///
    /// # Errors
    /// If some of the entries are not kept, so that this node cannot rebuild the state.
    pub fn to_replay(&self, log: &PartitionLog) -> Result<Range<u64>, OpenError> {
        let newest = self.newest(log.id()).map(|info| info.log_id.index);
        let missing = match log.with_state(|state| to_replay(state, newest)) {
            Ok(range) => return Ok(range),
            Err(missing) => missing,
        };
        let files: &dyn Files = &*self.catalogue.files;
        let names = files.list(DIR).map_err(files.failed("list", DIR))?;
        let lost = lost_file(&names, log.id(), missing.start);
        Err(files.damaged(&lost, 0, describe(&missing, log.id())))
    }
}

#[cfg(test)]
mod tests {
    use huntlog_ids::NodeId;

    use super::*;
    use crate::segment::FrameKind;
    use huntlog_ids::LogId;

    fn id(index: u64) -> LogId {
        LogId {
            term: 1,
            node_id: NodeId(1),
            index,
        }
    }

    #[test]
    fn to_replay_returns_the_retained_range_or_the_gap() {
        let mut state = PartitionState::default();
        for index in 0..100 {
            let payload = bytes::Bytes::new();
            state.apply(&FrameKind::Entry {
                id: id(index),
                payload,
            });
        }
        // Nothing is purged, so the live log has every entry to apply.
        assert_eq!(to_replay(&state, None), Ok(0..0));
        state.apply(&FrameKind::Purge {
            upto: id(59),
            committed_end: 100,
        });
        assert_eq!(to_replay(&state, None), Ok(0..60));
        assert_eq!(to_replay(&state, Some(39)), Ok(40..60));
        assert_eq!(to_replay(&state, Some(59)), Ok(60..60));
        assert_eq!(to_replay(&state, Some(80)), Ok(60..60));
        state.apply(&FrameKind::Release { first_kept: 40 });
        assert_eq!(to_replay(&state, Some(39)), Ok(40..60));
        assert_eq!(to_replay(&state, Some(38)), Err(39..40));
        assert_eq!(to_replay(&state, None), Err(0..40));
        // A peer's snapshot at index 200 replaces the log. The kept history ends before index
        // 100, which leaves a gap.
        state.apply(&FrameKind::Purge {
            upto: id(200),
            committed_end: 100,
        });
        assert_eq!(to_replay(&state, Some(80)), Err(81..201));
        assert_eq!(to_replay(&state, Some(200)), Ok(201..201));
    }

    #[test]
    fn lost_file_names_the_newest_snapshot_that_covered_the_gap() {
        let name = |index, ending| {
            let name = super::super::catalogue::file_name(PartitionId(0), id(index));
            format!("{}{ending}", name.strip_prefix("snapshots/").unwrap())
        };
        let names = [name(30, ""), name(60, ".damaged"), "notes".to_owned()];
        assert_eq!(lost_file(&names, PartitionId(0), 61), "snapshots");
        assert_eq!(
            lost_file(&names, PartitionId(0), 31),
            format!("snapshots/{}", name(60, ".damaged"))
        );
        assert_eq!(lost_file(&names, PartitionId(1), 31), "snapshots");
    }
}
