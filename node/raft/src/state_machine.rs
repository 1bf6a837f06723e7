//! openraft's state machine over `huntlog-machine`.
//!
//! The machine applies entries deterministically, without a clock. This adapter feeds it
//! the log in order, stores the derived records beside the log, and notifies an observer.
//! If an entry cannot be applied, the process ends, because a replica that cannot apply
//! committed entries must not serve. If a snapshot cannot be written, the process goes on.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use huntlog_ids::{NodeId, PartitionId};
use huntlog_machine::{Applied, ApplyError, EntryRef, LogId, Machine, View, release_of};
use huntlog_storage::{PartitionLog, SnapshotInfo, SnapshotStore, Storage};
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::loader::Loader;
use super::log_store::LogStore;
use super::machine_rules::MachineRules;
use super::snapshot::{Snapshot, SnapshotFile, SnapshotLevel, encode_meta};
use super::snapshot_source::{KeptSnapshot, SnapshotSource};
use super::types::{
    Entry, EntryData, LogId as RaftLogId, Payload, Response, SnapshotMeta, StoredMembership,
    TypeConfig, plain_log_id, raft_log_id,
};

/// openraft's handle of a running Raft group.
pub(super) type Raft = openraft::Raft<TypeConfig, StateMachine>;

#[derive(Debug)]
pub struct AppliedEntry {
    pub log_id: LogId,
    /// The entry in the machine's encoding; empty for Raft's own entries.
    pub data: Bytes,
    /// The record that the machine derived from the entry.
    pub record: Bytes,
    /// The offset of the entry's first accepted event, or of the next event if it has none.
    pub first_offset: u64,
    /// The number of events that the entry added.
    pub accepted: u64,
    /// The log's time, in milliseconds since 1970.
    pub time_ms: u64,
}

impl AppliedEntry {
    pub fn index(&self) -> u64 {
        self.log_id.index
    }

    /// Returns about how much memory the entry occupies.
    pub fn memory_bytes(&self) -> usize {
        self.data.len() + self.record.len() + size_of::<Self>()
    }
}

/// An observer of the state machine. Its methods run on the state machine's task, so they
/// must be quick and must not block.
pub trait ApplyObserver: Send + Sync + 'static {
    /// Called after an entry has been applied to `machine`.
    fn applied(&self, entry: AppliedEntry, machine: &Machine, took: std::time::Duration);
    /// Called when an entry could not be applied. The state machine then stops.
    fn failed(&self, error: &ApplyError);
    /// Called after a snapshot has replaced the state with `machine`.
    fn installed(&self, machine: &Machine);
    /// Called when a snapshot of the current state is begun.
    fn snapshot_begun(&self);
    /// Called after a snapshot of the state at `log_id` has been built.
    fn snapshot_built(&self, log_id: &LogId, size_bytes: u64, took: std::time::Duration);
    /// Called when a snapshot could not be written. The previous snapshot remains.
    fn snapshot_failed(&self, error: &io::Error);
    /// Estimates the memory of the state in one of this node's snapshots; 0 if that is unknown.
    fn memory_of_snapshot(&self, _size_bytes: u64) -> u64 {
        0
    }
    /// Returns whether a snapshot of this size can be loaded beside the present state.
    fn fits_beside(&self, _size_bytes: u64) -> bool {
        true
    }
    /// Called when the state was dropped to make room for a snapshot. The machine is locked meanwhile.
    fn state_dropped(&self) {}
}

/// One partition's replicated state.
pub(crate) struct StateMachine {
    machine: Arc<RwLock<Machine>>,
    membership: Arc<Mutex<StoredMembership>>,
    storage: Storage,
    log: PartitionLog,
    snapshots: SnapshotStore,
    observer: Arc<dyn ApplyObserver>,
    rules: MachineRules,
    loader: Arc<Loader>,
    source: Arc<SnapshotSource>,
    /// The snapshot that was last built or handed to openraft.
    last_known: Arc<Mutex<Option<KeptSnapshot>>>,
    /// The sender behind [`Self::watch`]. Dropping it tells the receivers that the state
    /// machine is gone.
    running: watch::Sender<()>,
    /// Entry bytes applied since this task last yielded.
    step_bytes: usize,
}

impl StateMachine {
    /// Creates a state machine that applies entries to `machine`, an empty one created with
    /// `rules`. The derived records are stored beside the log of `partition`.
    pub(crate) fn new(
        machine: Arc<RwLock<Machine>>,
        partition: PartitionId,
        storage: Storage,
        observer: Arc<dyn ApplyObserver>,
        rules: MachineRules,
        is_loaded: bool,
    ) -> Self {
        let loader = Loader::new(machine.clone(), storage.clone(), rules.clone(), is_loaded);
        Self {
            loader: Arc::new(loader),
            rules,
            machine,
            membership: Arc::default(),
            log: storage.partition(partition),
            snapshots: storage.snapshots(),
            source: Arc::new(SnapshotSource::new(
                storage.partition(partition),
                storage.snapshots(),
            )),
            storage,
            observer,
            last_known: Arc::default(),
            running: watch::Sender::default(),
            step_bytes: 0,
        }
    }

    /// Returns a receiver that is closed once openraft has dropped the state machine. Until
    /// then the state machine can still apply entries.
    pub(super) fn watch(&self) -> watch::Receiver<()> {
        self.running.subscribe()
    }

    pub(super) fn loader(&self) -> Arc<Loader> {
        self.loader.clone()
    }

    pub(super) fn snapshot_source(&self) -> Arc<SnapshotSource> {
        self.source.clone()
    }

    /// Applies an entry, and stores its decisions as the apply record. Raft's own entries return `None`.
    fn apply_entry(&self, entry: Entry) -> io::Result<Option<Applied>> {
        let started = Instant::now();
        let log_id = entry.log_id;
        let machine_id = plain_log_id(&log_id);
        let mut machine = self.machine.write();
        let level_before = machine.view().level();
        let (data, applied) = match entry.payload {
            Payload::Normal(EntryData(data)) => {
                let applied = machine.apply(machine_id, &data);
                (data, applied)
            }
            Payload::Blank => (Bytes::new(), machine.apply_blank(machine_id)),
            Payload::Membership(membership) => {
                *self.membership.lock() = StoredMembership::new(Some(log_id), membership);
                (Bytes::new(), machine.apply_blank(machine_id))
            }
        };
        let applied = applied.map_err(|error| {
            self.observer.failed(&error);
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("applying the log entry {log_id} failed: {error}"),
            )
        })?;
        let level = machine.view().level();
        // Release the lock so that readers can proceed: storing the record can block on the
        // storage's index.
        drop(machine);
        if level > level_before {
            tracing::info!(partition = self.log.id().0, %log_id, feature_level = level, "the feature level was raised");
            // The record stored below already uses the new level. Mark the data directory
            // first, so that releases without support for that level refuse to open it.
            let release = release_of(level).unwrap_or_default();
            crate::blocking::in_place(|| self.storage.raise_data_version(level, release))
                .map_err(io::Error::other)?;
        }
        if applied.record_is_cut {
            warn_of_cut_record(self.log.id(), log_id.index);
        }
        let keep = || {
            let record = applied.record.clone();
            self.log.put_records(vec![(log_id.index, record)])
        };
        // If the write has to wait for the disk, move this thread's other tasks away first.
        let kept = match self.log.records_wait() {
            true => crate::blocking::in_place(keep),
            false => keep(),
        };
        kept.map_err(io::Error::other)?;
        let normal = !data.is_empty();
        let derived = AppliedEntry {
            log_id: machine_id,
            data,
            record: applied.record.clone(),
            first_offset: applied.first_offset,
            accepted: applied.accepted,
            time_ms: applied.time_ms,
        };
        self.observer
            .applied(derived, &self.machine.read(), started.elapsed());
        Ok(normal.then_some(applied))
    }

    fn snapshot_meta(&self) -> SnapshotMeta {
        let last_log_id = self.machine.read().view().last_applied().map(raft_log_id);
        SnapshotMeta {
            last_log_id,
            last_membership: self.membership.lock().clone(),
        }
    }
}

/// Warns that an entry's record was truncated, so readers do not see all the clues that the
/// entry unlocked.
pub fn warn_of_cut_record(partition: PartitionId, log_index: u64) {
    tracing::warn!(
        partition = partition.0,
        log_index,
        "the entry unlocked more clues than its apply record can hold: its events are read without them, but players' open clues are not affected"
    );
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    /// Returns the last applied log id and membership. There are none at start, so openraft
    /// installs the newest snapshot.
    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, StoredMembership)> {
        let meta = self.snapshot_meta();
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let (log, loader) = (LogStore::new(self.log.clone()), self.loader());
        let _loaded = loader.load().await?;
        while let Some((entry, responder)) = entries.try_next().await? {
            let entry = log.with_data(entry).await?;
            let mut is_long = false;
            if let Payload::Normal(data) = &entry.payload {
                self.step_bytes += data.0.len();
                is_long = EntryRef::is_long_to_apply(&data.0);
            }
            let applied = match is_long {
                true => crate::blocking::long_write(|| self.apply_entry(entry))?,
                false => self.apply_entry(entry)?,
            };
            if let Some(responder) = responder {
                responder.send(Response(applied));
            }
            // Entries in memory are always ready, so without a yield a backlog would starve other
            // partitions on this thread.
            if self.step_bytes >= threshold!(APPLY_STEP_BYTES) {
                crossed!(APPLY_STEP_BYTES);
                self.step_bytes = 0;
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Returns no builder while nothing has been applied: building a snapshot would fail
    /// and stop the node. A forced call always gets a builder, because openraft panics
    /// without one.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        if !force && self.machine.read().view().last_applied().is_none() {
            return None;
        }
        let builder = self.get_snapshot_builder().await;
        Some(Builder {
            needed: force,
            ..builder
        })
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let loaded = self.loader.load().await;
        self.observer.snapshot_begun();
        Builder {
            meta: self.snapshot_meta(),
            view: Some(loaded.map(|_| self.machine.read().view().clone())),
            partition: self.log.id(),
            snapshots: self.snapshots.clone(),
            observer: self.observer.clone(),
            last_known: self.last_known.clone(),
            needed: true,
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        let rules = &self.rules;
        let SnapshotLevel { level, release } = snapshot.level()?;
        if let (false, Some(last)) = (rules.levels.contains(level), meta.last_log_id) {
            let error = ApplyError::LevelUnknown {
                log_id: plain_log_id(&last),
                level,
                release,
                supported: rules.levels,
            };
            self.observer.failed(&error);
            return Err(io::Error::new(io::ErrorKind::InvalidData, error));
        }
        let last = meta.last_log_id.as_ref().map(plain_log_id);
        self.loader.install(snapshot, last, &self.observer).await?;
        *self.membership.lock() = meta.last_membership.clone();
        self.observer.installed(&self.machine.read());
        Ok(())
    }

    /// Returns the snapshot that [`SnapshotSource`] chooses. If the look-up fails, returns the last
    /// known snapshot without checking its file, because an error would stop the node. An unreadable
    /// file only cuts the transfer to the follower short, and openraft retries the transfer.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let source = self.source.clone();
        let partition = self.log.id();
        let found = crate::blocking::spawn_blocking(move || source.current())
            .await
            .map_err(io::Error::other)?;
        let mut known = self.last_known.lock();
        match found {
            Ok(found) => *known = found,
            Err(error) if known.is_some() => {
                tracing::warn!(partition = partition.0, %error, "the snapshot for a follower cannot be read now");
            }
            Err(error) => return Err(error),
        }
        Ok(known.clone().map(|(meta, info)| Snapshot {
            meta,
            snapshot: SnapshotFile::from_store(self.snapshots.clone(), info),
        }))
    }
}

/// A builder that writes the state as it was when the builder was created. Meanwhile
/// entries are still applied.
pub(crate) struct Builder {
    meta: SnapshotMeta,
    view: Option<io::Result<View>>,
    partition: PartitionId,
    snapshots: SnapshotStore,
    observer: Arc<dyn ApplyObserver>,
    last_known: Arc<Mutex<Option<KeptSnapshot>>>,
    /// Whether Raft cannot start without the snapshot.
    needed: bool,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFile;

    /// Writes the snapshot. openraft stops on any error, so unless the snapshot is `needed`, a
    /// failure returns an empty placeholder. openraft ignores the placeholder and keeps its
    /// previous snapshot.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (meta, info) = match self.write().await {
            Err(error) if !self.needed => {
                self.observer.snapshot_failed(&error);
                let nothing = SnapshotInfo {
                    partition: self.partition,
                    log_id: LogId {
                        term: 0,
                        node_id: NodeId(0),
                        index: 0,
                    },
                    size_bytes: 0,
                    path: PathBuf::new(),
                };
                (SnapshotMeta::default(), nothing)
            }
            written => {
                let written = written?;
                *self.last_known.lock() = Some(written.clone());
                written
            }
        };
        Ok(Snapshot {
            meta,
            snapshot: SnapshotFile::from_store(self.snapshots.clone(), info),
        })
    }
}

impl Builder {
    async fn write(&mut self) -> io::Result<KeptSnapshot> {
        let started = Instant::now();
        let (Some(view), Some(log_id)) = (self.view.take(), self.meta.last_log_id) else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "cannot take a snapshot: nothing has been applied yet",
            ));
        };
        let (view, snapshots) = (view?, self.snapshots.clone());
        let meta = encode_meta(&self.meta, view.level());
        let partition = self.partition;
        let info = crate::blocking::in_background("snapshot", move || {
            let mut writer = snapshots
                .create(partition, plain_log_id(&log_id), meta)
                .map_err(io::Error::other)?;
            view.write_to(&mut writer)?;
            writer.finish().map_err(io::Error::other)
        })
        .await??;
        self.observer
            .snapshot_built(&plain_log_id(&log_id), info.size_bytes, started.elapsed());
        Ok((self.meta.clone(), info))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use huntlog_machine::{LevelRange, Limits};
    use huntlog_storage::{Options, Storage};

    use super::*;

    pub(crate) struct Nobody;

    impl ApplyObserver for Nobody {
        fn applied(&self, _: AppliedEntry, _: &Machine, _: Duration) {}
        fn failed(&self, _: &ApplyError) {}
        fn installed(&self, _: &Machine) {}
        fn snapshot_begun(&self) {}
        fn snapshot_built(&self, _: &LogId, _: u64, _: Duration) {}
        fn snapshot_failed(&self, _: &io::Error) {}
    }

    #[tokio::test]
    async fn an_empty_machine_builds_a_snapshot_only_when_forced() {
        let dir = tempfile::tempdir().expect("a directory");
        let (storage, _) =
            Storage::open(dir.path(), Options::default()).expect("a fresh directory");
        let rules = MachineRules {
            limits: Limits::default(),
            ignore_digests_through: 0,
            levels: LevelRange::SUPPORTED,
        };
        let mut state_machine = StateMachine::new(
            Arc::new(RwLock::new(rules.empty(PartitionId(0)))),
            PartitionId(0),
            storage.clone(),
            Arc::new(Nobody),
            rules,
            true,
        );
        let put_off = state_machine.try_create_snapshot_builder(false).await;
        assert!(put_off.is_none());
        let forced = state_machine.try_create_snapshot_builder(true).await;
        assert!(forced.is_some());
        drop((state_machine, forced));
        storage.close().expect("it has not failed");
    }
}
