//! Opening a stopped node's directory without changing it.
//!
//! The log is recovered as at a start, but every write goes to a temporary directory. The index is
//! rebuilt there, which verifies every segment.

use crate::error::OpenError;
use crate::files::{Files, OverlayFiles};
use crate::index::{self, Index, IndexError, KeyValue, SledStore};
use crate::inspect::{InspectError, copy_index, lock_for_reading};
use crate::open::open_with;
use crate::options::Options;
use crate::storage::Storage;
use crate::{mark, segment};
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};
use tempfile::TempDir;

/// The storage of a directory that is not changed. No node can start on it meanwhile.
#[derive(Debug)]
pub struct ReadOnlyStorage {
    /// The storage. It has no apply records.
    pub storage: Storage,
    /// The reason why the saved commit indexes are missing, if they are.
    pub index_fault: Option<String>,
    /// The damage before which the log ends, if it was salvaged.
    pub damage: Option<String>,
    _lock: Option<fs::File>,
    _scratch: TempDir,
}

/// The reason why a directory cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadOnlyError {
    /// It is no data directory, or a node uses it.
    #[error(transparent)]
    Unusable(#[from] InspectError),
    /// Its data is damaged, or a disk has failed.
    #[error(transparent)]
    Open(#[from] OpenError),
}

impl ReadOnlyStorage {
    /// Opens the data directory `dir`. Blocks.
    ///
    /// # Errors
    /// As [`Storage::open`], and when there is no such data directory.
    pub fn open(dir: &Path, data_version_max: u32) -> Result<Self, ReadOnlyError> {
        Self::open_until(dir, data_version_max, None)
    }

    /// Like [`Self::open`], but a log with a damaged segment ends before the damage.
    ///
    /// # Errors
    /// As [`Self::open`], if nothing before the damage can be used.
    pub fn salvage(dir: &Path, data_version_max: u32) -> Result<Self, ReadOnlyError> {
        let (mut end, mut damage) = (None, None);
        loop {
            let opened = Self::open_until(dir, data_version_max, end);
            let Err(ReadOnlyError::Open(OpenError::Damaged {
                file,
                position,
                what,
            })) = &opened
            else {
                return opened.map(|it| Self { damage, ..it });
            };
            let number = file.rsplit('/').next().and_then(segment::number_of);
            let found = number.map(|number| (number, *position));
            // The first fault that recovery meets need not be the first in the log.
            if found.is_none_or(|found| end.is_some_and(|end| found >= end)) {
                return opened;
            }
            (end, damage) = (
                found,
                Some(format!("{file} is damaged at byte {position}: {what}")),
            );
        }
    }

    /// Opens the directory as if its log stopped at `end`, a segment and a position in it.
    fn open_until(
        dir: &Path,
        data_version_max: u32,
        end: Option<(u64, u64)>,
    ) -> Result<Self, ReadOnlyError> {
        let lock = lock_for_reading(dir)?;
        let scratch = TempDir::with_prefix("huntlog-restore-");
        let scratch = scratch
            .map_err(|error| OpenError::io("create", std::env::temp_dir().display(), error))?;
        let options = Options {
            data_version_max,
            reserve_bytes: 0,
            ..Options::default()
        };
        let cache_bytes = options.index_cache_bytes;
        let open_index = |name: &str| -> Result<Arc<dyn KeyValue>, IndexError> {
            let store = SledStore::open(&scratch.path().join(name), cache_bytes)?;
            Ok(Arc::new(store))
        };
        let files = Arc::new(OverlayFiles::new(dir, scratch.path()));
        let cut = end.map_or(Ok(()), |end| cut_log(&*files, end));
        cut.map_err(|error| OpenError::io("salvage", dir.display(), error))?;
        let rebuilt = |anew| open_index(if anew { "rebuilt-again" } else { "rebuilt" });
        let (storage, _) = open_with(files, &rebuilt, options, None, [0; 16])?;

        // Only the index has the commit indexes. One counts if it names an entry of the log.
        let restore_committed = || -> Result<(), IndexError> {
            copy_index(&dir.join(index::DIR), &scratch.path().join("saved"))
                .map_err(|error| IndexError::Damage(error.to_string()))?;
            let saved = Index::new(open_index("saved")?);
            for partition in storage.partitions() {
                let (log, committed) = (storage.partition(partition), saved.committed(partition)?);
                log.save_committed(committed.filter(|id| log.id_at(id.index) == Some(*id)));
            }
            Ok(())
        };
        let index_fault = restore_committed().err().map(|fault| fault.reason());
        Ok(Self {
            storage,
            index_fault,
            damage: None,
            _lock: lock,
            _scratch: scratch,
        })
    }
}

/// Removes all from `position` in segment `last` on, and the mark, which says that it was synced.
fn cut_log(files: &dyn Files, (last, position): (u64, u64)) -> io::Result<()> {
    files.create_dir(segment::DIR)?;
    let names = files.list(segment::DIR)?;
    for number in names.iter().filter_map(|name| segment::number_of(name)) {
        let name = segment::file_name(number);
        if (number, 0) >= (last, position) {
            files.remove(&name)?;
        } else if number == last {
            files.open(&name)?.set_size(position)?;
        }
    }
    files.remove(mark::NAME)
}
