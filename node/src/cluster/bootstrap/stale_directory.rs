//! The check at startup that the data directory is not an emptied, copied or outdated one.

use std::collections::{BTreeMap, BTreeSet};

use futures::future;
use huntlog_proto::{peer, resolver};
use huntlog_raft::{LocalIdentity, MemberNode, NodeId, PartitionId, Peers};
use huntlog_storage::Storage;

use super::error::{FormationError, WITHOUT_QUORUM};
use super::formation::check_membership;
use crate::cluster::consistency::fork::{Forked, compare_log};
use crate::cluster::identity::{IdentityFault, NodeIdentity, RemovedFromCluster};
use crate::cluster::probe::{Recipient, probe_peer};

/// Error of a stale data directory: it lacks state that the peers remember this node having.
#[derive(Debug, thiserror::Error)]
pub enum StaleDirectory {
    #[error(
        "node {peer} remembers that this node had acknowledged the log of partition {partition} up to index {remembered}, the data directory ends at {found}: it is an older copy. Starting it could lose acknowledged events: start the node on the directory that it used last, or join under an id never used before. {WITHOUT_QUORUM}"
    )]
    Log {
        peer: NodeId,
        partition: PartitionId,
        /// The last log index acknowledged.
        remembered: u64,
        /// The last log index found, 0 for none.
        found: u64,
    },
    #[error(
        "node {peer} remembers that this node had voted in term {remembered} of partition {partition}, the data directory says {found}: it is an older copy. Starting it could elect two leaders: start the node on the directory that it used last, or join under an id never used before. {WITHOUT_QUORUM}"
    )]
    Vote {
        peer: NodeId,
        partition: PartitionId,
        /// The term voted in.
        remembered: u64,
        /// The term found, 0 for none.
        found: u64,
    },
    /// The directory has committed entries that a peer lacks.
    #[error(transparent)]
    Forked(#[from] Forked),
    /// The cluster does not list this node, or has a different data directory on record for it.
    #[error(transparent)]
    Membership(#[from] FormationError),
    #[error(transparent)]
    Removed(#[from] RemovedFromCluster),
    #[error(transparent)]
    Identity(#[from] IdentityFault),
}

/// Sends a hello after the look-up of `address`, so that a slow name server cannot skip the check.
async fn ask(
    own: &LocalIdentity,
    peers: &Peers,
    address: &str,
    recipient: Recipient<'_>,
) -> Result<peer::HelloResponse, tonic::Status> {
    resolver::refresh(address, resolver::LOOKUP_TIMEOUT).await;
    probe_peer(own, peers, address, recipient).await
}

/// Asks the members what they remember of this node, before Raft sees the log. Members that do
/// not respond are skipped.
///
/// It asks both the members stored in the data directory and those in the configuration,
/// because a directory from another cluster lists the wrong members.
///
/// # Errors
/// When a peer remembers more than the data directory has, has committed other entries, or has a
/// different directory on record for this node.
pub(crate) async fn refuse_stale_directory(
    identity: &NodeIdentity,
    peers: &Peers,
    initial: &BTreeMap<NodeId, MemberNode>,
    storage: &Storage,
) -> Result<(), StaleDirectory> {
    let own = identity.local();
    let members = identity.members()?;
    let was_added = identity.was_added()?;
    let known = members
        .iter()
        .map(|(id, node)| (id, node, Recipient::member(*id, node)));
    let configured = initial
        .iter()
        .map(|(id, node)| (id, node, Recipient::Node(*id)));
    let mut asked = BTreeSet::new();
    let questions = known
        .chain(configured)
        .filter(|(id, node, _)| **id != own.node_id && asked.insert(&node.peer_address))
        .map(|(_, node, recipient)| ask(&own, peers, &node.peer_address, recipient));
    let responses = future::join_all(questions).await;
    let mut responding = Vec::new();
    for response in responses.into_iter().flatten() {
        if response.cluster_id != own.cluster_id {
            tracing::warn!(
                node = response.node_id,
                theirs = response.cluster_id,
                ours = own.cluster_id,
                "a member's address belongs to a node of another cluster"
            );
            let namesake =
                !response.cluster_id.is_empty() && response.cluster_name == own.cluster_name;
            if namesake
                && let Err(replaced @ FormationError::Replaced { .. }) =
                    check_membership(&own, &response)
            {
                return Err(replaced.into());
            }
            continue;
        }
        if response.asker_removed {
            return Err(RemovedFromCluster::of(identity).into());
        }
        match check_membership(&own, &response) {
            // An added node stores the cluster's id before the log makes it a member, so the
            // peer may not list it yet.
            Err(FormationError::NotAMember { .. }) if was_added => {}
            // A partition that the peer has quarantined may still need this node.
            Err(FormationError::NotAMember { .. })
                if own.partitions > 1 || !response.pools.is_empty() => {}
            // This node is a founding member, so if the peer does not list it, it was removed.
            // `asker_removed` can still be unset: a peer that has just started does not know
            // yet that the removal is committed.
            Err(FormationError::NotAMember { .. }) => {
                return Err(RemovedFromCluster::of(identity).into());
            }
            checked => checked?,
        }
        for remembered in &response.remembered {
            check_remembered(storage, NodeId(response.node_id), remembered)?;
        }
        responding.extend(members.get_key_value(&NodeId(response.node_id)));
    }

    // Raft would append the entries of a forked leader to this node's log.
    let logs = Vec::from_iter(
        storage
            .partitions()
            .into_iter()
            .map(|id| storage.partition(id)),
    );
    let comparisons = responding.into_iter().flat_map(|(id, node)| {
        logs.iter()
            .map(move |log| compare_log(peers, (*id, node), log, u64::MAX))
    });
    let forked = future::join_all(comparisons)
        .await
        .into_iter()
        .flatten()
        .flatten()
        .next();
    forked.map_or(Ok(()), |forked| Err(forked.into()))
}

fn check_remembered(
    storage: &Storage,
    peer: NodeId,
    remembered: &peer::Remembered,
) -> Result<(), StaleDirectory> {
    let partition = PartitionId(remembered.partition);
    // A partition that the directory lacks counts as empty. A dropped replica leaves its vote and a
    // marker (D82), so such a directory is a copy from before the partition's pool was added, or its replica moved here.
    let log = storage.partition(partition);
    let term = remembered
        .vote
        .as_ref()
        .and_then(|vote| vote.leader_id.as_ref())
        .map_or(0, |leader| leader.term);
    let voted = log.vote().map_or(0, |vote| vote.term);
    if let Some(log_id) = &remembered.log_id {
        // A received snapshot is acknowledged before the log's purge up to it is durable.
        let snapshot = storage
            .snapshots()
            .newest(partition)
            .map(|it| it.log_id.index);
        let dropped = storage.compacted(partition).dropped.map(|id| id.index);
        let found = log
            .last()
            .map(|id| id.index)
            .max(snapshot)
            .max(dropped)
            .unwrap_or(0);
        if found < log_id.index {
            return Err(StaleDirectory::Log {
                peer,
                partition,
                remembered: log_id.index,
                found,
            });
        }
    }
    if voted < term {
        return Err(StaleDirectory::Vote {
            peer,
            partition,
            remembered: term,
            found: voted,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use huntlog_raft::LogId;
    use huntlog_storage::{LogEntry, Options};

    use super::*;

    #[test]
    fn a_received_snapshot_counts_although_the_log_ends_before_it() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (storage, _) = Storage::open(dir.path(), Options::default()).expect("opened");
        let id = |index| LogId {
            term: 1,
            node_id: NodeId(2),
            index,
        };
        let entry = LogEntry {
            id: id(0),
            payload: Default::default(),
        };
        let partition = PartitionId(0);
        let snapshot = storage
            .snapshots()
            .create(partition, id(5), Default::default());
        snapshot.expect("created").finish().expect("written");
        storage
            .partition(partition)
            .append(vec![entry], Box::new(drop));
        let check = |index| {
            let log_id = Some(peer::LogId {
                leader_id: None,
                index,
            });
            let remembered = peer::Remembered {
                log_id,
                ..Default::default()
            };
            check_remembered(&storage, NodeId(2), &remembered)
        };
        assert!(check(5).is_ok() && check(6).is_err());
    }
}
