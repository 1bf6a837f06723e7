//! I2: every value that was acknowledged or shown to a reader is in every later read.
//!
//! Source: Raft, section 5.4 (leader completeness). Like Jepsen's "set full" checker, this one
//! looks for every acknowledged value in the final read. Earlier reads that miss an already
//! acknowledged value are reported under I6.

use std::collections::{BTreeMap, BTreeSet};

use super::index::{Index, Key, Seen, violation};
use super::invariant::{Invariant, Violation};

pub(super) fn check(
    index: &Index<'_>,
    violations: &mut Vec<Violation>,
    insufficient: &mut Vec<String>,
) {
    insufficient.extend(index.unfinished.iter().map(ToString::to_string));
    for (name, key) in &index.keys {
        if key.appends.is_empty() {
            continue;
        }
        in_final_read(name, key, violations, insufficient);
        if index.unfinished.is_empty() {
            in_drained_subscription(name, key, violations, insufficient);
        }
    }
}

fn in_final_read(
    name: &str,
    key: &Key<'_>,
    violations: &mut Vec<Violation>,
    insufficient: &mut Vec<String>,
) {
    let Some(read) = key.final_read() else {
        insufficient.push(format!(
            "{name} is not read whole after its last acknowledged append"
        ));
        return;
    };
    let entries = read.op.entries.iter().flatten();
    let there: BTreeMap<u64, u64> = entries.map(|&(offset, value)| (value, offset)).collect();
    for answer in key.acknowledgements() {
        if answer.offset >= read.op.from && !there.contains_key(&answer.op.v) {
            let what = format!(
                "value {} of {name}, acknowledged at offset {}, is not in the final read",
                answer.op.v, answer.offset
            );
            let events = [answer.invoked, answer.ok].into_iter().chain(read.ok());
            violations.push(violation(Invariant::I2, events, what));
        }
    }
    // A node shows only committed entries. So a value that a reader has seen must stay,
    // even if it was never acknowledged.
    let mut missed = BTreeSet::new();
    for seen in key.seen.iter().filter(|seen| seen.event < read.invoked) {
        for &(offset, value) in seen.entries {
            let kept = offset >= read.op.from;
            if kept && !there.contains_key(&value) && missed.insert(value) {
                let what = format!(
                    "value {value} of {name}, shown at offset {offset}, is not in the final read"
                );
                let events = [seen.event].into_iter().chain(read.ok());
                violations.push(violation(Invariant::I2, events, what));
            }
        }
    }
}

fn in_drained_subscription(
    name: &str,
    key: &Key<'_>,
    violations: &mut Vec<Violation>,
    insufficient: &mut Vec<String>,
) {
    // If no value is known to be applied, there is nothing to deliver.
    let shown = key.seen.iter().any(|seen| !seen.entries.is_empty());
    if !shown && key.acknowledgements().next().is_none() {
        return;
    }
    let Some((sub, polls)) = furthest_subscription(key) else {
        insufficient.push(format!("no subscription to {name} is drained"));
        return;
    };
    let entries = || polls.iter().flat_map(|poll| poll.entries);
    let delivered: BTreeSet<u64> = entries().map(|&(_, value)| value).collect();
    let last = polls.last().map(|poll| poll.event);
    // Retention may delete entries before a slow subscription gets them.
    let first_kept = key.first_kept();
    for answer in key.acknowledgements() {
        if answer.offset >= first_kept && !delivered.contains(&answer.op.v) {
            let what = format!(
                "value {} of {name}, acknowledged, was never delivered to subscription {sub}, which came furthest",
                answer.op.v
            );
            let events = [answer.invoked, answer.ok].into_iter().chain(last);
            violations.push(violation(Invariant::I2, events, what));
        }
    }
}

/// The subscription that reached the highest offset; among equals, the one with the
/// most entries.
fn furthest_subscription<'k>(key: &'k Key<'_>) -> Option<(&'k str, &'k [Seen<'k>])> {
    let subscriptions = key.subscriptions.iter();
    let furthest = subscriptions.max_by_key(|(_, polls)| {
        let entries = || polls.iter().flat_map(|poll| poll.entries);
        (
            entries().map(|&(offset, _)| offset).max(),
            entries().count(),
        )
    });
    furthest.map(|(sub, polls)| (*sub, polls.as_slice()))
}

#[cfg(test)]
mod tests {
    use super::super::script::{assert_insufficient, assert_violates, judged};
    use super::Invariant::I2;

    #[test]
    fn an_acked_value_missing_from_the_final_read_is_a_violation() {
        assert_violates(
            I2,
            "0 > append h p0 1 17
             0 ok append h p0 1 17 @0
             1 > poll h s
             1 ok poll h s = 0:17
             1 > read h 0
             1 ok read h 0 =",
        );
    }

    #[test]
    fn an_acked_value_missing_from_the_subscription_is_a_violation() {
        assert_violates(
            I2,
            "0 > append h p0 1 17
             0 ok append h p0 1 17 @0
             1 > poll h s
             1 ok poll h s =
             1 > read h 0
             1 ok read h 0 = 0:17",
        );
    }

    #[test]
    fn a_lost_value_with_an_acknowledged_resend_is_a_violation() {
        assert_violates(
            I2,
            "0 > append h p0 1 17
             0 info append h p0 1 17
             1 > resend h p0 1 17
             1 ok resend h p0 1 17 @0
             2 > poll h s
             2 ok poll h s = 0:17
             2 > read h 0
             2 ok read h 0 =",
        );
    }

    #[test]
    fn a_value_that_was_read_and_then_lost_is_a_violation() {
        for shown in [
            "2 > poll h s
             2 ok poll h s = 0:17",
            "2 > stale h 0 0
             2 ok stale h 0 0 = 0:17",
        ] {
            assert_violates(
                I2,
                &format!(
                    "0 > append h p0 1 17
                     0 info append h p0 1 17
                     {shown}
                     2 > read h 0
                     2 ok read h 0 ="
                ),
            );
        }
    }

    #[test]
    fn a_replaced_subscription_is_not_checked() {
        let judgement = judged(
            "0 > append h p0 1 17
             0 ok append h p0 1 17 @0
             0 > append h p0 2 18
             0 ok append h p0 2 18 @1
             0 > append h p0 3 19
             0 ok append h p0 3 19 @2
             0 > append h p0 4 20
             0 ok append h p0 4 20 @3
             1 > poll h s.0
             1 ok poll h s.0 = 0:17 1:18
             2 > read h 3 given-up
             2 ok read h 3 given-up = 3:20
             1 > poll h s.1
             1 ok poll h s.1 = 3:20",
        );
        assert_eq!(judgement.violations, []);
    }

    #[test]
    fn a_key_that_is_not_read_to_the_end_has_no_verdict() {
        assert_insufficient(
            "0 > append h p0 1 17
             0 ok append h p0 1 17 @0
             1 > poll h s
             1 ok poll h s = 0:17",
            "h is not read whole",
        );
        assert_insufficient(
            "1 > read h 0
             0 > append h p0 1 17
             0 ok append h p0 1 17 @0
             1 ok read h 0 = 0:17
             1 > poll h s
             1 ok poll h s = 0:17",
            "h is not read whole",
        );
        assert_insufficient(
            "0 > append h p0 1 17
             0 ok append h p0 1 17 @0
             1 > read h 0
             1 ok read h 0 = 0:17",
            "no subscription to h",
        );
    }

    #[test]
    fn a_key_whose_appends_were_all_refused_needs_no_subscription() {
        let judgement = judged(
            "0 > append h p0 1 17
             0 fail append h p0 1 17
             1 > read h 0
             1 ok read h 0 =",
        );
        assert!(
            !judgement
                .insufficient
                .iter()
                .any(|what| what.contains("subscription")),
            "{:?}",
            judgement.insufficient
        );
    }

    #[test]
    fn a_visible_value_needs_a_subscription_even_if_unacknowledged() {
        assert_insufficient(
            "0 > append h p0 1 17
             0 info append h p0 1 17
             1 > read h 0
             1 ok read h 0 = 0:17",
            "no subscription to h",
        );
    }

    #[test]
    fn only_values_deleted_by_retention_may_be_missing() {
        let script = |late: &str| {
            format!(
                "0 > append h p0 1 17
                 0 ok append h p0 1 17 @0
                 0 > append h p0 2 18
                 0 ok append h p0 2 18 @1
                 0 > append h p0 3 19
                 0 ok append h p0 3 19 @2
                 1 > read h 1 given-up
                 1 ok read h 1 given-up = {late}
                 2 > poll h s.1
                 2 ok poll h s.1 = 1:18 2:19"
            )
        };
        assert_eq!(judged(&script("1:18 2:19")).violations, []);
        assert_violates(I2, &script("1:18"));
        assert_violates(I2, &script("2:19"));
    }
}
