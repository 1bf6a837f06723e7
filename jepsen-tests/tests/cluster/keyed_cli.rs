//! Idempotency keys in huntctl.

use huntlog_jepsen::Cluster;

use crate::support::{end_offset, metric_of, run, run_text, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_keyed_append_is_applied_once_and_reported() {
    let mut cluster = Cluster::start_partitioned(1, 1).await.expect("a cluster");
    let hunt = "title = 'T'\nclues = [{ id = 'c', answers = ['a'], points = 1 }]\n";
    std::fs::write(cluster.dir().join("h.toml"), hunt).expect("written");
    run(&cluster, "hunt create h --file h.toml").await.done();
    let note = r#"{"hunt":"h","custom":{"type":"note","text":"a"}}"#;
    let notes = format!("{note}\n{note}\n");
    std::fs::write(cluster.dir().join("notes.jsonl"), notes).expect("written");

    let line = "event append --key k --file notes.jsonl";
    let first = run(&cluster, line).await.done_quietly();
    assert_eq!(first["duplicate"], false);
    assert_eq!(first["outcomes"][1]["accepted"]["offset"], 2);
    let again = run(&cluster, line).await.done_quietly();
    assert_eq!(again["duplicate"], true);
    assert_eq!(again["outcomes"], first["outcomes"]);
    let (outcomes, messages) = run_text(&cluster, line).await;
    assert!(outcomes.contains("accepted at offset 2"), "{outcomes}");
    assert!(messages.contains("duplicate"), "{messages}");

    let append = async |flags: &str| run(&cluster, &format!("event append {flags} {note}")).await;
    append("--key k").await.refused("KEY_REUSED");
    append("--key l --session s").await.misused("--session");
    append("--short-window").await.misused("--key");
    let other_window = run(&cluster, &format!("{line} --short-window")).await;
    assert_eq!(other_window.done()["duplicate"], true);
    append("--key=").await.misused("--key");
    assert_eq!(end_offset(&cluster).await, 3);

    let node = cluster.node(1).spec().clone();
    let protocols = [
        "grpc",
        "http",
        "grpc --short-window",
        "http --short-window",
        "grpc --guarded",
    ];
    for protocol in protocols {
        let gauge = if protocol.contains("short") {
            "huntlog_short_idempotency_keys"
        } else {
            "huntlog_idempotency_keys"
        };
        let keys = async || metric_of(&node, gauge).await;
        let keys_before = keys().await;
        let before = end_offset(&cluster).await;
        let load = "--batch 2 --in-flight 2 --warm-up 0s --duration 500ms";
        let line = format!("bench append --keys {protocol} {load} --assert errors=0,rejected=0");
        run(&cluster, &line).await.done();
        // The benchmark's hunt is one event.
        assert!(end_offset(&cluster).await > before + 1, "{protocol}");
        until(&cluster, gauge, async || {
            (keys().await > keys_before).then_some(())
        })
        .await;
    }
}
