//! A node never goes back to an older leadership, not even after a crash, because it syncs
//! each vote before it acts on the vote (Raft, figure 2: persistent state).
//!
//! openraft orders leaderships by term, then by node id. So a term can have several
//! leaders, each with a higher node id than the one before (`leader_id_adv`). Log ids
//! contain both the term and the leader's id.

use std::collections::{BTreeMap, BTreeSet};

use super::NodeReport;

/// The leaderships seen so far.
#[derive(Debug, Default)]
pub(in crate::sim) struct LeadersRise {
    /// By node: its highest term, and the highest (term, leader) that it has followed.
    highest: BTreeMap<u64, (u64, (u64, u64))>,
    /// Every leadership seen: its term and node.
    led: BTreeSet<(u64, u64)>,
}

impl LeadersRise {
    pub(in crate::sim) fn see(&mut self, report: &NodeReport) -> Result<(), String> {
        if report.leader == report.node {
            self.led.insert((report.term, report.node));
        }
        let (term, leadership) = self.highest.entry(report.node).or_default();
        if report.term < *term {
            return Err(format!(
                "node {} went back from term {term} to {}",
                report.node, report.term
            ));
        }
        *term = report.term;
        // 0 means that the node knows of no leader, for example during an election.
        if report.leader != 0 {
            let follows = (report.term, report.leader);
            if follows < *leadership {
                return Err(format!(
                    "node {} went back from the leader {} of term {} to {}",
                    report.node, leadership.1, leadership.0, report.leader
                ));
            }
            *leadership = follows;
        }
        Ok(())
    }

    /// Returns the number of leaderships seen.
    pub(in crate::sim) fn leaderships(&self) -> u64 {
        self.led.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(node: u64, term: u64, leader: u64) -> NodeReport {
        NodeReport {
            node,
            term,
            leader,
            ..NodeReport::default()
        }
    }

    #[test]
    fn a_decreasing_term_is_detected() {
        let mut leaders = LeadersRise::default();
        assert_eq!(leaders.see(&report(1, 4, 0)), Ok(()));
        assert_eq!(leaders.see(&report(2, 3, 2)), Ok(()));
        assert!(leaders.see(&report(1, 3, 2)).is_err());
    }

    #[test]
    fn a_lower_leader_of_the_same_term_is_detected() {
        let mut leaders = LeadersRise::default();
        assert_eq!(leaders.see(&report(1, 4, 2)), Ok(()));
        assert_eq!(leaders.see(&report(1, 4, 0)), Ok(()));
        assert_eq!(leaders.see(&report(1, 4, 3)), Ok(()));
        assert!(leaders.see(&report(1, 4, 2)).is_err());
    }
}
