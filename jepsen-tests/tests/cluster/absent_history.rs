//! Reads while only a dead or frozen node has the oldest events.

use std::process::Stdio;
use std::time::Duration;

use huntlog_client::{Client, ClientOptions, event};
use huntlog_jepsen::Cluster;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::http::Curl;
use crate::support::{
    HUNT, LONG_TIMERS, append, ask, ask_text, assert_contains, bring_up, clue, endpoints_of,
    hunt_of, long_timeout_client, open_hunt, positions, start_cluster, until,
};

const NOTICE: &str = "a node that was not reached may have older events";

/// Appends until nodes 1 and 2 have deleted the start of the log, and then plays the hunt `new`.
async fn outrun_node_3(cluster: &Cluster) {
    let options = ClientOptions {
        timeout: Duration::from_secs(60),
        ..ClientOptions::default()
    };
    let client = Client::connect(endpoints_of(cluster, &[1, 2]), options).expect("addresses");
    for id in [1, 2] {
        let curl = Curl::of(cluster, id);
        while curl
            .get("/v1/events?from=0:0&page_size=1&stale=true")
            .await
            .status
            == 200
        {
            append(&client, positions(4, 1_000_000)).await;
        }
    }
    let mut solve = event::clue_attempted("new", "ann", "a", "yes");
    solve.occurred_at = Some(prost_types::Timestamp::default());
    let events = vec![
        event::hunt_created("new", hunt_of([clue("a", "yes", 1)])),
        event::hunt_started("new"),
        event::player_registered("new", "ann", "Ann"),
        solve,
        event::custom("new", "ann", "position", vec![0]),
    ];
    append(&client, events).await;
    client.timeline("new").await.expect("the hunt is whole");
}

/// A new group starts at a readable offset. Retention may still be catching up, and does not wait for
/// groups, so a group counts only if nothing was deleted meanwhile.
async fn check_new_group(live: &[String], curl: &Curl, prefix: &str) {
    let first_readable = async || {
        let refused = curl.get("/v1/events?from=0:0").await;
        refused.problem(503, "NOT_READABLE_HERE")["metadata"]["readable"].clone()
    };
    for number in 0..10 {
        let before = first_readable().await;
        let create = format!("group create {prefix}{number} --hunt new --beginning");
        let (status, text) = ask_text(live, &create).await;
        assert_eq!((status, text.contains(NOTICE)), (0, true), "{text}");
        assert_contains!(text, "created");
        let (status, text) = ask_text(live, &format!("group get {prefix}{number}")).await;
        if first_readable().await == before {
            assert_eq!((status, text.contains(NOTICE)), (0, false), "{text}");
            assert_contains!(text, "new");
            return;
        }
    }
    panic!("retention keeps deleting, although nothing is appended");
}

async fn check_commands(live: &[String]) {
    for (line, words, has_notice) in [
        (
            "event read --from earliest --effect clue_solved",
            "ann",
            true,
        ),
        (
            "event read --from earliest --effect clue_solved --stale",
            "ann",
            true,
        ),
        (
            "event export --from earliest --effect clue_solved",
            "ann",
            true,
        ),
        ("event read --hunt new", "ann", false),
        (
            "event read --hunt new --from-time 2020-01-01T00:00Z",
            "ann",
            false,
        ),
        (
            "event read --from earliest --effect clue_solved --from-time 2020-01-01T00:00Z",
            "ann",
            true,
        ),
        ("event read --effect clue_solved --last 1", "ann", false),
        (
            "event read --from earliest --effect clue_solved --last 2",
            "ann",
            true,
        ),
        ("event tail --hunt new --from 0 --limit 3", "ann", false),
        (&format!("hunt history {HUNT}"), "start is left out", false),
        ("hunt export new", "exported 1 attempt", false),
        ("hunt scoreboard new --at rev:3", "ann", false),
    ] {
        let (status, text) = ask_text(live, line).await;
        assert_eq!(
            (status, text.contains(NOTICE)),
            (0, has_notice),
            "{line}: {text}"
        );
        assert_contains!(text, words);
    }
    let (_, groups) = ask_text(live, "group list").await;
    let cells = Vec::from_iter(groups.split_whitespace()).join(" ");
    assert_contains!(cells, "old - - ");
    assert_contains!(cells, "lag unknown");
    ask(live, &format!("hunt export {HUNT}"))
        .await
        .failed(4, "may have the start");
    for (line, status) in [
        ("event read --from 0", 4),
        ("event read --effect clue_solved", 4),
        ("group get old", 3),
        ("group reset old --beginning --dry-run", 4),
    ] {
        let answer = ask(live, line).await;
        answer.failed(status, "cannot be read now, but offset");
    }
}

async fn check_http(curl: &Curl) {
    for query in ["effect=clue_solved", "effect=clue_solved&stale=true"] {
        let page = curl
            .get(&format!("/v1/events?from=earliest&{query}"))
            .await
            .ok();
        assert_eq!(page["older_elsewhere"], true, "{page}");
        assert_eq!(page["events"][0]["event"]["player"], "ann");
    }
    let whole = curl.get("/v1/events?hunt=new").await.ok();
    let latest = curl.get("/v1/events?from=latest").await.ok();
    assert_eq!(whole["next"], latest["next"]);
    assert!(whole["older_elsewhere"].is_null() && latest["older_elsewhere"].is_null());

    let refused = curl
        .get("/v1/events?from=0:0")
        .await
        .problem(503, "NOT_READABLE_HERE");
    assert!(refused["metadata"]["readable"].is_string(), "{refused}");

    let mut command = curl.command("/v1/events/stream?effect=clue_solved&from=earliest");
    let mut child = command
        .arg("--no-buffer")
        .stdout(Stdio::piped())
        .spawn()
        .expect("curl starts");
    let mut stream = BufReader::new(child.stdout.take().expect("piped"));
    let mut text = String::new();
    while !text.contains("clue_solved") {
        assert!(
            stream.read_line(&mut text).await.expect("text") > 0,
            "{text}"
        );
    }
    assert_contains!(text, "event: position\ndata: {\"older_elsewhere\":true,");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn readers_from_earliest_get_what_the_live_nodes_have() {
    let settings = format!("{LONG_TIMERS}[retention]\nmax_bytes = 134217728\n");
    let mut cluster = start_cluster(3, &settings).await;
    let live = endpoints_of(&cluster, &[1, 2]);
    open_hunt(&long_timeout_client(&cluster)).await;
    ask(&live, "group create old --beginning")
        .await
        .done_quietly();

    cluster.node(3).pause().expect("paused");
    outrun_node_3(&cluster).await;
    check_commands(&live).await;
    check_new_group(&live, &Curl::of(&cluster, 1), "frozen").await;
    check_http(&Curl::of(&cluster, 1)).await;

    // After a restart, node 1 has no report of node 3's history.
    for id in [3, 1] {
        cluster.node(id).kill().await.expect("killed");
    }
    bring_up(&mut cluster, 1).await;
    let curl = Curl::of(&cluster, 1);
    let is_served = async || {
        let response = curl.get("/v1/events?from=earliest&page_size=1").await;
        (response.status == 200).then_some(())
    };
    until(&cluster, "a round of hellos", is_served).await;
    check_commands(&live).await;
    check_new_group(&live, &curl, "dead").await;
    check_http(&curl).await;

    cluster.node(2).kill().await.expect("killed");
    let line = "event read --from earliest --effect clue_solved --stale";
    ask(&live[..1], line).await.done_saying(NOTICE);
}
