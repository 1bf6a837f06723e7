//! A node's reactions to changes of its cluster's members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{FutureExt as _, future};
use huntlog_raft::{LogId, NodeId, PartitionId, RaftStatus};

use crate::cluster::identity::{IdentityFault, RemovedFromCluster};
use crate::cluster::roster::committed::CommittedMembership;
use crate::cluster::state::ClusterState;
use crate::partition::{LogClock, Partition, Running};
use crate::telemetry::Attempts;

#[derive(Debug, thiserror::Error)]
pub(crate) enum FollowMembersError {
    #[error(transparent)]
    Removed(#[from] RemovedFromCluster),
    /// The data directory can no longer store the members.
    #[error(transparent)]
    Identity(#[from] IdentityFault),
}

/// Follows the membership of every partition until Raft stops. On each change, updates the
/// committed membership, the clock's voters, the connections to the peers, the record of their
/// progress, and the list of members on disk. At its next start, this node contacts the members on
/// that list.
///
/// # Errors
/// - This node has been removed from the cluster.
/// - The list of members cannot be stored, for a reason other than an I/O error. I/O errors are
///   retried.
pub(crate) async fn follow_members(
    cluster: Arc<ClusterState>,
    clock: Arc<LogClock>,
    mut attempts: Attempts,
) -> Result<(), FollowMembersError> {
    let (identity, partitions) = (cluster.identity(), cluster.partitions());
    let own = identity.local();
    // The memberships already handled, by partition.
    let mut seen: BTreeMap<PartitionId, MembershipIds> = BTreeMap::new();
    let mut known: BTreeSet<NodeId> = BTreeSet::new();
    loop {
        let (started, all) = (partitions.started_count(), partitions.all());
        let next = tokio::select! {
            biased;
            next = next_membership(&all, &seen) => next,
            () = partitions.until_more_than(started) => continue,
        };
        let Some((partition, now)) = next else {
            return Ok(());
        };
        seen.insert(partition.id(), now);
        if partitions.have_removed(own.node_id) {
            return Err(RemovedFromCluster::of(identity).into());
        }
        let state = partition.raft().state();
        if partition.id() == PartitionId(0) {
            cluster
                .liveness()
                .note_membership(CommittedMembership::of(state.committed_members()));
        }
        // These are the voters of partition 0, unless it is quarantined.
        if let Some(first) = partitions.all().values().next() {
            clock.set_voters(first.raft().state().voters());
        }
        let here = state.members().nodes;
        if here.is_empty() {
            continue;
        }
        cluster.memory().keep_only(partition.id(), &here);
        let members = partitions.members();
        for removed in known.extract_if(.., |id| !members.contains_key(id)) {
            cluster.peers().forget(removed);
        }
        known.extend(members.keys());
        // The stored members also give a Raft group its first membership (`finish_forming`), so
        // they stay as they are until every original group has one. On a node that was added they
        // give none, and with placement it may never get all groups.
        let mut original = all.range(..PartitionId(own.partitions));
        if original.any(|(_, it)| it.raft().state().voters().is_empty()) && !identity.was_added()? {
            continue;
        }
        let identity = identity.clone();
        let written =
            huntlog_raft::blocking::spawn_blocking(move || identity.keep_members(&members)).await;
        match written {
            Ok(Err(fault)) if fault.is_unwritten() => {
                // Handle pending membership changes of all partitions before backing off.
                if next_membership(&all, &seen).now_or_never().is_some() {
                    continue;
                }
                tracing::warn!(%fault, "the member list could not be saved; unless a retry succeeds, the next start contacts the previously saved members");
                // The backoff can be long. Cut it short when the membership changes, because
                // the change may remove this node.
                tokio::select! {
                    () = attempts.back_off() => {}
                    _ = next_membership(&all, &seen) => {}
                }
                // Retry the write by treating every membership as new.
                seen.clear();
            }
            Ok(Ok(())) => attempts.note_success(),
            Ok(Err(fault)) => return Err(fault.into()),
            // The runtime is shutting down.
            Err(error) if error.is_cancelled() => return Ok(()),
            Err(panic) => std::panic::resume_unwind(panic.into_panic()),
        }
    }
}

/// The log ids of a partition's newest membership and of its newest committed membership.
type MembershipIds = [Option<LogId>; 2];

/// Waits for a partition whose memberships are not those in `seen`. Returns `None` when all
/// have stopped.
async fn next_membership<'a>(
    all: &'a Running,
    seen: &BTreeMap<PartitionId, MembershipIds>,
) -> Option<(&'a Arc<Partition>, MembershipIds)> {
    let changes = all.values().map(|partition| {
        let seen = seen.get(&partition.id()).copied().unwrap_or_default();
        let changed = move |state: &RaftStatus| {
            let now = state.membership_log_ids();
            (now != seen).then_some(now)
        };
        let mut raft = partition.raft().watch();
        async move { raft.wait_for(changed).await.map(|now| (partition, now)) }.boxed()
    });
    Some(future::select_ok(changes).await.ok()?.0)
}
