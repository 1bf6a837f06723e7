//! Threads for work that must not run on the main runtime, which has Raft and the appends (I45).

use std::io;

use huntlog_raft::blocking::is_single_threaded;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// A handle to a runtime. The default is the caller's own runtime.
#[derive(Debug, Clone, Default)]
pub(crate) struct Threads(Option<Handle>);

impl Threads {
    /// Runs `task` until it ends, or its handle is dropped.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> AbortOnDropHandle<T> {
        AbortOnDropHandle::new(match &self.0 {
            Some(runtime) => runtime.spawn(task),
            None => tokio::spawn(task),
        })
    }
}

/// The owner of a node's further runtimes. Dropping it cancels their tasks.
#[derive(Default)]
pub(crate) struct Runtimes(Vec<Runtime>);

impl Runtimes {
    /// Starts a runtime of `count` threads. A simulation gets none, because the timing of a second
    /// thread is not deterministic.
    pub(crate) fn start(&mut self, name: &str, count: usize) -> io::Result<Threads> {
        if is_single_threaded() {
            return Ok(Threads::default());
        }
        let runtime = Builder::new_multi_thread()
            .thread_name(name)
            .worker_threads(count)
            .enable_all()
            .build()?;
        let threads = Threads(Some(runtime.handle().clone()));
        self.0.push(runtime);
        Ok(threads)
    }
}

impl Drop for Runtimes {
    fn drop(&mut self) {
        self.0.drain(..).for_each(Runtime::shutdown_background);
    }
}
