//! The choice of the nodes that a fault hits.

use std::time::Duration;

use rand::RngExt as _;

use super::injector::{FaultError, Injector};

/// The nodes that a fault hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Who {
    Leader,
    Minority,
    Majority,
    All,
    /// A random number of nodes, at least one.
    Some,
}

impl Injector {
    /// Draws the nodes to hit.
    pub(super) async fn victims(&mut self, who: Who) -> Result<Vec<u64>, FaultError> {
        if who == Who::Leader {
            return Ok(vec![self.leader().await?]);
        }
        let mut ids = self.running().await;
        let minority = ids.len().saturating_sub(1) / 2;
        let count = match who {
            Who::Leader | Who::Minority => minority,
            Who::Majority => minority + 1,
            Who::All => ids.len(),
            Who::Some => self.random.random_range(1..=ids.len().max(1)),
        };
        while ids.len() > count {
            ids.swap_remove(self.random.random_range(0..ids.len()));
        }
        if ids.is_empty() {
            return Err(FaultError::NoTarget("no node runs".to_owned()));
        }
        Ok(ids)
    }

    pub(super) async fn running(&self) -> Vec<u64> {
        let cluster = self.cluster.lock().await;
        let running = cluster.nodes().iter().filter(|node| node.runs());
        running.map(|node| node.spec().id).collect()
    }

    /// Finds the leader of the fault's partition: the node that claims to lead in the highest term.
    pub(super) async fn leader(&self) -> Result<u64, FaultError> {
        let cluster = self.cluster.lock().await;
        let limit = Duration::from_secs(5);
        let leader = cluster.wait_within(limit, "a leader", async || {
            let mut leading = None;
            for node in cluster.nodes() {
                let id = node.spec().id;
                let partition = cluster.replica(id, self.partition).await;
                if let Some(partition) = partition.filter(|p| p.leader_id == id) {
                    leading = leading.max(Some((partition.term, id)));
                }
            }
            leading.map(|(_, id)| id)
        });
        leader
            .await
            .map_err(|_| FaultError::NoTarget("nobody leads".to_owned()))
    }

    /// Draws a running node that does not lead the fault's partition.
    pub(super) async fn follower(&mut self) -> Result<u64, FaultError> {
        let leader = self.leader().await?;
        let mut others = self.running().await;
        others.retain(|id| *id != leader);
        if others.is_empty() {
            return Err(FaultError::NoTarget("only the leader runs".to_owned()));
        }
        Ok(others[self.random.random_range(0..others.len())])
    }
}
