//! The subscribers of a run, and the delivery times of its events.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use huntlog_client::{Start, Subscription, proto};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::figures::{DELIVERIES, Figures, add_latencies};
use super::payload::due_of;
use super::recorder::{Offsets, Window};
use super::target::Target;
use crate::failure::Failure;
use crate::run::latency::Latencies;

/// The longest wait for a subscriber's missing events after the last acknowledgement.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Subscribers that follow the log, starting before the run. Each has a subscription in every
/// partition of the load.
pub(super) struct Subscribers {
    /// The offsets that each subscriber has to reach; `None` until they are known.
    target: watch::Sender<Option<Offsets>>,
    tasks: JoinSet<Result<Received, Failure>>,
    window: Window,
}

#[derive(Default)]
struct Received {
    times_us: Latencies,
    /// The number of events received within the window.
    events: u64,
    undelivered: u64,
}

impl Subscribers {
    /// Starts `count` subscribers, and returns once each is known to receive new events.
    pub(super) async fn start(
        count: u16,
        cluster: &Target,
        filter: Option<proto::Filter>,
        run: u64,
        window: Window,
    ) -> Result<Self, Failure> {
        let (target, _) = watch::channel(None);
        let client = cluster.reader().await?;
        let partitions = (0..count).flat_map(|_| cluster.partitions.clone());
        let starting = partitions.map(async |partition| {
            let mut subscription = client.at(partition).subscribe(Start::End, filter.clone());
            subscription.next_page().await?;
            Ok::<_, Failure>((partition, subscription))
        });
        let mut tasks = JoinSet::new();
        for (partition, subscription) in try_join_all(starting).await? {
            let target = target.subscribe();
            tasks.spawn(receive(partition, subscription, run, window, target));
        }
        Ok(Self {
            target,
            tasks,
            window,
        })
    }

    /// Waits until each subscriber has everything below `end_offsets`, for [`TIMEOUT`] at
    /// most, and adds the subscribers' figures.
    pub(super) async fn finish(
        mut self,
        end_offsets: Offsets,
        figures: &mut Figures,
    ) -> Result<u64, Failure> {
        self.target.send_replace(Some(end_offsets));
        let mut times_us = Latencies::default();
        let (mut events, mut undelivered) = (0, 0);
        while let Some(received) = self.tasks.join_next().await {
            let received = received.map_err(Failure::task("a subscriber"))??;
            times_us.merge(&received.times_us);
            events += received.events;
            undelivered += received.undelivered;
        }
        let rate = self.window.rate(events);
        figures.extend([("delivered", rate), ("undelivered", undelivered as f64)]);
        add_latencies(figures, DELIVERIES, "delivery_", &times_us);
        Ok(events)
    }
}

async fn receive(
    partition: u32,
    mut subscription: Subscription,
    run: u64,
    window: Window,
    mut target: watch::Receiver<Option<Offsets>>,
) -> Result<Received, Failure> {
    let mut received = Received::default();
    let mut deadline = None;
    loop {
        let reached = subscription.next_offset().unwrap_or_default();
        let own = |offsets: &Offsets| offsets.get(&partition).copied().unwrap_or_default();
        let wanted = target.borrow_and_update().as_ref().map(own);
        if let Some(wanted) = wanted {
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + TIMEOUT);
            if reached >= wanted || Instant::now() >= deadline {
                received.undelivered = wanted.saturating_sub(reached);
                return Ok(received);
            }
        }
        let page = tokio::select! {
            page = subscription.next_page() => page?,
            Ok(()) = target.changed() => continue,
        };
        let now = Instant::now();
        if window.contains(now) {
            received.events += page.len() as u64;
        }
        for event in &page {
            let due = due_of(run, event).map(|due| window.origin + due);
            if let Some(due) = due.filter(|due| window.contains(*due)) {
                received.times_us.record(now.saturating_duration_since(due));
            }
        }
    }
}
