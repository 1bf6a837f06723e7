//! The path of a write: from the queue to the segments, and from there to the index.
//!
//! [`Writer`] does the first part, [`Indexer`] the second, each in steps. After the first
//! fatal error there are no more steps, and every waiter gets that error.

use crate::error::{FatalError, ReadError, WriteError};
use crate::files::Files;
use crate::index::{DIR, Index, IndexError, REBUILD};
use crate::indexer::Indexer;
use crate::live::Partitions;
use crate::options::{FatalHook, Metrics, Options, WakeHook};
use crate::writer::Writer;
use parking_lot::{Condvar, Mutex};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The driver of the steps: two threads, or the caller.
pub(crate) enum Driver {
    /// A thread for the writer, and one for the indexer.
    Threads,
    /// The caller of [`crate::Storage::step`], as in the simulation; the hook announces
    /// work.
    Caller(Option<WakeHook>),
}

pub(crate) struct Pipeline {
    pub files: Arc<dyn Files>,
    pub partitions: Partitions,
    pub writer: Writer,
    pub indexer: Indexer,
    pub driver: Driver,
    pub metrics: Arc<dyn Metrics>,
    on_fatal: Option<FatalHook>,
    fatal: OnceLock<FatalError>,
    closed: AtomicBool,
    progress: Progress,
}

/// A signal that more of the log is durable, the indexer took a step, or the storage
/// failed.
#[derive(Default)]
struct Progress {
    lock: Mutex<()>,
    changed: Condvar,
}

impl Progress {
    fn notify(&self) {
        // Taking the lock prevents a lost wakeup: a waiter holds it from its last check
        // until it waits.
        drop(self.lock.lock());
        self.changed.notify_all();
    }
}

impl Pipeline {
    pub(crate) fn new(
        files: Arc<dyn Files>,
        partitions: Partitions,
        writer: Writer,
        indexer: Indexer,
        driver: Driver,
        options: &Options,
    ) -> Self {
        Self {
            files,
            partitions,
            writer,
            indexer,
            driver,
            metrics: options.metrics.clone(),
            on_fatal: options.on_fatal.clone(),
            fatal: OnceLock::new(),
            closed: AtomicBool::new(false),
            progress: Progress::default(),
        }
    }

    /// Does one step of the writer; `false` if there was nothing to do.
    pub(crate) fn write_step(&self) -> bool {
        if self.fatal().is_some() {
            return false;
        }
        let measured = |stats: &_| self.metrics.batch_synced(stats);
        let stepped = self.writer.step(&self.partitions, measured, |batch| {
            self.progress.notify();
            self.indexer.queue.push_batch(batch);
        });
        stepped.unwrap_or_else(|error| {
            self.fail(error);
            true
        })
    }

    /// Does one step of the indexer; `false` if there was nothing to do.
    pub(crate) fn index_step(&self) -> bool {
        if self.fatal().is_some() {
            return false;
        }
        match self.indexer.step(&self.partitions) {
            Ok(false) => return false,
            Ok(true) => self.progress.notify(),
            Err(fault) => {
                self.fail_index(fault);
            }
        }
        true
    }

    /// Does one step of the writer and one of the indexer, unless threads drive them;
    /// `false` if there was nothing to do.
    pub(crate) fn step(&self) -> bool {
        if let Driver::Threads = self.driver {
            return false;
        }
        let wrote = self.write_step();
        let indexed = self.index_step();
        wrote || indexed
    }

    /// Reports new work, if the caller runs the pipeline step by step. Background threads need no
    /// such report.
    pub(crate) fn wake(&self) {
        if let Driver::Caller(Some(hook)) = &self.driver {
            hook();
        }
    }

    /// Waits until `done` returns `true`. Without threads, does the queued work meanwhile,
    /// and also returns when none is left. Blocks.
    pub(crate) fn wait_until(&self, mut done: impl FnMut() -> bool) -> Result<(), FatalError> {
        loop {
            if let Some(error) = self.fatal() {
                return Err(error.clone());
            }
            if done() {
                return Ok(());
            }
            match self.driver {
                Driver::Caller(_) => {
                    if !self.step() {
                        return Ok(());
                    }
                }
                Driver::Threads => {
                    let mut guard = self.progress.lock.lock();
                    if !done() && self.fatal().is_none() {
                        // The time-out only guards against a thread that died without a
                        // notification.
                        let changed = &self.progress.changed;
                        changed.wait_for(&mut guard, Duration::from_secs(1));
                    }
                }
            }
        }
    }

    /// Moves everything queued into the index and makes the index durable. Blocks.
    pub(crate) fn sync_index(&self) -> Result<(), FatalError> {
        let number = self.indexer.queue.hurry();
        // Closing indexes and syncs everything itself.
        self.wait_until(|| {
            self.indexer.queue.has_indexed(number) || self.indexer.index().is_none()
        })?;
        self.indexer.sync().map_err(|fault| self.fail_index(fault))
    }

    pub(crate) fn fatal(&self) -> Option<&FatalError> {
        self.fatal.get()
    }

    /// Records the error if it is the first fatal one. Fails every waiter with the first fatal
    /// error, and returns that error.
    pub(crate) fn fail(&self, error: FatalError) -> FatalError {
        if self.fatal.set(error.clone()).is_ok() {
            // After a disk failure, closing must not touch the index. On a disk that works,
            // even a full one, the index is closed as usual.
            if !matches!(error, FatalError::IndexDamaged { .. })
                && !error.is_disk_full()
                && let Some(index) = self.indexer.index()
            {
                index.forget();
            }
            tracing::error!(%error, "the storage has failed and refuses everything from now on");
            if let Some(hook) = &self.on_fatal {
                hook(&error);
            }
        }
        let first = self.fatal().cloned().unwrap_or(error);
        for operation in self.writer.queue.abandon() {
            operation.finish(Err(WriteError::Fatal(first.clone())));
        }
        self.indexer.queue.close();
        self.progress.notify();
        first
    }

    /// Fails the storage because of an index fault, and marks the index for a rebuild at the
    /// next start. A full disk needs no rebuild: it leaves the index as consistent as a crash
    /// does.
    ///
    /// If the marker cannot be written, the next start still makes its usual comparison of the
    /// index with the segments. Should that comparison miss the damage, the next lookup that
    /// hits the damage calls this function again.
    pub(crate) fn fail_index(&self, fault: IndexError) -> FatalError {
        let error = match fault {
            IndexError::Damage(reason) => FatalError::IndexDamaged { reason },
            IndexError::Disk {
                operation,
                kind,
                reason,
            } => {
                let index = self.files.path(DIR);
                FatalError::io(operation, index.display(), io::Error::new(kind, reason))
            }
        };
        if error.is_disk_full() {
            return self.fail(error);
        }
        let marked = self.files.create(REBUILD).and_then(|file| file.sync());
        if let Err(error) = marked.and_then(|()| self.files.sync_dir("")) {
            tracing::warn!(%error, "the index could not be marked for a rebuild; the next start checks it as after a power cut");
        }
        self.fail(error)
    }

    /// Returns an error once the storage has failed or is closed.
    pub(crate) fn check_open(&self) -> Result<(), ReadError> {
        match self.fatal() {
            Some(error) => Err(error.clone().into()),
            None if self.closed.load(Ordering::Acquire) => Err(ReadError::Closed),
            None => Ok(()),
        }
    }

    /// The index, for reading.
    pub(crate) fn open_index(&self) -> Result<Index, ReadError> {
        self.check_open()?;
        self.indexer.index().ok_or(ReadError::Closed)
    }

    /// Refuses every operation from now on; `true` for the first call.
    pub(crate) fn begin_to_close(&self) -> bool {
        !self.closed.swap(true, Ordering::AcqRel)
    }
}
