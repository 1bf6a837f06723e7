//! The choice of the snapshot that a follower is sent, and the transfers in flight.
//!
//! A follower that needs purged entries gets the oldest snapshot that covers them, and then the
//! log after it. With the newest snapshot it would lack the retained history before that one, and
//! replacing every node in turn would shorten the cluster's history.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use huntlog_storage::{PartitionLog, SnapshotError, SnapshotInfo, SnapshotStore};
use parking_lot::Mutex;

use super::snapshot::{Snapshot, SnapshotFile, decode_meta};
use super::types::SnapshotMeta;

/// A snapshot in the catalogue, with openraft's metadata.
pub(super) type KeptSnapshot = (SnapshotMeta, SnapshotInfo);

/// The snapshots of one partition, as openraft asks for them.
pub(crate) struct SnapshotSource {
    log: PartitionLog,
    store: SnapshotStore,
    /// The log index through which a purge was requested. openraft can postpone a purge, and
    /// meanwhile already sends no entry up to that index.
    purge_requested: Mutex<Option<u64>>,
    /// Cloned for each transfer in flight.
    transfers: Arc<()>,
    /// Whether to choose the newest snapshot. Raft needs that one while it starts. So does a
    /// follower whose transfer a purge has overtaken, since the same could happen to the next base.
    prefers_newest: AtomicBool,
}

impl SnapshotSource {
    pub(crate) fn new(log: PartitionLog, store: SnapshotStore) -> Self {
        Self {
            log,
            store,
            purge_requested: Mutex::default(),
            transfers: Arc::default(),
            prefers_newest: AtomicBool::new(true),
        }
    }

    /// Notes that Raft has started, so that it now asks for snapshots only to send them.
    pub(super) fn note_started(&self) {
        self.prefers_newest.store(false, Ordering::Relaxed);
    }

    pub(super) fn note_purge(&self, index: u64) {
        let mut requested = self.purge_requested.lock();
        *requested = Some(index).max(*requested);
        if self.has_transfers() {
            tracing::warn!(
                partition = self.log.id().0,
                "retention cannot wait any longer for a snapshot's transfer; the follower will get the newest snapshot, without the history before it"
            );
            self.prefers_newest.store(true, Ordering::Relaxed);
        }
    }

    /// Notes that a follower has installed the snapshot at log index `index`.
    pub(super) fn note_installed(&self, index: u64) {
        if self.is_continued(index) {
            self.prefers_newest.store(false, Ordering::Relaxed);
        }
    }

    /// Whether a follower can be sent the entries after a snapshot at `index`.
    fn is_continued(&self, index: u64) -> bool {
        let purged = self.log.last_purged().map(|id| id.index);
        Some(index) >= purged.max(*self.purge_requested.lock())
    }

    /// Counts a transfer as in flight until the returned value is dropped.
    pub(super) fn begin_transfer(&self) -> Arc<()> {
        self.transfers.clone()
    }

    pub(super) fn has_transfers(&self) -> bool {
        Arc::strong_count(&self.transfers) > 1
    }

    /// Returns the snapshot to restore or to send. Those with a damaged header are logged and set
    /// aside. Blocks.
    pub(super) fn current(&self) -> io::Result<Option<KeptSnapshot>> {
        while let Some(info) = self.choose() {
            match self.store.open(&info) {
                Ok(reader) => return Ok(Some((decode_meta(reader.meta())?, info))),
                Err(error @ SnapshotError::Damaged { .. }) => self.set_aside(&info, &error),
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        Ok(None)
    }

    /// Returns the newest snapshot, if its description can be read. Blocks.
    pub(super) fn newest(&self) -> Option<Snapshot> {
        let info = self.store.newest(self.log.id())?;
        let reader = self.store.open(&info).ok()?;
        Some(Snapshot {
            meta: decode_meta(reader.meta()).ok()?,
            snapshot: SnapshotFile::from_store(self.store.clone(), info),
        })
    }

    fn choose(&self) -> Option<SnapshotInfo> {
        let snapshots = self.store.list(self.log.id());
        let sends_base = !self.prefers_newest.load(Ordering::Relaxed);
        let is_base = |info: &&SnapshotInfo| sends_base && self.is_continued(info.log_id.index);
        let base = snapshots.iter().find(is_base);
        base.or(snapshots.last()).cloned()
    }

    /// Reads a snapshot that a follower has refused, and sets it aside if that fails, so that the
    /// next attempt sends a newer one. The newest stays, because openraft stops without one. Blocks.
    pub(super) fn check_refused(&self, info: &SnapshotInfo) {
        if self.store.newest(info.partition).as_ref() == Some(info) {
            return;
        }
        if let Ok(mut reader) = self.store.open(info)
            && let Err(error) = io::copy(&mut reader, &mut io::sink())
        {
            self.set_aside(info, &error);
        }
    }

    fn set_aside(&self, info: &SnapshotInfo, error: &dyn std::error::Error) {
        tracing::error!(%error, "a snapshot is damaged and set aside; another one is used");
        if let Err(error) = self.store.set_aside(info) {
            tracing::warn!(%error, "the damaged snapshot could not be renamed, and keeps its name until the next start");
        }
    }
}

#[cfg(test)]
mod tests {
    use huntlog_ids::{LogId, NodeId, PartitionId};
    use huntlog_storage::{Options, Storage};

    use super::*;

    #[test]
    fn the_base_is_chosen_unless_raft_starts_or_a_purge_has_overtaken_a_transfer() {
        let dir = tempfile::tempdir().expect("a directory");
        let (storage, _) = Storage::open(dir.path(), Options::default()).expect("opened");
        let source = SnapshotSource::new(storage.partition(PartitionId(0)), storage.snapshots());
        for index in [10, 20, 30, 40] {
            let id = LogId {
                term: 1,
                node_id: NodeId(1),
                index,
            };
            let writer = source.store.create(PartitionId(0), id, Default::default());
            writer.expect("created").finish().expect("written");
        }
        let chosen = || source.choose().map(|info| info.log_id.index);
        assert_eq!(chosen(), Some(40));
        source.note_started();
        source.note_purge(20);
        assert_eq!(chosen(), Some(20));

        let transfer = source.begin_transfer();
        source.note_purge(30);
        drop(transfer);
        source.note_installed(20);
        assert_eq!(chosen(), Some(40));
        source.note_installed(40);
        assert_eq!(chosen(), Some(30));
    }
}
