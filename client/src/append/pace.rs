//! Pacing of a connection's appends to a node at which the client's identity has hit its quota.
//!
//! A quota refusal states the allowed rates and when to retry. So the client need not probe for the
//! right rate, as it must when the cluster is overloaded.

use std::time::Duration;

use super::sequencer::Moment;
use crate::error::Refusal;

/// The time for which pacing lasts after a refusal. It ends because the quota may have been raised.
const LIFETIME: Duration = Duration::from_secs(30);
/// The maximum delay that a connection may catch up on, to compensate for late timers.
const SLACK: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The earliest time for the next batch; `None` while batches are not paced.
    pub(super) next: Option<Moment>,
    /// The quota's events and bytes per second; 0 for no limit.
    rates: [u64; 2],
    pub(super) end: Moment,
}

impl Pace {
    pub(super) fn note_refusal(&mut self, refusal: &Refusal, now: Moment) {
        let room = now + refusal.retry_after.unwrap_or_default();
        let rate = |key| refusal.number(key).unwrap_or(0);
        *self = Self {
            next: Some(room),
            rates: ["events_per_second", "bytes_per_second"].map(rate),
            end: room + LIFETIME,
        };
    }

    pub(super) fn note_batch(&mut self, events: usize, bytes: usize, now: Moment) {
        self.next = self.next.filter(|_| now < self.end).map(|next| {
            let costs_ns = [events, bytes]
                .into_iter()
                .zip(self.rates)
                .filter_map(|(amount, rate)| (amount as u64 * 1_000_000_000).checked_div(rate));
            next.max(now.saturating_sub(SLACK)) + Duration::from_nanos(costs_ns.max().unwrap_or(0))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::refusal_of_failure;

    #[test]
    fn the_lower_rate_paces_batches_until_the_refusal_expires() {
        let ms = Duration::from_millis;
        let rates = [("events_per_second", "100"), ("bytes_per_second", "1000")];
        let refusal = Refusal {
            retry_after: Some(ms(400)),
            metadata: rates.map(|(key, rate)| (key.into(), rate.into())).into(),
            ..refusal_of_failure(Default::default())
        };
        let mut pace = Pace::default();
        pace.note_refusal(&refusal, ms(600));
        assert_eq!(pace.next, Some(ms(1_000)));
        for (events, bytes, now, next) in [
            (10, 1, 1_000, Some(1_100)),
            // A late timer is made up for, but idle time is not saved up.
            (1, 500, 1_150, Some(1_600)),
            (20, 1, 9_000, Some(9_100)),
            (1, 1, 31_000, None),
        ] {
            pace.note_batch(events, bytes, ms(now));
            assert_eq!(pace.next, next.map(ms), "at {now} ms");
        }
    }
}
