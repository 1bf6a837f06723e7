//! Updates of a partition's gauges.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::replica::Replica;
use crate::telemetry::PartitionMetrics;
use huntlog_machine::KeyWindow;
use huntlog_raft::{NodeId, Progress, RaftGroup, RaftStatus};

const METRICS_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the replica's gauges up to date.
pub(super) async fn follow_raft(
    raft: RaftGroup,
    replica: Arc<Replica>,
    metrics: PartitionMetrics,
    clean_through: u64,
) {
    let mut watch = raft.watch();
    let mut leader = None;
    let mut last_leader = None;
    let mut peers = BTreeSet::new();
    let mut snapshot = (None, Instant::now());
    let mut sample = replica.rounds(METRICS_INTERVAL);
    loop {
        let state = watch.state();
        if state.leader != leader {
            leader = state.leader;
            if leader.is_some() && leader != last_leader {
                // The first leader seen after a start does not count as a leader change.
                metrics
                    .replica
                    .leader_changes
                    .inc_by(last_leader.is_some().into());
                last_leader = leader;
            }
            let id = leader.map(|leader| leader.0);
            tracing::info!(
                partition = replica.log().id().0,
                term = state.vote.term,
                leader = id,
                "the leader changed"
            );
        }
        let progress = raft.progress();
        if snapshot.0 != progress.snapshot_log_index {
            snapshot = (progress.snapshot_log_index, Instant::now());
        }
        let age_seconds = snapshot.1.elapsed().as_secs_f64();
        metrics.replica.snapshot_age_seconds.set(age_seconds);
        let pending_ms = replica.pending_erasure_ms(clean_through);
        let age_seconds = pending_ms.map_or(0, |at| {
            (replica.log_time_ms().saturating_sub(at) / 1_000).max(1)
        });
        metrics.replica.erasure_pending_seconds.set(age_seconds);
        record(&state, &progress, &replica, &metrics);
        record_peers(&progress, &mut peers, &metrics);
        tokio::select! {
            changed = watch.changed() => if changed.is_err() { return },
            _ = sample.tick() => {}
        }
    }
}

fn record(state: &RaftStatus, progress: &Progress, replica: &Replica, metrics: &PartitionMetrics) {
    let gauges = &metrics.replica;
    gauges.term.set(progress.term);
    gauges.leader_id.set(progress.leader.map_or(0, |id| id.0));
    gauges.is_leader.set(u64::from(state.leads()));
    let voters = state.voters().len();
    let members = state.members().nodes.len();
    gauges.voters.set(voters as u64);
    gauges.learners.set(members.saturating_sub(voters) as u64);
    gauges
        .last_log_index
        .set(progress.last_log_index.unwrap_or(0));
    gauges
        .committed_log_index
        .set(progress.committed.map_or(0, |id| id.index));
    gauges
        .snapshot_log_index
        .set(progress.snapshot_log_index.unwrap_or(0));
    let log = replica.log();
    gauges
        .durable_log_index
        .set(log.durable_index().unwrap_or(0));
    gauges.first_log_index.set(log.history_start());
    let mark = replica.tail().mark();
    gauges
        .applied_log_index
        .set(mark.next_index.saturating_sub(1));
    gauges.end_offset.set(mark.end_offset);
    gauges.feature_level.set(replica.level().into());
    gauges
        .snapshot_pending_bytes
        .set(replica.bytes_since_snapshot());
    gauges
        .subscriber_lag_events_max
        .set(replica.subscriber_lag());
    let backup_time_ms = replica.machine().view().backup_time_ms();
    let age_ms = backup_time_ms.map_or(0, |at| replica.log_time_ms().saturating_sub(at));
    gauges
        .backup_time_seconds
        .set(backup_time_ms.unwrap_or(0) / 1_000);
    gauges.backup_age_seconds.set(age_ms / 1_000);
    let counters = replica.machine().counters();
    gauges.sessions.set(counters.sessions);
    let keys = |window| replica.machine().key_usage(window).keys;
    gauges.idempotency_keys.set(keys(KeyWindow::Day));
    gauges.short_idempotency_keys.set(keys(KeyWindow::Short));
    gauges.hunts.set(counters.hunts);
    gauges.hunt_ids.set(counters.hunt_ids);
    gauges.loads.set(counters.loads);
    gauges.hunt_players.set(counters.hunt_players);
    gauges.groups.set(counters.groups);
    let counted = gauges.digests_uncomparable.get();
    gauges
        .digests_uncomparable
        .inc_by(counters.digests_uncomparable.saturating_sub(counted));
}

/// Records the members' progress, which only the leader knows. Clears the gauge of any node in
/// `peers` whose progress is no longer known.
fn record_peers(progress: &Progress, peers: &mut BTreeSet<NodeId>, metrics: &PartitionMetrics) {
    let members = progress.members.iter().flatten();
    let known: BTreeSet<NodeId> = members.clone().map(|(id, _)| *id).collect();
    for gone in peers.difference(&known) {
        metrics.clear_matched_log_index(gone.0);
    }
    for (peer, member) in members {
        metrics.set_matched_log_index(peer.0, member.matched.map_or(0, |id| id.index));
    }
    *peers = known;
}
