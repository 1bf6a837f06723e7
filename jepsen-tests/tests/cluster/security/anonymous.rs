//! Callers without credentials, on nodes that have an access file and no TLS.

use huntlog_client::Start;
use huntlog_jepsen::Cluster;
use serde_json::json;

use super::callers::access_tables;
use crate::http::{Curl, append, running_hunt};
use crate::support::{LONG_TIMERS, ask, get, long_timeout_client, prepare, start_nodes, until};

async fn start(nodes: u64, access: &str) -> Cluster {
    let mut cluster = prepare(nodes, 1, LONG_TIMERS);
    let file = cluster.dir().join("access.toml");
    std::fs::write(&file, access).expect("written");
    for node in cluster.nodes_mut() {
        node.set_env("HUNTLOG_SECURITY__ACCESS_FILE", &file.to_string_lossy());
    }
    start_nodes(&mut cluster).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_without_a_token_has_no_role() {
    let game = access_tables(&[("game", "roles = ['producer']\nlifecycle = true")]);
    let cluster = start(3, &game).await;
    let (endpoints, events) = (cluster.endpoints(), running_hunt("h", &[]));
    for node in cluster.nodes() {
        let curl = Curl::of(&cluster, node.spec().id);
        let game = curl.with_header("Authorization: Bearer hlt_game");
        let appended = async || (game.post("setup", &events).await.status == 200).then_some(());
        until(&cluster, "an append with a token", appended).await;
        assert_eq!(curl.post("setup", &events).await.status, 403);
        assert_eq!(curl.get("/v1/events").await.status, 403);
        let ready = get(&node.spec().admin_address(), "/readyz").await;
        assert!(ready.contains("200 OK"), "{ready}");
    }
    for line in ["event read", "hunt finish h", "snapshot"] {
        let answer = ask(&endpoints, line).await;
        answer.refused("identity `local` needs the role");
    }
    ask(&endpoints, "cluster health").await.done();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_first_backup_leaves_its_directory_empty() {
    let cluster = start(1, "[[identity]]\nname = 'local'\nroles = ['reader']\n").await;
    let directory = cluster.dir().join("backup");
    for flags in ["", " --keep 2"] {
        let line = format!("backup {}{flags}", directory.display());
        let error = ask(&cluster.endpoints(), &line).await.refused("FORBIDDEN");
        assert!(!error.contains("copied"), "{error}");
        assert_eq!(directory.read_dir().expect("made").count(), 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn such_a_caller_has_the_roles_of_the_identity_local() {
    let local = "[[identity]]\nname = 'local'\nroles = ['producer']\nlifecycle = true\n";
    let cluster = start(1, local).await;
    append(&cluster, 1, "setup", &running_hunt("h", &[])).await;
    assert_eq!(Curl::of(&cluster, 1).get("/v1/events").await.status, 403);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_public_subscriber_that_is_disconnected_during_the_thaw_learns_of_its_gap() {
    let local = "[[identity]]\nname = 'local'\nroles = ['producer', 'public']\nlifecycle = true\n";
    let mut cluster = start(1, local).await;
    append(&cluster, 1, "other", &running_hunt("other", &[])).await;
    append(&cluster, 1, "setup", &running_hunt("h", &[])).await;
    let events = json!([
        {"hunt": "h", "scoreboard_frozen": {}},
        {"hunt": "h", "announced": {"text": "withheld"}},
        {"hunt": "other", "hunt_paused": {}},
    ]);
    append(&cluster, 1, "freeze", &events).await;
    let mut subscription = long_timeout_client(&cluster).subscribe(Start::Offset(0), None);
    for offset in [0, 1, 2, 3, 4, 6] {
        assert_eq!(subscription.next().await.expect("an event").offset, offset);
    }

    cluster.node(1).kill().await.expect("killed");
    start_nodes(&mut cluster).await;
    let thaw = json!({"hunt": "h", "scoreboard_thawed": {}});
    append(&cluster, 1, "thaw", &thaw).await;
    let error = subscription
        .next()
        .await
        .expect_err("it has missed an event");
    assert!(error.to_string().contains("from offset 5"), "{error}");
}
