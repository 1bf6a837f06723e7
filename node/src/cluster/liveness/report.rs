//! This node's report of itself, and fresh reports of the others.

use std::collections::BTreeSet;
use std::time::Duration;

use huntlog_proto::peer;
use huntlog_raft::{MemberNode, Members, NodeId};
use huntlog_validation::room::Shortage;
use tokio::time::Instant;

use crate::cluster::probe::probe_member;
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::{Partition, Report};

async fn history_of(partition: &Partition) -> Option<peer::History> {
    let stored_offset = partition.earliest_offset().await.ok();
    let erasures = partition
        .replica()
        .machine()
        .view()
        .erasure_marks()
        .to_vec();
    Some(peer::History {
        partition: partition.id().0,
        // Events that cannot be read here are not offered to others.
        earliest_offset: match partition.is_dormant() {
            true => u64::MAX,
            false => stored_offset?,
        },
        stored_offset,
        is_trimmed: partition.replica().is_trimmed(),
        erasures: Vec::from_iter(erasures.iter().map(|it| peer::Erasure {
            log_index: it.log_index,
            time_ms: it.time_ms,
        })),
    })
}

impl ClusterState {
    /// Returns the part of a hello's response that describes this node's state and its replicas.
    pub(crate) async fn report(&self) -> peer::HelloResponse {
        let (own, partitions) = (self.own(), self.partitions().all());
        let mut histories = Vec::new();
        for partition in partitions.values() {
            histories.extend(history_of(partition).await);
        }
        let levels = partitions.values().filter(|it| !it.is_dormant());
        let levels = levels.map(|partition| peer::PartitionLevel {
            partition: partition.id().0,
            feature_level: partition.level(),
        });
        let replicas = partitions.values().filter_map(|partition| {
            let applied = partition.replica().digest_check()?;
            Some(peer::ReplicaReport {
                partition: partition.id().0,
                applied_log_index: applied.index,
                digest: applied.digest.0.to_vec().into(),
            })
        });
        let is_placed = self.liveness().placement_replicas() > 0;
        let disk = match self.identity().formed() {
            true => own.disk.lock().clone(),
            // `member add` asks whether partition 0 fits.
            false => own.storage.disk_space().ok().map(|space| peer::DiskReport {
                free_bytes: space.free_bytes,
                replicas: Vec::new(),
            }),
        };
        let stalls = partitions.values().filter(|_| is_placed);
        let (health, identity) = (own.health.state(), self.identity().local());
        let room = own.room.report();
        peer::HelloResponse {
            node_id: identity.node_id.0,
            feature_level_min: identity.levels.min,
            feature_level_max: identity.levels.max,
            levels: levels.collect(),
            histories,
            replicas: replicas
                .filter(|_| partitions.len() > 1 || is_placed)
                .collect(),
            fit_to_lead: health.is_ready()
                && health.can_lead()
                && room.shortages.worst() < Some(Shortage::Full),
            cannot_lead: !health.can_lead(),
            room: Some(room.to_proto()),
            has_storage_fault: health.has_storage_fault(),
            draining: partitions.values().any(|it| it.lead().is_drained()),
            zone: own.zone.clone(),
            dedicated_pools: own.pools.clone(),
            retention: Some(own.retention),
            disk,
            write_age_ms: u64::try_from(own.storage.write_age().as_millis()).unwrap_or(u64::MAX),
            stalls: stalls.flat_map(|it| it.lead().stalls()).collect(),
            old_consumers: own.health.old_consumers().list(Duration::ZERO),
            ..own.clock.report()
        }
    }

    /// Records this node's own report beside the others'.
    pub(super) async fn note_own_report(&self) {
        let asked = Instant::now();
        // Reading an offset can hang with the disk.
        if let Ok(report) = tokio::time::timeout(limits::HELLO_TIMEOUT, self.report()).await {
            self.liveness().note_hello(&report, asked);
        }
    }

    /// Sends a hello to each of the other `members`, and records and returns the responses.
    pub(crate) async fn greet_all(
        &self,
        members: &Members,
    ) -> Vec<(NodeId, Result<peer::HelloResponse, String>)> {
        let (own, asked) = (self.identity().local(), Instant::now());
        let others = members.nodes.iter().filter(|(id, _)| **id != own.node_id);
        let questions = others.map(async |(id, node)| {
            let response = probe_member(&own, self.peers(), *id, node).await;
            let response = response.inspect(|it| self.liveness().note_hello(it, asked));
            (*id, response)
        });
        futures::future::join_all(questions).await
    }

    /// Renews the reports of this node and the other `members`, for a decision that must not rest on
    /// old ones. Returns the nodes that have responded. It does not wait for those known to be silent.
    pub(in crate::cluster) async fn refresh_reports(&self, members: &Members) -> BTreeSet<NodeId> {
        let members = self.without_silent(members);
        let (responses, ()) = tokio::join!(self.greet_all(&members), self.note_own_report());
        let responding = responses.into_iter().filter(|(_, it)| it.is_ok());
        let own = self.identity().local().node_id;
        responding.map(|(id, _)| id).chain([own]).collect()
    }

    /// Sends a hello to the member `id`, and records its room.
    pub(super) async fn probe_room(
        &self,
        id: NodeId,
        node: &MemberNode,
    ) -> Option<peer::HelloResponse> {
        let room = &self.own().room;
        let covered = room.covered();
        let own = self.identity().local();
        let response = probe_member(&own, self.peers(), id, node).await.ok();
        let report = response
            .as_ref()
            .map(|it| Report::from_proto(it.room.as_ref()));
        room.note_report(id, report, covered);
        response
    }

    /// Asks the other members for their room, except those that have missed the last hello.
    pub(in crate::cluster) async fn refresh_room_reports(&self) {
        let own = self.identity().local().node_id;
        let mut members = self.partitions().members();
        members.retain(|id, _| *id != own && self.own().room.shortages_of(*id).is_some());
        let questions = members.iter().map(|(id, node)| self.probe_room(*id, node));
        futures::future::join_all(questions).await;
    }

    /// Returns `members` without those that have missed the last hello, and would delay the next.
    pub(in crate::cluster) fn without_silent(&self, members: &Members) -> Members {
        let mut members = members.clone();
        (members.nodes).retain(|id, _| self.liveness().silence_of(*id).is_none());
        members
    }
}
