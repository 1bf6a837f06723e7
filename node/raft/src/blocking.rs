//! Blocking work, such as a wait for the disk.
//!
//! Only simulations and tests use a single-threaded runtime. There the work runs on the
//! runtime's own thread, because the timing of a second thread is not deterministic.

use std::io;
use std::ops::{Deref, DerefMut};
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt as _;
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// The niceness added to a background thread, which gives it about a ninth of the CPU share
/// of other threads. With a higher value, threads would wait too long for a lock that the
/// background thread holds (priority inversion).
const BACKGROUND_NICE: i32 = 10;

pub fn is_single_threaded() -> bool {
    Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread
}

pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    // Boxed, so that the runtime's code is compiled once for each type of result.
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    if is_single_threaded() {
        tokio::spawn(async move { work() })
    } else {
        tokio::task::spawn_blocking(work)
    }
}

/// Runs long `work` on a thread of its own, named `name`, at low priority: it uses the CPU
/// time that other threads leave, and delays none of them for long.
///
/// # Errors
/// When the thread cannot be spawned, or `work` panics.
pub async fn in_background<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if is_single_threaded() {
        return spawn_blocking(work).await.map_err(io::Error::other);
    }
    let (done, result) = oneshot::channel();
    let run = move || {
        // Only Linux has a niceness for each thread; elsewhere this would slow the whole node. If
        // the call is denied, the thread runs at normal priority.
        if cfg!(target_os = "linux") {
            rustix::process::nice(BACKGROUND_NICE).ok();
        }
        done.send(work()).ok();
    };
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(run)?;
    result
        .await
        .map_err(|_| io::Error::other(format!("the thread '{name}' panicked")))
}

/// Runs blocking `work` on this thread, and moves the thread's other tasks to other
/// threads.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    if is_single_threaded() {
        work()
    } else {
        tokio::task::block_in_place(work)
    }
}

/// Waits for `future` on this thread, like [`in_place`]. On a single-threaded runtime it has to be ready.
pub fn wait_in_place<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(tokio::task::unconstrained(future));
    let ready = future.as_mut().now_or_never();
    ready.unwrap_or_else(|| in_place(|| Handle::current().block_on(future)))
}

/// The number of [`long_write`]s in this process.
static LONG_WRITES: AtomicUsize = AtomicUsize::new(0);

/// Runs `work`, which holds a write lock for an election timeout or longer. Neither this thread
/// nor those that wait in [`read`] keep the runtime from sending heartbeats.
pub(crate) fn long_write<T>(work: impl FnOnce() -> T) -> T {
    LONG_WRITES.fetch_add(1, Ordering::SeqCst);
    let result = in_place(work);
    LONG_WRITES.fetch_sub(1, Ordering::SeqCst);
    result
}

/// Takes a read lock that a [`long_write`] may hold. The usual wait is too short to move tasks for it.
pub fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.try_read().unwrap_or_else(|| {
        let is_long = LONG_WRITES.load(Ordering::SeqCst) > 0 && Handle::try_current().is_ok();
        match is_long {
            true => in_place(|| lock.read()),
            false => lock.read(),
        }
    })
}

/// A wrapper that drops its value on the blocking thread pool. It is for values whose drop
/// waits for the disk, such as a temporary file.
pub struct DropAside<T: Send + 'static>(Option<T>);

impl<T: Send + 'static> DropAside<T> {
    /// Wraps `value`, which is dropped on another thread unless [`Self::into_inner`] takes
    /// it out.
    pub fn new(value: T) -> Self {
        Self(Some(value))
    }

    /// Takes the value out, to be dropped like any other.
    pub(crate) fn into_inner(mut self) -> T {
        self.0.take().expect(THERE)
    }
}

const THERE: &str = "it is taken only with the whole";

impl<T: Send + 'static> Deref for DropAside<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect(THERE)
    }
}

impl<T: Send + 'static> DerefMut for DropAside<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().expect(THERE)
    }
}

impl<T: Send + 'static> Drop for DropAside<T> {
    fn drop(&mut self) {
        let value = self.0.take();
        // A runtime that is shutting down takes no more work; the value is then dropped
        // here.
        if value.is_some()
            && let Ok(runtime) = Handle::try_current()
            && runtime.runtime_flavor() != RuntimeFlavor::CurrentThread
        {
            runtime.spawn_blocking(move || drop(value));
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    async fn only_the_background_thread_has_lower_priority() {
        let before = getpriority_process(None).expect("its own");
        let there = in_background("test", || getpriority_process(None))
            .await
            .expect("it ends")
            .expect("its own");
        assert_eq!(there, (before + BACKGROUND_NICE).min(19));
        assert_eq!(getpriority_process(None).expect("its own"), before);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_a_long_write_and_while_readers_wait_for_it() {
        let lock = std::sync::Arc::new(RwLock::new(0));
        let writing = tokio::spawn(async move {
            let reading = long_write(|| {
                let (mut value, (beat, beats)) = (lock.write(), std::sync::mpsc::channel());
                let (shared, waiting) = (lock.clone(), beat.clone());
                let reading = tokio::spawn(async move {
                    waiting.send(()).expect("received");
                    *read(&shared)
                });
                beats.recv().expect("the reader has begun");
                tokio::spawn(async move { beat.send(()) });
                let beaten = beats.recv_timeout(std::time::Duration::from_mins(1));
                *value = beaten.map_or(0, |()| 1);
                reading
            });
            reading.await.expect("read")
        });
        assert_eq!(writing.await.expect("written"), 1);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_background_panic_returns_an_error() {
        let ended = in_background("test", || -> () { panic!("as asked") }).await;
        let error = ended.expect_err("it panicked").to_string();
        assert_eq!(error, "the thread 'test' panicked");
    }
}
