//! I17, settled is final: once an event is confirmed as done, it is never delivered again. Once it
//! is confirmed as parked, it comes only as a replay.

use huntlog_client::proto::SettlementOutcome;

use super::{Facts, Findings};

pub(super) fn check(facts: &Facts<'_>, found: &mut Findings) {
    for place in facts.calls_of.keys() {
        for settled in facts.calls_of(*place) {
            let Some((at, SettlementOutcome::Done)) = settled.confirmed else {
                continue;
            };
            // A process that has lost its keys can still begin what it got before.
            let again = facts
                .calls_of(*place)
                .find(|call| call.begin > at && call.receipt.fence >= settled.receipt.fence);
            if let Some(again) = again {
                found.violations.push(format!(
                    "I17: {} was confirmed as done, and then came {}",
                    facts.describe(settled),
                    facts.describe(again)
                ));
            }
        }
        let replayed = facts.calls_of(*place).find(|call| call.receipt.replay);
        let is_later = |call: &&super::Call<'_>| {
            replayed.is_some_and(|first| {
                call.begin > first.begin && call.receipt.fence >= first.receipt.fence
            })
        };
        if let Some(again) = facts
            .calls_of(*place)
            .filter(is_later)
            .find(|call| !call.receipt.replay)
        {
            found.violations.push(format!(
                "I17: {} came after the event was parked",
                facts.describe(again)
            ));
        }
    }
}
