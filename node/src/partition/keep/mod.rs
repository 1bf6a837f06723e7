//! Upkeep of the data on disk: takes snapshots, deletes the history that they cover, and
//! rebuilds missing records from the log at a start.

mod bring_forward;
mod rederive;
mod retention;
mod snapshots;

pub(super) use bring_forward::bring_snapshot_to_log;
pub(crate) use rederive::RederiveError;
pub(super) use rederive::{fill_missing_records, set_damaged_snapshots_aside};
pub(super) use retention::Keeper;
pub(crate) use retention::Retention;
pub(crate) use snapshots::{SnapshotEvery, SnapshotTaken};
pub(super) use snapshots::{SnapshotTurns, take_snapshot, take_snapshots};
