//! Hellos that ask for the members' clocks outside the regular rounds.

use std::sync::Arc;

use crate::cluster::probe::greet_member;
use crate::cluster::state::ClusterState;

/// Asks the members for their clocks whenever a stamp waits for them. The regular round can be a
/// second away, or wait that long for a silent member.
pub(crate) async fn probe_clocks_on_demand(cluster: Arc<ClusterState>) {
    loop {
        cluster.own().clock.until_wanted().await;
        cluster.read_clocks(None).await;
    }
}

impl ClusterState {
    /// Records the other members' clocks. With `accept_until_ms`, each of them first accepts a step of
    /// its wall clock up to that time.
    pub(crate) async fn read_clocks(&self, accept_until_ms: Option<u64>) {
        let (own, members) = (self.identity().local(), self.partitions().members());
        let clock = &self.own().clock;
        let others = members.iter().filter(|(id, _)| **id != own.node_id);
        let asked = clock.host_time();
        let questions = others.map(async |(id, node)| {
            if let Ok(response) = greet_member(&own, self.peers(), *id, node, accept_until_ms).await
            {
                clock.observe(*id, &response, asked);
            }
        });
        futures::future::join_all(questions).await;
        clock.end_round(asked);
    }
}
