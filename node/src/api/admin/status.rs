//! The status of a partition and its members, as responses report it.

use bytes::Bytes;
use huntlog_machine::KeyWindow;
use huntlog_proto::v1;
use huntlog_raft::{MemberNode, NodeId, PartitionId, Role};

use crate::api::read::duration_to_proto;
use crate::partition::Partition;
use crate::telemetry::HealthState;
use crate::wire::timestamp_of_ms;

pub(super) fn partition_status(partition: &Partition, health: &HealthState) -> v1::PartitionStatus {
    let raft = partition.raft().state();
    let progress = partition.raft().progress();
    // A crash can take back a vote that is not on disk yet, so neither its term nor its leader
    // is reported.
    let vote = progress.vote;
    let leader = progress
        .leader
        .filter(|id| (vote.term, vote.node_id) == (progress.term, *id));
    let contact = match raft.leads() {
        true => None,
        false => partition.raft().leader_contact_age(),
    };
    let replica = partition.replica();
    let log = replica.log();
    // Take one view under one lock, so that all values come from the same state.
    let view = replica.machine().view().clone();
    let digest = view.digest();
    let unready_reasons = unready_reasons(partition.id(), health);
    v1::PartitionStatus {
        partition: partition.id().0,
        role: role_to_proto(raft.role).into(),
        term: vote.term,
        leader_id: leader.map_or(0, |id| id.0),
        ready: health.is_live() && unready_reasons.is_empty() && partition.serves(),
        unready_reasons,
        members: members_to_proto(partition),
        last_log_index: progress.last_log_index.unwrap_or(0),
        durable_log_index: log.durable_index().unwrap_or(0),
        committed_log_index: progress.committed.map_or(0, |id| id.index),
        applied_log_index: view.last_applied().map_or(0, |id| id.index),
        snapshot_log_index: partition.snapshot_log_index().unwrap_or(0),
        first_log_index: log.history_start(),
        end_offset: view.end_offset(),
        log_time: Some(timestamp_of_ms(view.time_ms())),
        log_time_lead: replica
            .clock()
            .lead(partition.id())
            .and_then(duration_to_proto),
        idempotency_keys_full: KeyWindow::ALL
            .into_iter()
            .any(|window| replica.machine().key_usage(window).is_full),
        sessions: view.session_count(),
        hunts: view.hunt_count(),
        digest: digest.map_or_else(Bytes::new, |check| Bytes::copy_from_slice(&check.digest.0)),
        digest_log_index: digest.map_or(0, |check| check.index),
        since_leader_contact: contact.and_then(duration_to_proto),
        feature_level: view.level(),
        bytes_since_snapshot: replica.bytes_since_snapshot(),
    }
}

/// Returns the members of the partition's Raft group, with what this node knows of each.
pub(in crate::api) fn members_to_proto(partition: &Partition) -> Vec<v1::Member> {
    let state = partition.raft().state();
    let voters = state.voters();
    let progress = partition.raft().progress().members.unwrap_or_default();
    let member = |(node_id, node): (NodeId, MemberNode)| {
        let known = progress.get(&node_id);
        v1::Member {
            node_id: node_id.0,
            node_uuid: node.uuid,
            client_address: node.client_address,
            peer_address: node.peer_address,
            voter: voters.contains(&node_id),
            matched_log_index: known.map(|known| known.matched.map_or(0, |id| id.index)),
            since_contact: known
                .and_then(|known| known.since_contact)
                .and_then(duration_to_proto),
            draining: !partition.lead().fitness_of(node_id).is_in_service,
        }
    };
    state.members().nodes.into_iter().map(member).collect()
}

/// Returns why the node is not ready as in `/readyz`, but ignores the troubles of other partitions.
fn unready_reasons(partition: PartitionId, health: &HealthState) -> Vec<String> {
    let reports = health.unready.iter();
    let own = reports.filter(|(it, _)| it.partition.is_none_or(|of| of == partition));
    own.map(|(_, message)| message.clone()).collect()
}

fn role_to_proto(role: Role) -> v1::Role {
    match role {
        Role::Leader => v1::Role::Leader,
        Role::Follower => v1::Role::Follower,
        Role::Candidate => v1::Role::Candidate,
        Role::Learner => v1::Role::Learner,
        Role::Stopped => v1::Role::Unspecified,
    }
}
