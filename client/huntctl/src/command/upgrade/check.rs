//! `cluster upgrade-check`: whether a node can be restarted with another release, and which.

use std::collections::{BTreeMap, BTreeSet};

use crate::nodes::{NodeReport, statuses};
use huntlog_client::proto;
use huntlog_machine::LOWEST_SERVED_LEVEL;
use serde_json::json;

use super::levels::{Levels, in_words, range, unreachable_members};
use crate::command::partitions;
use crate::failure::Failure;
use crate::output::{self, Format};

/// The maximum lag of any voter, in log entries, at which a node may still be taken down.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// The result of checking whether a node may be taken down and started under another
/// release.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    /// The reasons why no node may be taken down now.
    pub faults: Vec<String>,
    /// The nodes in the order in which they are to be taken down.
    pub order: Vec<u64>,
    releases: BTreeMap<String, Vec<u64>>,
    leader: u64,
}

pub(super) fn judge(partition: u32, reports: &[NodeReport]) -> Verdict {
    let mut faults = unreachable_members(partition, reports);
    let mut releases = BTreeMap::<String, Vec<u64>>::new();
    let mut leaders = BTreeSet::new();
    let mut replicas = Vec::new();
    for report in reports {
        let Ok(node) = &report.status else { continue };
        let id = node.node_id;
        releases.entry(node.version.clone()).or_default().push(id);
        let Some(part) = report.partition(partition) else {
            if partitions::should_hold(report, partition, reports) {
                faults.push(report.describe_absence(partition));
            }
            continue;
        };
        leaders.insert(part.leader_id);
        replicas.push(part);
        if node.draining {
            faults.push(format!("node {id} is drained: run `huntctl node undrain`"));
        } else if !part.ready {
            faults.push(format!("node {id} is not ready"));
        }
        let (min, max) = range(node);
        let level = part.feature_level;
        if !(min..=max).contains(&level) {
            let levels = in_words((min, max));
            faults.push(format!(
                "node {id} supports feature levels {levels}, but level {level} is active"
            ));
        }
    }
    // A replica that is behind in the log reports a lower level than the active one.
    let active = replicas.iter().map(|it| it.feature_level).max();
    if let Some(active @ ..LOWEST_SERVED_LEVEL) = active {
        faults.push(format!(
            "feature level {active} is active, but a rolling upgrade to release {} needs level {LOWEST_SERVED_LEVEL}: {}",
            env!("CARGO_PKG_VERSION"),
            way_to_served_level(reports)
        ));
    }
    if releases.len() > 2 {
        let names: Vec<_> = releases.keys().cloned().collect();
        faults.push(format!(
            "more than two releases are running: {}",
            names.join(", ")
        ));
    }
    if partitions::digests_differ(&replicas) {
        faults.push("the nodes' digests differ at the same log index".to_owned());
    }
    let leader = match leaders.len() {
        1 => leaders.first().copied().unwrap_or_default(),
        _ => 0,
    };
    match leader {
        0 => faults.push("there is no leader, or the nodes disagree on it".to_owned()),
        leader => faults.extend(spare_voter(partition, leader, reports)),
    }
    Verdict {
        faults,
        order: order(reports, leader),
        releases,
        leader,
    }
}

/// Says how a cluster below [`LOWEST_SERVED_LEVEL`] gets to that level.
fn way_to_served_level(reports: &[NodeReport]) -> String {
    const FINALIZE: &str =
        "finalize first, with `huntctl cluster finalize`, before any node is upgraded";
    if statuses(reports).any(|node| node.feature_level_max < LOWEST_SERVED_LEVEL) {
        return "stop all nodes, upgrade them, and start them again".to_owned();
    }
    let upgraded = statuses(reports).filter(|node| node.feature_level_max > LOWEST_SERVED_LEVEL);
    let upgraded = Vec::from_iter(upgraded.map(|node| node.node_id));
    if upgraded.is_empty() {
        FINALIZE.to_owned()
    } else if upgraded.len() < statuses(reports).count() {
        // Finalize would aim at the level of the upgraded nodes, which the others lack.
        format!("roll nodes {upgraded:?} back, and {FINALIZE}")
    } else {
        "wait until the upgraded nodes have raised the level".to_owned()
    }
}

/// Lists the reasons why the cluster cannot spare a voter now, based on the leader's status.
fn spare_voter(partition: u32, leader: u64, reports: &[NodeReport]) -> Vec<String> {
    let leads = |report: &&NodeReport| report.status.as_ref().is_ok_and(|s| s.node_id == leader);
    let Some(part) = reports
        .iter()
        .find(leads)
        .and_then(|report| report.partition(partition))
    else {
        return vec![format!("the leader, node {leader}, does not respond")];
    };
    let voters: Vec<_> = part.members.iter().filter(|member| member.voter).collect();
    let mut faults = Vec::new();
    if voters.len() < 3 {
        faults.push(format!(
            "the cluster has {}: stopping one loses quorum; expect an outage, or add voters first",
            output::counted(voters.len(), "voter")
        ));
    }
    for voter in voters.iter().filter(|voter| voter.node_id != leader) {
        let lacks = part
            .last_log_index
            .saturating_sub(voter.matched_log_index());
        if lacks > LAG_ENTRIES_MAX {
            let id = voter.node_id;
            faults.push(format!(
                "node {id} is {lacks} log entries behind: wait until it catches up"
            ));
        }
    }
    faults
}

/// Returns the nodes that run the older release, or all nodes where there is only one
/// release. The leader comes last, so that leadership moves once.
fn order(reports: &[NodeReport], leader: u64) -> Vec<u64> {
    let release = |node: &proto::GetStatusResponse| {
        let numbers: Vec<u64> = node
            .version
            .split('.')
            .map(|n| n.parse().unwrap_or(0))
            .collect();
        (range(node).1, numbers)
    };
    let newest = statuses(reports).map(release).max();
    let oldest = statuses(reports).map(release).min();
    let left = statuses(reports).filter(|node| newest == oldest || Some(release(node)) < newest);
    let mut left: Vec<u64> = left.map(|node| node.node_id).collect();
    left.sort_by_key(|id| (*id == leader, *id));
    left
}

/// Prints whether the next node may be taken down, and which one it is.
pub(crate) fn check(format: Format, reports: &[NodeReport]) -> Result<(), Failure> {
    let levels = Levels::of(reports);
    let Verdict {
        order,
        releases,
        leader,
        ..
    } = judge(0, reports);
    let count = partitions::count(reports);
    let faults = partitions::merge_faults(count, |partition| judge(partition, reports).faults);
    let next = order.first().filter(|_| faults.is_empty());
    match format {
        Format::Json => output::json(&json!({
            "may_take": faults.is_empty(),
            "next_node_id": next,
            "order": order,
            "leader_id": leader,
            "releases": releases,
            "faults": faults,
            "feature_level": levels.active,
            "finalize_to": levels.finalize_to(),
        }))?,
        Format::Table => {
            for fault in &faults {
                output::line(fault)?;
            }
            for (release, nodes) in &releases {
                output::line(&format!("release {release}: nodes {nodes:?}"))?;
            }
            if let Some(next) = next {
                let last = match (*next == leader, releases.len()) {
                    _ if count > 1 => "; it hands its leaderships over when it stops",
                    (true, _) => "; it leads, and hands leadership over when it stops",
                    (false, 1) => "; the leader goes last",
                    (false, _) => "",
                };
                output::line(&format!("node {next} may be taken next{last}"))?;
            }
            output::line(&levels.line())?;
        }
    }
    match faults.is_empty() {
        true => Ok(()),
        false => Err(Failure::Refused(format!(
            "no node can be restarted safely now: {}",
            output::counted(faults.len(), "problem")
        ))),
    }
}
