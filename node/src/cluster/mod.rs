//! This node's membership in its cluster, and the check that its data directory is the one
//! that the cluster knows.
//!
//! A cluster is formed once, from the initial members of the configuration or from an
//! operator's list, when all of them have answered and none belongs to a cluster. Later its
//! leader adds and removes members. A node is identified by its data directory: the uuid is
//! minted with the directory, and peers check each other's uuids. A directory that was
//! emptied, copied or restored from an old copy is refused.

mod balance;
mod client_port;
mod digests;
mod follow_members;
mod fork;
mod formation;
mod hello;
mod identity;
mod init;
mod levels;
mod liveness;
mod member_error;
mod members;
mod memory;
mod quorum;
mod reconcile;
mod roster;
mod state;
mod transfer;

pub use balance::balance_leaders;
pub use digests::{Disagreement, answer_comparison, compare_digests, compare_with_leader};
pub use follow_members::{FollowMembersError, RemovedFromCluster, follow_members};
pub use fork::{Forked, answer_log_comparison};
pub use formation::{FormationError, KnownOtherwise, finish_forming, form, take_adoption};
pub use hello::{StaleDirectory, refuse_stale_directory};
pub use identity::{IdentityFault, NodeIdentity, load_or_mint};
pub use init::{InitError, Initialized};
pub use levels::{Raised, raise_to_founding_level};
pub use liveness::{exchange_hellos, pace_beats};
pub use member_error::MemberError;
pub use members::{Added, Change, MemberChanger};
pub use memory::{PeerMemory, remember_peers};
pub use quorum::{QuorumLoss, keeps_quorum};
pub use reconcile::reconcile_members;
pub use state::ClusterState;
pub use transfer::{drain_partitions, transfer_leader};
