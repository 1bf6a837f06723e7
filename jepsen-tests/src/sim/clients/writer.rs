//! A client that writes when and where the world tells it to, so that the other partitions stay idle.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::{Client, event};
use parking_lot::Mutex;

use super::{Phase, Program, Shared, TIMEOUT};
use crate::sim::random::Random;

const PACE: Duration = Duration::from_millis(20);

pub(in crate::sim) struct Writer {
    groups: Vec<Shared>,
    random: Random,
    /// The partition of each event that is not acknowledged yet.
    orders: Mutex<VecDeque<usize>>,
}

impl Writer {
    pub(in crate::sim) const EVENT_BYTES: usize = 16_000;

    pub(in crate::sim) fn new(groups: Vec<Shared>, random: Random) -> Self {
        Self {
            groups,
            random,
            orders: Mutex::default(),
        }
    }

    pub(in crate::sim) fn order(&self, partition: usize) {
        self.orders.lock().push_back(partition);
    }

    /// Appends until something fails.
    async fn write(&self, client: &Client) -> Option<()> {
        let producer = client.session("writer").await.ok()?;
        loop {
            let next = self.orders.lock().front().copied();
            if let Some(partition) = next {
                let shared = &self.groups[partition];
                let payload = vec![0; Self::EVENT_BYTES];
                let event = event::custom(&shared.log_key(0), "", "filling", payload);
                producer.append(event).await.ok()?.await.ok()?;
                shared.coverage.lock().appends += 1;
                self.orders.lock().pop_front();
            }
            tokio::time::sleep(PACE).await;
        }
    }
}

impl Program for Writer {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let client = shared.connect_routing(TIMEOUT, ip, None, &mut self.random.clone());
            loop {
                self.write(&client).await;
                tokio::time::sleep(PACE).await;
            }
        })
    }

    fn done(&self, _: Phase) -> bool {
        self.orders.lock().is_empty()
    }

    fn name(&self) -> String {
        "writer".to_owned()
    }
}
