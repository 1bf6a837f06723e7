//! Replacing a directory's log, snapshots and index with rewritten ones.
//!
//! The new storage is written to the subdirectory `compacting`. Renaming that to `compacted` commits
//! the replacement. Whoever opens the directory next deletes an uncommitted one, or moves the parts of
//! a committed one into place. Each move can be repeated, so a crash leaves either storage whole.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use bytes::{Buf as _, BufMut as _};
use huntlog_ids::{LogId, NodeId, PartitionId};

use crate::error::OpenError;
use crate::files::{Files, REMOVED_DIR, read_small, replace};
use crate::{Options, Storage, data_version, index, mark, segment, snapshot};

const UNCOMMITTED: &str = "compacting";
pub(crate) const COMMITTED: &str = "compacted";
const MARKERS: &str = "compaction";
const MARKER_BYTES: usize = 37;

const PARTS: [&str; 6] = [
    segment::DIR,
    snapshot::DIR,
    index::DIR,
    mark::NAME,
    MARKERS,
    data_version::NAME,
];

/// The result of the last compaction for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Compacted {
    /// The log index up to which every erasure is complete here.
    pub clean_through: u64,
    /// The last entry that the replica had when it was dropped, if it ever was.
    pub dropped: Option<LogId>,
}

pub(crate) type Markers = BTreeMap<PartitionId, Compacted>;

pub(crate) fn load_markers(files: &dyn Files) -> Result<Markers, OpenError> {
    let bytes = read_small(files, MARKERS, 1 << 20).map_err(files.failed("read", MARKERS))?;
    let Some(bytes) = bytes else {
        return Ok(Markers::new());
    };
    let checked = bytes.split_last_chunk();
    let checked = checked.filter(|(body, crc)| crc32c::crc32c(body).to_le_bytes() == **crc);
    let what = "the result of the last compaction does not match its checksum";
    let (body, _) = checked.ok_or_else(|| files.damaged(MARKERS, 0, what))?;
    let marker = |mut it: &[u8]| {
        let (partition, clean_through) = (PartitionId(it.get_u32_le()), it.get_u64_le());
        let dropped = (it.get_u8() != 0).then(|| LogId {
            term: it.get_u64_le(),
            node_id: NodeId(it.get_u64_le()),
            index: it.get_u64_le(),
        });
        (
            partition,
            Compacted {
                clean_through,
                dropped,
            },
        )
    };
    Ok(body.chunks_exact(MARKER_BYTES).map(marker).collect())
}

impl Storage {
    /// Saves the results of the compaction that has written this storage. They apply from its next
    /// opening on. Blocks.
    pub fn save_compacted(&self, markers: &BTreeMap<PartitionId, Compacted>) -> io::Result<()> {
        let mut out = Vec::new();
        for (partition, it) in markers {
            out.put_u32_le(partition.0);
            out.put_u64_le(it.clean_through);
            out.put_u8(it.dropped.is_some().into());
            let id = it.dropped.map(|id| [id.term, id.node_id.0, id.index]);
            (id.unwrap_or_default().iter()).for_each(|number| out.put_u64_le(*number));
        }
        out.put_u32_le(crc32c::crc32c(&out));
        replace(&*self.owner.pipeline.files, "", MARKERS, &out)
    }

    /// Has `write` fill an empty storage, which then replaces this one from the next opening on. It
    /// must call [`Self::save_compacted`]. Blocks.
    ///
    /// # Errors
    /// When any step fails. This storage then stays, unless only the last sync has failed.
    pub fn replace_with<E: From<io::Error>>(
        &self,
        options: Options,
        write: impl FnOnce(&Storage) -> Result<(), E>,
    ) -> Result<(), E> {
        let dir = self.owner.pipeline.files.path("");
        self.check_replaceable()?;
        let new = dir.join(UNCOMMITTED);
        let commit = || {
            let (storage, _) = Storage::open(&new, options).map_err(io::Error::other)?;
            write(&storage)?;
            storage.close().map_err(io::Error::other)?;
            sync_dir(&new)?;
            fs::rename(&new, dir.join(COMMITTED))?;
            Ok(sync_dir(&dir)?)
        };
        // The next opening tries again, but a full disk needs the space now.
        commit().inspect_err(|_| drop(remove(&new)))
    }

    /// Refuses parts that are elsewhere: a link's target would keep the old data.
    pub fn check_replaceable(&self) -> io::Result<()> {
        let dir = self.owner.pipeline.files.path("");
        let device = dir.metadata()?.dev();
        let is_elsewhere = |it: fs::Metadata| it.is_symlink() || it.is_dir() && it.dev() != device;
        let mut parts = PARTS.iter().map(|name| dir.join(name));
        match parts.find(|path| path.symlink_metadata().is_ok_and(is_elsewhere)) {
            None => Ok(()),
            Some(path) => Err(io::Error::other(format!(
                "{} is a symbolic link or a mount point; move its content into the data directory",
                path.display()
            ))),
        }
    }
}

/// Deletes an uncommitted replacement, or completes a committed one. The caller holds the lock.
pub(crate) fn settle(dir: &Path) -> io::Result<()> {
    remove(&dir.join(UNCOMMITTED))?;
    let new = dir.join(COMMITTED);
    if !new.try_exists()? {
        return Ok(());
    }
    // A commit that was not synced could be undone after old parts are gone.
    sync_dir(dir)?;
    for name in PARTS {
        let (from, to) = (new.join(name), dir.join(name));
        if from.try_exists()? {
            // A file is replaced in one step, so that other releases always find the data version.
            if from.is_dir() {
                remove(&to)?;
            }
            fs::rename(from, to)?;
        }
    }
    remove(&dir.join(REMOVED_DIR))?;
    sync_dir(&new).and(sync_dir(dir))?;
    remove(&new).and(sync_dir(dir))
}

fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    fs::File::open(dir)?.sync_all()
}
