//! I1: an acknowledged entry is already synced by a quorum (Raft, section 5.3: an entry
//! is committed once a majority has stored it).
//!
//! The check looks at what a power cut would leave on the disks, not at what nodes
//! report.

use std::collections::{BTreeMap, BTreeSet};

/// The state of a log entry on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sim) enum Held {
    Nothing,
    /// The entry's term and leader.
    Entry(u64, u64),
    /// A snapshot covers the entry.
    Covered,
}

/// Checks that the acknowledged entry at `index` is on a quorum of the disks.
///
/// In at least one of the sets in `voters`, a majority has to hold the same entry. Any set will
/// do, because the simulation does not know which set was in force when the entry was
/// committed.
pub(in crate::sim) fn durable(
    index: u64,
    disks: &BTreeMap<u64, Held>,
    voters: &BTreeSet<BTreeSet<u64>>,
) -> Result<(), String> {
    let entries: BTreeSet<(u64, u64)> = disks
        .values()
        .filter_map(|held| match held {
            Held::Entry(term, leader) => Some((*term, *leader)),
            Held::Nothing | Held::Covered => None,
        })
        .collect();
    // `None` stands for an entry that only snapshots still have.
    let entries = entries.into_iter().map(Some).chain([None]);
    let is_synced = entries.into_iter().any(|entry| {
        let has = |id: &&u64| match disks.get(id) {
            Some(Held::Entry(term, leader)) => entry == Some((*term, *leader)),
            Some(Held::Covered) => true,
            Some(Held::Nothing) | None => false,
        };
        voters
            .iter()
            .any(|voters| 2 * voters.iter().filter(has).count() > voters.len())
    });
    if is_synced || voters.is_empty() {
        return Ok(());
    }
    Err(format!(
        "I1: log entry {index} is acknowledged, and no quorum has it on disk: {disks:?}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(disks: &[(u64, Held)], voters: &[&[u64]]) -> bool {
        let disks = disks.iter().copied().collect();
        let set = |ids: &&[u64]| ids.iter().copied().collect();
        durable(9, &disks, &voters.iter().map(set).collect()).is_ok()
    }

    #[test]
    fn an_entry_on_a_quorum_is_durable() {
        use Held::{Covered, Entry, Nothing};
        assert!(judged(
            &[(1, Entry(3, 1)), (2, Entry(3, 1)), (3, Nothing)],
            &[&[1, 2, 3]]
        ));
        assert!(judged(
            &[(1, Entry(3, 1)), (2, Covered), (3, Entry(2, 2))],
            &[&[1, 2, 3]]
        ));
        assert!(judged(&[(1, Covered), (2, Covered)], &[&[1, 2, 3]]));
    }

    #[test]
    fn an_entry_on_a_minority_is_not_durable() {
        use Held::{Entry, Nothing};
        assert!(!judged(
            &[(1, Entry(3, 1)), (2, Nothing), (3, Nothing)],
            &[&[1, 2, 3]]
        ));
        assert!(!judged(
            &[(1, Entry(3, 1)), (2, Entry(2, 2)), (3, Nothing)],
            &[&[1, 2, 3]]
        ));
        assert!(!judged(
            &[
                (1, Entry(3, 1)),
                (2, Nothing),
                (3, Nothing),
                (4, Entry(3, 1))
            ],
            &[&[1, 2, 3], &[1, 2, 3, 4]]
        ));
    }

    #[test]
    fn a_quorum_of_the_previous_membership_suffices() {
        use Held::{Entry, Nothing};
        let disks = [
            (1, Entry(3, 1)),
            (2, Entry(3, 1)),
            (3, Nothing),
            (4, Nothing),
        ];
        assert!(judged(&disks, &[&[1, 2, 3], &[1, 2, 3, 4]]));
        assert!(!judged(&disks, &[&[1, 2, 3, 4]]));
    }
}
