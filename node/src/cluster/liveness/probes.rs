//! The periodic hellos to all members.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;

use futures::{FutureExt as _, future};
use huntlog_ids::Pool;
use huntlog_raft::{NodeId, PartitionId, RaftStatus};

use crate::cluster::identity::RemovedFromCluster;
use crate::cluster::probe::runs_partition;
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::Partition;
use crate::telemetry::Metrics;

/// Asks the members periodically for their clocks, the history they keep, their room, and whether
/// they are drained.
///
/// # Errors
/// Once a member says that this node was removed.
pub(crate) async fn probe_members(
    cluster: Arc<ClusterState>,
    metrics: Arc<Metrics>,
) -> Result<Infallible, RemovedFromCluster> {
    let mut rounds = tokio::time::interval(limits::CLOCK_EXCHANGE_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let identity = cluster.identity();
    let partitions = cluster.partitions();
    let clock = &cluster.own().clock;
    let mut contacts = BTreeMap::new();
    loop {
        rounds.tick().await;
        let own = identity.local();
        let all = partitions.all();
        // A new cluster needs readings of the other nodes' clocks to time-stamp its first
        // entries, so start the first round as soon as there are members.
        let joined = |state: &RaftStatus| (!state.members().nodes.is_empty()).then_some(());
        let joined = all.values().map(|partition| {
            let mut raft = partition.raft().watch();
            async move { raft.wait_for(joined).await }.boxed()
        });
        let _ = future::select_all(joined).await;
        let members = partitions.members();
        let room = &cluster.own().room;
        room.retain_members(|id| members.contains_key(&id));
        let moment = clock.host_time();
        let questions =
            members
                .iter()
                .filter(|(id, _)| **id != own.node_id)
                .map(async |(id, node)| {
                    let asked = tokio::time::Instant::now();
                    let response = cluster.probe_room(*id, node).await?;
                    cluster.liveness().note_hello(&response, asked);
                    cluster.note_first_nodes(&response.first_nodes);
                    let pools = response.pools.iter().map(|it| Pool {
                        name: it.name.clone(),
                        first: it.first_partition,
                        count: it.partition_count,
                    });
                    partitions.note_pools(&Vec::from_iter(pools));
                    clock.observe(*id, &response, moment);
                    metrics
                        .peer(*id)
                        .round_trip_seconds
                        .observe(asked.elapsed());
                    for partition in all.values() {
                        partition.lead().note_fitness(&response);
                    }
                    for history in &response.histories {
                        if let Some(partition) = all.get(&PartitionId(history.partition)) {
                            partition.note_history(*id, history.earliest_offset);
                            partition.replica().note_erasures(&history.erasures);
                        }
                    }
                    Some(response)
                });
        let began = Instant::now();
        let (responses, ()) = tokio::join!(future::join_all(questions), cluster.note_own_report());
        clock.end_round(moment);
        if responses
            .iter()
            .flatten()
            .any(|response| response.asker_removed)
        {
            return Err(RemovedFromCluster::of(identity));
        }
        let responded = responses
            .iter()
            .flatten()
            .map(|response| NodeId(response.node_id));
        let mut reached: BTreeSet<NodeId> = responded.chain([own.node_id]).collect();
        // A hello can time out in a link's queue, while Raft's messages still arrive.
        let is_heard = |partition: &Partition, id: NodeId| {
            began.elapsed() >= limits::HELLO_TIMEOUT
                && partition
                    .raft()
                    .has_heard_from(id, limits::HELLO_TIMEOUT / 2)
        };
        let delayed = members.keys().filter(|id| !reached.contains(id));
        let delayed = delayed.filter(|id| all.values().any(|it| is_heard(it, **id)));
        let delayed = Vec::from_iter(delayed.copied());
        reached.extend(&delayed);
        let voters = all
            .values()
            .next()
            .map(|first| first.raft().state().voters())
            .unwrap_or_default();
        let has_quorum = 2 * voters.intersection(&reached).count() > voters.len();
        let silent = members.keys().filter(|id| !reached.contains(id)).copied();
        cluster
            .liveness()
            .end_round(&silent.collect(), &reached, has_quorum);
        for partition in all.values() {
            partition.lead().count_stalls(has_quorum);
            let voters = partition.raft().state().voters();
            let running = responses
                .iter()
                .flatten()
                .filter(|response| runs_partition(response, partition.id()))
                .map(|response| NodeId(response.node_id))
                .chain(delayed.iter().copied());
            // A node that is cut off must not offer its own history as all that can be read.
            let is_absent = |id: &NodeId| has_quorum && running.clone().all(|other| other != *id);
            partition.note_absent(members.keys().copied().filter(is_absent));
            let up = 1 + running.filter(|id| voters.contains(id)).count();
            // Only voters report this metric. A learner's count could mislead, since it may
            // reach voters that cannot reach each other.
            if voters.contains(&own.node_id) {
                partition.metrics().set_voters_reached(up, voters.len());
            } else {
                partition.metrics().clear_voters_reached();
            }
        }
        let others = members.into_keys().filter(|id| *id != own.node_id);
        record_contacts(&mut contacts, &others.collect(), &reached, &metrics);
        let ahead_ms = clock.present().map_or(0, |present| present.own_lead_ms());
        #[expect(
            clippy::cast_precision_loss,
            reason = "a skew of 2^53 ms is not told finer"
        )]
        let ahead_seconds = ahead_ms as f64 / 1_000.0;
        metrics.node.clock_skew_seconds.set(ahead_seconds);
    }
}

/// Updates the time of the last contact with each of the `others`, and each peer's
/// `last_contact_seconds` gauge.
fn record_contacts(
    contacts: &mut BTreeMap<NodeId, Instant>,
    others: &BTreeSet<NodeId>,
    reached: &BTreeSet<NodeId>,
    metrics: &Metrics,
) {
    for (removed, _) in contacts.extract_if(.., |id, _| !others.contains(id)) {
        metrics.forget_peer(removed);
    }
    let now = Instant::now();
    for id in others {
        let last = contacts.entry(*id).or_insert(now);
        if reached.contains(id) {
            *last = now;
        }
        let silence = (now - *last).as_secs_f64();
        metrics.peer(*id).last_contact_seconds.set(silence);
    }
}
