//! I10: a failed operation was not applied, and no reader is shown a value that nobody
//! sent.
//!
//! Source: Elle's aborted reads (G1a) and garbage reads (Alvaro and
//! Kingsbury, 2020).

use super::index::{Index, Key, Operation, Seen, violation};
use super::invariant::{Invariant, Violation};

pub(super) fn check(index: &Index<'_>, violations: &mut Vec<Violation>) {
    for (name, key) in &index.keys {
        for seen in &key.seen {
            for &(offset, value) in seen.entries {
                sent(name, key, seen, offset, value, violations);
            }
        }
        refused_and_acknowledged(name, key, violations);
    }
    refused_changes(index, violations);
}

/// Checks that each effect that was seen has an earlier change that may have been applied.
fn refused_changes(index: &Index<'_>, violations: &mut Vec<Violation>) {
    for sighting in &index.sightings {
        let (key, Some(seen)) = (&sighting.op.key, sighting.ok()) else {
            continue;
        };
        let changes = index.changes.get(key.as_str()).into_iter().flatten();
        let earlier: Vec<_> = changes.filter(|change| change.invoked < seen).collect();
        if earlier.iter().all(|change| change.failed().is_some()) {
            let what = format!("`{key}` is in effect, but no change was said to bring it about");
            let events = earlier.iter().flat_map(|change| change.events());
            violations.push(violation(Invariant::I10, events.chain([seen]), what));
        }
    }
}

/// Checks that a batch reported as not applied is not acknowledged when it is sent
/// again.
fn refused_and_acknowledged(name: &str, key: &Key<'_>, violations: &mut Vec<Violation>) {
    for answer in key.acknowledgements() {
        let failed = key.append_of(answer.op.v).and_then(Operation::failed);
        if let Some(failed) = failed {
            let what = format!(
                "value {} of {name} was said not to be applied, and then to be at {}",
                answer.op.v, answer.offset
            );
            violations.push(violation(Invariant::I10, [failed, answer.ok], what));
        }
    }
}

fn sent(
    name: &str,
    key: &Key<'_>,
    seen: &Seen<'_>,
    offset: u64,
    value: u64,
    violations: &mut Vec<Violation>,
) {
    let Some(append) = key.append_of(value) else {
        let what = format!("value {value} at offset {offset} of {name} was appended by nobody");
        violations.push(violation(Invariant::I10, [seen.event], what));
        return;
    };
    if append.invoked > seen.event {
        let what = format!("value {value} of {name} was seen before it was sent");
        violations.push(violation(
            Invariant::I10,
            [seen.event, append.invoked],
            what,
        ));
    }
    if let Some(failed) = append.failed() {
        let what =
            format!("value {value} of {name} was said not to be applied, and is at {offset}");
        let events = [append.invoked, failed, seen.event];
        violations.push(violation(Invariant::I10, events, what));
    }
}

#[cfg(test)]
mod tests {
    use super::super::script::{assert_violates, judged};
    use super::Invariant::I10;

    #[test]
    fn a_failed_append_in_the_log_is_a_violation() {
        assert_violates(
            I10,
            "0 > append h p0 1 17
             0 fail append h p0 1 17
             1 > read h 0
             1 ok read h 0 = 0:17",
        );
        assert_violates(
            I10,
            "0 > append h p0 1 17
             0 fail append h p0 1 17
             1 > poll h s
             1 ok poll h s = 0:17",
        );
        assert_violates(
            I10,
            "0 > append h p0 1 17
             0 fail append h p0 1 17
             0 > resend h p0 1 17
             0 ok resend h p0 1 17 @0",
        );
    }

    #[test]
    fn the_effect_of_a_failed_change_is_a_violation() {
        let script = |second: &str| {
            format!(
                "0 > change paused
                 0 fail change paused
                 2 > change paused
                 2 {second} change paused
                 1 > saw paused
                 1 ok saw paused"
            )
        };
        assert_violates(I10, &script("fail"));
        for second in ["ok", "info"] {
            assert_eq!(judged(&script(second)).violations, []);
        }
    }

    #[test]
    fn a_value_that_was_never_sent_is_a_violation() {
        assert_violates(
            I10,
            "1 > read h 0
             1 ok read h 0 = 0:17",
        );
        // The read returns a value that was appended to another key.
        assert_violates(
            I10,
            "0 > append g p0 1 17
             0 ok append g p0 1 17 @0
             1 > read h 0
             1 ok read h 0 = 0:17",
        );
    }

    #[test]
    fn a_value_read_before_it_was_sent_is_a_violation() {
        assert_violates(
            I10,
            "1 > read h 0
             1 ok read h 0 = 0:17
             0 > append h p0 1 17
             0 ok append h p0 1 17 @0",
        );
    }
}
