//! Check that a change of the voters leaves a quorum.
//!
//! Pure: it depends only on the voters before and after, and on the nodes that respond now.

use std::collections::BTreeSet;
use std::fmt;

use huntlog_raft::NodeId;

/// A set of voters of which too few respond for a quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct QuorumLoss {
    pub voters: BTreeSet<NodeId>,
    /// The voters that do not respond.
    pub silent: BTreeSet<NodeId>,
    /// The number of voters that must respond.
    pub needed: usize,
}

impl QuorumLoss {
    /// Returns the number of voters that respond.
    pub(crate) fn answering(&self) -> usize {
        self.voters.len() - self.silent.len()
    }
}

impl fmt::Display for QuorumLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "of the voters {} only {} would be reachable and {} are needed: until more of {} are reachable, nothing is acknowledged, no leader is elected, and this change cannot finish",
            list(&self.voters),
            self.answering(),
            self.needed,
            list(&self.silent),
        )
    }
}

/// Joins ids with commas.
pub(in crate::cluster) fn list(ids: &BTreeSet<NodeId>) -> String {
    let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
    ids.join(", ")
}

/// Checks that the voters `before` and `after` a change both have a quorum among the
/// `answering` nodes: both sets have to commit the change.
///
/// # Errors
/// The first of the two sets that has no quorum.
pub(crate) fn keeps_quorum(
    before: &BTreeSet<NodeId>,
    after: &BTreeSet<NodeId>,
    answering: &BTreeSet<NodeId>,
) -> Result<(), QuorumLoss> {
    for voters in [before, after] {
        let silent: BTreeSet<NodeId> = voters.difference(answering).copied().collect();
        let loss = QuorumLoss {
            voters: voters.clone(),
            silent,
            needed: voters.len() / 2 + 1,
        };
        if loss.answering() < loss.needed {
            return Err(loss);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set<const N: usize>(ids: [u64; N]) -> BTreeSet<NodeId> {
        BTreeSet::from(ids.map(NodeId))
    }

    fn judge<const B: usize, const A: usize, const W: usize>(
        before: [u64; B],
        after: [u64; A],
        answering: [u64; W],
    ) -> Result<(), (usize, usize)> {
        keeps_quorum(&set(before), &set(after), &set(answering))
            .map_err(|loss| (loss.answering(), loss.needed))
    }

    #[test]
    fn changes_are_allowed_while_all_nodes_respond() {
        assert_eq!(judge([1, 2, 3], [1, 2, 3, 4], [1, 2, 3, 4]), Ok(()));
        assert_eq!(judge([1, 2, 3, 4], [1, 2, 3], [1, 2, 3, 4]), Ok(()));
        assert_eq!(judge([1, 2], [1], [1, 2]), Ok(()));
        assert_eq!(judge([1], [1, 2], [1, 2]), Ok(()));
    }

    #[test]
    fn a_dead_voter_can_be_removed_and_a_live_one_cannot() {
        assert_eq!(judge([1, 2, 3], [1, 2], [1, 2]), Ok(()));
        assert_eq!(judge([1, 2, 3], [1, 3], [1, 2]), Err((1, 2)));
    }

    #[test]
    fn a_responding_new_voter_compensates_for_a_dead_one() {
        assert_eq!(judge([1, 2, 3], [1, 2, 3, 4], [1, 2, 4]), Ok(()));
        assert_eq!(judge([1, 2, 3, 4], [1, 2, 4], [1, 2, 4]), Ok(()));
        // A new voter that is silent does not help: two of the four respond, and three are
        // needed.
        assert_eq!(judge([1, 2, 3], [1, 2, 3, 4], [1, 2]), Err((2, 3)));
    }

    #[test]
    fn an_even_number_of_voters_needs_more_than_half() {
        assert_eq!(judge([1, 2, 3, 4, 5], [1, 2, 3, 4], [1, 2, 3]), Ok(()));
        assert_eq!(judge([1, 2, 3, 4, 5], [1, 2, 4, 5], [1, 2, 3]), Err((2, 3)));
    }

    #[test]
    fn no_change_is_allowed_without_a_current_quorum() {
        assert_eq!(judge([1, 2, 3], [1], [1]), Err((1, 2)));
    }

    /// Compares [`keeps_quorum`] with a brute-force search for a quorum, for every case of
    /// up to six nodes.
    #[test]
    fn keeps_quorum_matches_a_brute_force_search() {
        let subset = |mask: u32| -> BTreeSet<NodeId> {
            (0..6)
                .filter(|bit| mask >> bit & 1 == 1)
                .map(NodeId)
                .collect()
        };
        let has_quorum = |voters: u32, answering: u32| {
            (0..64u32).any(|quorum| {
                quorum & !(voters & answering) == 0 && 2 * quorum.count_ones() > voters.count_ones()
            })
        };
        for before in 1..64 {
            for bit in 0..6 {
                let after = before ^ (1 << bit);
                if after == 0 {
                    continue;
                }
                for answering in 0..64 {
                    let expected = has_quorum(before, answering) && has_quorum(after, answering);
                    let judged = keeps_quorum(&subset(before), &subset(after), &subset(answering));
                    assert_eq!(judged.is_ok(), expected, "{before} {after} {answering}");
                }
            }
        }
    }

    #[test]
    fn the_quorum_loss_message_lists_voters_and_counts() {
        let loss = keeps_quorum(&set([1, 2, 3]), &set([1, 3]), &set([1, 2])).expect_err("loss");
        let words = loss.to_string();
        assert!(words.contains("of the voters 1, 3 only 1 would be reachable and 2 are needed"));
        assert!(words.contains("until more of 3 are reachable, nothing is acknowledged"));
    }
}
