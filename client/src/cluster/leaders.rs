//! Tracking of the leaders in a cluster with several partitions. One `WatchCluster` stream reports
//! them. If that stream's node hangs or is cut off, the client falls back on the status responses
//! that it requests anyway.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use huntlog_proto::v1;
use tokio::sync::watch;

use super::{Attempt, Cluster, NO_PARTITION, parse_address};
use crate::backoff::Backoff;
use crate::limits;

impl Cluster {
    /// Starts the watch, unless it is already running or is not needed. With one partition, the
    /// append stream itself names the leader.
    pub(crate) fn watch_leaders(self: &Arc<Self>) {
        let is_useful = self.is_partitioned() && self.options.follow_leader;
        if is_useful && !self.watching.swap(true, Ordering::Relaxed) {
            let backoff = Backoff::new(
                limits::BACKOFF_MIN,
                limits::MEMBERS_INTERVAL,
                self.next_seed(),
            );
            tokio::spawn(keep_watching(Arc::downgrade(self), backoff));
        }
    }

    /// With placement, waits briefly until the watch has named a partition's replicas, because any
    /// other node would relay a stream for as long as it lasts.
    pub(crate) async fn find_replicas(self: &Arc<Self>, partition: u32) {
        if !self.is_placed.load(Ordering::Relaxed) {
            return;
        }
        self.watch_leaders();
        let mut reports = self.leader_reports();
        let reported = async {
            while self.is_watching() && !self.directory().is_reported(partition) {
                let _ = reports.changed().await;
            }
        };
        let _ = tokio::time::timeout(limits::STREAM_DOUBT, reported).await;
    }

    pub(super) fn is_watching(&self) -> bool {
        self.watching.load(Ordering::Relaxed)
    }

    /// Returns a receiver that wakes when leaders have been reported.
    pub(crate) fn leader_reports(&self) -> watch::Receiver<()> {
        self.leaders_reported.subscribe()
    }

    pub(super) fn report_leader(&self, partition: u32, address: &str) {
        self.note_leader(partition, address);
        self.leaders_reported.send_replace(());
    }

    /// Learns the leaders from the status of the node at `address`.
    pub(super) fn learn_leaders(&self, address: &str, status: &v1::GetStatusResponse) {
        if !self.is_watching() {
            return;
        }
        self.succeeded(address);
        for view in &status.partitions {
            let Some(leader) = view.members.iter().find(|it| it.node_id == view.leader_id) else {
                continue;
            };
            let order = self
                .directory()
                .note_leadership(view.partition, (view.term, view.leader_id));
            // After a failure the client forgets the leader. If that node still leads, the watch
            // has no change to report. So accept the leader's own confirmation, which moves the
            // appends back to it from a forwarding node.
            let confirms = order.is_ge() && view.ready && leader.client_address == address;
            if confirms || order.is_gt() {
                self.report_leader(view.partition, &leader.client_address);
            }
            if order.is_gt() {
                self.better_informed.send_replace(address.into());
            }
        }
    }

    fn learn_from_watch(&self, report: &v1::WatchClusterResponse) {
        let members = report.nodes.iter();
        let members = members.filter_map(|node| parse_address(&node.client_address).ok());
        let members: Vec<_> = members.map(|address| address.to_string()).collect();
        self.directory().learn_members(&members, false);
        self.learn_pools(&report.pools);
        for led in report.partitions.iter().chain(&report.pool_partitions) {
            let replicas = report
                .nodes
                .iter()
                .filter(|node| led.replica_ids.contains(&node.node_id));
            let replicas = replicas.filter_map(|node| parse_address(&node.client_address).ok());
            self.directory()
                .note_replicas(led.partition, replicas.collect());
            if let Some(node) = report.nodes.iter().find(|it| it.node_id == led.leader_id) {
                let order = self
                    .directory()
                    .note_leadership(led.partition, (led.term, led.leader_id));
                if order.is_gt() {
                    // The watch does not repeat this report, so let it override an earlier failure
                    // of the node.
                    self.succeeded(&node.client_address);
                    self.report_leader(led.partition, &node.client_address);
                }
            }
        }
    }
}

/// Watches one node after the other, for as long as the client exists.
async fn keep_watching(weak: Weak<Cluster>, mut backoff: Backoff) {
    let mut preferred = None;
    while let Some(cluster) = weak.upgrade() {
        let address = preferred
            .take()
            .unwrap_or_else(|| cluster.target(NO_PARTITION));
        cluster.pass_over(NO_PARTITION, &address);
        let attempt = cluster.attempt(&address, cluster.options.answer_timeout);
        let mut better_informed = cluster.better_informed.subscribe();
        drop(cluster);
        let began = tokio::time::Instant::now();
        tokio::select! {
            biased;
            // This branch also wakes when the client is dropped.
            _ = better_informed.changed() => preferred = Some(better_informed.borrow().clone()),
            _ = watch_node(&weak, &address, attempt) => {}
        }
        if began.elapsed() >= limits::WATCH_STABLE {
            backoff.reset();
        }
        tokio::time::sleep(backoff.next(None)).await;
    }
}

/// Follows one node's reports until its stream ends. The reason for the end is ignored: appends and
/// calls detect a failed node on their own.
async fn watch_node(cluster: &Weak<Cluster>, address: &str, attempt: Attempt) -> Option<()> {
    let request = attempt.request_without_deadline(v1::WatchClusterRequest {});
    let response = attempt.admin().watch_cluster(request).await.ok()?;
    cluster
        .upgrade()?
        .check_headers(address, response.metadata())
        .ok()?;
    let mut reports = response.into_inner();
    loop {
        let report = reports.message().await.ok()??;
        cluster.upgrade()?.learn_from_watch(&report);
    }
}
