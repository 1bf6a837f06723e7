//! Upkeep of the data on disk: takes snapshots, deletes the history that they cover, and
//! rebuilds missing records from the log at a start.

mod deletion;
mod dormant_tail;
mod policy;
mod rebuild_records;
mod rebuild_snapshot;
mod snapshots;
mod stamps;
mod steady_time;
mod unloadable_snapshots;
mod watermark;
#[cfg(test)]
mod watermark_tests;

pub(super) use deletion::RetentionTask;
pub(crate) use policy::Retention;
pub(crate) use rebuild_records::RebuildRecordsError;
pub(crate) use rebuild_records::{
    apply as apply_stored, fill_gap as fill_records, replay as replay_stored,
    verify as verify_snapshot,
};
pub(super) use rebuild_records::{fill_missing_records, set_damaged_snapshots_aside};
pub(super) use rebuild_snapshot::rebuild_snapshot;
#[cfg(test)]
pub(crate) use snapshots::purge_through;
pub(crate) use snapshots::{SnapshotEvery, SnapshotTaken};
pub(super) use snapshots::{take_snapshot, take_snapshots};
pub(super) use unloadable_snapshots::set_unloadable_snapshots_aside;
pub(crate) use unloadable_snapshots::snapshot_fault;
pub(super) use watermark::ExpiredEntries;
pub(crate) use watermark::advance_watermark;
