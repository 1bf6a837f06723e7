//! openraft, and everything that uses its types.
//!
//! The rest of the node sees a [`RaftGroup`] and plain types. Storage, apply and replication
//! for openraft stay in this crate.

// The hooks of the fault-injection harness.
#[macro_use(crossed, planted, threshold)]
extern crate huntlog_ids;

pub mod blocking;
mod commit_notices;
mod contacts;
mod corked;
mod dial;
mod election_backoff;
mod entry;
mod following;
mod group;
#[cfg(test)]
mod guard_tests;
mod heartbeats;
mod in_flight;
mod leading;
pub mod limits;
mod loader;
mod log_store;
#[cfg(test)]
mod log_store_suite;
mod machine_rules;
mod members;
mod membership_wire;
mod network;
mod options;
#[cfg(test)]
mod peer_fuzz;
mod peer_service;
mod peer_wire;
mod peers;
mod proposal;
pub mod restored;
mod slow_transfers;
mod snapshot;
mod snapshot_source;
mod state_machine;
mod types;

pub use corked::Corked;
pub use dial::{ByteStream, Dial, Tcp};
pub use entry::{EntryFormatError, entry_data};
pub use group::{
    Leadership, MemberProgress, Progress, RaftGroup, RaftGroupParts, RaftStartError, RaftStatus,
    RaftWatch, Role,
};
pub use heartbeats::coalesce_heartbeats;
pub use huntlog_ids::{LogId, NodeId, PartitionId};
pub use leading::Obstacle;
pub use machine_rules::MachineRules;
pub use members::{Members, MembersChange, ProposeError};
pub use membership_wire::{member_from_proto, member_to_proto};
pub use options::RaftTimings;
pub use peer_service::PeerRaft;
pub use peers::{LocalIdentity, PROTOCOL_VERSION, Peers, Purpose, describe_failure};
pub use proposal::{EntryResults, Proposal, ProposalError, Stopped};
pub use snapshot::SnapshotDescription;
pub use state_machine::{AppliedEntry, ApplyObserver, warn_of_cut_record};
pub use types::{Assignment, Ballot, MemberNode, retired_ids};
