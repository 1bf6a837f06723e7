//! A node of another cluster among the client's endpoints: the client neither writes to
//! it nor accepts its answers.

use std::time::Duration;

use huntlog_client::{CallError, Client, ClientOptions, event, proto};
use huntlog_jepsen::Cluster;

use crate::support::{append_batch, ask, assert_contains, bring_up, end_offset, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_sticks_to_the_first_cluster_that_responds() {
    let mut own = Cluster::start(1).await.expect("a cluster");
    let other = Cluster::start(1).await.expect("another");
    let foreign = other.endpoints()[0].clone();
    let endpoints = [own.endpoints(), other.endpoints()].concat();
    let options = ClientOptions {
        timeout: Duration::from_secs(3),
        ..ClientOptions::default()
    };
    let client = Client::connect(&endpoints, options).expect("addresses");
    let position = event::custom("pier", "", "position", "here");
    let producer = client.session("s").await.expect("opened");
    append_batch(&producer, vec![position.clone()]).await;
    let before = end_offset(&other).await;

    // The client's own cluster is down, and the other one would accept everything.
    own.node(1).kill().await.expect("killed");
    let batch = producer.append_batch(vec![position.clone()]).await;
    batch.expect("taken").await.expect_err("nobody is there");
    let refused = client.session("t").await.expect_err("nobody is there");
    let CallError::Unavailable { .. } = &refused else {
        panic!("{refused}");
    };
    let words = refused.to_string();
    assert_contains!(words, "belong to another cluster", &foreign);
    let listed = client.hunts(proto::ListHuntsRequest::default()).await;
    let words = listed.expect_err("nobody is there").to_string();
    assert_contains!(words, &foreign);
    assert_eq!(
        end_offset(&other).await,
        before,
        "nothing was written there"
    );
    let sessions = run(&other, "session list").await.done();
    assert!(!sessions.to_string().contains("\"s\""), "{sessions:#}");

    // The client continues once its own cluster is back.
    bring_up(&mut own, 1).await;
    let producer = client.session("t").await.expect("opened");
    append_batch(&producer, vec![position.clone()]).await;
    assert_eq!(end_offset(&other).await, before);

    // `cluster health` reports both clusters.
    let health = ask(&endpoints, "cluster health").await;
    let ids = [&own, &other].map(async |cluster| {
        let status = cluster.status(1).await.expect("it answers");
        status.cluster_id
    });
    let faults = health.json()["faults"].to_string();
    for id in ids {
        let id = id.await;
        assert!(faults.contains(&id), "{id} is not in {faults}");
    }
    assert_contains!(faults, &foreign, "belongs to another cluster");
}
