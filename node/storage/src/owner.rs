//! The owner of a running storage, which its handles share.

use crate::error::{FatalError, OpenError, panic_message};
use crate::pipeline::{Driver, Pipeline};
use parking_lot::Mutex;
use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

/// The owner of a running storage. Every handle shares it, and the last one closes the
/// storage.
pub(crate) struct Owner {
    pub pipeline: Arc<Pipeline>,
    /// The writer's thread, then the indexer's.
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// The lock file, open for as long as the lock is held.
    lock: Mutex<Option<File>>,
}

impl Owner {
    /// Starts the threads that drive the pipeline, unless the caller drives it.
    pub(crate) fn start(pipeline: Pipeline, lock: Option<File>) -> Result<Arc<Self>, OpenError> {
        let owner = Self {
            pipeline: Arc::new(pipeline),
            threads: Mutex::default(),
            lock: Mutex::new(lock),
        };
        if let Driver::Threads = owner.pipeline.driver {
            owner.spawn("log-writer", |pipeline| {
                while pipeline.fatal().is_none() && pipeline.writer.queue.wait() {
                    pipeline.write_step();
                }
            })?;
            owner.spawn("log-indexer", |pipeline| {
                while pipeline.fatal().is_none() && pipeline.indexer.queue.wait() {
                    pipeline.index_step();
                }
            })?;
        }
        Ok(Arc::new(owner))
    }

    fn spawn(&self, name: &'static str, run: fn(&Pipeline)) -> Result<(), OpenError> {
        let pipeline = self.pipeline.clone();
        let run = move || {
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| run(&pipeline))) {
                pipeline.fail(FatalError::Panicked {
                    thread: name,
                    reason: panic_message(&*panic),
                });
            }
        };
        let thread = thread::Builder::new().name(name.to_owned()).spawn(run);
        let thread =
            thread.map_err(|error| OpenError::io("start", format!("the {name} thread"), error))?;
        self.threads.lock().push(thread);
        Ok(())
    }

    /// Closes the storage; see [`crate::Storage::close`].
    pub(crate) fn close(&self) -> Result<(), FatalError> {
        let pipeline = &self.pipeline;
        if pipeline.begin_to_close() {
            pipeline.writer.queue.close();
            pipeline.indexer.queue.hold_back(false);
            while pipeline.step() {}
            // The writer's thread ends first, since its batches are work for the indexer.
            for thread in self.threads.lock().drain(..) {
                if thread.thread().id() != thread::current().id() && thread.join().is_err() {
                    tracing::error!("a storage thread ended in a panic");
                }
                pipeline.indexer.queue.close();
            }
            if pipeline.fatal().is_none()
                && let Err(fault) = pipeline.indexer.sync()
            {
                pipeline.fail_index(fault);
            }
            pipeline.indexer.close();
            *self.lock.lock() = None;
        }
        pipeline.fatal().map_or(Ok(()), |error| Err(error.clone()))
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        // The error was logged when it happened; `close` returns it to callers that want
        // it.
        let _ = self.close();
    }
}
