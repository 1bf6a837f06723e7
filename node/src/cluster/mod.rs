//! This node's membership in its cluster, and the check that its data directory is the one
//! that the cluster knows.
//!
//! A cluster is formed once, from the initial members of the configuration or from an
//! operator's list, when all of them have responded and none belongs to a cluster. Later its
//! leader adds and removes members. A node is identified by its data directory: the uuid is
//! minted with the directory, and peers check each other's uuids. A directory that was
//! emptied, copied or restored from an old copy is refused.
//!
//! A move of a replica passes through the modules in one direction: `liveness` observes, `placement`
//! decides, and `membership` acts. Each uses only the earlier ones, and the types in `roster`.

mod bootstrap;
mod client_port;
mod consistency;
mod founding;
mod identity;
mod leadership;
mod liveness;
mod membership;
mod peer_memory;
mod placement;
mod pools;
mod probe;
mod roster;
mod state;
mod upgrade;

pub(crate) use bootstrap::adoption::take_adoption;
pub(crate) use bootstrap::error::FormationError;
pub(crate) use bootstrap::first_nodes::greet_first_nodes;
pub(crate) use bootstrap::formation::{finish_forming, finish_restoring, form};
pub(crate) use bootstrap::init::{InitError, Initialized};
pub(crate) use bootstrap::stale_directory::{StaleDirectory, refuse_stale_directory};
pub(crate) use consistency::digests::{
    Disagreement, compare_digests, compare_with_leader, respond_to_comparison,
};
pub(crate) use consistency::fork::respond_to_log_comparison;
pub(crate) use founding::found_partition;
pub use identity::load_or_mint;
pub(crate) use identity::{IdentityFault, NodeIdentity, RemovedFromCluster, UuidMismatch};
pub(crate) use identity::{mint, mint_member, new_uuid};
pub(crate) use leadership::balance::balance_leaders;
pub(crate) use leadership::room::{lead_with_room, offer_snapshots};
pub(crate) use leadership::transfer::{drain_partitions, transfer_leader};
pub(crate) use liveness::probe_clocks_on_demand;
pub(crate) use liveness::test_calls_to_leaders;
pub(crate) use liveness::{measure_disk, pace_heartbeats, probe_members};
pub(crate) use membership::changer::{Change, MemberChanger};
pub(crate) use membership::error::MemberError;
pub(crate) use membership::follow::{FollowMembersError, follow_members};
pub(crate) use membership::reconcile::reconcile_members;
pub(crate) use peer_memory::remember_peers;
pub(crate) use placement::hosting::follow_hosting;
pub(crate) use placement::planner::first_assignments;
pub(crate) use placement::status::watch_placement;
pub(crate) use pools::{follow_pools, reserve_pool, write_first_members};
pub(crate) use state::{ClusterState, OwnNode};
#[cfg(test)]
pub(crate) use {roster::quorum::keeps_quorum, upgrade::Raised};
