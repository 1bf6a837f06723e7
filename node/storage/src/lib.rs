//! The durable log of one node, for any number of partitions: segments as the source of
//! truth, an index over them, and snapshots beside them.
//!
//! The modules, bottom up: `files` wraps the file system; `segment` defines frames and
//! batches; `state` folds frames into the state of a log; `engine` writes batches to the
//! `open_segment`, one fdatasync each; `recovery` finds the log in a directory; `index` locates entries and
//! keeps derived records, and can be rebuilt; `live` is the log in memory; `writer` and
//! `indexer` each have a queue, and a step function that takes work from it; `pipeline`
//! runs these steps, on two threads or in a simulation, and reports a failure to every
//! waiter; `owner` closes the storage when the last handle is dropped; `partition`,
//! `snapshot`, `scrub` and `storage` are the handles.
//!
//! The *live log* is the part of a log that Raft has not purged. Purged entries stay
//! readable as *history* until they are *released*. A *derived record* is the result of
//! applying an entry.
//!
//! The files of a data directory ("refused" means that the node refuses to start):
//!
//! | name | contents | if it is lost |
//! |---|---|---|
//! | `segments/` | the log: entries, votes, truncations, purges | refused |
//! | `mark` | hint: end of the last synced batch | a damaged last batch looks torn |
//! | `data-version` | format version, salt of the checksums, whether in use | refused |
//! | `identity` | the node and its cluster | refused, once there is a vote or an entry |
//! | `snapshots/` | states of partitions | log replayed; refused if entries are missing |
//! | `index/` | sled: locations of entries, records, committed ids | rebuilt from the log |
//! | `index-copy/` | a smaller copy of the index, while it is being written | |
//! | `rebuild-index` | marker of a damaged index, which the next start rebuilds | |
//! | `reserve` | preallocated space, freed for a start on a full disk | allocated again |
//! | `removed/` | deleted segments and snapshots whose space is not freed yet | |
//! | `compaction` | the last compaction, and the replicas that were dropped | erasures count as pending; unsafe after a drop |
//! | `compacting/`, `compacted/` | the copy of an interrupted compaction | |
//! | `lock` | held by the process that has the directory open | |

// The hooks of the fault-injection harness.
#[macro_use(crossed, planted, threshold)]
extern crate huntlog_ids;

pub mod limits;

mod data_version;
mod engine;
mod entry;
mod error;
mod files;
#[cfg(feature = "bench")]
#[doc(hidden)]
pub mod frame_codec;
mod identity;
mod index;
mod indexer;
mod inspect;
mod live;
mod mark;
mod open;
mod open_segment;
mod options;
mod owner;
mod partition;
mod pipeline;
mod read_only;
mod recovery;
mod replacement;
mod reserve;
mod scrub;
mod segment;
mod segment_files;
mod snapshot;
mod state;
mod storage;
mod tail;
mod writer;

pub use data_version::FIRST_DATA_VERSION;
pub use engine::SegmentContents;
pub use entry::{LogEntry, Vote};
pub use error::{FatalError, IdentityError, OpenError, ReadError, SnapshotError, WriteError};
pub use files::DiskSpace;
#[cfg(feature = "simulation")]
pub use files::{Crash, SimFiles};
pub use huntlog_ids::{LogId, NodeId, PartitionId};
pub use identity::Identity;
#[cfg(feature = "simulation")]
pub use index::SimIndex;
pub use inspect::{
    Finding, FrameCounts, IndexInspection, InspectError, InspectOptions, Inspection,
    PartitionInspection, RecordsInspection, SegmentInspection, Severity, SnapshotInspection,
    inspect,
};
pub use options::{BatchStats, IndexReport, Metrics, OpenReport, OpenStep, Options};
pub use partition::{ClosedSegment, PartitionLog};
pub use read_only::{ReadOnlyError, ReadOnlyStorage};
pub use replacement::Compacted;
pub use snapshot::{
    RawSnapshot, ReceivedSnapshot, SnapshotInfo, SnapshotReader, SnapshotReceiver, SnapshotStore,
};
pub use storage::Storage;
pub use writer::Done;
