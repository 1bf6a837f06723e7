//! A load that a fault may end. Unlike `failover::Load`, it goes on in the partitions that still serve.

use std::sync::Arc;

use huntlog_client::event;
use huntlog_jepsen::Cluster;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::support::{hunt_of_each, long_timeout_client, offsets_of, open_hunts, until};

/// One producer for each partition. They end when this is dropped.
pub(super) struct Writers {
    _tasks: JoinSet<()>,
    ends: Arc<Mutex<Vec<u64>>>,
}

impl Writers {
    pub(super) async fn start(cluster: &Cluster) -> Self {
        let client = long_timeout_client(cluster);
        let hunts = hunt_of_each(cluster.partitions());
        open_hunts(&client, &hunts).await;
        let ends = Arc::new(Mutex::new(vec![0; hunts.len()]));
        let mut tasks = JoinSet::new();
        for (partition, hunt) in (0..).zip(hunts) {
            let producer = client.at(partition).session("writer").await;
            let (producer, ends) = (producer.expect("a session"), ends.clone());
            tasks.spawn(async move {
                let batch = vec![event::custom(hunt.as_str(), "", "step", "step")];
                while let Ok(ticket) = producer.append_batch(batch.clone()).await
                    && let Ok(appended) = ticket.await
                {
                    ends.lock()[partition as usize] = offsets_of(&appended)[0] + 1;
                }
            });
        }
        Self {
            _tasks: tasks,
            ends,
        }
    }

    /// Returns the offset after the last acknowledged event of each partition.
    pub(super) fn ends(&self) -> Vec<u64> {
        self.ends.lock().clone()
    }

    /// Waits until each of `partitions` has acknowledged 20 more events, and returns [`Self::ends`].
    pub(super) async fn progress(&self, cluster: &Cluster, partitions: &[usize]) -> Vec<u64> {
        let before = self.ends();
        let has_grown = |ends: &Vec<u64>| partitions.iter().all(|it| ends[*it] >= before[*it] + 20);
        let grown = async || Some(self.ends()).filter(has_grown);
        until(cluster, "more events", grown).await
    }
}
