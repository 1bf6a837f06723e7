//! A sled database that can give its free space back.
//!
//! sled hardly ever shortens its file or its page table. So the keys are copied to a new database,
//! step by step, while changes go to both. One atomic rename then exchanges the two directories.
//! After a crash, the directory `index` is therefore whole, and the other one is deleted.

use super::sled_store::{disk, wait_until_unlocked};
use super::{Changes, DIR, IndexError, KeyValue, Shrinking, SledStore};
use crate::files::{Files, with_descriptor};
use crate::limits::{INDEX_SHRINK_BYTES_MIN, MAINTENANCE_STEP_BYTES};
use parking_lot::{Mutex, RwLock};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::ops::Range;
use std::sync::Arc;
use std::{fs, io};

const COPY_DIR: &str = "index-copy";
/// The disk space that a copy leaves free, as a multiple of its size, and bounds on that space. The
/// lower one is two segments. The upper one ends a large copy before the node warns of a full disk.
const ROOM_LEFT_FACTOR: u64 = 8;
const ROOM_LEFT_BYTES_MIN: u64 = 128 << 20;
const ROOM_LEFT_BYTES_MAX: u64 = 1_280 << 20;

pub(crate) struct ShrinkingStore {
    files: Arc<dyn Files>,
    cache_bytes: u64,
    current: RwLock<SledStore>,
    copy: Mutex<Option<PartialCopy>>,
}

/// A database that has all keys below `next_key`.
struct PartialCopy {
    store: SledStore,
    next_key: Vec<u8>,
}

impl ShrinkingStore {
    pub(crate) fn open(files: Arc<dyn Files>, cache_bytes: u64) -> Result<Self, IndexError> {
        let current = RwLock::new(SledStore::open(&files.path(DIR), cache_bytes)?);
        Ok(Self {
            files,
            cache_bytes,
            current,
            copy: Mutex::default(),
        })
    }

    /// Deletes the directory of a copy. An earlier exchange must be durable.
    pub(crate) fn remove_copy(files: &dyn Files) -> io::Result<()> {
        match fs::remove_dir_all(files.path(COPY_DIR)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Copies some keys. After the last one, it exchanges the directories and returns `true`.
    fn copy_some(&self, copy: &mut Option<PartialCopy>) -> Result<bool, IndexError> {
        let (index_dir, copy_dir) = (self.files.path(DIR), self.files.path(COPY_DIR));
        let copied_bytes = copy_dir.join("db").metadata().map_or(0, |file| file.len());
        let room_left =
            (ROOM_LEFT_FACTOR * copied_bytes).clamp(ROOM_LEFT_BYTES_MIN, ROOM_LEFT_BYTES_MAX);
        if self.files.space().map_err(disk("copy"))?.free_bytes < room_left {
            return Err(disk("copy")(io::ErrorKind::StorageFull.into()));
        }
        let PartialCopy { store, next_key } = match copy {
            Some(copy) => copy,
            None if index_dir.is_symlink() => {
                return Err(disk("copy")(io::Error::other("it is a symbolic link")));
            }
            None => {
                Self::remove_copy(&*self.files).map_err(disk("remove"))?;
                let store = SledStore::open(&copy_dir, self.cache_bytes)?;
                copy.insert(PartialCopy {
                    store,
                    next_key: vec![0],
                })
            }
        };
        let (mut changes, mut bytes, mut is_last_step) = (Changes::default(), 0, true);
        self.scan(next_key.clone()..vec![u8::MAX], &mut |key, value| {
            changes.put(key, value);
            bytes += value.len();
            is_last_step =
                changes.len() < threshold!(INDEX_BATCH_KEYS_MAX) && bytes < MAINTENANCE_STEP_BYTES;
            is_last_step
        })?;
        if let Some((last_key, _)) = changes.0.last() {
            *next_key = [last_key, &[0][..]].concat();
        }
        store.apply(changes)?;
        if !is_last_step {
            return Ok(false);
        }
        store.sync()?;
        renameat_with(CWD, &index_dir, CWD, &copy_dir, RenameFlags::EXCHANGE)
            .map_err(|error| disk("rename")(error.into()))?;
        // sled keeps the copy's path. It would use that only for values too large for its file, which
        // the limits on chunks and blocks rule out.
        std::mem::swap(&mut *self.current.write(), store);
        Ok(true)
    }
}

impl KeyValue for ShrinkingStore {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, IndexError> {
        self.current.read().get(key)
    }

    fn scan(
        &self,
        range: Range<Vec<u8>>,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), IndexError> {
        self.current.read().scan(range, visit)
    }

    fn apply(&self, changes: Changes) -> Result<(), IndexError> {
        let mut copy = self.copy.lock();
        if let Some(PartialCopy { store, next_key }) = &*copy {
            let copied = changes.0.iter().filter(|(key, _)| key < next_key);
            if let Err(fault) = store.apply(Changes(copied.cloned().collect())) {
                tracing::warn!(
                    reason = fault.reason(),
                    "the copy of the index begins again"
                );
                *copy = None;
            }
        }
        self.current.read().apply(changes)
    }

    fn sync(&self) -> Result<(), IndexError> {
        // Between an exchange and the sync of the directory, a power cut could bring either back.
        let _no_exchange = self.copy.lock();
        self.current.read().sync()
    }

    fn forget(&self) {
        self.current.read().forget();
    }

    fn shrink(&self) -> Result<Shrinking, IndexError> {
        let mut copy = self.copy.lock();
        let file = self.files.path(DIR).join("db").metadata();
        if copy.is_none() && file.is_ok_and(|file| file.len() <= INDEX_SHRINK_BYTES_MIN) {
            return Ok(Shrinking::Done);
        }
        let end = match self.copy_some(&mut copy) {
            Ok(false) => return Ok(Shrinking::InProgress),
            Ok(true) => {
                with_descriptor(|| self.files.sync_dir("")).map_err(disk("sync"))?;
                tracing::info!("the index has given its free space back");
                Shrinking::Done
            }
            Err(fault) => {
                tracing::warn!(
                    reason = fault.reason(),
                    "the index keeps its free space for new entries; the node tries again later to give it back"
                );
                Shrinking::Failed
            }
        };
        *copy = None;
        // The next start deletes whatever is left.
        let large_file = format!("{COPY_DIR}/db");
        wait_until_unlocked(&self.files.path(&large_file));
        self.files.remove_gradually(&large_file).ok();
        Self::remove_copy(&*self.files).ok();
        Ok(end)
    }
}
