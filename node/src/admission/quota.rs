//! Accounting of each identity's use of its quota.
//!
//! Rates follow the generic cell rate algorithm (ITU-T I.371), with two changes for pipelined
//! batches. A batch is admitted whatever its size, and paid for afterwards, so that small ones
//! cannot starve it. A refusal lasts for a while, so that it also covers the batches pipelined
//! behind the refused one. Otherwise they would use up the quota, only to be refused for the gap in
//! their sequence.
//!
//! The nodes that lead partitions share each rate equally. So the cluster admits no more than
//! the quota, although no node knows what the others have admitted.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use huntlog_access::{Access, Identity, Quota};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::errors::ApiError;
use crate::limits;

/// The keys of a quota: the two rates, then the subscriptions.
pub(crate) const LIMITS: [&str; 3] = ["events_per_second", "bytes_per_second", "subscriptions"];

/// The accounts of the identities that have a quota.
#[derive(Debug, Default)]
pub(crate) struct Quotas(Mutex<BTreeMap<String, Account>>);

#[derive(Debug)]
struct Account {
    /// When each rate's budget is full again.
    paid_at: [Instant; 2],
    /// The end of the current refusal, and the limit that has caused it.
    refusal: Option<(Instant, &'static str)>,
    /// Each open subscription holds a clone.
    subscriptions: SubscriptionPermit,
}

/// A subscription's share of its identity's quota.
pub(crate) type SubscriptionPermit = Arc<()>;

impl Default for Account {
    fn default() -> Self {
        Self {
            paid_at: [Instant::now(); 2],
            refusal: None,
            subscriptions: Arc::default(),
        }
    }
}

fn refusal(
    identity: &Identity,
    quota: Quota,
    limit: &'static str,
    retry_after: Duration,
) -> ApiError {
    ApiError::Quota {
        identity: identity.name.clone(),
        limit,
        quota,
        retry_after,
    }
}

impl Quotas {
    /// Charges a batch to `identity`, or refuses it with the time until there is room.
    /// `count_leaders` returns how many nodes share the rates.
    pub(crate) fn charge_batch(
        &self,
        identity: &Identity,
        events: usize,
        bytes: usize,
        count_leaders: impl FnOnce() -> u64,
    ) -> Result<(), ApiError> {
        let rates = [
            identity.quota.events_per_second,
            identity.quota.bytes_per_second,
        ];
        if rates == [None; 2] {
            return Ok(());
        }
        let leaders = count_leaders();
        let mut accounts = self.0.lock();
        let account = accounts.entry(identity.name.clone()).or_default();
        let now = Instant::now();
        account.refusal.take_if(|(end, _)| *end <= now);
        let tightest = usize::from(account.paid_at[1] > account.paid_at[0]);
        let excess = (account.paid_at[tightest] - now).checked_sub(limits::QUOTA_BURST);
        let new = excess.map(|excess| (now + excess + limits::QUOTA_PAUSE_MIN, LIMITS[tightest]));
        account.refusal = account.refusal.or(new);
        if let Some((end, limit)) = account.refusal {
            let share = |rate: NonZeroU64| NonZeroU64::new(rate.get().div_ceil(leaders.max(1)));
            let mut granted = identity.quota;
            [granted.events_per_second, granted.bytes_per_second] = rates.map(|rate| share(rate?));
            return Err(refusal(identity, granted, limit, end - now));
        }
        for ((paid_at, rate), amount) in account.paid_at.iter_mut().zip(rates).zip([events, bytes])
        {
            let cost_ns = rate.map_or(0, |rate| amount as u64 * leaders * 1_000_000_000 / rate);
            *paid_at = now.max(*paid_at) + Duration::from_nanos(cost_ns);
        }
        Ok(())
    }

    /// Counts a subscription of `identity` until the permit is dropped.
    pub(crate) fn count_subscription(
        &self,
        identity: &Identity,
    ) -> Result<Option<SubscriptionPermit>, ApiError> {
        let Some(max) = identity.quota.subscriptions else {
            return Ok(None);
        };
        let mut accounts = self.0.lock();
        let open = &accounts
            .entry(identity.name.clone())
            .or_default()
            .subscriptions;
        match Arc::strong_count(open) as u64 > max.get() {
            true => Err(refusal(
                identity,
                identity.quota,
                LIMITS[2],
                limits::RETRY_DELAY_SUBSCRIPTIONS,
            )),
            false => Ok(Some(open.clone())),
        }
    }

    /// Forgets the identities that are removed, and the debts of those with a new quota.
    pub(crate) fn forget_changed(&self, old: &Access, new: &Access) {
        self.0.lock().retain(|name, account| {
            let [old, new] = [old, new].map(|it| Some(it.identities().get(name)?.quota));
            if old != new {
                (account.paid_at, account.refusal) = ([Instant::now(); 2], None);
            }
            new.is_some()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A caller that waits as long as it is told is never refused twice in a row.
    #[tokio::test(start_paused = true)]
    async fn the_tighter_rate_holds_for_batches_of_any_size() {
        let mut identity = Identity::default();
        identity.quota.events_per_second = 100.try_into().ok();
        identity.quota.bytes_per_second = 1_000.try_into().ok();
        for (events, bytes, leaders, batches, tighter) in [
            (1, 1, 1, 10_000, 0),
            (500, 1, 1, 20, 0),
            (1, 100, 1, 1_000, 1),
            (100, 1, 5, 20, 0),
        ] {
            let (quotas, began) = (Quotas::default(), Instant::now());
            for _ in 0..=batches {
                let charged = quotas.charge_batch(&identity, events, bytes, || leaders);
                if let Err(ApiError::Quota {
                    limit,
                    quota,
                    retry_after,
                    ..
                }) = charged
                {
                    assert_eq!(limit, LIMITS[tighter]);
                    assert_eq!(quota.events_per_second, NonZeroU64::new(100 / leaders));
                    tokio::time::advance(retry_after / 2).await;
                    quotas
                        .charge_batch(&identity, 1, 1, || leaders)
                        .expect_err("too early");
                    tokio::time::advance(retry_after / 2).await;
                    quotas
                        .charge_batch(&identity, events, bytes, || leaders)
                        .expect("room");
                }
            }
            assert_eq!((began.elapsed() + limits::QUOTA_BURST).as_secs(), 100);
        }
    }
}
