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
    /// Whether the node has stored a reading since the machine's boot, by which it can tell a step.
    pub(in crate::sim) has_stored: bool,
    pub(in crate::sim) is_down: bool,
}

#[derive(Default)]
pub(in crate::sim) struct Steps {
    /// The errors that a node may believe, by node and error, each with the true time of its end. The
    /// correction of a believed step is a step too.
    believed: BTreeMap<(u64, i64), u64>,
    /// The errors that each wall clock has had since it was last right, each with the true time of its step.
    made: BTreeMap<u64, Vec<(i64, u64)>>,
    /// Whether the last reading had a step that its node must ignore.
    are_ignored: bool,
}

impl Steps {
    /// Takes each node's clock at `now_ms`. Returns the wrong times that nodes may believe, each as the
    /// node and the error.
    pub(in crate::sim) fn see(
        &mut self,
        clocks: impl Iterator<Item = (u64, MachineClock)> + Clone,
        now_ms: u64,
    ) -> impl Iterator<Item = (u64, i64)> {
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
        for (node, clock) in clocks {
            if !is_wrong(clock.step_ms) {
                self.made.remove(&node);
                continue;
            }
            let lasted = self.note_step(node, clock.step_ms, now_ms);
            let is_near = |error_ms: i64| error_ms.abs_diff(clock.step_ms) <= STAMP_SKEW_MS;
            let is_small = clock.step_ms.unsigned_abs() <= 1_000 + RIGHT_CLOCK_MS;
            let is_shared = self.believed.keys().any(|(_, error_ms)| is_near(*error_ms))
                || drifting.clone().any(|(_, it)| is_near(it.drift_ms));
            if !clock.has_stored || is_small || is_shared || lasted.contains(&clock.step_ms) {
                self.believe(node, clock.step_ms, now_ms);
            } else {
                self.are_ignored = true;
            }
            for step_ms in lasted {
                self.believe(node, step_ms, now_ms);
            }
        }
        let drifted = drifting.map(|(node, it)| (node, it.drift_ms));
        self.believed.keys().copied().chain(drifted)
    }

    /// Notes the error of a wall clock. Returns those of its errors that began at least the delay ago.
    fn note_step(&mut self, node: u64, step_ms: i64, now_ms: u64) -> Vec<i64> {
        let made = self.made.entry(node).or_default();
        if made.last().is_none_or(|(last_ms, _)| *last_ms != step_ms) {
            made.push((step_ms, now_ms));
        }
        let lasted = made
            .iter()
            .filter(|(_, at_ms)| at_ms + DELAY_MS <= now_ms + 1_000);
        lasted.map(|(step_ms, _)| *step_ms).collect()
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

    fn believed(steps: &mut Steps, step_ms: i64, has_stored: bool, now_ms: u64) -> Vec<i64> {
        let clock = MachineClock {
            step_ms,
            has_stored,
            ..MachineClock::default()
        };
        let believed = steps.see([(1, clock)].into_iter(), now_ms);
        believed.map(|(_, error_ms)| error_ms).collect()
    }

    #[test]
    fn each_step_excuses_a_stamp_only_once_it_has_lasted() {
        let mut steps = Steps::default();
        assert!(believed(&mut steps, 8_000, true, 0).is_empty());
        assert!(believed(&mut steps, 900_000, true, 178_000).is_empty());
        assert_eq!(believed(&mut steps, 900_000, true, 180_000), [8_000]);
        assert!(steps.are_ignored());
        assert_eq!(
            believed(&mut steps, 900_000, true, 358_000),
            [8_000, 900_000]
        );
    }

    #[test]
    fn a_wrong_clock_at_a_boot_excuses_stamps_until_its_correction_has_lasted() {
        let mut steps = Steps::default();
        assert_eq!(believed(&mut steps, 8_000, false, 0), [8_000]);
        assert_eq!(believed(&mut steps, 0, true, 179_000), [8_000]);
        assert!(believed(&mut steps, 0, true, 180_000).is_empty());
    }
}
