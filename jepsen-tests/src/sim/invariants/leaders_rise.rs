//! A node never goes back to an older leadership, not even after a crash, because it syncs
//! each vote before it acts on the vote (Raft, figure 2: persistent state).
//!
//! openraft orders leaderships by term, then by node id. So a term can have several
//! leaders, each with a higher node id than the one before (`leader_id_adv`). Log ids
//! contain both the term and the leader's id.

use std::collections::{BTreeMap, BTreeSet};

use super::Said;

/// The leaderships seen so far.
#[derive(Debug, Default)]
pub(in crate::sim) struct LeadersRise {
    /// By node: its highest term, and the highest (term, leader) that it has followed.
    highest: BTreeMap<u64, (u64, (u64, u64))>,
    /// Every leadership seen: its term and node.
    led: BTreeSet<(u64, u64)>,
}

impl LeadersRise {
    pub(in crate::sim) fn see(&mut self, said: &Said) -> Result<(), String> {
        if said.leader == said.node {
            self.led.insert((said.term, said.node));
        }
        let (term, leadership) = self.highest.entry(said.node).or_default();
        if said.term < *term {
            return Err(format!(
                "node {} went back from term {term} to {}",
                said.node, said.term
            ));
        }
        *term = said.term;
        // 0 means that the node knows of no leader, for example during an election.
        if said.leader != 0 {
            let follows = (said.term, said.leader);
            if follows < *leadership {
                return Err(format!(
                    "node {} went back from the leader {} of term {} to {}",
                    said.node, leadership.1, leadership.0, said.leader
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

    fn said(node: u64, term: u64, leader: u64) -> Said {
        Said {
            node,
            term,
            leader,
            ..Said::default()
        }
    }

    #[test]
    fn a_decreasing_term_is_detected() {
        let mut leaders = LeadersRise::default();
        assert_eq!(leaders.see(&said(1, 4, 0)), Ok(()));
        assert_eq!(leaders.see(&said(2, 3, 2)), Ok(()));
        assert!(leaders.see(&said(1, 3, 2)).is_err());
    }

    #[test]
    fn a_lower_leader_of_the_same_term_is_detected() {
        let mut leaders = LeadersRise::default();
        assert_eq!(leaders.see(&said(1, 4, 2)), Ok(()));
        assert_eq!(leaders.see(&said(1, 4, 0)), Ok(()));
        assert_eq!(leaders.see(&said(1, 4, 3)), Ok(()));
        assert!(leaders.see(&said(1, 4, 2)).is_err());
    }
}
