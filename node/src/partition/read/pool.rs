//! The read pool: the threads that do all work for readers, so that none of it stands before a
//! heartbeat or an append (I45).
//!
//! Short work runs in the order of its arrival. Long work is cut into steps, and each step needs
//! one of a few turns. So a query waits for a few steps at most, however many scans there are.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::platform::Threads;

/// The read pool of one node. Clones share it.
#[derive(Clone)]
pub(crate) struct ReadPool {
    pub(crate) threads: Threads,
    turns: Arc<Semaphore>,
}

impl ReadPool {
    /// Returns the pool's size, which leaves half of the cores to Raft and the appends.
    pub(crate) fn thread_count() -> usize {
        (Handle::current().metrics().num_workers() / 2).max(1)
    }

    pub(crate) fn new(threads: Threads, thread_count: usize) -> Self {
        // The spare turn keeps the threads busy while a step waits for the disk.
        let turns = Arc::new(Semaphore::new(thread_count + 1));
        Self { threads, turns }
    }

    /// Waits for a turn to do one step of long work. Its holder must not wait for a client.
    pub(crate) async fn take_turn(&self) -> OwnedSemaphorePermit {
        let turn = self.turns.clone().acquire_owned().await;
        // The short work that is waiting goes first.
        tokio::task::yield_now().await;
        turn.expect("it is never closed")
    }
}

impl Default for ReadPool {
    fn default() -> Self {
        Self::new(Threads::default(), 1)
    }
}
