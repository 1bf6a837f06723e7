//! The runs of entries that a filtered read takes from the disk.

use std::ops::Range;

use crate::limits::{READ_GAP_MAX, READ_RUN_ENTRIES};

/// Returns runs that cover the first entry of `range`, and all wanted ones. `next_wanted` gives the
/// first wanted entry from a log index on.
pub(super) fn runs(
    range: Range<u64>,
    next_wanted: impl Fn(u64) -> Option<u64>,
) -> impl Iterator<Item = Range<u64>> {
    let mut next = Some(range.start);
    std::iter::from_fn(move || {
        let start = next.filter(|start| *start < range.end)?;
        let mut end = start;
        while let Some(wanted) = next
            && wanted < range.end.min(end + READ_GAP_MAX)
            && end - start < READ_RUN_ENTRIES
        {
            // A long run grows by an eighth unseen, so that a dense one needs few look-ups.
            end = range.end.min(wanted + 1 + (end - start) / 8);
            next = next_wanted(end);
        }
        Some(start..end)
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn read(wanted: &BTreeSet<u64>, range: Range<u64>) -> Vec<u64> {
        runs(range, |index| wanted.range(index..).next().copied())
            .flatten()
            .collect()
    }

    #[test]
    fn rare_entries_are_read_alone() {
        let wanted: BTreeSet<u64> = (0..555).map(|number| number * 857).collect();
        assert!(read(&wanted, 0..476_000).iter().eq(&wanted));
    }

    proptest! {
        #[test]
        fn runs_cover_each_wanted_entry_once(wanted in prop::collection::btree_set(0..500_u64, 0..300)) {
            let read = read(&wanted, 20..400);
            prop_assert!(read.is_sorted_by(|earlier, later| earlier < later));
            prop_assert!(read[0] == 20 && read[read.len() - 1] < 400);
            prop_assert!(wanted.range(20..400).all(|index| read.contains(index)));
        }
    }
}
