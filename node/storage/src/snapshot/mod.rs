//! Snapshots of a partition's state: files beside the log, checksummed, visible only when
//! whole.
//!
//! A snapshot built on this node becomes visible once two things are durable: the local log
//! through the snapshot's last entry, and the index with the records derived so far. A
//! replay that starts at the snapshot can then rely on everything before it. A snapshot
//! received from a peer is verified from its first byte to its last before it becomes
//! visible.

mod catalogue;
mod format;
mod reach;
mod reader;
mod receiver;
mod store;
mod thinning;
mod verify;
mod writer;

pub use catalogue::SnapshotInfo;
pub(crate) use catalogue::{Catalogue, file_names, place_of_path};
pub(crate) use reach::{describe, lost_file, to_replay};
pub use reader::{RawSnapshot, SnapshotReader};
pub use receiver::{ReceivedSnapshot, SnapshotReceiver};
pub use store::SnapshotStore;
pub(crate) use verify::verify;
pub(crate) use writer::SnapshotWriter;

pub(crate) const DIR: &str = "snapshots";

/// Wraps the typed error in an error for the `io` traits.
fn into_io(error: crate::error::SnapshotError) -> std::io::Error {
    std::io::Error::other(error)
}
