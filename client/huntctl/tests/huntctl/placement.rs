//! Tests of the commands that follow a placement or use pools, against scripted responses.

use huntlog_client::proto::{
    GetPlacementResponse, NodePlacement, PartitionPlacement, PlacementState,
};

use crate::assert_says;
use crate::commands::{code, huntctl, json, stderr, stdout};
use crate::peer::Peers;

const WAIT: [&str; 5] = ["placement", "show", "--wait", "--timeout", "30s"];

fn seconds(seconds: i64) -> Option<prost_types::Duration> {
    Some(prost_types::Duration { seconds, nanos: 0 })
}

/// Returns the placement of one partition on three nodes, without a move.
fn placement(state: PlacementState) -> GetPlacementResponse {
    let node = |node_id| NodePlacement {
        node_id,
        ..Default::default()
    };
    GetPlacementResponse {
        replicas: 3,
        heal_after: seconds(30 * 86_400),
        nodes: (1..=3).map(node).collect(),
        partitions: vec![PartitionPlacement {
            leader_id: 1,
            target_ids: vec![1, 2, 3],
            voter_ids: vec![1, 2, 3],
            ..Default::default()
        }],
        state: state.into(),
        ..Default::default()
    }
}

fn scripted(placements: Vec<GetPlacementResponse>) -> Peers {
    let peers = Peers::start(1);
    peers.state().replica_ids = vec![1, 2, 3];
    peers.state().placements = placements.into();
    peers
}

#[tokio::test]
async fn wait_outlasts_a_brief_block_and_names_a_silent_node_once() {
    let mut silent = placement(PlacementState::Working);
    silent.nodes[2].silent_for = seconds(4);
    let [blocked, done] = [PlacementState::Blocked, PlacementState::Done].map(placement);
    let peers = scripted(vec![blocked, silent.clone(), silent, done]);
    let output = huntctl(&peers, &WAIT).await;
    let (table, messages) = (stdout(&output), stderr(&output));
    assert_eq!(code(&output), 0, "{messages}");
    assert_eq!(messages.matches("node 3 is silent").count(), 1);
    assert!(table.contains("after 30 days\nstate: done\n"), "{table}");
}

#[tokio::test]
async fn wait_prints_a_blocked_placement_and_exits_with_3() {
    let mut blocked = placement(PlacementState::Blocked);
    let partition = &mut blocked.partitions[0];
    partition.blocked = "it has no quorum".to_owned();
    (partition.leader_id, partition.copied_log_index) = (0, Some(0));
    let output = huntctl(&scripted(vec![blocked]), &WAIT).await;
    assert_eq!(code(&output), 3);
    assert_says(
        &output,
        "cannot begin\n  partition 0 is blocked: it has no quorum",
    );
    let table = stdout(&output);
    assert!(table.contains("state: blocked"), "{table}");
    assert!(!table.contains("entries"), "{table}");
}

#[tokio::test]
async fn waiting_removal_exits_with_3_when_it_is_cancelled() {
    let mut leaving = placement(PlacementState::Working);
    leaving.nodes[2].leaving = true;
    let peers = scripted(vec![leaving, placement(PlacementState::Done)]);
    let output = huntctl(&peers, &["member", "remove", "3"]).await;
    assert_eq!(code(&output), 3, "{}", stderr(&output));
    assert_says(&output, "cancelled with `huntctl member remove 3 --cancel`");
    let both = huntctl(&peers, &["member", "remove", "3", "--cancel", "--force"]).await;
    assert_eq!(code(&both), 2);
}

#[tokio::test]
async fn append_to_a_pool_needs_no_leader_in_partition_0() {
    let peers = Peers::start(3);
    peers.state().add_pool("gps", 1);
    peers.state().leader = None;
    let event = r#"{"hunt":"@gps/a","custom":{"type":"t","text":"x"}}"#;
    let appended = json(&peers, &["event", "append", event]).await;
    assert_eq!(appended["partition"], 1);
}
