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

pub use bootstrap::adoption::take_adoption;
pub use bootstrap::error::FormationError;
pub use bootstrap::formation::{finish_forming, finish_restoring, form};
pub use bootstrap::init::{InitError, Initialized};
pub use bootstrap::stale_directory::{StaleDirectory, refuse_stale_directory};
pub use consistency::digests::{
    Disagreement, compare_digests, compare_with_leader, respond_to_comparison,
};
pub use consistency::fork::{Forked, respond_to_log_comparison};
pub use founding::found_partition;
pub use identity::{IdentityFault, NodeIdentity, RemovedFromCluster, UuidMismatch, load_or_mint};
pub(crate) use identity::{mint, mint_member, new_uuid};
pub use leadership::balance::balance_leaders;
pub use leadership::transfer::{drain_partitions, transfer_leader};
pub(crate) use liveness::probe_clocks_on_demand;
pub(crate) use liveness::test_calls_to_leaders;
pub use liveness::{measure_disk, pace_heartbeats, probe_members};
pub use membership::changer::{Added, Change, MemberChanger};
pub use membership::error::MemberError;
pub use membership::follow::{FollowMembersError, follow_members};
pub use membership::reconcile::reconcile_members;
pub use peer_memory::{PeerMemory, remember_peers};
pub use placement::hosting::follow_hosting;
pub(crate) use placement::planner::first_assignments;
pub use placement::status::watch_placement;
pub use pools::{follow_pools, reserve_pool, write_first_members};
pub use roster::quorum::{QuorumLoss, keeps_quorum};
pub use state::{ClusterState, OwnNode};
pub use upgrade::Raised;
