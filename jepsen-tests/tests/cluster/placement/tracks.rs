//! The warnings of `huntctl` about pools and tracks.

use huntlog_jepsen::Cluster;

use crate::support::{run, transcript};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_pool_and_a_cancelled_shard_cause_warnings() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let definition =
        r#"{"title": "Pier", "clues": [{"id": "c", "answers": ["anchor"], "points": 1}]}"#;
    std::fs::write(cluster.dir().join("hunt.json"), definition).expect("written");

    let steps = "
        pool add pos --partitions 1
        hunt create @pso/x --file hunt.json => 0 there is no pool pso
        hunt create @pos/x --file hunt.json => quiet
        hunt create pier --file hunt.json => quiet

        track create pos pier --shards 2 => quiet
        hunt cancel @pos/x => quiet
        hunt cancel @pos/pier#1 => 0 a shard of the track of pier
    ";
    transcript(&cluster, steps).await;
    for words in ["track show pos pier", "track create pos pier --shards 2"] {
        let track = run(&cluster, words)
            .await
            .done_saying("@pos/pier#1 is cancelled");
        assert_eq!(track["shards"][0]["state"], "draft");
        assert_eq!(track["shards"][1]["state"], "cancelled");
    }
}
