//! I51: a leader appends no command but the raise of the feature level, until its log is at a level
//! that its release serves. In a new cluster, that is the founding level.
//!
//! The checker reads the entries that leaders append, and asks no node for its level.

use std::collections::BTreeMap;

use huntlog_machine::FIRST_LEVEL;
use huntlog_storage::PartitionId;

use super::NewEntry;

pub(in crate::sim) struct ServedLevel {
    /// The highest level that all initial members support.
    founding: u32,
    /// The level with which a restore has ended every log.
    pub(in crate::sim) restored: u32,
    /// For each partition and level, the lowest index at which a leader has appended the raise.
    raises: BTreeMap<(PartitionId, u32), u64>,
}

impl ServedLevel {
    pub(in crate::sim) fn new(founding: u32) -> Self {
        Self {
            founding,
            restored: FIRST_LEVEL,
            raises: BTreeMap::new(),
        }
    }

    /// Judges the `entries` of a leader whose release reads levels up to `newest`.
    pub(in crate::sim) fn see(&mut self, entries: &[NewEntry], newest: u32) -> Result<(), String> {
        let need = self.founding.max(newest - 1);
        for entry in entries {
            if let Some(level) = entry.raises_to {
                let first = self.raises.entry((entry.partition, level));
                let first = first.or_insert(entry.index);
                *first = entry.index.min(*first);
            }
        }
        let level_at = |entry: &NewEntry| {
            let raises = self.raises.iter().filter(|((partition, _), index)| {
                *partition == entry.partition && **index <= entry.index
            });
            let levels = raises.map(|((_, level), _)| *level);
            levels.fold(self.restored, u32::max)
        };
        match entries.iter().find(|entry| level_at(entry) < need) {
            None => Ok(()),
            Some(entry) => Err(format!(
                "I51: entry {} of partition {} is appended at level {}, below level {need}",
                entry.index,
                entry.partition,
                level_at(entry)
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(partition: u32, index: u64, raises_to: Option<u32>) -> NewEntry {
        NewEntry {
            partition: PartitionId(partition),
            index,
            stamp_ms: 0,
            latest_ms: 0,
            stamped_ms: 0..=0,
            raises_to,
        }
    }

    #[test]
    fn only_entries_after_their_partitions_raise_are_valid() {
        let mut checker = ServedLevel::new(13);
        let entries = [entry(0, 3, None), entry(0, 2, Some(13))];
        assert_eq!(checker.see(&entries, 13), Ok(()));
        assert!(checker.see(&[entry(0, 1, None)], 13).is_err());
        assert!(checker.see(&[entry(1, 9, None)], 13).is_err());
        assert!(checker.see(&[entry(2, 2, Some(12))], 13).is_err());
    }

    #[test]
    fn a_new_release_must_raise_an_old_log_first() {
        let mut checker = ServedLevel::new(10);
        let entries = [entry(0, 2, Some(10)), entry(0, 3, None)];
        assert_eq!(checker.see(&entries, 10), Ok(()));
        assert!(checker.see(&[entry(0, 4, None)], 13).is_err());
        let entries = [entry(0, 5, Some(12)), entry(0, 6, None)];
        assert_eq!(checker.see(&entries, 13), Ok(()));
    }
}
