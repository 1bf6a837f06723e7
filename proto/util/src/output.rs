//! Text output that never blocks, for the programs' standard error.
//!
//! A write to a pipe blocks while nobody reads the pipe. So one thread does all writing, and the
//! other threads put their messages into a bounded queue.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, Sender, SyncSender};
use std::thread;
use std::time::Duration;

/// The memory that a queued message takes in addition to its bytes.
pub const MESSAGE_OVERHEAD_BYTES: usize = 64;

/// A queue of messages for the thread that writes them. Clones share one queue.
#[derive(Clone, Debug)]
pub struct OutputQueue {
    requests: Sender<Request>,
    queued_bytes: Arc<AtomicUsize>,
    bytes_max: usize,
}

enum Request {
    Write(Vec<u8>),
    /// Answered once everything before it is written.
    Flush(SyncSender<()>),
}

impl OutputQueue {
    /// Starts a thread that writes to `out`. After each successful write, the thread calls
    /// `after_write` with the size of the remaining queue, so that the owner can report drops.
    pub fn start(
        mut out: impl Write + Send + 'static,
        bytes_max: usize,
        mut after_write: impl FnMut(usize) + Send + 'static,
    ) -> io::Result<Self> {
        let (requests, received) = mpsc::channel();
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        let queue = Self {
            requests,
            queued_bytes: queued_bytes.clone(),
            bytes_max,
        };
        let write_all = move || {
            for request in received {
                match request {
                    Request::Write(message) => {
                        let written = out.write_all(&message);
                        queued_bytes.fetch_sub(cost(&message), Relaxed);
                        if written.is_ok() {
                            after_write(queued_bytes.load(Relaxed));
                        }
                    }
                    // Sending fails if the flush has timed out.
                    Request::Flush(done) => drop(done.send(())),
                }
            }
        };
        thread::Builder::new().name("log".into()).spawn(write_all)?;
        Ok(queue)
    }

    /// Queues a message. Returns `false` if the message does not fit and is dropped.
    #[must_use]
    pub fn push(&self, message: Vec<u8>) -> bool {
        let reserve = |queued: usize| {
            let total = queued + cost(&message);
            (total <= self.bytes_max).then_some(total)
        };
        let reserved = self.queued_bytes.try_update(Relaxed, Relaxed, reserve);
        reserved.is_ok() && self.requests.send(Request::Write(message)).is_ok()
    }

    /// Waits until the queued messages are written. Returns `false` if `timeout` passes first.
    pub fn flush(&self, timeout: Duration) -> bool {
        let (done, wait) = mpsc::sync_channel(1);
        self.requests.send(Request::Flush(done)).is_ok() && wait.recv_timeout(timeout).is_ok()
    }

    /// Returns the memory that the queued messages take.
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes.load(Relaxed)
    }
}

fn cost(message: &[u8]) -> usize {
    message.len() + MESSAGE_OVERHEAD_BYTES
}
