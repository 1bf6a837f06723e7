//! A world's choice of shrunk thresholds, as in FoundationDB's simulation. Small workloads then take
//! the paths that only a large game reaches otherwise.

use std::collections::BTreeMap;

use huntlog_planted::thresholds::ALL;

use super::random::Random;
use super::trace::Trace;

/// The prefix of a threshold's row in the coverage.
pub(crate) const CROSSED: &str = "crossed_";

/// Whether this build's nodes and clients read the shrunk values, and report their counts.
pub(super) const ARE_HOOKED: bool = cfg!(feature = "planted-bugs");

/// Shrinks a random subset of the thresholds. If `JEPSEN_SHRINK` is set, only those that it lists
/// stay in the subset.
pub(super) fn shrink(mut random: Random, trace: &Trace) {
    if !ARE_HOOKED {
        return;
    }
    let only = std::env::var("JEPSEN_SHRINK").ok();
    let is_allowed = |name| {
        only.as_ref()
            .is_none_or(|list| list.split(',').any(|listed| listed == name))
    };
    // One small value can hide the path behind another, so the share varies too.
    let per_mille = *random.pick(&[0, 100, 250, 600]);
    let mut chosen = BTreeMap::new();
    for threshold in ALL {
        let value = *random.pick(threshold.choices);
        if random.per_mille(per_mille) && is_allowed(threshold.name) {
            chosen.insert(threshold.name, value);
        }
    }
    trace.line(&format!("shrunk thresholds: {chosen:?}"));
    for threshold in ALL {
        if let Some(value) = chosen.get(threshold.name) {
            threshold.shrink_to(*value);
        }
    }
}

/// Returns how often each threshold was crossed, as rows of the coverage.
pub(super) fn crossings() -> impl Iterator<Item = (String, u64)> {
    let hooked = if ARE_HOOKED { ALL } else { &[] };
    hooked.iter().map(|threshold| {
        (
            format!("{CROSSED}{}", threshold.name),
            threshold.crossings(),
        )
    })
}
