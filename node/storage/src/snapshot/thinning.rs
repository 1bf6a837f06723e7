//! The choice of snapshots to keep: the newest two, a series of older ones, and those
//! needed to replay the kept history.

use crate::limits::SNAPSHOT_SERIES_MAX;
use std::ops::Range;

/// Chooses the snapshots to remove, and returns their log indexes. `indexes` has the log
/// indexes of all snapshots, ascending; `history` has the ranges of entries that are kept.
///
/// For each range of history, one snapshot is kept as its base: the oldest snapshot from which
/// a replay would start inside that range.
///
/// The other snapshots, except the newest two, are removed one by one until few enough are
/// left. The next to go is always the one with the smallest [`spread`]. This leaves a series
/// with about exponential spacing. Once history has been deleted, the spacing is even instead,
/// because retention can delete only up to a snapshot. `next_base` is the one that it has chosen.
pub(super) fn surplus(indexes: &[u64], history: &[Range<u64>], next_base: Option<u64>) -> Vec<u64> {
    let Some((newest, older)) = indexes.split_last() else {
        return Vec::new();
    };
    let is_base = |index: u64| {
        next_base == Some(index)
            || history.iter().any(|range| {
                let replayable = |index: u64| index + 1 >= range.start && index + 1 < range.end;
                replayable(index)
                    && !indexes
                        .iter()
                        .any(|other| *other < index && replayable(*other))
            })
    };
    let is_even = history.first().is_some_and(|range| range.start > 0);
    let age_from = (!is_even).then_some(*newest);
    let mut kept: Vec<u64> = older.to_vec();
    let mut surplus = Vec::new();
    // Neither the newest two nor the bases belong to the series.
    while kept
        .iter()
        .rev()
        .skip(1)
        .filter(|index| !is_base(**index))
        .count()
        > SNAPSHOT_SERIES_MAX
    {
        let candidate = (0..kept.len() - 1)
            .filter(|at| !is_base(kept[*at]))
            .min_by(|a, b| spread(&kept, *a, age_from).total_cmp(&spread(&kept, *b, age_from)));
        let Some(candidate) = candidate else { break };
        surplus.push(kept.remove(candidate));
    }
    surplus
}

/// The gap that removing a snapshot would leave between its neighbours, divided by the
/// snapshot's age at the log index `age_from`, if that is given.
#[expect(clippy::cast_precision_loss, reason = "only compared")]
fn spread(kept: &[u64], at: usize, age_from: Option<u64>) -> f64 {
    let before = if at == 0 { 0 } else { kept[at - 1] };
    let age = age_from.map_or(1, |newest| newest - kept[at] + 1);
    (kept[at + 1] - before) as f64 / age as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes a snapshot every `step` entries and prunes after each.
    fn run(count: u64, step: u64, history: &[Range<u64>]) -> Vec<u64> {
        let mut kept: Vec<u64> = Vec::new();
        for n in 1..=count {
            kept.push(n * step);
            let surplus = surplus(&kept, history, None);
            assert!(!surplus.contains(&(n * step)));
            kept.retain(|index| !surplus.contains(index));
        }
        kept
    }

    #[test]
    fn the_series_is_bounded_and_exponentially_spaced() {
        for count in [5, 18, 100, 5_000] {
            let history = 0..count * 10 + 1;
            let kept = run(count, 10, std::slice::from_ref(&history));
            let expected = usize::try_from(count).unwrap().min(SNAPSHOT_SERIES_MAX + 3);
            assert_eq!(kept.len(), expected, "{kept:?}");
            assert_eq!(kept[kept.len() - 2..], [count * 10 - 10, count * 10]);
        }
        let kept = run(5_000, 10, &[]);
        let ages: Vec<u64> = kept.iter().map(|index| 50_000 - index).collect();
        // Each kept snapshot is at most four times as old as the next newer one, however
        // many were taken. The newest few are not compared.
        for pair in ages.windows(2).filter(|pair| pair[1] >= 40) {
            assert!(pair[0] <= pair[1] * 4, "{ages:?}");
        }
        assert!(ages[0] > 10_000, "{ages:?}");
    }

    #[test]
    fn with_retention_no_gap_exceeds_an_eighth_of_the_history() {
        for limit in [30, 700, 5_000] {
            let mut kept = vec![1];
            for newest in 2..5 * limit {
                kept.push(newest);
                let history = kept[0] + 1..newest + 1;
                let surplus = surplus(&kept, std::slice::from_ref(&history), None);
                kept.retain(|index| !surplus.contains(index));
                if kept[1] + limit <= newest {
                    kept.remove(0);
                }
                assert!(newest - kept[0] <= limit + limit.div_ceil(8), "{kept:?}");
            }
        }
    }

    #[test]
    fn the_next_base_stays() {
        let indexes: Vec<u64> = (1..30).collect();
        let doomed = surplus(&indexes, &[], None)[0];
        assert!(!surplus(&indexes, &[], Some(doomed)).contains(&doomed));
    }

    #[test]
    fn the_base_of_every_range_of_history_stays() {
        let kept = run(2_000, 10, &[301..620, 5_001..20_001]);
        assert!(kept.contains(&300), "{kept:?}");
        assert!(kept.contains(&5_000), "{kept:?}");
    }
}
