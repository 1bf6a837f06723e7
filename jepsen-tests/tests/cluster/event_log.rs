//! huntlog as a plain event log: custom types, times, the newest events, metadata, and loading files.

use std::fs;
use std::process::Stdio;

use huntlog_client::proto::{HuntDefinition, ReadRequest};
use huntlog_client::{Client, event};
use huntlog_jepsen::Cluster;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::http::{self, Curl};
use crate::support::{
    self, assert_contains, bring_up, hunt_of_each, huntctl_on, long_timeout_client, positions,
    prepare, run, run_text, start_cluster, start_nodes, until,
};

/// Returns a cluster with two partitions, and a hunt without clues in each.
async fn streams(nodes: u64) -> (Cluster, Vec<String>) {
    let (mut cluster, hunts) = (prepare(nodes, 2, ""), hunt_of_each(2));
    start_nodes(&mut cluster).await;
    fs::write(cluster.dir().join("stream.toml"), "no_clues = true").expect("written");
    for hunt in &hunts {
        run(&cluster, &format!("hunt create {hunt} --file stream.toml"))
            .await
            .done();
    }
    (cluster, hunts)
}

fn texts(events: &[Value]) -> Vec<&str> {
    let texts = events
        .iter()
        .map(|it| it["event"]["custom"]["text"].as_str());
    texts.map(Option::unwrap_or_default).collect()
}

async fn page(cluster: &Cluster, query: &str) -> (Vec<Value>, String) {
    let page = Curl::of(cluster, 1)
        .get(&format!("/v1/events?{query}"))
        .await
        .ok();
    let events = page["events"].as_array().expect("a list").clone();
    (events, page["next"].as_str().expect("a cursor").to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_interface_selects_by_custom_type_by_time_and_from_the_end() {
    let (cluster, hunts) = streams(1).await;
    let mut times = Vec::new();
    for number in 0..6 {
        let hunt = &hunts[number % 2];
        let custom =
            |kind| json!({"hunt": hunt, "custom": {"type": kind, "text": number.to_string()}});
        let mut batch = vec![custom("position"); 700];
        batch[300] = custom("purchase");
        let appended = http::append(&cluster, 1, &format!("key-{number}"), &batch.into()).await;
        times.push(
            appended["committed_at"]
                .as_str()
                .expect("a time")
                .to_owned(),
        );
    }

    for (query, expected) in [
        (String::new(), "024135"),
        ("last=3".to_owned(), "345"),
        ("last=7".to_owned(), "012345"),
        (format!("from_time={}", times[2]), "2435"),
        (
            format!("from_time={}&until_time={}", times[1], times[4]),
            "213",
        ),
        (format!("until_time={}&last=2", times[3]), "12"),
        ("from_time=2999-01-01T00:00Z".to_owned(), ""),
    ] {
        let query = format!("custom_type=purchase&{query}");
        assert_eq!(
            texts(&page(&cluster, &query).await.0).concat(),
            expected,
            "{query}"
        );
        let options = query
            .trim_end_matches('&')
            .replace('_', "-")
            .replace('&', " --");
        for command in ["read", "export"] {
            let answer = run(&cluster, &format!("event {command} --{options}")).await;
            assert_eq!(
                texts(&answer.documents()).concat(),
                expected,
                "{command} {options}"
            );
        }
    }
    for (start, expected) in [
        (format!("--from-time {} --limit 2", times[4]), ["4", "5"]),
        ("--last 2 --limit 0".to_owned(), ["4", "5"]),
    ] {
        let events = run(
            &cluster,
            &format!("event tail --custom-type purchase {start}"),
        )
        .await
        .documents();
        let mut found = texts(&events);
        found.sort_unstable();
        assert_eq!(found, expected, "{start}");
    }
    run(
        &cluster,
        "group create payments --custom-type purchase --beginning",
    )
    .await
    .done();
    assert_eq!(
        run(&cluster, "group get payments").await.done()["lag_events"],
        6
    );

    let newest = Curl::of(&cluster, 1).get("/v1/events?last=2").await.ok();
    assert_eq!(newest["at_end"], true);

    // A cursor is past the time in the partitions that its page has not reached, and follows the newest.
    let first = format!("custom_type=purchase&from_time={}&page_size=1", times[2]);
    let (_, after_first) = page(&cluster, &first).await;
    let (_, after_last) = page(&cluster, "custom_type=purchase&last=1").await;
    let purchase = json!({"hunt": hunts[0], "custom": {"type": "purchase", "text": "6"}});
    http::append(&cluster, 1, "key-6", &purchase).await;
    for (cursor, expected) in [(after_first, "4635"), (after_last, "6")] {
        let (events, _) = page(&cluster, &format!("custom_type=purchase&from={cursor}")).await;
        assert_eq!(texts(&events).concat(), expected);
    }

    for (query, advice) in [
        ("type=purchase", "custom_type"),
        ("last=1001", "1 to 1000"),
        ("last=1&from=0:0,1:0", "excludes"),
        ("from_time=14:05", "from_time"),
        (
            "from_time=2027-01-02T00:00Z&until_time=2027-01-01T00:00Z",
            "before `from_time`",
        ),
    ] {
        let refused = Curl::of(&cluster, 1)
            .get(&format!("/v1/events?{query}"))
            .await;
        assert_contains!(refused.problem(400, "INVALID").to_string(), advice);
    }
    run(&cluster, "event read --last 10001")
        .await
        .failed(2, "1..=10000");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_before_the_retained_history_is_refused_with_the_earliest() {
    let cluster = start_cluster(1, "[retention]\nmax_age_seconds = 1\n").await;
    let (client, curl) = (long_timeout_client(&cluster), Curl::of(&cluster, 1));
    support::open_hunt(&client).await;
    let refused = until(&cluster, "a deletion", async || {
        support::append(&client, positions(4, 1_000_000)).await;
        let response = curl
            .get("/v1/events?from_time=2020-01-01T00:00Z&page_size=1")
            .await;
        (response.status != 200).then(|| response.problem(409, "OUT_OF_RANGE"))
    })
    .await;
    let earliest = refused["metadata"]["earliest_time"]
        .as_str()
        .expect("a time");
    assert_contains!(refused["detail"].to_string(), earliest);
    for option in ["--from-time", "--until-time"] {
        let answer = run(&cluster, &format!("event read {option} 2020-01-01T00:00Z")).await;
        answer.refused("before the retained history");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_returns_unchanged_but_not_to_the_public_or_after_an_erasure() {
    let mut cluster = start_cluster(1, "").await;
    http::append(&cluster, 1, "start", &http::running_hunt("h", &["ann"])).await;
    let solve = |metadata: Value| json!({"hunt": "h", "player": "ann", "metadata": metadata, "clue_attempted": {"clue": "c", "answer": "a"}});
    let metadata = json!({"traceParent": "00-first-try", "empty": "", "ü": "a\n\"b\""});
    http::append(&cluster, 1, "solve", &solve(metadata.clone())).await;
    for retried in [json!({"traceParent": "00-second-try"}), json!({})] {
        assert_eq!(
            http::append(&cluster, 1, "solve", &solve(retried)).await["duplicate"],
            true
        );
    }
    let metadata_in = async |cluster: &Cluster, query: &str| {
        let (events, _) = page(cluster, &format!("effect=clue_solved{query}")).await;
        events[0]["event"]["metadata"].clone()
    };
    assert_eq!(metadata_in(&cluster, "").await, metadata);
    assert_eq!(
        metadata_in(&cluster, "&public_view=true").await,
        Value::Null
    );
    assert_contains!(
        run_text(&cluster, "event export --format csv").await.0,
        "00-first-try"
    );

    let of_keys = |count: usize| Value::from_iter((0..count).map(|key| (key.to_string(), "")));
    let of_bytes = |count: usize| json!({"k": "v".repeat(count - 1)});
    for (metadata, status) in [
        (of_keys(16), 200),
        (of_keys(17), 400),
        (of_bytes(4_096), 200),
        (of_bytes(4_097), 400),
        (json!({"": "v"}), 400),
        (json!({"k": 1}), 400),
    ] {
        let mut note = http::note("h", "");
        note["metadata"] = metadata;
        let key = note.to_string().len().to_string();
        assert_eq!(
            Curl::of(&cluster, 1).post(&key, &note).await.status,
            status,
            "{note}"
        );
    }

    run(&cluster, "player erase h ann --yes").await.done();
    assert_eq!(metadata_in(&cluster, "").await, Value::Null);
    cluster.node(1).kill().await.expect("killed");
    bring_up(&mut cluster, 1).await;
    assert_eq!(metadata_in(&cluster, "").await, Value::Null);
    assert_eq!(run(&cluster, "player get h ann").await.done()["points"], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_definition_that_says_so_can_lack_clues() {
    let (cluster, hunts) = streams(1).await;
    for (text, fault) in [
        ("", "at least one clue"),
        ("clues = []", "at least one clue"),
        ("no_clue = true", "unknown field"),
        (
            "no_clues = true\n[[clues]]\nid = 'c'\nanswers = ['a']",
            "has clues",
        ),
    ] {
        fs::write(cluster.dir().join("bad.toml"), text).expect("written");
        let answer = run(&cluster, "hunt create bad --file bad.toml").await;
        assert!(
            answer.status != 0 && answer.error.contains(fault),
            "{text}: {}",
            answer.error
        );
    }
    let (client, hunt) = (long_timeout_client(&cluster), &hunts[0]);
    let empty = client.append_keyed(
        "empty",
        vec![event::hunt_created("bad", HuntDefinition::default())],
    );
    assert_contains!(
        empty.await.expect_err("it has no clues").to_string(),
        "no_clues"
    );

    let deposit = || vec![event::custom(hunt, "", "deposit", "5")];
    let guarded = async |key| {
        client
            .append_keyed_expecting(key, deposit(), vec![event::expect_revision(hunt, 1)])
            .await
    };
    guarded("first").await.expect("the hunt is at revision 1");
    assert_contains!(
        guarded("second")
            .await
            .expect_err("it has moved on")
            .to_string(),
        "REVISION_MISMATCH"
    );
    for line in [
        "hunt start H",
        "player register H ann",
        "hunt scoreboard H",
        "hunt history H",
        "hunt whatif H",
        "hunt finish H",
    ] {
        run(&cluster, &line.replace('H', hunt)).await.done();
    }
    assert_eq!(
        run(&cluster, &format!("hunt get {hunt}")).await.done()["definition"]["no_clues"],
        true
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_amendment_adds_the_first_clue_and_removes_the_last() {
    let (cluster, hunts) = streams(1).await;
    let clue = "[[clues]]\nid = 'c'\nanswers = ['a']\npoints = 5";
    fs::write(cluster.dir().join("clue.toml"), clue).expect("written");
    let solve =
        r#"event append {"hunt":"H","player":"ann","clue_attempted":{"clue":"c","answer":"a"}}"#;
    let points_after = async |lines: &[&str]| {
        for line in lines {
            run(&cluster, &line.replace('H', &hunts[0])).await.done();
        }
        run(&cluster, &format!("player get {} ann", hunts[0]))
            .await
            .done()["points"]
            .clone()
    };
    let added_and_removed = [
        "hunt start H",
        "player register H ann",
        "hunt amend H --file clue.toml --yes",
        "hunt amend H --file stream.toml --yes --overrule",
    ];
    assert_eq!(points_after(&added_and_removed).await, 0);
    let solved = ["hunt amend H --file clue.toml --yes --overrule", solve];
    assert_eq!(points_after(&solved).await, 5);
    run(
        &cluster,
        &format!("hunt amend {} --file stream.toml --yes", hunts[0]),
    )
    .await
    .refused("players have solved it");
    let wins = run(&cluster, "event read --effect hunt_won")
        .await
        .documents();
    assert_eq!(wins.len(), 1, "nobody wins a hunt without clues: {wins:?}");
}

/// Returns the numbers in the custom events of each partition.
async fn numbers(client: &Client) -> [Vec<usize>; 2] {
    let mut numbers = [Vec::new(), Vec::new()];
    for (partition, numbers) in (0..).zip(&mut numbers) {
        let mut reader = client.at(partition).read(ReadRequest {
            from_offset: 1,
            ..Default::default()
        });
        while let Some(committed) = reader.next().await.expect("readable") {
            numbers.extend(
                committed
                    .event
                    .and_then(|it| it.player.parse::<usize>().ok()),
            );
        }
    }
    numbers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_file_loses_and_doubles_no_line_whatever_is_killed() {
    const LINES: usize = 30_000;
    let (mut cluster, hunts) = streams(3).await;
    let line = |number: usize| {
        json!({"hunt": hunts[usize::from(number.is_multiple_of(5))], "player": number.to_string(), "custom": {"type": "t"}}).to_string() + "\n"
    };
    let text = String::from_iter((0..LINES).map(line));
    for (name, text) in [
        ("a", &text),
        ("crlf", &text.replace('\n', "\r\n")),
        ("longer", &(text.clone() + &line(LINES))),
    ] {
        fs::write(cluster.dir().join(name), text).expect("written");
    }

    // The unread output blocks the command, with a round in flight or applied but not printed.
    for round in 0..2 {
        let mut command = huntctl_on(
            &cluster,
            "event append --file a --resume import --timeout 60s",
        );
        let mut child = command.stdout(Stdio::piped()).spawn().expect("it starts");
        let mut output = BufReader::new(child.stdout.take().expect("piped")).lines();
        assert_contains!(
            output.next_line().await.expect("text").expect("a line"),
            "accepted"
        );
        child.kill().await.expect("it runs");
        if round == 0 {
            let leader = cluster.leader().await.expect("a leader");
            cluster.node(leader).kill().await.expect("killed");
        }
    }
    let stranger = r#"event append --session import {"hunt":"none","custom":{"type":"t"}}"#;
    run(&cluster, stranger).await.refused("rejected");
    run(&cluster, "event append --file longer --resume import")
        .await
        .refused("other events");
    run(&cluster, "event append --file crlf --resume import")
        .await
        .done_saying("that an earlier run has sent");
    run(&cluster, "event append --file a --resume import")
        .await
        .done_saying("skipped 30000 events");
    let (fifths, others): (Vec<_>, _) = (0..LINES).partition(|number| number.is_multiple_of(5));
    assert!(numbers(&long_timeout_client(&cluster)).await == [others, fifths]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_load_ends_like_the_first_and_sends_nothing() {
    let (mut cluster, hunts) = streams(1).await;
    let lines = [&hunts[0], "later", &hunts[1], "later"]
        .map(|hunt| format!("{}\n", http::note(hunt, "secret")));
    fs::write(cluster.dir().join("file"), lines.concat()).expect("written");
    let load = async |cluster: &Cluster| {
        let ended = run(cluster, "event append --file file --resume import").await;
        ended.refused("2 of 4 events rejected");
    };
    load(&cluster).await;
    run(&cluster, "hunt create later --file stream.toml")
        .await
        .done();
    cluster.node(1).kill().await.expect("killed");
    bring_up(&mut cluster, 1).await;
    load(&cluster).await;

    let (events, _) = page(&cluster, "type=custom").await;
    assert_eq!(events.len(), 2);
    let metrics = support::get(&support::spec_of(&cluster, 1).admin_address(), "/metrics").await;
    let duplicates = metrics
        .lines()
        .filter(|it| it.contains(r#"result="duplicate""#));
    assert_eq!(
        duplicates.filter(|it| it.ends_with(" 0")).count(),
        2,
        "{metrics}"
    );
    // The node samples its gauges once a second.
    until(&cluster, "one load in the metrics", async || {
        let spec = support::spec_of(&cluster, 1);
        let loads = support::metric_of(spec, r#"huntlog_loads{partition="0"}"#).await;
        (loads > 0.5 && loads < 1.5).then_some(())
    })
    .await;
}
