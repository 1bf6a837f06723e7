//! Checks that compare the answers of several nodes. Each returns its evidence, if any.

use std::collections::BTreeMap;

use huntlog_client::proto;
use huntlog_conditions::Condition;
use huntlog_conditions::thresholds::{BACKUP_AGE_SECONDS, PEER_SILENCE_SECONDS, SHARED_SETTINGS};

use super::finding::Evidence;
use super::node_checks::{LEADERLESS, partial_answer};
use super::partitions::name_partitions;
use super::sample::{NodeSample, Replicas, Sample, in_seconds};
use crate::command::pool::pool_of;
use crate::nodes::is_former_peer;

/// A voter counts as up if its last heartbeat is more recent than this.
const HEARD_SECONDS_MAX: f64 = 1.0;
/// The uptime after which a node should lead its share, as a multiple of
/// `cluster.balance_after_seconds`.
const BALANCE_FACTOR: f64 = 3.0;

/// Returns one piece of evidence for each address that gave no status, stating the cause.
pub(super) fn at_addresses(causes: &[(String, String)], sample: &Sample) -> Vec<Evidence> {
    causes
        .iter()
        .map(|(address, why)| Evidence::of_address(sample.member_at(address), address, why.clone()))
        .collect()
}

pub(super) fn partial_answers(sample: &Sample) -> Vec<Evidence> {
    let nodes = sample.nodes.iter();
    nodes
        .filter_map(|node| Some(Evidence::of_node(node, partial_answer(node)?)))
        .chain(at_addresses(&sample.refusing, sample))
        .collect()
}

pub(super) fn foreign_nodes(sample: &Sample) -> Vec<Evidence> {
    let described = sample.foreign_nodes.iter().map(|node| {
        let (name, id) = (&node.status.cluster_name, &node.status.cluster_id);
        let mut others = sample.nodes.iter();
        let text = match others.any(|other| is_former_peer(&other.status, &node.status)) {
            true => format!("it has formed a second cluster, {name} ({id}), in a member's place; unless you have restored it, it has lost its disk"),
            false => format!("it belongs to {name} ({id}), the first endpoint does not"),
        };
        Evidence::of_node(node, text)
    });
    described.collect()
}

fn voters<'a>(partition: &Replicas<'a>) -> Vec<&'a proto::Member> {
    partition
        .newest
        .members
        .iter()
        .filter(|it| it.voter)
        .collect()
}

/// Returns the failure tolerance that the voters themselves report. Their gauges are combined
/// as in the Prometheus rule `huntlog:failure_tolerance`.
fn voters_to_spare(partition: &Replicas<'_>) -> Option<f64> {
    let (mut counts, mut hung, mut is_settled) = (Vec::new(), 0.0, true);
    for (node, _) in &partition.all {
        // The gauges are unreliable just after a node starts, because its peers have not
        // contacted it yet.
        is_settled &= node
            .uptime_seconds()
            .is_none_or(|it| it > PEER_SILENCE_SECONDS);
        let tolerances = node.metrics.by_partition("huntlog_failure_tolerance");
        if let Some(&count) = tolerances.get(&partition.newest.partition) {
            counts.push(count);
            hung += f64::from(node.report_of(Condition::DiskHangs).is_some());
        }
    }
    counts.sort_by(f64::total_cmp);
    let best = counts.pop().filter(|_| is_settled)? - hung;
    Some(
        counts
            .pop()
            .map_or(best, |second| (second - hung).max(0.0).min(best)),
    )
}

/// Returns the number of further failures that the partition can survive, and the evidence. The
/// tolerance that the nodes report takes precedence: they may reach a voter that huntctl cannot
/// reach, or vice versa.
pub(super) fn failure_tolerance(partition: &Replicas<'_>) -> (f64, String) {
    let voters = voters(partition);
    let majority = (voters.len() / 2 + 1) as f64;
    let is_up = |voter: &proto::Member| {
        voter
            .since_contact
            .is_some_and(|since| in_seconds(since) < HEARD_SECONDS_MAX)
            || partition
                .all
                .iter()
                .any(|(node, _)| node.status.node_id == voter.node_id)
            || partition
                .refusing
                .iter()
                .any(|(address, _)| *address == voter.client_address)
    };
    let seen = voters.iter().filter(|voter| is_up(voter)).count() as f64;
    let up = voters_to_spare(partition).map_or(seen, |spare| majority + spare);
    let all = voters.len();
    (
        up - majority,
        format!("{up} of {all} voters are up and connected, and a quorum is {majority}"),
    )
}

pub(super) fn no_quorum(partition: &Replicas<'_>) -> Option<String> {
    let (spare, evidence) = failure_tolerance(partition);
    (spare < 0.0).then_some(evidence)
}

/// Checks whether one more failure would lose the quorum. Skips a partition with a single
/// voter, which is not meant to survive a failure.
pub(super) fn failure_tolerance_zero(partition: &Replicas<'_>) -> Option<String> {
    let (spare, evidence) = failure_tolerance(partition);
    (spare == 0.0 && voters(partition).len() > 1).then_some(evidence)
}

pub(super) fn no_leader(partition: &Replicas<'_>) -> Option<String> {
    let led = partition.all.iter().any(|(node, replica)| {
        let is_silent = node
            .reports_of(LEADERLESS)
            .contains_key(&Some(replica.partition));
        replica.ready || (replica.leader_id != 0 && node.missing.is_none() && !is_silent)
    });
    let (count, term) = (partition.all.len(), partition.newest.term);
    (!led).then(|| format!("0 of {count} responding nodes have a working leader, in term {term}"))
}

/// Lists the nodes grouped by value, or returns `None` if all have the same value.
fn differences<'a>(values: impl Iterator<Item = (&'a NodeSample, String)>) -> Option<String> {
    let mut nodes = BTreeMap::<_, Vec<_>>::new();
    for (node, value) in values {
        nodes
            .entry(value)
            .or_default()
            .push(node.status.node_id.to_string());
    }
    let listed = nodes
        .iter()
        .map(|(value, ids)| format!("{value} on node {}", ids.join(", ")));
    (nodes.len() > 1).then(|| listed.collect::<Vec<_>>().join("; "))
}

pub(super) fn leaders_disagree(partition: &Replicas<'_>) -> Option<String> {
    let knowing = partition.all.iter().filter(|(_, it)| it.leader_id != 0);
    differences(knowing.map(|(node, it)| (*node, format!("leader {}", it.leader_id))))
}

/// Compares how many partitions the voters in service lead. As in the nodes' own balancing, all
/// pools count together, and a leader is compared with the voters that could take its partition.
pub(super) fn leaders_uneven(sample: &Sample) -> Option<String> {
    let is_fit = |node: &&NodeSample| {
        let wait = node.config["cluster.balance_after_seconds"].as_f64();
        node.status.partitions.iter().any(|it| it.ready)
            && node.uptime_seconds() > wait.map(|seconds| BALANCE_FACTOR * seconds)
    };
    let led = |node: &NodeSample| {
        let roles = node.status.partitions.iter().map(|it| it.role());
        roles.filter(|role| *role == proto::Role::Leader).count()
    };
    sample.partitions().iter().find_map(|partition| {
        let fit = || partition.voting_nodes().filter(is_fit);
        let leader = fit().find(|node| node.status.node_id == partition.newest.leader_id)?;
        let is_uneven = led(leader) > fit().map(led).min()? + 1;
        let counts = differences(fit().map(|node| (node, format!("{} led", led(node)))))?;
        is_uneven.then_some(counts)
    })
}

/// Finds the groups that have workers, but none in the partitions of some pool.
pub(super) fn pools_without_workers(sample: &Sample) -> Vec<Evidence> {
    let pools = sample.pools();
    let mut workers = BTreeMap::<&str, BTreeMap<Option<&str>, f64>>::new();
    for node in &sample.nodes {
        let [groups, partitions] =
            ["group", "partition"].map(|it| node.metrics.by_label("huntlog_group_workers", it));
        for ((group, count), (partition, _)) in std::iter::zip(groups, partitions) {
            let pool = partition.parse().ok().and_then(|it| pool_of(pools, it));
            *workers.entry(group).or_default().entry(pool).or_default() += count;
        }
    }
    workers.retain(|_, counts| counts.values().any(|count| *count > 0.0));
    let found = workers.iter().flat_map(|(group, counts)| {
        let idle = counts
            .iter()
            .filter_map(|(pool, count)| pool.filter(|_| *count == 0.0));
        idle.map(move |pool| format!("group {group} has workers, but none in pool {pool}"))
    });
    found.map(Evidence::of_cluster).collect()
}

pub(super) fn digests_differ(partition: &Replicas<'_>) -> Option<String> {
    let applied = || partition.all.iter().filter(|(_, it)| !it.digest.is_empty());
    applied().find_map(|(_, one)| {
        let index = one.digest_log_index;
        let level = applied().filter(|(_, it)| it.digest_log_index == index);
        let digests = differences(level.map(|(node, it)| (*node, hex::encode(&it.digest))))?;
        Some(format!("at log index {index}: {digests}"))
    })
}

pub(super) fn even_voters(partition: &Replicas<'_>) -> Option<String> {
    let count = voters(partition).len();
    count.is_multiple_of(2).then(|| format!("{count} voters"))
}

pub(super) fn learners(sample: &Sample) -> Vec<Evidence> {
    let mut learners = BTreeMap::<_, Vec<_>>::new();
    for Replicas { newest, .. } in sample.partitions() {
        for it in newest.members.iter().filter(|it| !it.voter) {
            learners
                .entry((it.node_id, &it.client_address))
                .or_default()
                .push(newest.partition);
        }
    }
    let found = learners.into_iter().map(|((id, address), partitions)| {
        let text = format!("it has no vote in {}", name_partitions(&partitions));
        Evidence::of_address(Some(id), address, text)
    });
    found.collect()
}

pub(super) fn version_skew(sample: &Sample) -> Vec<Evidence> {
    let versions = sample
        .nodes
        .iter()
        .map(|node| (node, node.status.version.clone()));
    Vec::from_iter(differences(versions).map(Evidence::of_cluster))
}

pub(super) fn upgrade_not_finalized(partition: &Replicas<'_>) -> Option<String> {
    // Only partition 0 is on all nodes.
    if partition.is_placed() && partition.newest.partition != 0 {
        return None;
    }
    let read = partition
        .all
        .iter()
        .map(|(node, _)| node.status.feature_level_max)
        .min()?;
    let in_force = partition.newest.feature_level;
    let is_known = partition.newest.ready && partition.all.len() >= partition.newest.members.len();
    (is_known && read > in_force)
        .then(|| format!("level {in_force} is active, and all nodes support {read}"))
}

/// With placement, retention is compared only among the voters of a partition, because dedicated
/// nodes may have their own.
pub(super) fn settings_differ(sample: &Sample) -> Vec<Evidence> {
    let differing = SHARED_SETTINGS.iter().filter_map(|key| {
        let value = |node| Some((node, NodeSample::setting(node, key)?));
        let found = match sample.is_placed() && key.starts_with("retention.") {
            true => sample
                .partitions()
                .iter()
                .find_map(|it| differences(it.voting_nodes().filter_map(value))),
            false => differences(sample.nodes.iter().filter_map(value)),
        };
        Some(format!("{key} is {}", found?))
    });
    let outdated = sample.nodes.iter().filter_map(outdated_initial_members);
    differing
        .map(Evidence::of_cluster)
        .chain(outdated)
        .collect()
}

/// A list that lacks some members does no harm, unless it lets the node form a cluster alone.
fn outdated_initial_members(node: &NodeSample) -> Option<Evidence> {
    let listed = node.config["cluster.initial_members"].as_array()?;
    // Only partition 0 has every member.
    let first = node.status.partitions.iter().find(|it| it.partition == 0)?;
    let members = Vec::from_iter(first.members.iter().map(|it| it.node_id));
    let mut ids = listed.iter().filter_map(|it| it["id"].as_u64());
    let fault = match ids.find(|id| !members.contains(id)) {
        Some(gone) if !members.is_empty() => format!("node {gone}, which is no member"),
        None if listed.len() == 1 && members.len() > 1 => "only this node".to_owned(),
        _ => return None,
    };
    let text = format!("cluster.initial_members lists {fault}; list the members {members:?}");
    Some(Evidence::of_node(node, text))
}

pub(super) fn history_differs(partition: &Replicas<'_>) -> Option<String> {
    let all = || partition.all.iter();
    let earliest = all().map(|(_, it)| it.first_log_index).min()?;
    let keeps_all = |node: &NodeSample| {
        node.config["retention.max_bytes"] == 0 && node.config["retention.max_age_seconds"] == 0
    };
    all().find(|(node, it)| keeps_all(node) && it.first_log_index > earliest)?;
    let starts = differences(all().map(|(node, it)| (*node, it.first_log_index.to_string())))?;
    Some(format!("history begins at log index {starts}"))
}

/// Takes the lowest age, since a lagging node may not know of the last backup.
pub(super) fn backup_old(partition: &Replicas<'_>) -> Option<String> {
    let ages = partition.all.iter().filter_map(|(node, replica)| {
        let mut ages = node.metrics.by_partition("huntlog_backup_age_seconds");
        ages.remove(&replica.partition).filter(|age| *age > 0.0)
    });
    let seconds = ages.min_by(f64::total_cmp)?;
    (seconds > BACKUP_AGE_SECONDS)
        .then(|| format!("the last backup is {:.0} hours old", seconds / 3_600.0))
}
