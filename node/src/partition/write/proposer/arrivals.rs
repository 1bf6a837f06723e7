//! Whether a command should wait for the next one, so that they share an entry.
//!
//! At higher rates commands queue up and share entries anyway, and at lower rates the node has time
//! to spare. In between, each command pays an entry's fixed cost while the node is never idle.

use std::time::Duration;

use tokio::time::Instant;

use crate::limits::{BURST_GAP, SHARING_WAIT_MAX};

/// How many of the last 16 commands must have found an entry in flight. Once a steady stream shares
/// entries, only every other command does.
const OVERLAPS_MIN: u32 = 6;

/// The record of the last commands' arrivals.
#[derive(Default)]
pub(super) struct Arrivals {
    last: Option<Instant>,
    /// The time between the last two.
    gap: Duration,
    /// One bit for each: whether an entry was in flight. That is never so for a lone caller, or
    /// for the callers of a closed loop once they share an entry.
    overlaps: u16,
}

impl Arrivals {
    pub(super) fn note(&mut self, overlaps: bool) {
        let now = Instant::now();
        self.gap = self.last.replace(now).map_or(Duration::MAX, |it| now - it);
        self.overlaps = self.overlaps << 1 | u16::from(overlaps);
    }

    /// Returns the time until which the last command should wait for another. The last of a burst
    /// does not wait: in a closed loop, the next burst comes only after a commit.
    pub(super) fn wait_until(&self) -> Option<Instant> {
        let is_busy = self.overlaps.count_ones() >= OVERLAPS_MIN;
        let is_steady = (BURST_GAP..SHARING_WAIT_MAX).contains(&self.gap);
        Some(self.last.filter(|_| is_busy && is_steady)? + SHARING_WAIT_MAX)
    }

    /// Notes that no command came in time, so the caller may be alone now, and must not wait again.
    pub(super) fn note_wait_in_vain(&mut self) {
        self.overlaps = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the last of 16 commands waits, if every `overlapping`th one overlaps.
    async fn waits(arrivals: &mut Arrivals, gap: Duration, overlapping: u32) -> bool {
        for number in 1..=16 {
            tokio::time::advance(gap).await;
            arrivals.note(number % overlapping == 0);
        }
        arrivals.wait_until().is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_steady_stream_of_overlapping_commands_waits() {
        let (mut it, steady) = (Arrivals::default(), Duration::from_millis(1));
        assert!(!waits(&mut it, steady, 17).await, "a lone caller");
        assert!(!waits(&mut it, steady, 4).await, "a mostly idle node");
        assert!(!waits(&mut it, BURST_GAP / 2, 1).await, "a burst");
        assert!(
            !waits(&mut it, 2 * SHARING_WAIT_MAX, 1).await,
            "a slow link"
        );
        assert!(waits(&mut it, steady, 2).await);
        it.note_wait_in_vain();
        tokio::time::advance(steady).await;
        it.note(false);
        assert_eq!(it.wait_until(), None, "the other callers have left");
    }
}
