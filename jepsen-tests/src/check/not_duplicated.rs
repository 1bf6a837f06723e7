//! I3: a batch (session, sequence) is applied at most once.
//!
//! Source: the Raft dissertation, section 6.3 (linearizable semantics through
//! sessions). Unlike in the dissertation, a repeated batch never counts as new, however
//! late it comes. An idempotency key counts as a session with one batch. Keys do expire, but not
//! within a history.

use std::collections::{BTreeMap, BTreeSet};

use super::index::{Acknowledgement, Index, Key, violation};
use super::invariant::{Invariant, Violation};
use crate::history::{Append, KEYED_PREFIX};

pub(super) fn check(index: &Index<'_>, violations: &mut Vec<Violation>) {
    for (name, key) in &index.keys {
        values(name, key, violations);
        keyed_repeats(name, key, violations);
    }
    sequences(index, violations);
}

/// Checks that a value has one offset for all readers, however often its batch is sent.
fn values(name: &str, key: &Key<'_>, violations: &mut Vec<Violation>) {
    let offsets = key.offsets();
    for seen in &key.seen {
        let mut within = BTreeSet::new();
        for &(offset, value) in seen.entries {
            let (first, event) = offsets[&value];
            if offset != first {
                let what = format!("value {value} of {name} is at offset {offset} and at {first}");
                violations.push(violation(Invariant::I3, [event, seen.event], what));
            } else if !within.insert(value) {
                let what = format!("value {value} of {name} is shown twice at offset {offset}");
                violations.push(violation(Invariant::I3, [seen.event], what));
            }
        }
    }
    for answer in key.acknowledgements() {
        let (first, event) = offsets[&answer.op.v];
        if answer.offset != first {
            let what = format!(
                "value {} of {name} was acknowledged at offset {} and is at {first}",
                answer.op.v, answer.offset
            );
            violations.push(violation(Invariant::I3, [answer.ok, event], what));
        }
    }
}

/// Checks that only the first response to a keyed batch can lack the mark of a duplicate, and that
/// no repeat of an applied batch is refused.
fn keyed_repeats(name: &str, key: &Key<'_>, violations: &mut Vec<Violation>) {
    let mut by_value: BTreeMap<u64, Vec<Acknowledgement<'_>>> = BTreeMap::new();
    for answer in key.acknowledgements() {
        if answer.op.producer.starts_with(KEYED_PREFIX) {
            by_value.entry(answer.op.v).or_default().push(answer);
        }
    }
    let is_new = |answer: &Acknowledgement<'_>| answer.op.duplicate == Some(false);
    for (value, answers) in &by_value {
        for new in answers.iter().filter(|answer| is_new(answer)) {
            let earlier = answers
                .iter()
                .find(|other| other.ok < new.invoked || (other.ok < new.ok && is_new(other)));
            if let Some(earlier) = earlier {
                let what = format!("a repeat of value {value} of {name} is not marked as one");
                violations.push(violation(Invariant::I3, [earlier.ok, new.ok], what));
            }
        }
    }
    for resend in &key.resends {
        let value = resend.op.v;
        if let (Some(failed), Some(answers)) = (resend.failed(), by_value.get(&value)) {
            let what = format!("value {value} of {name} was applied, and a repeat is refused");
            violations.push(violation(Invariant::I3, [answers[0].ok, failed], what));
        }
    }
}

/// Checks that at most one batch is applied for each session and sequence number. Two can be
/// sent: if a producer is fenced before it gets an answer, the session's next owner can reuse
/// the sequence number for other values.
fn sequences(index: &Index<'_>, violations: &mut Vec<Violation>) {
    let mut applied: BTreeMap<(&str, u64), (&str, u64, u64)> = BTreeMap::new();
    for (name, key) in &index.keys {
        for (value, (_, event)) in key.offsets() {
            let Some(append) = key.append_of(value) else {
                continue;
            };
            let number = (append.op.producer.as_str(), append.op.seq);
            let Some((other_key, other, other_event)) =
                applied.insert(number, (name, value, event))
            else {
                continue;
            };
            let sent_with = |other: &Append| {
                let op = append.op;
                op.batch.is_some() && (op.batch, op.epoch) == (other.batch, other.epoch)
            };
            let together = other_key == *name
                && key
                    .append_of(other)
                    .is_some_and(|append| sent_with(append.op));
            if (other_key, other) != (*name, value) && !together {
                let what = format!(
                    "{} {} was applied as value {other} of {other_key} and as {value} of {name}",
                    number.0, number.1
                );
                violations.push(violation(Invariant::I3, [other_event, event], what));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::script::{assert_violates, judged};
    use super::Invariant::I3;

    #[test]
    fn a_duplicated_value_is_a_violation() {
        assert_violates(
            I3,
            "0 > append h p0 1 17
             0 ok append h p0 1 17 @0
             1 > read h 0
             1 ok read h 0 = 0:17 1:17",
        );
        assert_violates(
            I3,
            "0 > append h p0 1 17
             0 ok append h p0 1 17 @0
             1 > poll h s
             1 ok poll h s = 0:17 0:17",
        );
    }

    #[test]
    fn an_acknowledged_offset_that_reads_contradict_is_a_violation() {
        assert_violates(
            I3,
            "0 > append h p0 1 17
             0 ok append h p0 1 17 @1
             1 > read h 0
             1 ok read h 0 = 0:17",
        );
    }

    #[test]
    fn a_resend_that_is_applied_again_is_a_violation() {
        assert_violates(
            I3,
            "0 > append h p0 1 17
             0 ok append h p0 1 17 @0
             0 > resend h p0 1 17
             0 ok resend h p0 1 17 @1",
        );
        assert_violates(
            I3,
            "0 > append h p0 1 17
             0 info append h p0 1 17
             1 > resend h p0 1 17
             1 ok resend h p0 1 17 @9
             2 > read h 0
             2 ok read h 0 = 0:17",
        );
    }

    #[test]
    fn a_keyed_batch_with_one_outcome_is_valid() {
        let judgement = judged(
            "0 > append h key/k 0 17
             1 > resend h key/k 0 17
             0 ok append h key/k 0 17 @0 duplicate
             1 ok resend h key/k 0 17 @0 new
             1 > append h key/k 0 18
             1 fail append h key/k 0 18
             1 > resend h key/k 0 17
             1 ok resend h key/k 0 17 @0 duplicate",
        );
        assert_eq!(judgement.violations, []);
    }

    #[test]
    fn a_keyed_repeat_with_another_outcome_or_without_the_mark_is_a_violation() {
        for (first, repeat) in [
            ("new", "ok resend h key/k 0 17 @1 duplicate"),
            ("new", "fail resend h key/k 0 17"),
            ("duplicate", "ok resend h key/k 0 17 @0 new"),
        ] {
            let script = format!(
                "0 > append h key/k 0 17
                 0 ok append h key/k 0 17 @0 {first}
                 1 > resend h key/k 0 17
                 1 {repeat}"
            );
            assert_violates(I3, &script);
        }
    }

    #[test]
    fn two_concurrent_keyed_responses_without_the_mark_are_a_violation() {
        assert_violates(
            I3,
            "0 > append h key/k 0 17
             1 > resend h key/k 0 17
             0 ok append h key/k 0 17 @0 new
             1 ok resend h key/k 0 17 @0 new",
        );
    }

    #[test]
    fn other_events_accepted_under_a_used_key_are_a_violation() {
        for answer in ["@1 new", "@0 duplicate"] {
            let script = format!(
                "0 > append h key/k 0 17
                 0 ok append h key/k 0 17 @0 new
                 1 > append h key/k 0 18
                 1 ok append h key/k 0 18 {answer}"
            );
            assert_violates(I3, &script);
        }
    }

    #[test]
    fn two_values_with_one_sequence_are_a_violation() {
        assert_violates(
            I3,
            "0 > append h p0 1 17
             0 info append h p0 1 17
             1 > append h p0 1 18
             1 ok append h p0 1 18 @1
             1 > read h 0
             1 ok read h 0 = 0:17 1:18",
        );
    }

    #[test]
    fn two_batches_with_one_sequence_are_a_violation() {
        assert_violates(
            I3,
            "0 > append h p0 1 17 e1 b2
             1 > append h p0 1 18 e1 b2
             2 > append h p0 1 19 e2 b2
             3 > append h p0 1 20 e2 b2
             4 > read h 0
             4 ok read h 0 = 0:17 1:18 2:19 3:20",
        );
    }
}
