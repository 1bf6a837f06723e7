use crate::nodes::NodeReport;
use huntlog_client::{CallError, proto};
use huntlog_machine::LOWEST_SERVED_LEVEL;

use super::check::judge;
use super::levels::{Levels, unreachable_members};

/// The level of the previous release, and that of this one.
const SERVED: u32 = LOWEST_SERVED_LEVEL;
const LATEST: u32 = SERVED + 1;

/// A release's version, and the highest level that it supports.
type Release = (&'static str, u32);

const OLD: Release = ("0.15.0", SERVED);
const NEW: Release = ("0.16.0", LATEST);

fn report(id: u64, (version, level_max): Release) -> NodeReport {
    let member = |node_id| proto::Member {
        node_id,
        voter: true,
        matched_log_index: Some(90),
        client_address: format!("node{node_id}:7650"),
        ..proto::Member::default()
    };
    NodeReport {
        address: format!("node{id}:7650"),
        waits_for: None,
        status: Ok(proto::GetStatusResponse {
            node_id: id,
            version: version.to_owned(),
            feature_level_min: 1,
            feature_level_max: level_max,
            partitions: vec![proto::PartitionStatus {
                leader_id: 1,
                ready: true,
                feature_level: SERVED,
                last_log_index: 100,
                members: (1..=3).map(member).collect(),
                ..proto::PartitionStatus::default()
            }],
            ..proto::GetStatusResponse::default()
        }),
    }
}

fn cluster(releases: [Release; 3]) -> Vec<NodeReport> {
    let nodes = (1..).zip(releases);
    nodes.map(|(id, release)| report(id, release)).collect()
}

fn at_level(level: u32, mut reports: Vec<NodeReport>) -> Vec<NodeReport> {
    for node in reports.iter_mut().flat_map(|it| &mut it.status) {
        node.partitions[0].feature_level = level;
    }
    reports
}

#[test]
fn upgrade_order_skips_upgraded_nodes_and_puts_the_leader_last() {
    for (versions, order) in [
        ([OLD, OLD, OLD], &[2, 3, 1][..]),
        ([OLD, NEW, OLD], &[3, 1]),
        ([OLD, NEW, NEW], &[1]),
        ([NEW, NEW, NEW], &[2, 3, 1]),
    ] {
        let verdict = judge(0, &cluster(versions));
        assert_eq!((&verdict.faults[..], &verdict.order[..]), (&[][..], order));
    }
    let later = [("0.9.0", SERVED), ("0.10.0", SERVED), ("0.9.0", SERVED)];
    assert_eq!(judge(0, &cluster(later)).order, [3, 1]);
}

#[test]
fn finalize_requires_every_member_to_support_the_level() {
    let line = |reports: &[NodeReport]| Levels::of(reports).line();
    let told = line(&cluster([NEW, OLD, NEW]));
    let obstacle = format!("node 2 (0.15.0) supports 1-{SERVED}");
    let words = format!("level {LATEST} is not possible yet: {obstacle}");
    assert!(told.contains(&words), "{told}");
    let reports = cluster([NEW, NEW, NEW]);
    assert_eq!(Levels::of(&reports).finalize_to(), Some(LATEST));
    let words = format!("level {LATEST} is active; no node supports a higher one");
    assert!(line(&at_level(LATEST, reports)).contains(&words));
    let mut reports = cluster([NEW, OLD, NEW]);
    reports[2].status = Err(CallError::Closed);
    let told = line(&reports);
    assert!(told.contains("node 3 at node3:7650: "), "{told}");
    assert!(told.contains(&obstacle), "{told}");
}

#[test]
fn a_level_that_is_not_served_rules_out_a_rolling_upgrade() {
    const OLDER: Release = ("0.11.0", SERVED - 1);
    for (releases, remedy) in [
        ([OLD, OLD, OLD], "finalize first"),
        ([OLD, NEW, OLD], "roll nodes [2] back, and finalize first"),
        ([OLDER, OLDER, OLDER], "stop all nodes"),
        ([OLD, OLDER, OLD], "stop all nodes"),
        ([OLDER, NEW, OLDER], "stop all nodes"),
        ([NEW, NEW, NEW], "wait until"),
    ] {
        let faults = judge(0, &at_level(SERVED - 1, cluster(releases))).faults;
        let is_told = matches!(&faults[..], [fault] if fault.contains(remedy));
        assert!(is_told, "{releases:?}: {faults:?}");
    }
}

#[test]
fn the_served_level_is_checked_in_each_partition_by_its_newest_replica() {
    let mut reports = cluster([OLD, OLD, OLD]);
    for node in reports.iter_mut().flat_map(|it| &mut it.status) {
        let behind = proto::PartitionStatus {
            partition: 1,
            feature_level: SERVED - 1,
            ..node.partitions[0].clone()
        };
        node.partitions.push(behind);
    }
    assert_eq!(judge(0, &reports).faults, [""; 0]);
    assert_eq!(judge(1, &reports).faults.len(), 1);
    let leader = reports[0].status.as_mut().expect("it answers");
    leader.partitions[1].feature_level = SERVED;
    assert_eq!(judge(1, &reports).faults, [""; 0]);
}

/// An unreachable address that belongs to no member blocks neither `finalize` nor the
/// upgrade of the next node.
#[test]
fn an_unreachable_non_member_does_not_block_the_upgrade() {
    let mut reports = cluster([NEW, NEW, NEW]);
    reports.push(NodeReport {
        address: "node9:7650".to_owned(),
        status: Err(CallError::Closed),
        waits_for: None,
    });
    assert_eq!(Levels::of(&reports).finalize_to(), Some(LATEST));
    assert_eq!(judge(0, &reports).faults, [""; 0]);
    let unreachable = unreachable_members(0, &reports[3..]);
    assert!(
        unreachable[0].starts_with("node9:7650: "),
        "{unreachable:?}"
    );
}

#[test]
fn the_upgrade_check_reports_each_blocking_fault() {
    let fault = |change: fn(&mut Vec<NodeReport>)| {
        let mut reports = cluster([OLD, NEW, OLD]);
        change(&mut reports);
        judge(0, &reports).faults.join("; ")
    };
    for (change, words) in [
        (
            (|r: &mut Vec<NodeReport>| r[2].status = Err(CallError::Closed)) as fn(&mut _),
            "node3:7650",
        ),
        (
            |r| r[2].status.as_mut().expect("it answers").draining = true,
            "node 3 is drained",
        ),
        (
            |r| r[2].status.as_mut().expect("it answers").partitions[0].ready = false,
            "node 3 is not ready",
        ),
        (
            |r| r[2].status.as_mut().expect("it answers").partitions[0].leader_id = 2,
            "the nodes disagree on it",
        ),
        (
            |r| r[2].status.as_mut().expect("it answers").version = "0.0.9".to_owned(),
            "more than two releases",
        ),
        (
            |r| {
                let node = r[2].status.as_mut().expect("it answers");
                node.partitions[0].digest = vec![1].into();
            },
            "digests differ",
        ),
        (
            |r| {
                let node = r[0].status.as_mut().expect("it answers");
                node.partitions[0].last_log_index = 5_000;
            },
            "node 2 is 4910 log entries behind",
        ),
        (
            |r| {
                let node = r[0].status.as_mut().expect("it answers");
                node.partitions[0].members.pop();
            },
            "the cluster has 2 voters",
        ),
        (
            |r| {
                let node = r[2].status.as_mut().expect("it answers");
                node.partitions[0].feature_level = LATEST;
            },
            &format!("node 3 supports feature levels 1-{SERVED}, but level {LATEST} is active"),
        ),
    ] {
        let told = fault(change);
        assert!(told.contains(words), "{words}: {told}");
    }
}
