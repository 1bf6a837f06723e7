//! The lag can be believed: it counts no event that was confirmed before it was asked for, and every
//! event below its offset that no handler had finished when it was told.

use huntlog_client::proto::SettlementOutcome;

use super::{Facts, Findings};
use crate::groups::journal::{Note, Noted};

pub(super) fn check(facts: &Facts<'_>, found: &mut Findings) {
    for (told, Noted { note, time_ns }) in facts.journal.iter().enumerate() {
        let Note::Seen { asked, state } = note else {
            continue;
        };
        let (as_of, lag) = (
            state.as_of.unwrap_or_default(),
            state.lag.unwrap_or_default(),
        );
        let (mut least, mut most) = (0, 0);
        for (place, _) in facts
            .inputs
            .range((as_of.partition, 0)..(as_of.partition, as_of.offset))
        {
            let is_confirmed = |call: &super::Call<'_>| matches!(call.confirmed, Some((at, SettlementOutcome::Done)) if at < *asked);
            most += u64::from(!facts.calls_of(*place).any(is_confirmed));
            least += u64::from(!facts.was_handled(*place, told) && !facts.parked.contains(place));
        }
        found.count("group_lags_judged", true);
        if !lag.estimated && !(least..=most).contains(&lag.events) {
            found.violations.push(format!("I16: at {} ms partition {} told a lag of {}, and {least} to {most} events were not settled", time_ns / 1_000_000, as_of.partition, lag.events));
        }
    }
}
