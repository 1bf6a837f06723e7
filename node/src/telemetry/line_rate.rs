//! Rate limiting for log messages that clients can trigger.

use parking_lot::Mutex;
use tokio::time::Instant;

/// A rate limiter with windows of `SECONDS` seconds. It holds the start of the current window, and
/// the number of lines in that window.
#[derive(Debug, Default)]
pub(crate) struct LineRate<const SECONDS: u64>(Mutex<Option<(Instant, usize)>>);

impl<const SECONDS: u64> LineRate<SECONDS> {
    /// Counts a line. Returns whether it is among the first `max` of its window.
    pub(crate) fn admit_line(&self, max: usize) -> bool {
        let mut window = self.0.lock();
        window.take_if(|(began, _)| began.elapsed().as_secs() >= SECONDS);
        let (_, lines) = window.get_or_insert((Instant::now(), 0));
        *lines += 1;
        *lines <= max
    }
}
