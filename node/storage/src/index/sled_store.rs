//! The index on sled 0.34.7.
//!
//! This module adds the guarantees that sled lacks. It fdatasyncs sled's file, and turns
//! any error or panic about damage into a fault that leads to a rebuild. The panic's
//! message goes into the fault and is not printed, so a panic that a node does print is
//! always an unexpected one.

use super::eviction::{self, Eviction};
use super::{Changes, IndexError, KeyValue};
use std::cell::Cell;
use std::fs;
use std::ops::Range;
use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const SEGMENT_BYTES: usize = 4 << 20;
/// The number of values above which sled splits a page.
const PAGE_VALUES: usize = 16;
const FLUSH_INTERVAL: Duration = Duration::from_millis(500);
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct SledStore {
    /// The database; `None` only while the store is dropped.
    db: Option<sled::Db>,
    dir: PathBuf,
    /// Handles for syncing the database's file and its directory. They stay open, so that a
    /// sync cannot fail for lack of file descriptors.
    synced: [fs::File; 2],
    /// Whether the disk has failed. The database is then not touched again, and never
    /// dropped.
    forgotten: AtomicBool,
    eviction: Eviction,
}

impl SledStore {
    pub(crate) fn open(dir: &Path, cache_bytes: u64) -> Result<Self, IndexError> {
        let blobs = dir.join("blobs");
        if fs::read_dir(&blobs).is_ok_and(|mut entries| entries.next().is_some()) {
            tracing::error!(dir = %blobs.display(), "the index has blobs, which are never synced; it will be rebuilt");
            return Err(IndexError::Damage(format!(
                "{} is not empty",
                blobs.display()
            )));
        }
        wait_until_unlocked(&dir.join("db"));
        let db = guarded("open", || {
            sled::Config::new()
                .path(dir)
                .segment_size(SEGMENT_BYTES)
                .cache_capacity(cache_bytes)
                .use_compression(false)
                .flush_every_ms(Some(
                    u64::try_from(FLUSH_INTERVAL.as_millis()).expect("half a second"),
                ))
                .open()
        })?;
        let opened = |path: &Path| fs::File::open(path).map_err(disk("open"));
        let synced = match (opened(&dir.join("db")), opened(dir)) {
            (Ok(file), Ok(directory)) => [file, directory],
            (Err(error), _) | (_, Err(error)) => {
                close(db, dir);
                return Err(error);
            }
        };
        Ok(Self {
            db: Some(db),
            synced,
            dir: dir.to_owned(),
            forgotten: AtomicBool::new(false),
            eviction: Eviction::default(),
        })
    }

    fn guarded<T>(
        &self,
        operation: &'static str,
        run: impl FnOnce(&sled::Db) -> sled::Result<T>,
    ) -> Result<T, IndexError> {
        let db = self.db.as_ref().expect("only dropping takes it out");
        guarded(operation, || run(db))
    }
}

/// Waits for the threads of a database that this process has just closed. They can hold its lock
/// a little longer, and a failure to open would lead to a needless rebuild of the index.
pub(super) fn wait_until_unlocked(path: &Path) {
    // sled reports every error itself, also a lock that is still held after the timeout.
    let Ok(file) = fs::File::open(path) else {
        return;
    };
    let deadline = Instant::now() + UNLOCK_TIMEOUT;
    while matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock)) && Instant::now() < deadline
    {
        std::thread::sleep(Duration::from_millis(1));
    }
    let _ = file.unlock();
}

/// Drops the database. sled then writes and syncs its remaining data. If that fails, sled
/// panics, and the panic is caught and logged here.
fn close(db: sled::Db, dir: &Path) {
    if let Err(panic) = caught(|| drop(db)) {
        tracing::error!(
            dir = %dir.display(),
            reason = crate::error::panic_message(&*panic),
            "the index did not close cleanly; what it lacks is replayed by the next start"
        );
    }
}

impl Drop for SledStore {
    /// Closes the database.
    ///
    /// After a disk failure in a running storage, the database is leaked instead. The process
    /// is about to end, which frees the memory and the lock. After a failure while the
    /// directory is being opened, the database is still dropped: a leak would keep its files
    /// open, and a rebuild needs their space.
    fn drop(&mut self) {
        let Some(db) = self.db.take() else { return };
        if *self.forgotten.get_mut() {
            std::mem::forget(db);
        } else {
            close(db, &self.dir);
        }
    }
}

thread_local! {
    /// Whether a panic on this thread is caught here.
    static CAUGHT: Cell<bool> = const { Cell::new(false) };
}

/// Silences the process's panic hook for panics that are caught here.
fn quiet_hook() {
    let previous_hook = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if !CAUGHT.get() {
            previous_hook(info);
        }
    }));
}

/// Runs a function that may panic, and silences the panic hook meanwhile.
fn caught<T>(run: impl FnOnce() -> T) -> std::thread::Result<T> {
    static QUIET: Once = Once::new();
    QUIET.call_once(quiet_hook);
    let outer = CAUGHT.replace(true);
    let result = catch_unwind(AssertUnwindSafe(run));
    CAUGHT.set(outer);
    result
}

pub(super) fn disk(operation: &'static str) -> impl Fn(std::io::Error) -> IndexError {
    move |error| IndexError::Disk {
        operation,
        kind: error.kind(),
        reason: error.to_string(),
    }
}

/// Runs an operation of sled. A panic counts as an error, since sled panics on some damage.
fn guarded<T>(
    operation: &'static str,
    run: impl FnOnce() -> sled::Result<T>,
) -> Result<T, IndexError> {
    match caught(run) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(sled::Error::Io(error))) => Err(disk(operation)(error)),
        Ok(Err(error)) => Err(IndexError::Damage(error.to_string())),
        Err(panic) => Err(IndexError::Damage(format!(
            "sled panicked: {}",
            crate::error::panic_message(&*panic)
        ))),
    }
}

impl KeyValue for SledStore {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, IndexError> {
        self.guarded("read", |db| {
            let value = db.get(key)?.map(|value| value.to_vec());
            let bytes = value.as_ref().map_or(0, Vec::len);
            self.eviction.after_lookup(db, key, bytes)?;
            Ok(value)
        })
    }

    fn scan(
        &self,
        range: Range<Vec<u8>>,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), IndexError> {
        self.guarded("read", |db| {
            for (position, item) in db.range(range).enumerate() {
                let (key, value) = item?;
                // Even the shortest scan loads a whole page.
                let values = if position == 0 { PAGE_VALUES } else { 1 };
                eviction::charge(db, &key, values * value.len())?;
                if !visit(&key, &value) {
                    break;
                }
            }
            Ok(())
        })
    }

    fn apply(&self, changes: Changes) -> Result<(), IndexError> {
        let mut batch = sled::Batch::default();
        for (key, value) in &changes.0 {
            match value {
                Some(value) => batch.insert(&key[..], &value[..]),
                None => batch.remove(&key[..]),
            }
        }
        // Errors say "update" rather than "write": applying a batch also reads pages, and sled
        // does not report whether a read or a write failed.
        self.guarded("update", |db| {
            db.apply_batch(batch)?;
            changes.0.iter().try_for_each(|(key, value)| {
                eviction::charge(db, key, value.as_ref().map_or(0, Vec::len))
            })
        })
    }

    fn sync(&self) -> Result<(), IndexError> {
        self.guarded("flush", |db| db.flush())?;
        // sled's flush ends in sync_file_range, which leaves the disk's cache and the
        // file's size unsynced.
        let [file, dir] = &self.synced;
        file.sync_data()
            .and_then(|()| dir.sync_all())
            .map_err(disk("fdatasync"))
    }

    fn forget(&self) {
        self.forgotten.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// There is only one test, since the panic hook belongs to the whole process.
    #[test]
    fn caught_panics_are_silent_and_a_forgotten_store_stays_open() {
        let dir = tempfile::tempdir().unwrap();
        let printed = std::sync::Arc::new(AtomicBool::new(false));
        let hook = printed.clone();
        panic::set_hook(Box::new(move |_| hook.store(true, Ordering::Relaxed)));
        quiet_hook();
        let fault = guarded::<()>("read", || panic!("a page is not there"));
        let fault = fault.unwrap_err().reason();
        assert_eq!(fault, "sled panicked: a page is not there");
        assert!(!printed.load(Ordering::Relaxed));
        let refused = || Err(sled::Error::Io(std::io::ErrorKind::TimedOut.into()));
        let fault = guarded::<()>("read", refused).unwrap_err();
        assert!(
            matches!(
                fault,
                IndexError::Disk {
                    operation: "read",
                    ..
                }
            ),
            "{fault:?}"
        );

        // An open database holds its lock.
        let store = SledStore::open(&dir.path().join("closed"), 1 << 20).unwrap();
        drop(store);
        // This thread stands for one of sled's, which holds the lock a little longer.
        let lock_file = || fs::File::open(dir.path().join("closed/db")).unwrap();
        let held = lock_file();
        held.lock().unwrap();
        std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(100));
            drop(held);
        });
        let store = SledStore::open(&dir.path().join("closed"), 1 << 20).unwrap();
        store.forget();
        drop(store);
        assert!(lock_file().try_lock().is_err());
        let _ = panic::take_hook();
    }
}
