//! The warnings of `huntctl` about pools and tracks.

use huntlog_jepsen::Cluster;

use crate::members::ask;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_pool_and_a_cancelled_shard_cause_warnings() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let endpoints = cluster.endpoints();
    let run = async |words: &str| ask(&endpoints, &Vec::from_iter(words.split(' '))).await;
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("hunt.json");
    let definition =
        r#"{"title": "Pier", "clues": [{"id": "c", "answers": ["anchor"], "points": 1}]}"#;
    std::fs::write(&file, definition).expect("written");
    let file = file.to_str().expect("UTF-8");
    let create =
        async |hunt: &str| ask(&endpoints, &["hunt", "create", hunt, "--file", file]).await;

    run("pool add pos --partitions 1").await.done();
    create("@pso/x").await.done_saying("there is no pool pso");
    create("@pos/x").await.done_quietly();
    create("pier").await.done_quietly();

    run("track create pos pier --shards 2").await.done_quietly();
    run("hunt cancel @pos/x").await.done_quietly();
    run("hunt cancel @pos/pier#1")
        .await
        .done_saying("a shard of the track of pier");
    for words in ["track show pos pier", "track create pos pier --shards 2"] {
        let track = run(words).await.done_saying("@pos/pier#1 is cancelled");
        assert_eq!(track["shards"][0]["state"], "draft");
        assert_eq!(track["shards"][1]["state"], "cancelled");
    }
}
