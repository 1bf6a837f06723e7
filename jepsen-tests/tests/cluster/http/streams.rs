//! Server-sent events, and cursors across failovers, pools, restores and retention.

use std::process::Stdio;
use std::time::Duration;

use huntlog_jepsen::Cluster;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout};

use super::{Curl, append, items, note, read_pages, running_hunt, text};
use crate::partitions::start_three;
use crate::recovery::{add_pool, back_up, restore};
use crate::support::{
    self, HUNT, LONG_TIMERS, assert_contains, hunt_of_each, long_timeout_client, positions,
    prepare, start_cluster, start_nodes, until,
};

const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Stream {
    _curl: Child,
    lines: Lines<BufReader<ChildStdout>>,
    last_id: String,
}

impl Stream {
    fn of(mut curl: Child) -> Self {
        Self {
            lines: BufReader::new(curl.stdout.take().expect("piped")).lines(),
            _curl: curl,
            last_id: String::new(),
        }
    }

    /// Connects until a stream begins, and reads its first id.
    pub(super) async fn open(cluster: &Cluster, curl: &Curl, query: &str) -> Self {
        until(cluster, "a stream", async || {
            let mut command = curl.command(&format!("/v1/events/stream?{query}"));
            command.arg("--no-buffer").stdout(Stdio::piped());
            let mut stream = Self::of(command.spawn().expect("curl starts"));
            stream.message().await?;
            Some(stream)
        })
        .await
    }

    /// Continues through the node `id` as an `EventSource` does: with the header, and the same URL.
    pub(super) async fn resume(self, cluster: &Cluster, id: u64, query: &str) -> Self {
        let curl = Curl::of(cluster, id).with_header(&format!("Last-Event-ID: {}", self.last_id));
        Self::open(cluster, &curl, query).await
    }

    /// Returns the next message's data, which is null for a bare id, or `None` at the end.
    pub(super) async fn message(&mut self) -> Option<Value> {
        let (mut id, mut data) = (None, Value::Null);
        loop {
            let line = self.lines.next_line().await.expect("text")?;
            if let Some(value) = line.strip_prefix("id: ") {
                id = Some(value.to_owned());
            } else if let Some(value) = line.strip_prefix("data: ") {
                data = serde_json::from_str(value).expect("JSON");
            } else if line.is_empty() {
                // Only a problem can lack an id.
                self.last_id = id?;
                return Some(data);
            }
        }
    }

    /// Returns the next `count` events, or fewer if the stream ends.
    pub(super) async fn take(&mut self, count: usize) -> Vec<Value> {
        let mut events = Vec::new();
        let reading = async {
            while events.len() < count
                && let Some(data) = self.message().await
            {
                events.extend(data.is_object().then_some(data));
            }
        };
        let read = tokio::time::timeout(TIMEOUT, reading).await;
        assert!(read.is_ok(), "the stream stalls after {events:?}");
        events
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all http"]
async fn a_stream_resumes_on_another_node_without_a_gap_or_a_repeat() {
    const QUERY: &str = "type=custom";
    let mut cluster = start_three(3, 0).await;
    let hunts = hunt_of_each(3);
    let append_notes = async |cluster: &Cluster, id: u64, key: &str| {
        for hunt in &hunts {
            let notes = Value::from(vec![note(hunt, key); 5]);
            append(cluster, id, key, &notes).await;
        }
    };
    for hunt in &hunts {
        append(&cluster, 1, "setup", &running_hunt(hunt, &[])).await;
    }
    append_notes(&cluster, 1, "earlier").await;
    let leader = cluster.leader().await.expect("a leader");
    let mut stream = Stream::open(&cluster, &Curl::of(&cluster, leader), QUERY).await;

    // The client has handled a part of a batch when its node dies.
    append_notes(&cluster, leader, "before").await;
    let mut events = stream.take(7).await;
    cluster.node(leader).kill().await.expect("killed");
    let mut node = leader % 3 + 1;
    append_notes(&cluster, node, "after").await;
    let query = format!("{QUERY}&from=earliest");
    while events.len() < 30 {
        stream = stream.resume(&cluster, node, &query).await;
        events.extend(stream.take(4.min(30 - events.len())).await);
        // The ids add up to 6, so this is the other survivor.
        node = 6 - leader - node;
    }

    // The sort is stable, so the order within each partition is checked too.
    events.sort_by_key(|event| event["partition"].as_u64());
    let mut logged = read_pages(&cluster, node, QUERY).await.concat();
    logged.retain(|it| it["event"]["custom"]["text"] != "earlier");
    assert_eq!(events, logged);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_ends_when_a_pool_is_added_and_resumes_with_its_events() {
    let cluster = start_cluster(1, LONG_TIMERS).await;
    append(&cluster, 1, "setup", &running_hunt("h", &[])).await;
    let mut stream = Stream::open(&cluster, &Curl::of(&cluster, 1), "from=earliest").await;
    let mut events = stream.take(2).await;
    add_pool(&cluster, "1").await;
    assert!(stream.take(1).await.is_empty());

    append(&cluster, 1, "setup", &running_hunt("@late/h", &[])).await;
    let mut stream = stream.resume(&cluster, 1, "from=earliest").await;
    events.extend(stream.take(2).await);
    assert_eq!(events[3]["event"]["hunt"], "@late/h");
    assert_eq!(events, read_pages(&cluster, 1, "").await.concat());
}

/// Expects pages and streams to refuse `cursor`.
async fn assert_refused(curl: &Curl, cursor: &str, status: u16, reason: &str) {
    let page = curl.get(&format!("/v1/events?from={cursor}")).await;
    page.problem(status, reason);
    let resuming = curl.with_header(&format!("Last-Event-ID: {cursor}"));
    let stream = resuming.get("/v1/events/stream").await;
    stream.problem(status, reason);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all http"]
async fn after_a_restore_only_cursors_and_keys_from_before_the_cut_hold() {
    let old = start_cluster(1, LONG_TIMERS).await;
    let end = async || Curl::of(&old, 1).get("/v1/events").await.ok()["next"].take();
    let (setup, backup) = (running_hunt("h", &[]), old.dir().join("backup"));
    append(&old, 1, "setup", &setup).await;
    let kept = end().await;
    back_up(&old, &backup, &[]).await.done();
    append(&old, 1, "cut", &note("h", "lost")).await;
    let forked = end().await;

    let mut new = prepare(1, 1, LONG_TIMERS);
    restore(&mut new, 1, &backup, &[]).await.done();
    start_nodes(&mut new).await;
    assert_eq!(append(&new, 1, "setup", &setup).await["duplicate"], true);
    // With these, the forked cursor's offset exists again, so only its cluster's id can refuse it.
    let notes = json!([note("h", "first"), note("h", "second")]);
    assert_eq!(append(&new, 1, "cut", &notes).await["duplicate"], false);

    let curl = Curl::of(&new, 1);
    assert_refused(&curl, text(&forked), 409, "HISTORY_FORKED").await;
    let foreign = format!("0:0@{}", "f".repeat(32));
    assert_refused(&curl, &foreign, 409, "WRONG_CLUSTER").await;

    let query = format!("from={}", text(&kept));
    let page = curl.get(&format!("/v1/events?{query}")).await.ok();
    assert_eq!(page["events"][0]["event"], notes[0]);
    let mut stream = Stream::open(&new, &curl, &query).await;
    assert_eq!(stream.take(2).await, items(&page["events"]));
    // The new cursor names the new cluster.
    assert_refused(&Curl::of(&old, 1), &stream.last_id, 409, "WRONG_CLUSTER").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all http"]
async fn after_retention_an_old_cursor_is_refused_and_earliest_works() {
    let cluster = start_cluster(
        1,
        &format!("{LONG_TIMERS}[retention]\nmax_age_seconds = 1\n"),
    )
    .await;
    let (curl, client) = (Curl::of(&cluster, 1), long_timeout_client(&cluster));
    append(&cluster, 1, "setup", &running_hunt(HUNT, &[])).await;
    while curl.get("/v1/events?from=0:0&page_size=1").await.status == 200 {
        support::append(&client, positions(4, 1_000_000)).await;
    }
    let announced = json!({"hunt": HUNT, "announced": {"text": "kept"}});
    append(&cluster, 1, "kept", &announced).await;

    assert_refused(&curl, "0:0", 409, "OUT_OF_RANGE").await;
    let events = read_pages(&cluster, 1, "type=announced").await.concat();
    assert_eq!(events.len(), 1);
    assert_eq!(events[0]["event"], announced);
    let mut stream = Stream::open(&cluster, &curl, "type=announced&from=earliest").await;
    assert_eq!(stream.take(1).await, events);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn positions_the_public_view_and_a_failed_reconnection_change_only_streams_that_ask() {
    let cluster = start_cluster(1, LONG_TIMERS).await;
    append(&cluster, 1, "setup", &running_hunt("h", &[])).await;
    let curl = Curl::of(&cluster, 1);
    // Some libraries ignore an id without data, and would reconnect without a cursor.
    let mut command = curl.command("/v1/events/stream");
    let child = command.arg("--no-buffer").stdout(Stdio::piped()).spawn();
    let mut first = Stream::of(child.expect("curl starts"));
    assert_eq!(first.message().await, Some(json!({})));

    let mut plain = Stream::open(&cluster, &curl, "").await;
    let mut marked = Stream::open(&cluster, &curl, "positions=true").await;
    assert_eq!(plain.message().await, Some(Value::Null));
    assert_eq!(marked.message().await, Some(json!({})));

    let mut public = Stream::open(&cluster, &curl, "public_view=true").await;
    let events = json!([note("h", "private"), {"hunt": "h", "hunt_paused": {}}]);
    append(&cluster, 1, "events", &events).await;
    assert_eq!(public.take(1).await[0]["event"], events[1]);

    // The node takes a further partition for a pool that it has not heard of yet.
    let ahead = plain.last_id.replace('@', ",1:0@");
    let path = format!("/v1/events/stream?from={ahead}");
    assert_eq!(curl.get(&path).await.status, 503);
    let mut again = curl
        .with_header(&format!("Last-Event-ID: {ahead}"))
        .command(&path);
    let printed = again
        .arg("--include")
        .output()
        .await
        .expect("curl starts")
        .stdout;
    assert_contains!(
        String::from_utf8_lossy(&printed),
        "200 OK",
        "retry: ",
        &format!("id: {ahead}\n\nevent: problem\n")
    );
    assert_refused(&curl, "nonsense", 400, "INVALID").await;
}
