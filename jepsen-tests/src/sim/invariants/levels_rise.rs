//! I7: the feature level is a function of the log. All nodes have the same level at the same
//! log index, and the level never decreases as the index grows. No entry needs a level that is
//! not in force yet.

use std::collections::BTreeMap;

use super::NodeReport;

/// The ranges of log indexes at which nodes reported each level.
#[derive(Debug, Default)]
pub(in crate::sim) struct LevelsRise {
    /// By level: the lowest and the highest index, and the node that reported the
    /// highest.
    seen: BTreeMap<u32, (u64, u64, u64)>,
    /// By level: the index of the first entry known to need that level.
    needed: BTreeMap<u32, u64>,
}

impl LevelsRise {
    pub(in crate::sim) fn see(&mut self, report: &NodeReport) -> Result<(), String> {
        if report.applied == 0 {
            return Ok(());
        }
        let at = (report.applied, report.applied, report.node);
        let (lowest, highest, node) = self.seen.entry(report.level).or_insert(at);
        *lowest = report.applied.min(*lowest);
        if report.applied > *highest {
            (*highest, *node) = (report.applied, report.node);
        }
        let mut below = self.seen.iter().zip(self.seen.iter().skip(1));
        if let Some(((low, (_, last, node)), (high, (first, _, _)))) =
            below.find(|((_, (_, last, _)), (_, (first, _, _)))| last >= first)
        {
            return Err(format!(
                "I7: node {node} is at level {low} at log index {last}, and level {high} was in force at {first}"
            ));
        }
        self.judge()
    }

    /// Records that the entry at `index` needs `level`.
    pub(in crate::sim) fn needed(&mut self, level: u32, index: u64) -> Result<(), String> {
        let lowest = self.needed.entry(level).or_insert(index);
        *lowest = index.min(*lowest);
        self.judge()
    }

    fn judge(&self) -> Result<(), String> {
        for (level, index) in &self.needed {
            for (lower, (_, last, node)) in self.seen.range(..level) {
                if last >= index {
                    return Err(format!(
                        "I7: node {node} is at level {lower} at log index {last}, and {index} has what level {level} brings"
                    ));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(node: u64, applied: u64, level: u32) -> NodeReport {
        NodeReport {
            node,
            applied,
            level,
            ..NodeReport::default()
        }
    }

    #[test]
    fn levels_that_rise_with_the_log_are_valid() {
        let mut levels = LevelsRise::default();
        for (node, applied, level) in [(1, 0, 0), (1, 5, 1), (2, 9, 2), (3, 4, 1), (3, 8, 1)] {
            assert_eq!(levels.see(&report(node, applied, level)), Ok(()));
        }
        assert_eq!(levels.needed(2, 9), Ok(()));
        assert!(levels.needed(2, 8).is_err(), "node 3 was at level 1 there");
    }

    #[test]
    fn a_level_that_contradicts_the_log_is_detected() {
        for (applied, level) in [(9, 1), (5, 2), (4, 2)] {
            let mut levels = LevelsRise::default();
            assert_eq!(levels.see(&report(1, 5, 1)), Ok(()));
            assert_eq!(levels.see(&report(1, 9, 2)), Ok(()));
            assert!(levels.see(&report(2, applied, level)).is_err(), "{applied}");
        }
    }
}
