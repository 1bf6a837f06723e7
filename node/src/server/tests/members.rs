//! Answers to the requests of removed members and former peers.

use std::collections::BTreeSet;

use huntlog_proto::peer;
use huntlog_proto::peer::peer_service_client::PeerServiceClient;
use huntlog_raft::{MemberNode, MembersChange, NodeId, PROTOCOL_VERSION};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_member_is_refused_and_notified() {
    let nodes = Nodes::start(1).await;
    let partition = nodes.partition(NodeId(1));
    let own = nodes.running[&NodeId(1)].context.peers().identity();
    let leaver = MemberNode {
        uuid: "2".repeat(32),
        // No node listens there.
        peer_address: format!("{}:7651", address(NodeId(9), &nodes.dir)),
        client_address: format!("{}:7650", address(NodeId(9), &nodes.dir)),
        ..MemberNode::default()
    };
    let server = format!("http://{}:7651", address(NodeId(1), &nodes.dir));
    let mut client = PeerServiceClient::connect(server)
        .await
        .expect("it listens");
    let vote = peer::VoteRequest {
        header: Some(peer::Header {
            protocol_version: PROTOCOL_VERSION,
            cluster_id: own.cluster_id.clone(),
            from_node_id: 2,
            from_node_uuid: leaver.uuid.clone(),
            to_node_id: 1,
            to_node_uuid: own.node_uuid.clone(),
            feature_level_max: own.levels.max,
        }),
        partition: 0,
        vote: Some(peer::BallotVote {
            leader_id: Some(peer::LeaderId {
                term: 99,
                node_id: 2,
            }),
            committed: false,
        }),
        ..peer::VoteRequest::default()
    };
    let hello = peer::HelloRequest {
        protocol_version: PROTOCOL_VERSION,
        cluster_name: own.cluster_name.clone(),
        cluster_id: own.cluster_id.clone(),
        node_id: 2,
        node_uuid: leaver.uuid.clone(),
        ..peer::HelloRequest::default()
    };

    let based_on = partition.raft().state().members().log_id;
    let added = MembersChange::Add(NodeId(2), leaver);
    partition
        .raft()
        .change_members(added, based_on)
        .await
        .expect("a learner needs no answer");
    let answer = client.hello(hello.clone()).await.expect("an answer");
    assert!(!answer.into_inner().asker_removed);
    let answer = client.pre_vote(vote.clone()).await.expect("an answer");
    assert!(!answer.into_inner().granted, "a learner is not elected");

    // A change that is based on an outdated membership is not written.
    let late = MembersChange::Remove {
        id: NodeId(2),
        keeper: None,
    };
    let refused = partition.raft().change_members(late, based_on).await;
    assert!(refused.is_err(), "it was based on an older membership");

    let members = partition.raft().state().members();
    let keeper = MemberNode {
        retired_ids: BTreeSet::from([2].map(NodeId)),
        ..members.nodes[&NodeId(1)].clone()
    };
    let removal = MembersChange::Remove {
        id: NodeId(2),
        keeper: Some((NodeId(1), keeper)),
    };
    partition
        .raft()
        .change_members(removal, members.log_id)
        .await
        .expect("the only voter agrees");
    let answer = client.hello(hello).await.expect("an answer");
    assert!(answer.into_inner().asker_removed);
    for refused in [client.pre_vote(vote.clone()).await, client.vote(vote).await] {
        let refused = refused.expect_err("it was removed");
        assert_eq!(refused.code(), tonic::Code::FailedPrecondition);
        assert!(
            refused.message().contains("node 2 was removed"),
            "{refused}"
        );
    }
    // The list of members in the data directory is updated too.
    let written = async {
        let identity = nodes.running[&NodeId(1)].cluster.identity();
        while identity.members().expect("they decode").len() != 1 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, written)
        .await
        .expect("the identity follows the membership");
    nodes.stop_all().await;
}

/// openraft replaces the stream of a member that has changed, and cancels its snapshot with it.
#[tokio::test(flavor = "multi_thread")]
async fn updating_a_members_metadata_keeps_its_replication_stream() {
    let nodes = Nodes::start(3).await;
    let (leader, follower) = (nodes.partition(nodes.leader()), nodes.followers()[0]);
    let streams = async || {
        nodes.write(opening("s")).await.expect("applied");
        nodes.ready(follower).await;
        let metrics = nodes.context(follower).metrics().encode();
        let counts = metrics.lines().filter(|it| it.contains("AppendStream"));
        Vec::from_iter(counts.map(str::to_owned))
    };
    let before = streams().await;
    assert!(!before.is_empty());
    let members = leader.raft().state().members();
    let mut node = members.nodes[&follower].clone();
    node.retired_ids.insert(NodeId(9));
    let change = MembersChange::Update([(follower, node)].into());
    let changed = leader.raft().change_members(change, members.log_id);
    changed.await.expect("committed");
    assert!(leader.raft().state().members().has_removed(NodeId(9)));
    assert_eq!(streams().await, before);
    nodes.stop_all().await;
}

/// Returns the hello of a cluster that knows node 1 with another data directory.
fn former_peers_hello() -> peer::HelloRequest {
    peer::HelloRequest {
        cluster_name: "test".to_owned(),
        cluster_id: "c".repeat(32),
        node_id: 2,
        to_node_id: 1,
        to_node_uuid: "1".repeat(32),
        ..peer::HelloRequest::default()
    }
}

fn is_heeded(nodes: &Nodes, hello: &peer::HelloRequest) -> bool {
    let cluster = nodes.cluster_state(NodeId(1));
    cluster.note_greeting(hello);
    cluster.uuid_mismatch().borrow().is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_former_peer_stops_a_single_node() {
    plant_named_bug();
    let mut nodes = Nodes::start(1).await;
    let strangers: [fn(&mut peer::HelloRequest); 5] = [
        |hello| hello.cluster_name = "other".to_owned(),
        |hello| hello.cluster_id.clear(),
        |hello| hello.to_node_id = 3,
        |hello| hello.to_node_uuid.clear(),
        |hello| hello.to_first_node_address = "elsewhere:7651".to_owned(),
    ];
    for change in strangers {
        let mut hello = former_peers_hello();
        change(&mut hello);
        assert!(!is_heeded(&nodes, &hello), "{hello:?}");
    }
    assert!(
        is_heeded(&nodes, &former_peers_hello()),
        "I48: a second cluster goes on"
    );
    let error = nodes.failure(NodeId(1)).await.to_string();
    assert!(error.contains("it was emptied"), "{error}");

    nodes.stop(NodeId(1)).await;
    let report = nodes.inspect(NodeId(1));
    for part in ["a former peer has called", "a node refuses"] {
        assert!(report.contains(part), "{report}");
    }
    nodes.start_node(NodeId(1), 1).await;
    assert_eq!(nodes.failure(NodeId(1)).await.to_string(), error);
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_hello_stops_a_node_that_has_had_a_peer() {
    let nodes = Nodes::start(1).await;
    let identity = nodes.cluster_state(NodeId(1)).identity().clone();
    let alone = identity.members().expect("they decode");
    let mut grown = alone.clone();
    grown.insert(NodeId(2), MemberNode::default());
    for members in [grown, alone] {
        identity.keep_members(&members).expect("written");
        assert!(!is_heeded(&nodes, &former_peers_hello()));
    }
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_first_node_is_stopped_when_it_returns_empty() {
    plant_named_bug();
    let (first, second) = (NodeId(1), NodeId(2));
    let mut nodes = Nodes::start(1).await;
    let former = nodes.cluster_state(first).first_nodes();
    nodes.stop(first).await;
    std::fs::remove_dir_all(nodes.dir.path().join("node1/data")).expect("removed");

    // The rest of the cluster has no member 1, and knows the node only from its identity file.
    nodes.adjust = |config| config.cluster.initial_members.retain(|it| it.id == 2);
    nodes.start_node(second, 2).await;
    nodes.ready(second).await;
    let identity = nodes.cluster_state(second).identity().clone();
    identity.keep_first_nodes(former).expect("written");
    drop(identity);
    nodes.stop(second).await;
    nodes.start_node(second, 2).await;

    nodes.adjust = |_| {};
    nodes.start_node(first, 1).await;
    let mut mismatches = nodes.cluster_state(first).uuid_mismatch();
    let greeted = tokio::time::timeout(TIMEOUT, mismatches.wait_for(Option::is_some));
    assert!(greeted.await.is_ok(), "I48: a second cluster goes on");
    let error = nodes.failure(first).await.to_string();
    assert!(error.contains("it was emptied"), "{error}");
    nodes.stop_all().await;
}
