//! Standard error. A write to a pipe blocks while nobody reads it, so a command that has time
//! limits to keep hands its writes to a thread.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use huntlog_util::output::OutputQueue;

/// The most bytes that wait for the thread. Further ones are dropped, and counted.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// The time without progress after which the process ends with writes still waiting.
const STALL: Duration = Duration::from_millis(500);

static QUEUE: OnceLock<OutputQueue> = OnceLock::new();
static DROPPED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// A writer to standard error, by way of the thread once that is started.
pub(crate) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(queue) = QUEUE.get() else {
            return io::stderr().write(bytes);
        };
        if !queue.push(bytes.to_vec()) {
            DROPPED_BYTES.fetch_add(bytes.len(), Relaxed);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the thread. From then on no write blocks.
pub(crate) fn start_thread() -> io::Result<()> {
    let queue = OutputQueue::start(io::stderr(), WAITING_BYTES_MAX, |queued_bytes| {
        if queued_bytes == 0
            && let dropped @ 1.. = DROPPED_BYTES.swap(0, Relaxed)
        {
            // There is nowhere else to report a failure.
            let _ = writeln!(
                io::stderr(),
                "\nhuntctl: {dropped} bytes of messages were dropped, since standard error was not read"
            );
        }
    })?;
    QUEUE.get_or_init(|| queue);
    Ok(())
}

/// Waits until the thread has written everything, or stalls.
pub(crate) fn finish() {
    let Some(queue) = QUEUE.get() else { return };
    let mut before = queue.queued_bytes();
    while !queue.flush(STALL) && queue.queued_bytes() < before {
        before = queue.queued_bytes();
    }
}
