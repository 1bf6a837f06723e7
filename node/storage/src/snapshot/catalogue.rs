//! The catalogue of snapshots. There is no separate list: every file with a final name
//! counts, since a file is synced before it gets that name.

use super::format::{Decoder, HEADER_BYTES, Part};
use super::{DIR, thinning};
use crate::error::{OpenError, SnapshotError};
use crate::files::{Files, read_up_to, with_descriptor};
use crate::limits::SNAPSHOT_META_BYTES_MAX;
use huntlog_ids::{LogId, NodeId, PartitionId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The end of the name of a snapshot's second file; see [`super::SnapshotStore::duplicate`].
const COPY_SUFFIX: &str = "-copy.snapshot";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The partition whose state it holds.
    pub partition: PartitionId,
    /// The last entry it contains.
    pub log_id: LogId,
    pub size_bytes: u64,
    pub path: PathBuf,
}

impl SnapshotInfo {
    pub(super) fn new(
        files: &dyn Files,
        partition: PartitionId,
        log_id: LogId,
        size_bytes: u64,
    ) -> Self {
        let path = files.path(&file_name(partition, log_id));
        Self {
            partition,
            log_id,
            size_bytes,
            path,
        }
    }

    pub(super) fn name(&self) -> String {
        match self.path.to_string_lossy().ends_with(COPY_SUFFIX) {
            true => copy_name(self.partition, self.log_id),
            false => file_name(self.partition, self.log_id),
        }
    }
}

fn copy_name(partition: PartitionId, id: LogId) -> String {
    file_name(partition, id).replace(".snapshot", COPY_SUFFIX)
}

/// The names of the two files that a snapshot can have.
pub(crate) fn file_names(partition: PartitionId, id: LogId) -> [String; 2] {
    [file_name(partition, id), copy_name(partition, id)]
}

pub(crate) fn file_name(partition: PartitionId, id: LogId) -> String {
    format!(
        "{DIR}/p{partition:010}-i{:020}-t{}-n{}.snapshot",
        id.index, id.term, id.node_id
    )
}

/// Parses the partition and the last entry from a snapshot's file name. Also accepts the
/// name of a file that was set aside as damaged.
pub(crate) fn place_of(name: &str) -> Option<(PartitionId, LogId)> {
    let name = name.strip_suffix(".damaged").unwrap_or(name);
    let mut parts = name.strip_suffix(".snapshot")?.split('-');
    let mut part = |letter| parts.next()?.strip_prefix(letter);
    let partition = PartitionId(part('p')?.parse().ok()?);
    let index = part('i')?.parse().ok()?;
    let term = part('t')?.parse().ok()?;
    let node_id = NodeId(part('n')?.parse().ok()?);
    let id = LogId {
        term,
        node_id,
        index,
    };
    Some((partition, id))
}

/// Does the same as [`place_of`] for a path.
pub(crate) fn place_of_path(path: &str) -> Option<(PartitionId, LogId)> {
    place_of(path.rsplit('/').next()?)
}

/// The snapshots by partition and log id.
pub(crate) struct Catalogue {
    pub(super) files: Arc<dyn Files>,
    snapshots: Mutex<BTreeMap<SortKey, SnapshotInfo>>,
    temporary_files: AtomicU64,
    /// The log index of the snapshot up to which each partition is about to delete its history.
    pub(super) next_bases: Mutex<BTreeMap<PartitionId, u64>>,
}

/// The partition, log index, term, leader and file name of a snapshot.
type SortKey = (PartitionId, u64, u64, u64, String);

fn sort_key(info: &SnapshotInfo) -> SortKey {
    (
        info.partition,
        info.log_id.index,
        info.log_id.term,
        info.log_id.node_id.0,
        info.name(),
    )
}

impl Catalogue {
    /// Reads the directory; removes files that never got their final name, and sets aside
    /// files without a valid header.
    pub(crate) fn open(files: Arc<dyn Files>) -> Result<Self, OpenError> {
        let mut snapshots = BTreeMap::new();
        for listed in files.list(DIR).map_err(files.failed("list", DIR))? {
            let name = format!("{DIR}/{listed}");
            if listed.ends_with(".tmp") {
                files.remove(&name).map_err(files.failed("remove", &name))?;
                continue;
            }
            if !listed.ends_with(".snapshot") {
                continue;
            }
            match read_header(&*files, &name).map_err(files.failed("read", &name))? {
                Some(mut info) if file_names(info.partition, info.log_id).contains(&name) => {
                    info.path = files.path(&name);
                    snapshots.insert(sort_key(&info), info);
                }
                _ => {
                    tracing::error!(file = %files.path(&name).display(), "the snapshot's header is damaged; set aside");
                    files
                        .rename(&name, &format!("{name}.damaged"))
                        .map_err(files.failed("rename", &name))?;
                }
            }
        }
        Ok(Self {
            files: files.clone(),
            snapshots: Mutex::new(snapshots),
            temporary_files: AtomicU64::new(0),
            next_bases: Mutex::default(),
        })
    }

    pub(super) fn temporary_name(&self) -> String {
        format!(
            "{DIR}/{}.tmp",
            self.temporary_files.fetch_add(1, Ordering::Relaxed)
        )
    }

    pub(super) fn list(&self, partition: PartitionId) -> Vec<SnapshotInfo> {
        let snapshots = self.snapshots.lock();
        snapshots
            .values()
            .filter(|info| info.partition == partition)
            .cloned()
            .collect()
    }

    pub(super) fn newest_bytes(&self) -> u64 {
        let snapshots = self.snapshots.lock();
        let mut later = None;
        let newest_first = snapshots.values().rev();
        let newest =
            newest_first.filter(|info| later.replace(info.partition) != Some(info.partition));
        newest.map(|info| info.size_bytes).sum()
    }

    /// Gives a synced file its final name, makes that durable, and removes snapshots that
    /// are now surplus.
    pub(super) fn publish(
        &self,
        temporary: &str,
        info: &SnapshotInfo,
        history: &[Range<u64>],
    ) -> Result<(), SnapshotError> {
        let files = &*self.files;
        let io = |operation, name: &str| {
            let file = files.path(name).display().to_string();
            move |error| SnapshotError::io(operation, file, error)
        };
        let name = info.name();
        files
            .rename(temporary, &name)
            .map_err(io("rename", temporary))?;
        if let Err(error) = with_descriptor(|| files.sync_dir(DIR)) {
            // Undo the publication by removing the file. But keep the file if the catalogue
            // already lists its name: the file has then replaced a snapshot of the same state,
            // which may be in use.
            if !self.contains(info) {
                files.remove(&name).ok();
            }
            return Err(io("sync", DIR)(error));
        }
        self.snapshots.lock().insert(sort_key(info), info.clone());

        let mut indexes: Vec<u64> = self
            .list(info.partition)
            .iter()
            .map(|info| info.log_id.index)
            .collect();
        indexes.dedup();
        let next_base = self.next_bases.lock().get(&info.partition).copied();
        let surplus = thinning::surplus(&indexes, history, next_base);
        self.remove_where(info.partition, |index| surplus.contains(&index));
        Ok(())
    }

    /// Removes the partition's snapshots whose log indexes are obsolete.
    pub(super) fn remove_where(&self, partition: PartitionId, is_obsolete: impl Fn(u64) -> bool) {
        let snapshots = self.list(partition).into_iter();
        for old in snapshots.filter(|old| is_obsolete(old.log_id.index)) {
            self.snapshots.lock().remove(&sort_key(&old));
            if let Err(error) = self.files.remove_gradually(&old.name()) {
                tracing::warn!(file = %old.path.display(), %error, "an obsolete snapshot could not be removed, and stays until the next start");
            }
        }
    }

    pub(super) fn contains(&self, info: &SnapshotInfo) -> bool {
        self.snapshots.lock().contains_key(&sort_key(info))
    }

    pub(super) fn take_out(&self, info: &SnapshotInfo) {
        self.snapshots.lock().remove(&sort_key(info));
    }
}

/// Reads the header of a snapshot file; `None` if it is damaged.
fn read_header(files: &dyn Files, name: &str) -> std::io::Result<Option<SnapshotInfo>> {
    let file = files.open(name)?;
    let size_bytes = file.size()?;
    let mut decoder = Decoder::default();
    let mut position = 0;
    while position < (HEADER_BYTES + SNAPSHOT_META_BYTES_MAX) as u64 {
        let bytes = read_up_to(&*file, position, 64 << 10)?;
        position += bytes.len() as u64;
        decoder.push(&bytes);
        match decoder.next_part() {
            Ok(Some(Part::Header(header))) => {
                return Ok(Some(SnapshotInfo::new(
                    files,
                    header.partition,
                    header.log_id,
                    size_bytes,
                )));
            }
            Ok(None) if !bytes.is_empty() => {}
            _ => break,
        }
    }
    Ok(None)
}
