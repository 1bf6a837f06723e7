//! Standard error. A write to a pipe blocks while nobody reads it, so a command that has time
//! limits to keep hands its writes to a thread.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;

/// The most bytes that wait for the thread. Further ones are dropped, and counted.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// The time without progress after which the process ends with writes still waiting.
const STALL: Duration = Duration::from_millis(500);

static QUEUE: OnceLock<Sender<Vec<u8>>> = OnceLock::new();
static WAITING_BYTES: AtomicUsize = AtomicUsize::new(0);
static DROPPED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// A writer to standard error, by way of the thread once that is started.
pub(crate) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match QUEUE.get() {
            None => return io::stderr().write(bytes),
            Some(_) if WAITING_BYTES.load(Relaxed) > WAITING_BYTES_MAX => {
                DROPPED_BYTES.fetch_add(bytes.len(), Relaxed);
            }
            Some(queue) => {
                WAITING_BYTES.fetch_add(bytes.len(), Relaxed);
                queue.send(bytes.to_vec()).map_err(io::Error::other)?;
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the thread. From then on no write blocks.
pub(crate) fn start_thread() -> io::Result<()> {
    let (queue, writes) = mpsc::channel::<Vec<u8>>();
    std::thread::Builder::new().spawn(move || {
        for bytes in writes {
            // There is nowhere else to report a failure.
            let _ = io::stderr().write_all(&bytes);
            let is_last = WAITING_BYTES.load(Relaxed) == bytes.len();
            if is_last && let dropped @ 1.. = DROPPED_BYTES.swap(0, Relaxed) {
                let _ = writeln!(io::stderr(), "\nhuntctl: {dropped} bytes of messages were dropped, since standard error was not read");
            }
            WAITING_BYTES.fetch_sub(bytes.len(), Relaxed);
        }
    })?;
    QUEUE.get_or_init(|| queue);
    Ok(())
}

/// Waits until the thread has written everything, or stalls.
pub(crate) fn finish() {
    let (mut waiting, mut stalled) = (0, Duration::ZERO);
    while stalled < STALL
        && let now @ 1.. = WAITING_BYTES.load(Relaxed)
    {
        std::thread::sleep(STALL / 100);
        stalled = match std::mem::replace(&mut waiting, now) == now {
            true => stalled + STALL / 100,
            false => Duration::ZERO,
        };
    }
}
