//! I52: a step of the wall clocks moves no stamp until something confirms it.
//!
//! This module decides which wrong clocks a node may believe. Only those excuse a stamp in
//! [`super::true_stamps`].

use std::collections::BTreeMap;

use huntlog_node::limits::CLOCK_STEP_DELAY;

use super::true_stamps::{RIGHT_CLOCK_MS, STAMP_SKEW_MS};

const DELAY_MS: u64 = 1_000 * CLOCK_STEP_DELAY.as_secs();

#[derive(Debug, Clone, Copy, Default)]
pub(in crate::sim) struct MachineClock {
    /// The error of the wall clock alone.
    pub(in crate::sim) step_ms: i64,
    /// The error that all clocks of the machine share.
    pub(in crate::sim) drift_ms: i64,
    /// The true time at which the node has last stored a reading, since the machine's boot.
    pub(in crate::sim) stored_ms: Option<u64>,
    pub(in crate::sim) is_down: bool,
}

#[derive(Default)]
pub(in crate::sim) struct Steps {
    /// The errors that a node may believe, by node and error, each with the true time of its end. The
    /// correction of a believed step is a step too.
    believed: BTreeMap<(u64, i64), u64>,
    /// Whether the last reading had a step that its node must ignore.
    are_ignored: bool,
}

impl Steps {
    /// Takes each node's clock at `now_ms`. Returns the nodes that may believe a wrong time.
    pub(in crate::sim) fn see(
        &mut self,
        clocks: impl Iterator<Item = (u64, MachineClock)> + Clone,
        now_ms: u64,
    ) -> impl Iterator<Item = u64> {
        let is_wrong = |error_ms: i64| error_ms.unsigned_abs() > RIGHT_CLOCK_MS;
        let drifting = clocks.clone().filter(move |(_, it)| is_wrong(it.drift_ms));
        // A restart begins the delay of a correction again.
        for ((node, _), until_ms) in &mut self.believed {
            if clocks.clone().any(|(id, it)| id == *node && it.is_down) {
                *until_ms = now_ms + DELAY_MS;
            }
        }
        self.believed.retain(|_, until_ms| now_ms < *until_ms);
        self.are_ignored = false;
        for (node, clock) in clocks.filter(|(_, it)| is_wrong(it.step_ms)) {
            let is_near = |error_ms: i64| error_ms.abs_diff(clock.step_ms) <= STAMP_SKEW_MS;
            let is_unchecked = clock
                .stored_ms
                .is_none_or(|at_ms| at_ms + DELAY_MS <= now_ms + 1_000);
            let is_small = clock.step_ms.unsigned_abs() <= 1_000 + RIGHT_CLOCK_MS;
            let is_shared = self.believed.keys().any(|(_, error_ms)| is_near(*error_ms))
                || drifting.clone().any(|(_, it)| is_near(it.drift_ms));
            if is_unchecked || is_small || is_shared {
                self.believe(node, clock.step_ms, now_ms);
            } else {
                self.are_ignored = true;
            }
        }
        let believing = self.believed.keys().map(|(node, _)| *node);
        believing.chain(drifting.map(|(node, _)| node))
    }

    /// Notes that `node` may follow a step, for example because an operator accepts it.
    pub(in crate::sim) fn believe(&mut self, node: u64, step_ms: i64, now_ms: u64) {
        self.believed.insert((node, step_ms), now_ms + DELAY_MS);
    }

    pub(in crate::sim) fn are_ignored(&self) -> bool {
        self.are_ignored
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn believing(steps: &mut Steps, step_ms: i64, stored_ms: Option<u64>, now_ms: u64) -> usize {
        let clock = MachineClock {
            step_ms,
            stored_ms,
            ..MachineClock::default()
        };
        steps.see([(1, clock)].into_iter(), now_ms).count()
    }

    #[test]
    fn a_step_excuses_a_stamp_only_once_it_has_lasted() {
        let mut steps = Steps::default();
        assert_eq!(believing(&mut steps, 8_000, Some(0), 178_000), 0);
        assert!(steps.are_ignored());
        assert_eq!(believing(&mut steps, 8_000, Some(0), 180_000), 1);
    }

    #[test]
    fn a_wrong_clock_at_a_boot_excuses_stamps_until_its_correction_has_lasted() {
        let mut steps = Steps::default();
        assert_eq!(believing(&mut steps, 8_000, None, 0), 1);
        assert_eq!(believing(&mut steps, 0, Some(0), 179_000), 1);
        assert_eq!(believing(&mut steps, 0, Some(0), 180_000), 0);
    }
}
