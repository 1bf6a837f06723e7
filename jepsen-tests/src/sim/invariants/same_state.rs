//! I7, and Raft's state machine safety (figure 3): nodes that have applied the same log
//! index have the same state, at whatever time and after however many restarts.

use std::collections::BTreeMap;

use super::NodeReport;

/// The digests that nodes have reported of their states.
#[derive(Debug, Default)]
pub(in crate::sim) struct SameState {
    /// By log index: the digest, and the node that reported it first.
    digests: BTreeMap<u64, (Vec<u8>, u64)>,
    compared: u64,
}

impl SameState {
    pub(in crate::sim) fn see(&mut self, report: &NodeReport) -> Result<(), String> {
        if report.digest.is_empty() {
            if report.applied == 0 {
                return Ok(());
            }
            return Err(format!(
                "I7: node {} has applied log index {} and no digest of it",
                report.node, report.applied
            ));
        }
        let (digest, first) = self
            .digests
            .entry(report.applied)
            .or_insert_with(|| (report.digest.clone(), report.node));
        if *digest == report.digest {
            self.compared += u64::from(*first != report.node);
            return Ok(());
        }
        Err(format!(
            "I7: at log index {} node {} has another digest than node {first} had",
            report.applied, report.node
        ))
    }

    /// Returns how often a node confirmed another's digest.
    pub(in crate::sim) fn compared(&self) -> u64 {
        self.compared
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_digest_is_detected() {
        let mut state = SameState::default();
        let report = |applied| NodeReport {
            node: 1,
            applied,
            ..NodeReport::default()
        };
        assert_eq!(state.see(&report(0)), Ok(()));
        assert!(state.see(&report(7)).is_err());
        assert_eq!(state.compared(), 0);
    }

    #[test]
    fn different_digests_at_one_index_are_detected() {
        let mut state = SameState::default();
        let at = |node, applied, digest: &[u8]| NodeReport {
            node,
            applied,
            digest: digest.to_vec(),
            ..NodeReport::default()
        };
        assert_eq!(state.see(&at(1, 7, b"a")), Ok(()));
        assert_eq!(state.see(&at(2, 8, b"b")), Ok(()));
        assert_eq!(state.see(&at(2, 7, b"a")), Ok(()));
        assert_eq!(state.compared(), 1);
        assert!(state.see(&at(3, 8, b"c")).is_err());
    }
}
