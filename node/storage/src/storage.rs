//! The storage of one node, and the handles it gives out.

use crate::data_version::{DataVersion, NAME};
use crate::engine::SegmentContents;
use crate::error::{FatalError, IdentityError};
use crate::files::{DiskSpace, with_descriptor};
use crate::identity::Identity;
use crate::owner::Owner;
use crate::partition::PartitionLog;
use crate::replacement::{Compacted, Markers};
use crate::snapshot::SnapshotStore;
use huntlog_ids::PartitionId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A node's storage; cheap to clone. Closed by [`Storage::close`], or when the last handle
/// of any kind is dropped.
#[derive(Clone)]
pub struct Storage {
    pub(crate) owner: Arc<Owner>,
    snapshots: SnapshotStore,
    identity: Arc<Mutex<Option<Identity>>>,
    version: Arc<Mutex<DataVersion>>,
    markers: Arc<Markers>,
}

impl std::fmt::Debug for Storage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Storage").finish_non_exhaustive()
    }
}

impl Storage {
    pub(crate) fn new(
        owner: Arc<Owner>,
        snapshots: SnapshotStore,
        identity: Option<Identity>,
        version: DataVersion,
        markers: Markers,
    ) -> Self {
        Self {
            owner,
            snapshots,
            identity: Arc::new(Mutex::new(identity)),
            version: Arc::new(Mutex::new(version)),
            markers: Arc::new(markers),
        }
    }

    /// The node and the cluster that the directory belongs to; `None` before the first
    /// [`Self::save_identity`].
    pub fn identity(&self) -> Option<Identity> {
        self.identity.lock().clone()
    }

    /// Replaces the identity, durably. The node's id and uuid never change, nor does the
    /// cluster's id once it is set. A failed save can be retried, since each save writes a
    /// new file. Blocks.
    pub fn save_identity(&self, identity: &Identity) -> Result<(), IdentityError> {
        let pipeline = &self.owner.pipeline;
        if let Some(error) = pipeline.fatal() {
            return Err(error.clone().into());
        }
        let mut saved = self.identity.lock();
        identity.save(&*pipeline.files, saved.as_ref())?;
        *saved = Some(identity.clone());
        Ok(())
    }

    pub fn data_version(&self) -> u32 {
        self.version.lock().version
    }

    /// Raises the data version to `version`, durably, unless it is that high already.
    /// `release` is the first release that reads `version`. From then on the directory may
    /// hold data that older releases cannot read. Blocks.
    pub fn raise_data_version(&self, version: u32, release: &str) -> Result<(), FatalError> {
        let pipeline = &self.owner.pipeline;
        let mut current = self.version.lock();
        if current.version >= version {
            return Ok(());
        }
        if let Some(error) = pipeline.fatal() {
            return Err(error.clone());
        }
        let raised = DataVersion {
            version,
            release: release.to_owned(),
            ..current.clone()
        };
        match with_descriptor(|| raised.save(&*pipeline.files)) {
            Ok(()) => {
                *current = raised;
                pipeline.indexer.set_data_version(version);
                pipeline.wake();
                Ok(())
            }
            Err(error) => {
                let file = pipeline.files.path(NAME).display().to_string();
                Err(pipeline.fail(FatalError::io("write", file, error)))
            }
        }
    }

    /// The partition's log, which is empty before the first write.
    pub fn partition(&self, id: PartitionId) -> PartitionLog {
        PartitionLog::new(self.owner.clone(), id)
    }

    /// Ids of the partitions with a vote or an entry.
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.owner.pipeline.partitions.used()
    }

    /// All segments, beginning with the open one. A log index that was truncated and rewritten counts
    /// only in the later segment. Each step blocks until any write in progress is done.
    pub fn segments_newest_first(&self) -> impl Iterator<Item = SegmentContents> {
        let (mut end, mut later_starts) = (u64::MAX, BTreeMap::new());
        std::iter::from_fn(move || {
            let mut segment = self
                .owner
                .pipeline
                .writer
                .engine
                .lock()
                .contents_before(end)?;
            end = segment.number;
            segment.entries.retain(|id, range| {
                let later_start = later_starts.entry(*id).or_insert(u64::MAX);
                range.end = range.end.min(*later_start);
                *later_start = range.start.min(*later_start);
                range.start < range.end
            });
            Some(segment)
        })
    }

    pub fn compacted(&self, id: PartitionId) -> Compacted {
        self.markers.get(&id).copied().unwrap_or_default()
    }

    pub fn snapshots(&self) -> SnapshotStore {
        self.snapshots.clone()
    }

    /// The first fatal error, after which every operation fails.
    pub fn fatal(&self) -> Option<FatalError> {
        self.owner.pipeline.fatal().cloned()
    }

    /// Operations queued and not yet taken by the writer.
    pub fn queued(&self) -> usize {
        self.owner.pipeline.writer.queue.queued()
    }

    /// Time that the disk has spent on the write in progress, or that the next one has waited.
    pub fn write_age(&self) -> Duration {
        self.owner.pipeline.writer.queue.write_age()
    }

    /// Disk space of the file system that holds the directory. Callers should warn long
    /// before it runs out.
    pub fn disk_space(&self) -> std::io::Result<DiskSpace> {
        self.owner.pipeline.files.space()
    }

    /// Disk space that the files of the data directory take, in bytes. Blocks.
    pub fn directory_bytes(&self) -> u64 {
        self.owner.pipeline.files.used_bytes()
    }

    /// Memory that the tails of all partitions take, in bytes.
    pub fn tail_bytes(&self) -> usize {
        self.owner.pipeline.partitions.tail.lock().bytes()
    }

    /// Writes everything queued, makes the index durable, joins the threads and releases
    /// the lock. Operations on remaining handles then fail. Blocks.
    pub fn close(self) -> Result<(), FatalError> {
        self.owner.close()
    }

    /// Does one step of the writer and one of the indexer on this thread; `false` if there
    /// was nothing to do.
    ///
    /// Only for storages without threads; otherwise it does nothing.
    pub fn step(&self) -> bool {
        self.owner.pipeline.step()
    }
}
