//! Formation of a cluster from the initial members of the configuration.
//!
//! The initial member with the lowest id coordinates. It asks the others for their uuids. Once
//! all have responded and none belongs to a cluster, it mints the cluster's id, stores the id in
//! its own directory, and has every other member store it too. Only then does it write the
//! first membership to the log. Every step is idempotent, so the next start finishes what a
//! crash has interrupted.
//!
//! Meanwhile the other members poll each other too, and join a cluster as soon as a peer
//! reports one. If that cluster has a different uuid on record for this node's id, this
//! directory was emptied or replaced, and the start fails.
//!
//! A directory that a restore has written must be the coordinator's. Its first membership follows
//! the restored entries, so nothing new is committed before a quorum has copied them.
//!
//! A node whose configuration names no initial members waits until an operator forms a cluster
//! with it, or adds it to one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use huntlog_machine::FIRST_LEVEL;
use huntlog_proto::peer;
use huntlog_raft::{
    LocalIdentity, MemberNode, NodeId, PROTOCOL_VERSION, PartitionId, Peers, restored,
};
use huntlog_storage::Storage;
use tokio::sync::watch;

use super::adoption::give_cluster;
use super::error::FormationError;
use crate::cluster::identity::{NodeIdentity, UuidMismatch, new_uuid};
use crate::cluster::probe::{Recipient, probe_peer};
use crate::partition::{Partition, Partitions};

/// Pause between two rounds of asking the initial members.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// Time to wait for the cluster to form before logging which members are missing.
const REPORT_AFTER: Duration = Duration::from_secs(5);

/// The responses of the initial members in one round.
pub(in crate::cluster) struct Round {
    /// The members that responded, this node included.
    pub(in crate::cluster) members: BTreeMap<NodeId, peer::MemberNode>,
    /// The other members, each with the reason why it did not respond.
    pub(in crate::cluster) missing: Vec<String>,
    /// The highest feature level that all responding members support. A new cluster starts at it.
    pub(in crate::cluster) level: u32,
    /// The existing cluster that a member has reported, if any, and its members. This node
    /// is one of them.
    pub(in crate::cluster) cluster: Option<(String, Vec<peer::MemberNode>)>,
}

/// Waits until this node belongs to a cluster. The node forms one with the `initial`
/// members, or another node adds it to one, which `adopted` signals. Without `initial`
/// members it only waits.
///
/// # Errors
/// - When the initial members cannot form a cluster with this node.
/// - When a cluster has a different data directory on record for this node's id. This node
///   learns that by asking the initial members, or through the channel `otherwise` when a
///   member of that cluster contacts it.
/// - When the identity cannot be written.
pub(crate) async fn form(
    identity: &NodeIdentity,
    peers: &Peers,
    initial: &BTreeMap<NodeId, MemberNode>,
    mut adopted: watch::Receiver<u64>,
    mut otherwise: watch::Receiver<Option<UuidMismatch>>,
) -> Result<(), FormationError> {
    let own = identity.local();
    let coordinator = initial.keys().next() == Some(&own.node_id);
    let started = tokio::time::Instant::now();
    let mut reported = false;
    while !identity.formed() {
        if let Some(known) = otherwise.borrow_and_update().clone() {
            return Err(FormationError::Replaced {
                cluster_id: known.cluster_id,
                node_id: own.node_id,
                known_uuid: known.known_uuid,
                own_uuid: own.node_uuid,
            });
        }
        if initial.is_empty() {
            tokio::select! {
                // Closed channels only mean that the node is stopping, which
                // drops this future.
                Ok(()) = adopted.changed() => {}
                Ok(()) = otherwise.changed() => {}
                else => std::future::pending().await,
            }
            continue;
        }
        let round = ask_around(&own, peers, initial).await?;
        if identity.is_restored() && (!coordinator || round.cluster.is_some()) {
            return Err(FormationError::Restored);
        }
        if let Some((cluster_id, members)) = round.cluster {
            identity.join(&cluster_id, members, false, FIRST_LEVEL)?;
            break;
        }
        if coordinator && round.members.len() == initial.len() {
            let members = round.members.into_values().collect();
            identity.join(&new_uuid(), members, false, round.level)?;
            break;
        }
        if !reported && started.elapsed() > REPORT_AFTER {
            reported = true;
            tracing::warn!(
                missing = ?round.missing,
                "the cluster is not formed yet: waiting for its initial members"
            );
        }
        // Wake early if another node adds this one to a cluster. A closed channel only means
        // that the node is stopping, which drops this future.
        let _ = tokio::time::timeout(ROUND_PAUSE, adopted.changed()).await;
    }
    let local = identity.local();
    peers.set_cluster_id(&local.cluster_id);
    tracing::info!(
        cluster_id = local.cluster_id,
        "this node belongs to the cluster"
    );
    Ok(())
}

pub(in crate::cluster) async fn ask_around(
    own: &LocalIdentity,
    peers: &Peers,
    initial: &BTreeMap<NodeId, MemberNode>,
) -> Result<Round, FormationError> {
    let responses = futures::future::join_all(initial.iter().map(async |(id, node)| {
        if *id == own.node_id {
            return (*id, node, None);
        }
        let response = probe_peer(own, peers, &node.peer_address, Recipient::Node(*id)).await;
        (*id, node, Some(response))
    }))
    .await;
    let mut round = Round {
        members: BTreeMap::new(),
        missing: Vec::new(),
        level: own.levels.max,
        cluster: None,
    };
    for (id, node, response) in responses {
        let uuid = match response {
            None => own.node_uuid.clone(),
            Some(Err(status)) => {
                let (address, cause) = (&node.peer_address, status.message());
                round.missing.push(format!("{id} at {address} ({cause})"));
                continue;
            }
            Some(Ok(response)) => {
                round.level = round.level.min(response.feature_level_max);
                check_response(own, id, &node.peer_address, &response)?;
                if !response.cluster_id.is_empty() {
                    check_membership(own, &response)?;
                    match &round.cluster {
                        Some((other, _)) if *other != response.cluster_id => {
                            return Err(FormationError::Split(other.clone(), response.cluster_id));
                        }
                        _ => round.cluster = Some((response.cluster_id, response.members)),
                    }
                }
                response.node_uuid
            }
        };
        round.members.insert(
            id,
            peer::MemberNode {
                node_id: id.0,
                node_uuid: uuid,
                peer_address: node.peer_address.clone(),
                client_address: node.client_address.clone(),
                ..peer::MemberNode::default()
            },
        );
    }
    Ok(round)
}

fn check_response(
    own: &LocalIdentity,
    id: NodeId,
    address: &str,
    response: &peer::HelloResponse,
) -> Result<(), FormationError> {
    if response.protocol_version != PROTOCOL_VERSION {
        return Err(FormationError::Protocol {
            address: address.to_owned(),
            found: response.protocol_version,
            supported: PROTOCOL_VERSION,
        });
    }
    if response.cluster_name != own.cluster_name {
        return Err(FormationError::OtherCluster {
            address: address.to_owned(),
            found: response.cluster_name.clone(),
            expected: own.cluster_name.clone(),
        });
    }
    if response.node_id != id.0 {
        return Err(FormationError::OtherNode {
            address: address.to_owned(),
            found: NodeId(response.node_id),
            expected: id,
        });
    }
    if response.feature_level_max < own.levels.lowest_served() {
        return Err(FormationError::Outdated {
            address: address.to_owned(),
            need: own.levels.lowest_served(),
        });
    }
    if response.partition_count != own.partitions {
        return Err(FormationError::Partitions {
            address: address.to_owned(),
            found: response.partition_count,
            expected: own.partitions,
        });
    }
    Ok(())
}

/// Checks that the responding peer's cluster lists this node as a member, with this data
/// directory's uuid.
pub(in crate::cluster) fn check_membership(
    own: &LocalIdentity,
    response: &peer::HelloResponse,
) -> Result<(), FormationError> {
    match response.members.iter().find(|m| m.node_id == own.node_id.0) {
        Some(known) if known.node_uuid == own.node_uuid => Ok(()),
        Some(known) => Err(FormationError::Replaced {
            cluster_id: response.cluster_id.clone(),
            node_id: own.node_id,
            known_uuid: known.node_uuid.clone(),
            own_uuid: own.node_uuid.clone(),
        }),
        None => Err(FormationError::NotAMember {
            cluster_id: response.cluster_id.clone(),
            node_id: own.node_id,
        }),
    }
}

/// Finishes the formation on the coordinator: every initial member writes the cluster's id,
/// then the first membership goes into the log. Does nothing on other nodes, or once the
/// log has a membership.
pub(crate) async fn finish_forming(
    identity: Arc<NodeIdentity>,
    peers: Arc<Peers>,
    partitions: Arc<Partitions>,
) -> Result<(), FormationError> {
    let own = identity.local();
    let members = identity.members()?;
    if identity.was_added()? || members.keys().next() != Some(&own.node_id) {
        return Ok(());
    }
    let mut waiting: Vec<Arc<Partition>> = Vec::new();
    // The partitions of pools have founders of their own.
    for (_, partition) in partitions.all().range(..PartitionId(own.partitions)) {
        if !matches!(partition.raft().is_initialized().await, Ok(true)) {
            waiting.push(partition.clone());
        }
    }
    if waiting.is_empty() {
        return Ok(());
    }
    adopt_members(&identity, &peers).await?;
    let initialized = waiting.iter().map(async |partition| {
        if let Err(error) = partition.raft().initialize(members.clone()).await {
            tracing::error!(partition = partition.id().0, %error, "the first membership was not written");
        }
    });
    futures::future::join_all(initialized).await;
    Ok(())
}

/// Does the same as [`finish_forming`] for a restored directory. It runs before Raft starts, since
/// openraft initializes only empty logs.
///
/// # Errors
/// When the stored members do not decode, or the log cannot be written.
pub(crate) async fn finish_restoring(
    identity: &NodeIdentity,
    peers: &Peers,
    storage: &Storage,
) -> Result<(), FormationError> {
    if !identity.is_restored() {
        return Ok(());
    }
    adopt_members(identity, peers).await?;
    let (own_id, members) = (identity.local().node_id, identity.members()?);
    for partition in storage.partitions() {
        restored::append_members(&storage.partition(partition), own_id, &members).await?;
    }
    Ok(())
}

/// Waits until every other initial member has stored the cluster's id.
async fn adopt_members(identity: &NodeIdentity, peers: &Peers) -> Result<(), FormationError> {
    let (own, members) = (identity.local(), identity.members()?);
    let request = peer::AdoptRequest {
        protocol_version: PROTOCOL_VERSION,
        cluster_name: own.cluster_name.clone(),
        cluster_id: own.cluster_id.clone(),
        members: members
            .iter()
            .map(|(id, node)| huntlog_raft::member_to_proto(*id, node))
            .collect(),
        exists: false,
        partition_count: own.partitions,
        feature_level: identity.founding_level()?,
        ..peer::AdoptRequest::default()
    };
    for (id, node) in members.iter().filter(|(id, _)| **id != own.node_id) {
        let mut told = false;
        while let Err(status) = give_cluster(peers, *id, node, &request).await {
            if status.code() == tonic::Code::FailedPrecondition && !told {
                told = true;
                tracing::warn!(
                    node = id.0,
                    reason = status.message(),
                    "an initial member refuses to be part of the cluster; correct the configurations"
                );
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }
    Ok(())
}
