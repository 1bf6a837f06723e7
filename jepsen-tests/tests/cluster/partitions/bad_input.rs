//! A wrong partition count, and a client that is unaware of partitions, get clear answers.

use huntlog_client::event;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::hunt_service_client::HuntServiceClient;
use huntlog_jepsen::Cluster;
use tonic::Code;

use crate::support::{
    NOT_APPLIED, ask, assert_refusal, client_of, end_offset, ended, hunt_of_each, hunt_request,
    open, open_hunts, prepare, request, start_nodes, until, waits, with_node,
};

const VARIABLE: &str = "HUNTLOG_CLUSTER__PARTITIONS";

fn names_both(text: &str, numbers: [&str; 2]) -> bool {
    text.lines().any(|line| {
        let has = |number| {
            line.split(|c: char| !c.is_ascii_alphanumeric())
                .any(|it| it == number)
        };
        line.contains("cluster.partitions") && numbers.into_iter().all(has)
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_out_of_range_partition_count_is_refused_with_the_range() {
    for number in [0, 65] {
        let mut cluster = prepare(1, number, "");
        cluster.start_all().expect("started");
        assert_eq!(ended(cluster.node(1)).await, 2);
        let log = cluster.node(1).log().replace('\n', " ");
        assert!(names_both(&log, [&number.to_string(), "64"]), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_form_no_cluster_until_their_partition_counts_agree() {
    let mut cluster = prepare(2, 4, "");
    cluster
        .node(2)
        .start_with(&[(VARIABLE, "63")])
        .expect("started");
    cluster.start_all().expect("started");
    let told = async || names_both(&cluster.last_lines(), ["4", "63"]).then_some(());
    until(&cluster, "a message with both numbers", told).await;

    // Neither directory is bound to a partition count yet.
    for node in cluster.nodes_mut() {
        node.kill().await.expect("killed");
        node.set_env(VARIABLE, "2");
    }
    start_nodes(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_or_restarted_nodes_cannot_change_the_partition_count() {
    for (formed, other) in [(1, "63"), (4, "1")] {
        let mut cluster = Cluster::start_partitioned(1, formed)
            .await
            .expect("a cluster");
        let (endpoints, formed) = (cluster.endpoints(), formed.to_string());
        let new = cluster.prepare_node(2, "").expect("files").clone();
        cluster
            .node(2)
            .start_with(&[(VARIABLE, other)])
            .expect("started");
        waits(&cluster, 2).await;
        let output = with_node(&endpoints, "member add", &new)
            .await
            .refused("cluster.partitions");
        assert!(names_both(&output, [&formed, other]), "{output}");
        cluster.remove(2).await.expect("ended");

        let node = cluster.node(1);
        node.stop().await.expect("stopped");
        node.forget_log_from(0).expect("emptied");
        node.start_with(&[(VARIABLE, other)]).expect("started");
        assert_ne!(ended(node).await, 0);
        assert!(names_both(&node.log(), [&formed, other]), "{}", node.log());
        node.start().expect("started");
        cluster.wait_ready().await.expect("nothing is harmed");
        let list = ask(&endpoints, "member list").await.done();
        assert_eq!(
            list["members"].as_array().map(Vec::len),
            Some(1),
            "{list:#}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_0_client_is_redirected_for_other_hunts() {
    let cluster = Cluster::start_partitioned(1, 4).await.expect("a cluster");
    let hunts = hunt_of_each(4);
    open_hunts(&client_of(&cluster), &hunts).await;
    let before = end_offset(&cluster).await;
    let channel = cluster
        .channel(&cluster.endpoints()[0])
        .await
        .expect("it listens");
    let mut events = EventServiceClient::new(channel.clone());
    let epoch = open(&mut events, "old").await.epoch;
    let batch_for = |hunt: &str, sequence| {
        let mut append = request("old", epoch, sequence, 0);
        append.batch.as_mut().expect("it has one").events =
            vec![event::custom(hunt, "", "chat", vec![7])];
        append
    };

    // The refusal is recorded, and uses its sequence up.
    for _ in 0..2 {
        let refused = events
            .append(batch_for(&hunts[3], 1))
            .await
            .expect_err("elsewhere");
        let told = assert_refusal(
            &refused,
            Code::FailedPrecondition,
            "NOT_HERE",
            &[NOT_APPLIED],
        );
        assert_eq!(
            [&told["hunt"], &told["partition"], &told["partitions"]],
            [hunts[3].as_str(), "3", "4"]
        );
    }
    events
        .append(batch_for(&hunts[0], 2))
        .await
        .expect("it is here");
    let applied = async || (end_offset(&cluster).await == before + 1).then_some(());
    until(&cluster, "exactly one more event", applied).await;

    let question = hunt_request(&hunts[3]);
    HuntServiceClient::new(channel)
        .get_hunt(question)
        .await
        .expect("queries are routed");

    let mut beyond = batch_for(&hunts[0], 3);
    beyond.partition = 4;
    let refused = events.append(beyond).await.expect_err("there are four");
    assert_refusal(
        &refused,
        Code::NotFound,
        "UNKNOWN_PARTITION",
        &[NOT_APPLIED],
    );
}
