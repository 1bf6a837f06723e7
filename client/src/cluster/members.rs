//! The members and their leader, as the nodes report them.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use huntlog_proto::v1::{GetStatusRequest, GetStatusResponse, LocateHuntRequest, Role};
use tonic::{Request, Response, Status};

use super::{Attempt, Cluster, MEMBERS_PARTITION, NO_PARTITION, Repeat, parse_address};
use crate::error::{CallError, Refusal};
use crate::limits;

impl Cluster {
    /// Starts to ask for the members and the pools at intervals, unless that has been started.
    pub(crate) fn poll_status(self: &Arc<Self>) {
        if !self.polling.swap(true, Ordering::Relaxed) {
            tokio::spawn(Self::follow_members(Arc::downgrade(self)));
        }
    }

    /// Refreshes the member list for as long as the client exists, because all the configured
    /// nodes may be replaced over time.
    async fn follow_members(cluster: Weak<Self>) {
        let mut pause = limits::MEMBERS_INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            let Some(cluster) = cluster.upgrade() else {
                return;
            };
            pause = match cluster.ask_for_members().await {
                true => limits::MEMBERS_INTERVAL,
                // Retry soon: if nodes are being replaced one by one, the client must learn the
                // new members before the last node that it knows is gone.
                false => limits::UNAVAILABLE_BACKOFF_MAX,
            };
        }
    }

    /// Asks one node for the members. If it does not respond, the next call asks another.
    async fn ask_for_members(&self) -> bool {
        let limit = self.options.connect_timeout;
        let partition = if self.is_watching() {
            NO_PARTITION
        } else {
            MEMBERS_PARTITION
        };
        let address = self.target(partition);
        // While a watch runs, ask the nodes in turn, so that each confirms which partitions it
        // leads.
        self.pass_over(NO_PARTITION, &address);
        match tokio::time::timeout(limit, self.status_of(&address, limit)).await {
            Ok(Ok(response)) => match self.learn_members(&address, &response) {
                Ok(true) => return true,
                // The node is not in touch with a leader, so what it knows may be out of
                // date.
                Ok(false) => self.pass_over(partition, &address),
                Err(_) => {}
            },
            Ok(Err(status)) => {
                self.judge_failure(partition, &address, &self.refusal_of(&address, &status))
            }
            // The node may only be slow, so try the next node without recording a failure.
            Err(_) => self.pass_over(partition, &address),
        }
        false
    }

    /// Asks a node for its status.
    pub(super) async fn status_of(
        &self,
        address: &Arc<str>,
        limit: Duration,
    ) -> Result<GetStatusResponse, Status> {
        let attempt = self.attempt(address, limit);
        let request = attempt.request(GetStatusRequest {});
        Ok(self.get_status(attempt, request).await?.into_inner())
    }

    /// Gets a node's status, and drops the connection if its address belongs to another member.
    pub(crate) async fn get_status(
        &self,
        attempt: Attempt,
        request: Request<GetStatusRequest>,
    ) -> Result<Response<GetStatusResponse>, Status> {
        let response = attempt.admin().get_status(request).await?;
        let status = response.get_ref();
        let mut members = status
            .partitions
            .iter()
            .flat_map(|replica| &replica.members);
        let owner = members.find(|member| member.client_address == *attempt.address);
        if owner.is_some_and(|owner| owner.node_id != status.node_id) {
            self.directory().reconnect(&attempt.address);
        }
        Ok(response)
    }

    /// Asks a node for its cluster's id. This is the client's first request; later ones
    /// carry the id, so that no other cluster accepts them. The request is not repeated
    /// once a node has responded to it, even if that node belongs to no cluster yet.
    pub(crate) async fn introduce(
        &self,
        address: &Arc<str>,
        timeout: Duration,
    ) -> Result<(), Status> {
        if self.id.get().is_some() {
            return Ok(());
        }
        let ask = async || {
            self.prefetch_names();
            // An outdated address from an earlier client could lead to another cluster.
            self.refresh_name(address, self.options.connect_timeout / 4)
                .await;
            let response = self.status_of(address, timeout).await?;
            if !response.cluster_id.is_empty() && !has_peers(&response) {
                let limit = self.options.connect_timeout.min(timeout / 2);
                let others = self.addresses().into_iter().filter(|it| it != address);
                let asked = others.map(|it| self.adopt_if_grown(it, &response.cluster_name, limit));
                futures::future::join_all(asked).await;
            }
            // An error means that the client has adopted another cluster. It is safe to ignore,
            // because the next request to this node is refused for the same reason.
            let _ = self.learn_members(address, &response);
            Ok(())
        };
        self.introduced.get_or_try_init(ask).await.map(drop)
    }

    /// Adopts the cluster at `address`, if it has this `name` and several members. A single node of
    /// that name is then most likely its first node, which has lost its disk (I48).
    async fn adopt_if_grown(&self, address: Arc<str>, name: &str, limit: Duration) {
        if let Ok(Ok(status)) = tokio::time::timeout(limit, self.status_of(&address, limit)).await
            && status.cluster_name == name
            && has_peers(&status)
        {
            let _ = self.learn_members(&address, &status);
        }
    }

    /// Returns the number of original partitions, which is normally known from [`Self::introduce`].
    pub(crate) async fn partitions(&self, timeout: Duration) -> Result<u32, CallError> {
        if let Some(count) = self.partitions.get() {
            return Ok(*count);
        }
        let call = self.call(
            MEMBERS_PARTITION,
            timeout,
            Repeat::Read,
            |attempt| async move {
                if let Some(count) = self.partitions.get() {
                    return Ok(Response::new(*count));
                }
                let request = attempt.request(GetStatusRequest {});
                let status = attempt.admin().get_status(request).await?;
                if let Some(count) = partition_count(status.get_ref()) {
                    self.learn_partitions(count);
                    self.learn_pools(&status.get_ref().pools);
                    return Ok(status.map(|_| count));
                }
                // A node without a cluster refuses this call, and says what it waits for.
                let request = attempt.request(LocateHuntRequest {
                    hunt: "any".to_owned(),
                });
                let located = attempt.hunts().locate_hunt(request).await?;
                Ok(located.map(|located| located.partition_count))
            },
        );
        // The box keeps this rare call out of the futures of all callers.
        let count = Box::pin(call).await?;
        Ok(self.learn_partitions(count))
    }

    /// Returns whether [`Self::introduce`] is complete. Until then, only statuses are requested.
    pub(super) fn is_introduced(&self) -> bool {
        self.id.get().is_some() || self.introduced.initialized()
    }

    /// Learns the members from a node's status. Returns whether the node is in touch with a
    /// leader.
    pub(super) fn learn_members(
        &self,
        address: &str,
        status: &GetStatusResponse,
    ) -> Result<bool, Box<Refusal>> {
        self.check_id(address, &status.cluster_id)?;
        if let Some(count) = partition_count(status) {
            self.learn_partitions(count);
        }
        self.learn_pools(&status.pools);
        self.learn_level(status);
        self.is_placed
            .fetch_or(status.placement_replicas > 0, Ordering::Relaxed);
        self.learn_leaders(address, status);
        let mut partitions = status.partitions.iter();
        // A node without a cluster knows no members.
        let Some(status) = partitions.find(|p| p.partition == MEMBERS_PARTITION) else {
            return Ok(false);
        };
        let members: Vec<String> = status
            .members
            .iter()
            .filter_map(|member| parse_address(&member.client_address).ok())
            .map(|address| address.to_string())
            .collect();
        if !members.is_empty() {
            let leads = status.ready && status.role() == Role::Leader;
            self.directory().learn_members(&members, leads);
            self.prefetch_names();
        }
        Ok(status.ready)
    }
}

pub(super) fn has_peers(status: &GetStatusResponse) -> bool {
    status.partitions.iter().any(|it| it.members.len() > 1)
}

/// Returns the cluster's number of partitions, if the node knows it. A node without a cluster
/// reports its own setting, which may be wrong.
fn partition_count(status: &GetStatusResponse) -> Option<u32> {
    (!status.cluster_id.is_empty()).then_some(status.partition_count)
}
