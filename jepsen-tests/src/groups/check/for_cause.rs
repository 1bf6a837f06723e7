//! I20, only for cause: an event comes again only after its handler failed, its worker's lease or
//! life ended, or an operator asked. A worker loses its place only after its own lease has ended.
//! A confirmed failure stays counted.

use std::collections::BTreeMap;

use huntlog_client::proto::SettlementOutcome;

use super::{Call, Facts, Findings};
use crate::groups::journal::{Note, Noted};

pub(super) fn check(facts: &Facts<'_>, found: &mut Findings) {
    for place in facts.calls_of.keys() {
        let calls: Vec<&Call<'_>> = facts.calls_of(*place).collect();
        for pair in calls
            .windows(2)
            .filter(|pair| pair[1].receipt.fence >= pair[0].receipt.fence)
        {
            match find_cause(facts, pair[0], pair[1]) {
                Some(cause) => found.count(cause, true),
                None => found.violations.push(format!(
                    "I20: {} came again without a cause, as {}",
                    facts.describe(pair[0]),
                    facts.describe(pair[1])
                )),
            }
            if has_forgotten_attempt(facts, pair[0], pair[1]) {
                found.violations.push(format!(
                    "I20: the failure of {} was confirmed, and then came {}",
                    facts.describe(pair[0]),
                    facts.describe(pair[1])
                ));
            }
        }
    }

    let mut epochs = BTreeMap::new();
    for (at, Noted { note, time_ns }) in facts.journal.iter().enumerate() {
        match *note {
            Note::LeaseLost { life, partition } => _ = epochs.remove(&(life, partition)),
            Note::Attached {
                life,
                partition,
                epoch,
            } => {
                let is_lost = epochs
                    .insert((life, partition), epoch)
                    .is_some_and(|before| before != epoch)
                    && !facts.is_zombie(life, at)
                    // If the answer to its leaving is lost, it joins once more and leaves again.
                    && !facts.is_leaving(life, at);
                if is_lost {
                    found.violations.push(format!("I20: worker {life} lost its place in partition {partition} by {} ms, while its lease lasted", time_ns / 1_000_000));
                }
            }
            _ => {}
        }
    }
}

fn find_cause(facts: &Facts<'_>, first: &Call<'_>, again: &Call<'_>) -> Option<&'static str> {
    // Cancelling takes a moment, so on another thread a handler can begin after its worker's end.
    let has_ended = || {
        facts.journal[first.life..again.begin]
            .iter()
            .any(|noted| matches!(noted.note, Note::Stop { life, .. } if life == first.life))
    };
    let is_lease_lost = |noted: &Noted| match noted.note {
        Note::LeaseLost { life, partition } => (life, partition) == (first.life, first.partition),
        _ => false,
    };
    match (first.outcome, first.confirmed) {
        _ if again.receipt.replay && !first.receipt.replay => Some("group_again_by_replay"),
        (Some(SettlementOutcome::Retry | SettlementOutcome::Park), _) => {
            Some("group_again_after_retry")
        }
        // A worker reports an append without a clear answer as unavailable.
        (Some(SettlementOutcome::Unavailable), _)
        | (_, Some((_, SettlementOutcome::Unavailable))) => Some("group_again_after_unavailable"),
        _ if has_ended()
            || facts.journal[first.begin..again.begin]
                .iter()
                .any(is_lease_lost)
            || facts.is_zombie(first.life, again.begin) =>
        {
            Some("group_again_after_lease")
        }
        // The handler has run into its time-out.
        (None, _) if first.end < again.begin => Some("group_again_after_retry"),
        (Some(_), _)
            if first
                .offsets
                .iter()
                .any(|offset| crate::groups::has_output(*offset))
                && first.confirmed.is_none()
                && again.life == first.life
                && first.end < again.begin =>
        {
            Some("group_again_after_unavailable")
        }
        _ => None,
    }
}

fn has_forgotten_attempt(facts: &Facts<'_>, first: &Call<'_>, again: &Call<'_>) -> bool {
    let is_counted = first.offsets.len() == 1
        && matches!(first.confirmed, Some((at, SettlementOutcome::Retry)) if at < again.begin);
    let is_release = |noted: &Noted| matches!(&noted.note, Note::Release { hunt, player } if (&hunt[..], &player[..]) == first.key());
    is_counted
        && again.receipt.attempt <= first.receipt.attempt
        && !facts.journal[..again.begin].iter().any(is_release)
}
