//! The report of an inspection.

use crate::entry::Vote;
use crate::segment::Position;
use huntlog_ids::{LogId, NodeId, PartitionId};
use serde::Serialize;
use std::ops::Range;
use std::path::PathBuf;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Inspection {
    pub dir: PathBuf,
    /// The directory's data version; `None` if it cannot be read.
    pub data_version: Option<u32>,
    /// Whether the directory ever had a log; `None` if that cannot be read.
    pub in_use: Option<bool>,
    /// The node and cluster that own the directory; `None` if no identity was saved yet, or
    /// if it cannot be read.
    pub identity: Option<IdentityInspection>,
    /// The high-water mark; `None` if its file is missing.
    pub mark: Option<MarkInspection>,
    /// The position up to which the log is known to be synced. Damage before it is a loss;
    /// damage after it is a torn tail.
    pub synced_to: Option<Position>,
    /// The segments, oldest first.
    pub segments: Vec<SegmentInspection>,
    pub partitions: Vec<PartitionInspection>,
    /// The snapshots, by partition and index.
    pub snapshots: Vec<SnapshotInspection>,
    pub index: IndexInspection,
    /// The findings, the worst first.
    pub findings: Vec<Finding>,
    /// Whether every checksum was verified, and the index compared with the segments.
    pub verified: bool,
}

impl Inspection {
    /// Whether every finding is only a note.
    pub fn is_sound(&self) -> bool {
        self.findings
            .iter()
            .all(|finding| finding.severity == Severity::Note)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, derive_more::Display)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// A state that a crash may leave; nothing is lost.
    #[display("note")]
    Note,
    /// Damage that a node repairs by itself, from undamaged data.
    #[display("repaired")]
    Repaired,
    /// Damage that keeps a node from starting, or makes reads of the affected data fail.
    #[display("refused")]
    Refused,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The consequence for a node.
    pub severity: Severity,
    pub file: String,
    /// The byte offset, if there is one.
    pub position: Option<u64>,
    pub what: String,
    pub what_to_do: String,
}

/// The node and cluster that own the directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct IdentityInspection {
    /// Id of the cluster; empty until it has been formed.
    pub cluster_id: String,
    pub cluster_name: String,
    pub node_id: NodeId,
    /// The uuid minted when the directory was first used.
    pub node_uuid: String,
    /// Size of the saved members in bytes; they are opaque to storage.
    pub members_bytes: usize,
}

/// The high-water mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct MarkInspection {
    /// The highest position in a valid slot. The file has two slots; `None` if neither is
    /// valid.
    pub synced_to: Option<Position>,
    /// Number of the batch that ends at `synced_to`.
    pub batch: Option<u64>,
    /// Number of valid slots, of two. One is enough. With none, the mark counts as missing.
    pub valid_slots: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SegmentInspection {
    pub number: u64,
    pub file: String,
    /// Size of the file, preallocated space included.
    pub size_bytes: u64,
    /// End of the last whole batch.
    pub used_bytes: u64,
    pub sealed: bool,
    /// Whether the segment is part of the log. If not, its first batch was never synced or its
    /// content was rewritten elsewhere, and the next start removes it.
    pub in_log: bool,
    pub entries: Vec<SegmentEntries>,
    /// The segment's frames, if all of it was read.
    pub frames: Option<FrameCounts>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct SegmentEntries {
    pub partition: PartitionId,
    /// Number of entries, truncated ones included.
    pub entries: u64,
    /// The lowest log index of these entries.
    pub first_index: u64,
    /// The highest log index of these entries.
    pub last_index: u64,
}

/// The number of undamaged frames of each kind, and of batches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct FrameCounts {
    /// Batches; the frames of a batch are written and synced together.
    pub batches: u64,
    pub entries: u64,
    pub votes: u64,
    pub truncations: u64,
    pub purges: u64,
    pub releases: u64,
    pub checkpoints: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PartitionInspection {
    pub partition: PartitionId,
    pub vote: Option<Vote>,
    /// The last entry that is purged from the live log.
    pub purged: Option<LogId>,
    /// The last entry, purged ones included.
    pub last: Option<LogId>,
    /// The live log's indexes.
    pub live: Range<u64>,
    /// Ranges of indexes that can be read; the last one ends with the live log.
    pub history: Vec<Range<u64>>,
    /// The terms and leaders of the entries, ascending, as far as they are known.
    pub terms: Vec<TermRun>,
}

/// Consecutive entries of one leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct TermRun {
    pub first_index: u64,
    pub term: u64,
    pub node_id: NodeId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SnapshotInspection {
    pub file: String,
    /// The partition; `None` if the header is damaged.
    pub partition: Option<PartitionId>,
    /// The last entry it contains; `None` if the header is damaged.
    pub last: Option<LogId>,
    pub size_bytes: u64,
    /// Whether its checksums match: all of them if everything was verified, otherwise only
    /// the header's. Also false if its content is found not to load.
    pub checksum_ok: bool,
}

/// The index, which can be rebuilt from the segments.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct IndexInspection {
    pub present: bool,
    pub size_bytes: u64,
    /// Whether the next start rebuilds the index, since a lookup found it damaged.
    pub rebuild_marked: bool,
    /// The position up to which the segments are indexed; known if the index was verified.
    pub cursor: Option<Position>,
    /// Number of log entries that were found through the index; known if the index was
    /// verified.
    pub entries: Option<u64>,
    /// Records and committed ids, by partition; known if the index was verified.
    pub records: Vec<RecordsInspection>,
}

/// The derived records and the committed id that the index has for one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RecordsInspection {
    pub partition: PartitionId,
    /// Ranges of log indexes for which derived records are kept.
    pub records: Vec<Range<u64>>,
    pub committed: Option<LogId>,
}
