use crate::nodes::NodeReport;
use huntlog_client::{CallError, proto};

use super::check::judge;
use super::levels::{Levels, unreachable_members};

fn report(id: u64, version: &str, levels: (u32, u32)) -> NodeReport {
    let member = |node_id| proto::Member {
        node_id,
        voter: true,
        matched_log_index: Some(90),
        client_address: format!("node{node_id}:7650"),
        ..proto::Member::default()
    };
    NodeReport {
        address: format!("node{id}:7650"),
        status: Ok(proto::GetStatusResponse {
            node_id: id,
            version: version.to_owned(),
            feature_level_min: levels.0,
            feature_level_max: levels.1,
            partitions: vec![proto::PartitionStatus {
                leader_id: 1,
                ready: true,
                last_log_index: 100,
                members: (1..=3).map(member).collect(),
                ..proto::PartitionStatus::default()
            }],
            ..proto::GetStatusResponse::default()
        }),
    }
}

fn cluster(versions: [(&str, (u32, u32)); 3]) -> Vec<NodeReport> {
    let nodes = (1..).zip(versions);
    nodes
        .map(|(id, (version, levels))| report(id, version, levels))
        .collect()
}

const OLD: (&str, (u32, u32)) = ("0.1.0", (0, 0));
const NEW: (&str, (u32, u32)) = ("0.2.0", (1, 2));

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
    let later = [("0.9.0", (1, 2)), ("0.10.0", (1, 2)), ("0.9.0", (1, 2))];
    assert_eq!(judge(0, &cluster(later)).order, [3, 1]);
}

#[test]
fn finalize_requires_every_member_to_support_the_level() {
    let line = |reports: &[NodeReport]| Levels::of(reports).line();
    let told = line(&cluster([NEW, OLD, NEW]));
    assert!(
        told.contains("level 2 is not possible yet: node 2 (0.1.0) supports 1"),
        "{told}"
    );
    let mut reports = cluster([NEW, NEW, NEW]);
    assert_eq!(Levels::of(&reports).finalize_to(), Some(2));
    for report in &mut reports {
        if let Ok(node) = &mut report.status {
            node.partitions[0].feature_level = 2;
        }
    }
    assert!(line(&reports).contains("level 2 is active; no node supports a higher one"));
    reports[2].status = Err(CallError::Closed);
    reports[0] = report(1, "0.3.0", (2, 3));
    let told = line(&reports);
    assert!(told.contains("node 3 at node3:7650: "), "{told}");
    assert!(told.contains("node 2 (0.2.0) supports 1-2"), "{told}");
}

/// An unreachable address that belongs to no member blocks neither `finalize` nor the
/// upgrade of the next node.
#[test]
fn an_unreachable_non_member_does_not_block_the_upgrade() {
    let mut reports = cluster([NEW, NEW, NEW]);
    reports.push(NodeReport {
        address: "node9:7650".to_owned(),
        status: Err(CallError::Closed),
    });
    assert_eq!(Levels::of(&reports).finalize_to(), Some(2));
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
                node.partitions[0].feature_level = 2;
            },
            "node 3 supports feature levels 1, but level 2 is active",
        ),
    ] {
        let told = fault(change);
        assert!(told.contains(words), "{words}: {told}");
    }
}
