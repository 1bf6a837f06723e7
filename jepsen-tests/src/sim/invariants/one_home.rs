//! I13: a hunt has one home. All its events are in the partition that its id names, by pool and
//! slot, and their revisions count from 1 without a gap, so the hunt was created once.

use std::collections::BTreeMap;

use huntlog_ids::Layout;

/// The hunts found in one pass over a partition's log.
pub(in crate::sim) struct OneHome {
    partition: u32,
    layout: Layout,
    /// Whether the pass began at offset 0. Otherwise a hunt's first events may be deleted.
    whole: bool,
    revisions: BTreeMap<String, u64>,
}

impl OneHome {
    pub(in crate::sim) fn new(partition: u32, layout: Layout, whole: bool) -> Self {
        Self {
            partition,
            layout,
            whole,
            revisions: BTreeMap::new(),
        }
    }

    /// Checks the next event of the log.
    pub(in crate::sim) fn see(&mut self, hunt: &str, revision: u64) -> Result<(), String> {
        let home = self.layout.partition_of(hunt).0;
        if home != self.partition {
            return Err(format!(
                "I13: {hunt} has an event outside its partition {home}"
            ));
        }
        let before = self.revisions.insert(hunt.to_owned(), revision);
        match before.or(self.whole.then_some(0)) {
            Some(before) if revision != before + 1 => Err(format!(
                "I13: revision {revision} of {hunt} follows {before}"
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_partition_a_gap_and_a_second_creation_are_detected() {
        let home = Layout::new(2).partition_of("h").0;
        let sound = |partition, whole, revisions: &[u64]| {
            let mut homes = OneHome::new(partition, Layout::new(2), whole);
            revisions
                .iter()
                .all(|revision| homes.see("h", *revision).is_ok())
        };
        assert!(sound(home, true, &[1, 2]));
        assert!(sound(home, false, &[7, 8]));
        assert!(!sound(1 - home, true, &[1]));
        assert!(!sound(home, true, &[2]));
        assert!(!sound(home, false, &[7, 9]));
        assert!(!sound(home, true, &[1, 2, 1]));
    }
}
