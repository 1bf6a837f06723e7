//! Opening a stopped node's directory without changing it.
//!
//! The log is recovered as at a start, but every write goes to a temporary directory. The index is
//! rebuilt there, which verifies every segment.

use crate::error::OpenError;
use crate::files::OverlayFiles;
use crate::index::{self, Index, IndexFault, KeyValue, SledStore};
use crate::inspect::{InspectError, copy_index, lock_for_reading};
use crate::open::open_with;
use crate::options::Options;
use crate::storage::Storage;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;

/// The storage of a directory that is not changed. No node can start on it meanwhile.
#[derive(Debug)]
pub struct ReadOnlyStorage {
    /// The storage. It has no apply records.
    pub storage: Storage,
    /// The reason why the saved commit indexes are missing, if they are.
    pub index_fault: Option<String>,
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
        let open_index = |name: &str| -> Result<Arc<dyn KeyValue>, IndexFault> {
            let store = SledStore::open(&scratch.path().join(name), cache_bytes)?;
            Ok(Arc::new(store))
        };
        let files = Arc::new(OverlayFiles::new(dir, scratch.path()));
        let rebuilt = |anew| open_index(if anew { "rebuilt-again" } else { "rebuilt" });
        let (storage, _) = open_with(files, &rebuilt, options, None, [0; 16])?;

        // Only the index has the commit indexes. One counts if it names an entry of the log.
        let restore_committed = || -> Result<(), IndexFault> {
            copy_index(&dir.join(index::DIR), &scratch.path().join("saved"))
                .map_err(|error| IndexFault::Damage(error.to_string()))?;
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
            _lock: lock,
            _scratch: scratch,
        })
    }
}
