//! Rate limiting of a run. A run never exceeds `--rate`. After signalling a script, it slows
//! down until the script has injected its fault: a short recording would otherwise end before
//! the fault.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

use tokio::time::Instant;

use crate::run::args::RunArguments;

/// The pause between two batches while waiting for the script.
const SLOW: Duration = Duration::from_millis(20);

/// The longest wait for the script.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A run's pace, shared by its sessions, which all run in one task.
#[derive(Debug)]
pub(super) struct Pace {
    per_event: Duration,
    mark_file: Option<PathBuf>,
    /// The earliest time of the next batch.
    next: Cell<Instant>,
    /// The time until which the run waits for the mark file.
    awaiting_until: Cell<Option<Instant>>,
}

impl Pace {
    pub(super) fn new(arguments: &RunArguments) -> Self {
        let per_event = arguments.rate.map_or(Duration::ZERO, |rate| {
            Duration::from_secs(1) / u32::try_from(rate).unwrap_or(u32::MAX)
        });
        Self {
            per_event,
            mark_file: arguments.mark_file.clone(),
            next: Cell::new(Instant::now()),
            awaiting_until: Cell::new(None),
        }
    }

    /// Starts waiting for the mark file. Called after signalling the script.
    pub(super) fn signalled(&self) {
        if self.mark_file.is_some() {
            self.awaiting_until.set(Some(Instant::now() + TIMEOUT));
        }
    }

    fn awaits_mark(&self) -> bool {
        let Some(until) = self.awaiting_until.get() else {
            return false;
        };
        let made = self.mark_file.as_ref().is_some_and(|file| file.exists());
        let awaits = !made && Instant::now() < until;
        if !awaits {
            self.awaiting_until.set(None);
        }
        awaits
    }

    /// Waits until a batch of `events` events may be submitted. Once the script has been
    /// signalled, a session's last batch also waits for the mark file. A call that is cancelled
    /// while waiting does not count against the rate.
    pub(super) async fn turn(&self, events: usize, last: bool) {
        let events = u32::try_from(events).unwrap_or(u32::MAX);
        loop {
            let at = self.next.get();
            tokio::time::sleep_until(at).await;
            let slow = self.awaits_mark();
            let step = if slow { SLOW } else { self.per_event * events };
            self.next.set(self.next.get().max(at) + step);
            if !(slow && last) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pace(flags: &[&str]) -> Pace {
        Pace::new(&crate::play::args::play_arguments(flags).run)
    }

    #[tokio::test(start_paused = true)]
    async fn the_rate_limit_applies_across_all_sessions() {
        let pace = pace(&["--rate", "1000"]);
        let start = Instant::now();
        for _ in 0..10 {
            pace.turn(100, false).await;
        }
        assert_eq!(start.elapsed().as_millis(), 900);
    }

    #[tokio::test(start_paused = true)]
    async fn after_the_signal_the_last_batch_waits_for_the_mark_file() {
        let space = tempfile::tempdir().expect("a temporary directory");
        let mark = space.path().join("mark");
        let pace = pace(&["--mark-file", mark.to_str().expect("UTF-8")]);
        let start = Instant::now();
        pace.turn(1, true).await;
        assert_eq!(start.elapsed(), Duration::ZERO, "there was no signal yet");
        pace.signalled();
        pace.turn(1, false).await;
        let last = async {
            pace.turn(1, true).await;
            start.elapsed()
        };
        let script = async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            std::fs::write(&mark, "1").expect("writable");
        };
        let (waited, ()) = tokio::join!(last, script);
        assert!(waited >= Duration::from_millis(500), "{waited:?}");
        assert!(waited < Duration::from_secs(1), "{waited:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_the_mark_file_times_out() {
        let pace = pace(&["--mark-file", "/nowhere/mark"]);
        pace.signalled();
        let start = Instant::now();
        pace.turn(1, true).await;
        assert!(start.elapsed() >= TIMEOUT && start.elapsed() < 2 * TIMEOUT);
    }
}
