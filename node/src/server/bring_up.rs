//! Bringing a node up: from an open data directory to serving partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use huntlog_raft::{MachineRules, MemberNode, NodeId, PartitionId, RaftTimings};
use huntlog_storage::Storage;

use super::error::NodeError;
use super::former_peers::{await_former_peers, refusal, warn_when_grown, watch_former_peers};
use super::scrub::{scrub, watch_segments};
use super::supervise::{report_quarantine, supervise_partition};
use super::tasks::Tasks;
use super::watchers::{
    await_partitions, become_ready, evict_player_indexes, keep_earlier_metrics, measure_directory,
    measure_log, sample, store_clock, watch_clock, watch_digests, watch_jobs, watch_keys,
    watch_leader, watch_members, watch_names, watch_platform, watch_raft, watch_room, watch_tasks,
    watch_writes,
};
use crate::api::finish_amendments;
use crate::cluster::{
    MemberChanger, balance_leaders, finish_forming, finish_restoring, follow_hosting,
    follow_members, follow_pools, form, found_partition, greet_first_nodes, lead_with_room,
    measure_disk, offer_snapshots, pace_heartbeats, probe_clocks_on_demand, probe_members,
    reconcile_members, refuse_stale_directory, remember_peers, test_calls_to_leaders,
    watch_placement, write_first_members,
};
use crate::config::Config;
use crate::consumer::{Coordinators, watch_groups};
use crate::partition::{
    Budgets, LogClock, Partition, PartitionParts, Retention, SnapshotEvery, advance_watermark,
    evict_sessions,
};
use crate::platform::Platform;
use crate::routing::NodeContext;
use crate::telemetry::{Condition, Job};

/// The parts of a node that is being brought up.
pub(super) struct BringUp {
    pub(super) platform: Arc<dyn Platform>,
    pub(super) config: Config,
    pub(super) storage: Storage,
    pub(super) context: Arc<NodeContext>,
    pub(super) changer: Arc<MemberChanger>,
    pub(super) coordinators: Arc<Coordinators>,
}

impl BringUp {
    /// Joins the cluster, starts the partitions, and watches over them until an error ends
    /// the node.
    pub(super) async fn run(self) -> Result<(), NodeError> {
        let was_formed = self.changer.state().identity().formed();
        let (mut tasks, initial) = (Tasks::default(), initial_members(&self.config));
        tasks.spawn(watch_names(self.changer.state().clone(), initial));
        // This must not wait for the log's replay: after a power cut, an empty node starts faster.
        if !planted!(RemovedFirstNodeForgotten) {
            tasks.spawn(greet_first_nodes(self.changer.state().clone()));
        }
        self.join_cluster().await?;
        let clock = self.changer.state().own().clock.clone();
        let room = self.changer.state().own().room.clone();
        let budgets = Budgets::new(self.context.read_pool().clone(), room.clone());
        let (cluster, partitions) = (self.changer.state(), self.context.partitions());
        if cluster.identity().is_alone() {
            tasks.spawn(watch_former_peers(cluster.clone(), self.context.clone()));
        }
        self.start_partitions(&budgets).await?;
        // Partition 0 has applied its log by now, and lists the pools.
        partitions.refresh_layout();
        self.start_partitions(&budgets).await?;
        let health = self.context.health().clone();
        tasks.spawn(watch_room(room, health, self.context.metrics().clone()));
        self.begin_service();

        for partition in partitions.all().values() {
            let mut own = Tasks::default();
            let health = self.context.health().clone();
            own.spawn(become_ready(partition.clone(), cluster.clone(), health));
            self.attend(&mut tasks, own, partition);
        }
        if partitions.total() > 1 {
            let is_new = !was_formed && !cluster.identity().was_added()?;
            tasks.spawn(await_partitions(self.context.health().clone()));
            self.attend_several(&mut tasks, is_new);
        }
        self.watch_node(&mut tasks, clock.clone());
        if self.config.retention.max_bytes > 0 {
            tasks.spawn(advance_watermark(
                self.storage.clone(),
                self.config.retention.max_bytes,
                clock.clone(),
                budgets.clone(),
                self.context.metrics().clone(),
            ));
        }
        let evicting = evict_player_indexes(budgets.clone(), self.context.clone());
        let _evicting = self.context.read_pool().threads.spawn(evicting);

        // The partitions of a new pool have nothing to catch up with, so the node stays ready.
        let mut layouts = partitions.watch_layout();
        loop {
            let started = partitions.started_count();
            let has_grown = layouts
                .wait_for(|layout| layout.total() > started)
                .map(drop);
            tokio::select! {
                error = tasks.failed() => return Err(error),
                () = has_grown => self.start_partitions(&budgets).await?,
            }
            for (_, partition) in partitions.all().range(PartitionId(started)..) {
                if self.context.service().is_draining() {
                    // It does not lead yet, so this only marks it.
                    drop(partition.lead().drain(&BTreeSet::new()).await);
                }
                self.attend(&mut tasks, Tasks::default(), partition);
            }
            if started == 1 {
                cluster.peers().note_pools();
                self.attend_several(&mut tasks, false);
            }
        }
    }

    /// Waits until this node belongs to a cluster. A node that was already a member also asks
    /// its peers whether its data directory is an outdated copy.
    async fn join_cluster(&self) -> Result<(), NodeError> {
        let cluster = self.changer.state();
        let (identity, peers) = (cluster.identity(), cluster.peers());
        let health = self.context.health();
        let formed_before = identity.formed();
        let initial = initial_members(&self.config);
        if let Some(mismatch) = identity.kept_mismatch()? {
            return Err(refusal(identity, mismatch).into());
        }
        if !formed_before {
            let waiting = if initial.is_empty() {
                "this node belongs to no cluster: waiting for `huntctl cluster init`, or for `huntctl member add` on a cluster"
            } else {
                let ids = Vec::from_iter(initial.keys().map(NodeId::to_string)).join(", ");
                &format!("waiting for all nodes in cluster.initial_members: {ids}")
            };
            tracing::info!("{waiting}");
            health.report(Condition::Forming, None, waiting);
            if initial.len() == 1 && !identity.is_restored() && !self.platform.forms_at_once() {
                await_former_peers(cluster).await?;
            }
        }
        let (adopted, otherwise) = (cluster.adopted(), cluster.uuid_mismatch());
        form(identity, peers, &initial, adopted, otherwise).await?;
        health.resolve(Condition::Forming, None);
        self.context
            .metrics()
            .set_cluster_id(identity.local().cluster_id);
        if formed_before {
            refuse_stale_directory(identity, peers, &initial, &self.storage).await?;
        }
        finish_restoring(identity, peers, &self.storage).await?;
        Ok(())
    }

    /// Starts the partitions that this node knows and does not run yet.
    async fn start_partitions(&self, budgets: &Budgets) -> Result<(), NodeError> {
        let partitions = self.changer.state().partitions();
        let started = partitions.started_count();
        let parts = (started..partitions.total())
            .map(|id| self.partition_parts(PartitionId(id), budgets.clone()));
        partitions.start(parts).await?;
        self.context.health().set_partitions(partitions.all().len());
        self.changer.state().restore_hosting(PartitionId(started));
        for (id, reason) in partitions.quarantined().range(PartitionId(started)..) {
            report_quarantine(&self.context, *id, reason);
        }
        Ok(())
    }

    fn begin_service(&self) {
        let (health, partitions) = (self.context.health(), self.context.partitions());
        for id in partitions.all().keys() {
            health.report(
                Condition::CatchingUp,
                Some(*id),
                "entries committed before the start are still being applied",
            );
        }
        if partitions.total() > 1 {
            health.report(Condition::CatchingUp, None, "not all partitions serve yet");
        }
        self.context.serve();
    }

    /// Adds the tasks that each partition needs to `tasks`, and supervises them among the node's.
    fn attend(&self, node: &mut Tasks, mut tasks: Tasks, partition: &Arc<Partition>) {
        let partition = || partition.clone();
        let changer = || self.changer.clone();
        let cluster = self.changer.state();
        let peers = || cluster.peers().clone();
        let health = || self.context.health().clone();
        tasks.spawn(watch_raft(partition(), peers(), health()));
        tasks.spawn(watch_leader(partition(), health()));
        tasks.spawn(watch_digests(partition(), cluster.clone()));
        tasks.spawn(watch_tasks(partition()));
        tasks.spawn(remember_peers(partition(), cluster.memory().clone()));
        tasks.spawn(found_partition(cluster.clone(), partition()));
        tasks.spawn(offer_snapshots(partition()));
        tasks.spawn(evict_sessions(partition()));
        tasks.spawn(follow_hosting(cluster.clone(), partition()));
        if partition().id().0 >= partition().count() {
            tasks.spawn(write_first_members(cluster.clone(), partition()));
        }
        match partition().id() {
            PartitionId(0) => {
                tasks.spawn(changer().finish_changes(partition()));
                tasks.spawn(changer().drive_placement(partition()));
                tasks.spawn(follow_pools(cluster.clone(), partition()));
                if self.config.cluster.initial_members.len() == 1 {
                    tasks.spawn(warn_when_grown(partition()));
                }
            }
            _ => tasks.spawn(reconcile_members(cluster.clone(), partition())),
        }
        tasks.spawn(
            self.coordinators
                .clone()
                .coordinate_groups(self.context.clone(), partition()),
        );
        let (aside, peers) = (partition(), self.context.peers().clone());
        tasks.spawn(async move { aside.lead().avoid_leadership(&peers).await });
        let successor = partition();
        tasks.spawn(async move { successor.lead().succeed_leaders().await });
        node.spawn(supervise_partition(
            partition(),
            tasks,
            self.context.clone(),
        ));
    }

    /// Spawns the tasks that only a node with several partitions needs.
    fn attend_several(&self, tasks: &mut Tasks, is_new: bool) {
        let cluster = self.changer.state();
        tasks.spawn(watch_members(
            cluster.clone(),
            self.context.health().clone(),
        ));
        tasks.spawn(watch_groups(self.context.clone()));
        let cool_down = Duration::from_secs(self.config.cluster.balance_after_seconds);
        if !cool_down.is_zero() {
            tasks.spawn(balance_leaders(cluster.clone(), cool_down, is_new));
        }
    }

    /// Spawns the tasks that the node needs once, however many partitions it has.
    fn watch_node(&self, tasks: &mut Tasks, clock: Arc<LogClock>) {
        let cluster = self.changer.state();
        let identity = || cluster.identity().clone();
        let peers = || cluster.peers().clone();
        let partitions = || cluster.partitions().clone();
        let storage = || self.storage.clone();
        let health = || self.context.health().clone();
        let metrics = || self.context.metrics().clone();
        tasks.spawn(pace_heartbeats(partitions(), self.timings()));
        tasks.spawn(test_calls_to_leaders(cluster.clone(), self.timings()));
        tasks.spawn(finish_forming(identity(), peers(), partitions()));
        tasks.spawn(probe_members(cluster.clone(), metrics()));
        tasks.spawn(probe_clocks_on_demand(cluster.clone()));
        tasks.spawn(follow_members(
            cluster.clone(),
            clock.clone(),
            metrics().attempts(Job::Members),
        ));
        tasks.spawn(lead_with_room(cluster.clone()));
        tasks.spawn(measure_disk(cluster.clone()));
        tasks.spawn(watch_placement(cluster.clone()));
        tasks.spawn(watch_clock(
            clock.clone(),
            partitions(),
            health(),
            metrics(),
        ));
        tasks.spawn(finish_amendments(self.context.clone()));
        tasks.spawn(sample(self.context.clone()));
        tasks.spawn(keep_earlier_metrics(metrics()));
        // All partitions share the segments.
        tasks.spawn(measure_log(
            self.storage.partition(PartitionId(0)),
            metrics(),
        ));
        let data_dir = self.config.node.data_dir.clone();
        tasks.spawn(store_clock(clock, self.platform.clone(), data_dir));
        tasks.spawn(watch_platform(
            self.platform.clone(),
            self.config.node.clone(),
            cluster.own().room.clone(),
            health(),
            metrics(),
        ));
        tasks.spawn(watch_writes(storage(), partitions(), health(), metrics()));
        tasks.spawn(watch_jobs(partitions(), health(), metrics()));
        tasks.spawn(watch_keys(partitions(), health()));
        tasks.spawn(measure_directory(storage(), metrics()));
        tasks.spawn(scrub(storage(), metrics()));
        tasks.spawn(watch_segments(storage(), health(), metrics()));
    }

    fn timings(&self) -> RaftTimings {
        RaftTimings {
            heartbeat_ms: self.config.raft.heartbeat_ms,
            election_min_ms: self.config.raft.election_min_ms,
            election_max_ms: self.config.raft.election_max_ms,
        }
    }

    fn partition_parts(&self, id: PartitionId, budgets: Budgets) -> PartitionParts {
        let limit = |configured: u64| Some(configured).filter(|limit| *limit > 0);
        PartitionParts {
            id,
            node_id: NodeId(self.config.node.id),
            cluster_name: self.config.cluster.name.clone(),
            count: self.context.partitions().count(),
            total: self.context.partitions().share_total(),
            timings: self.timings(),
            snapshot_every: SnapshotEvery {
                bytes: self.config.snapshot.every_bytes,
                interval: Duration::from_secs(self.config.snapshot.every_seconds),
            },
            rules: MachineRules {
                limits: self.platform.machine_limits(),
                ignore_digests_through: self.config.raft.ignored_digests(id.0),
                levels: self.platform.feature_levels(),
            },
            retention: Retention {
                max_age: limit(self.config.retention.max_age_seconds).map(Duration::from_secs),
                max_bytes: limit(self.config.retention.max_bytes),
            },
            storage: self.storage.clone(),
            peers: self.context.peers().clone(),
            append_budget: self.context.budgets().append_budget().clone(),
            budgets,
            clock: self.changer.state().own().clock.clone(),
            health: self.context.health().clone(),
            metrics: self.context.metrics().clone(),
        }
    }
}

fn initial_members(config: &Config) -> BTreeMap<NodeId, MemberNode> {
    config
        .cluster
        .initial_members
        .iter()
        .map(|member| {
            (
                NodeId(member.id),
                MemberNode {
                    uuid: String::new(),
                    peer_address: member.peer_address.to_string(),
                    client_address: member.client_address.to_string(),
                    ..MemberNode::default()
                },
            )
        })
        .collect()
}
