//! `WatchCluster`: reports of the members and the leaders.
//!
//! One task follows the Raft groups for all watchers, and runs only while there are any. A slow
//! watcher skips to the newest report.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use huntlog_proto::v1;
use huntlog_raft::{PartitionId, RaftWatch};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_stream::wrappers::WatchStream;
use tonic::Status;

use crate::admission::ConnectionAppends;
use crate::cluster::ClusterState;
use crate::limits;

use crate::errors::{ApiError, Operation, Resource};
use crate::routing::NodeContext;
use crate::wire::pools_to_proto;

pub(in crate::api) type ClusterReports =
    BoxStream<'static, Result<v1::WatchClusterResponse, Status>>;

/// The source of a port's `WatchCluster` streams.
#[derive(Default)]
pub(in crate::api) struct ClusterWatch(Mutex<Weak<Reporter>>);

/// The task that makes the reports. Each watcher holds one reference to it.
struct Reporter {
    reports: watch::Receiver<v1::WatchClusterResponse>,
    _task: JoinSet<()>,
}

impl ClusterWatch {
    /// Opens a stream of reports, which lasts until the node stops or is drained.
    pub(in crate::api) fn open_stream(
        &self,
        context: Arc<NodeContext>,
        cluster: &Arc<ClusterState>,
        connection: Option<&ConnectionAppends>,
    ) -> Result<ClusterReports, ApiError> {
        context.check_started()?;
        if context.service().is_draining() {
            return Err(context.why_draining());
        }
        let permit = connection
            .map(ConnectionAppends::count_watcher)
            .transpose()?;
        let reporter = self.share_reporter(cluster)?;
        let reports = WatchStream::new(reporter.reports.clone());
        let end = async move {
            context.drained().await;
            drop((reporter, permit));
            Err(context.why_draining().into_status(Operation::Read))
        };
        // The transport ends a stream at its first error.
        Ok(stream::select(reports.map(Ok), stream::once(end)).boxed())
    }

    fn share_reporter(&self, cluster: &Arc<ClusterState>) -> Result<Arc<Reporter>, ApiError> {
        let mut shared = self.0.lock();
        if shared.strong_count() >= limits::CLUSTER_WATCHERS_MAX {
            let resource = Resource::Watchers;
            return Err(ApiError::TooMuch { resource });
        }
        Ok(shared.upgrade().unwrap_or_else(|| {
            let (sender, reports) = watch::channel(describe_cluster(cluster));
            let mut task = JoinSet::new();
            task.spawn(report_changes(cluster.clone(), sender));
            let reporter = Arc::new(Reporter {
                reports,
                _task: task,
            });
            *shared = Arc::downgrade(&reporter);
            reporter
        }))
    }
}

async fn report_changes(
    cluster: Arc<ClusterState>,
    reports: watch::Sender<v1::WatchClusterResponse>,
) {
    let partitions = cluster.partitions();
    let mut changes = stream::SelectAll::new();
    changes.push(WatchStream::from_changes(cluster.liveness().watch_news()).boxed());
    let mut watched = BTreeSet::new();
    loop {
        let started = partitions.started_count();
        for (id, partition) in partitions
            .all()
            .iter()
            .filter(|(id, _)| watched.insert(**id))
        {
            let next =
                |mut raft: RaftWatch| async move { Some((raft.changed().await.ok()?, raft)) };
            changes.push(stream::unfold(partition.raft().watch(), next).boxed());
            changes.push(stream::once(partitions.until_quarantined(*id)).boxed());
        }
        let report = describe_cluster(&cluster);
        if *reports.borrow() != report {
            reports.send_replace(report);
            tokio::time::sleep(limits::CLUSTER_REPORT_INTERVAL_MIN).await;
        }
        tokio::select! {
            _ = changes.next() => {}
            () = partitions.until_more_than(started) => {}
        }
        // The next report covers all changes so far.
        while changes.next().now_or_never().flatten().is_some() {}
    }
}

fn describe_cluster(cluster: &ClusterState) -> v1::WatchClusterResponse {
    let partitions = cluster.partitions();
    let (running, layout) = (partitions.all(), partitions.layout());
    let leader_of = |partition| {
        let state = running
            .get(&PartitionId(partition))
            .map(|it| it.raft().state());
        let own = state.map_or((0, None), |state| {
            // Report the leader only if the vote is for it, so that it matches the term.
            (
                state.vote.term,
                state.leader.filter(|id| *id == state.vote.node_id),
            )
        });
        let report = cluster.liveness().report_of(PartitionId(partition));
        let reported = report
            .as_ref()
            .map(|it| (it.position.term, Some(it.position.node_id)));
        let (term, leader) = own.max(reported.unwrap_or_default());
        let replicas = report
            .filter(|_| partition != 0)
            .map(|it| it.voters)
            .unwrap_or_default();
        v1::PartitionLeader {
            partition,
            leader_id: leader.map_or(0, |id| id.0),
            term,
            replica_ids: replicas.iter().map(|id| id.0).collect(),
        }
    };
    let nodes = partitions
        .members()
        .into_iter()
        .map(|(id, node)| v1::NodeAddress {
            node_id: id.0,
            client_address: node.client_address,
            peer_address: String::new(),
        });
    v1::WatchClusterResponse {
        partitions: (0..layout.original).map(leader_of).collect(),
        pool_partitions: (layout.original..layout.total()).map(leader_of).collect(),
        pools: pools_to_proto(&layout),
        nodes: nodes.collect(),
    }
}
