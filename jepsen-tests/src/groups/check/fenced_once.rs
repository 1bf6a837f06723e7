//! I19, fenced and once: each event's output is in the log exactly once, and none was accepted under
//! a fence after a higher one was granted. A fence is at least the log index of its grant. Only a
//! stopping worker finishes a key after its share was granted to another.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_client::proto::{CommittedEvent, event::Kind};

use super::{Facts, Findings, Key, Place};
use crate::groups::has_output;

pub(super) fn check(facts: &Facts<'_>, log: &[CommittedEvent], found: &mut Findings) {
    let mut fences: BTreeMap<Key<'_>, BTreeSet<u64>> = BTreeMap::new();
    for call in &facts.calls {
        fences
            .entry(call.key())
            .or_default()
            .insert(call.receipt.fence);
    }
    let mut outputs: BTreeMap<Place, u64> = BTreeMap::new();
    for committed in log {
        let Some(Kind::Announced(output)) = committed
            .event
            .as_ref()
            .and_then(|event| event.kind.as_ref())
        else {
            continue;
        };
        let numbers = output
            .text
            .split_once(' ')
            .and_then(|(offset, fence)| Some((offset.parse().ok()?, fence.parse::<u64>().ok()?)));
        let Some((offset, fence)) = numbers else {
            found.violations.push(format!(
                "I19: offset {} is of a batch that had to be refused",
                committed.offset
            ));
            continue;
        };
        let place = (committed.partition, offset);
        *outputs.entry(place).or_default() += 1;
        let known = facts.inputs.get(&place).and_then(|key| fences.get(key));
        let is_retained = || {
            facts.calls_of(place).any(|it| {
                it.receipt.fence == fence && facts.is_leaving(it.life, facts.journal.len())
            })
        };
        if let Some(higher) = known
            .and_then(|all| all.range(fence + 1..).next())
            .filter(|higher| **higher < committed.log_index && !is_retained())
        {
            let index = committed.log_index;
            found.violations.push(format!("I19: the output of {place:?} was accepted at log index {index} under fence {fence}, after fence {higher}"));
        }
    }
    for place in facts.inputs.keys().filter(|place| has_output(place.1)) {
        let count = outputs.get(place).copied().unwrap_or_default();
        if count != 1 {
            found
                .violations
                .push(format!("I19: {place:?} has {count} outputs"));
        }
    }
}
