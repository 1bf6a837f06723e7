//! Checks the metrics of real nodes against the Prometheus rules and the dashboards.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use huntlog_client::event;
use huntlog_jepsen::Cluster;
use serde_json::{Value, json};

use super::monitored_cluster::MonitoredCluster;
use super::prometheus::{program, promtool, shipped};
use crate::support::{
    HUNT, LONG_TIMERS, append, assert_contains, bring_up, client_of, events_at, get, metric_of,
    open_hunt, open_writer, request, run, start_cluster, start_nodes, until,
};

/// All allowed labels. Each has low cardinality. Only `group` has values that an operator chooses.
const LABELS: &str = "cluster cluster_id code direction file_system group hash key kind le limit \
    method node_id partition peer port reason result side task version what which";

/// Returns the ways in which an exposition breaks the conventions of Prometheus, or ours.
fn lint(text: &str) -> Vec<String> {
    let declared = |prefix| {
        let lines = text
            .lines()
            .filter_map(move |line| line.strip_prefix::<&str>(prefix));
        lines.filter_map(|line| line.split_once(' '))
    };
    let helps: BTreeMap<_, _> = declared("# HELP ").collect();
    let units: BTreeMap<_, _> = declared("# UNIT ").collect();
    let mut seen = BTreeSet::new();
    let mut faults = Vec::new();
    for (name, kind) in declared("# TYPE ") {
        let words: Vec<_> = name.split('_').collect();
        let last = words[words.len() - 1];
        let unit = words
            .iter()
            .find(|word| ["seconds", "bytes"].contains(word));
        let help = helps.get(name).unwrap_or(&"");
        let rules = [
            (seen.insert(name), "twice"),
            (["huntlog", "process"].contains(&words[0]), "prefix"),
            (
                name.chars().all(|c| c.is_ascii_lowercase() || c == '_'),
                "letters",
            ),
            (
                !["total", "count", "sum", "bucket"].contains(&last),
                "suffix",
            ),
            (
                !words
                    .iter()
                    .any(|it| ["ms", "us", "kib", "mib", "percent"].contains(it)),
                "base unit",
            ),
            (unit.is_none_or(|unit| *unit == last), "unit last"),
            (words[0] == "process" || units.get(name) == unit, "UNIT"),
            (
                help.len() > 8 && help.ends_with('.') && !help.ends_with(".."),
                "HELP",
            ),
            (kind != "unknown", "TYPE"),
        ];
        faults.extend(
            rules
                .iter()
                .filter(|rule| !rule.0)
                .map(|rule| format!("{name}: {}", rule.1)),
        );
    }
    let labels = text
        .lines()
        .filter_map(|line| Some(line.split_once('{')?.1));
    let labels = labels
        .flat_map(|labels| labels.split(','))
        .filter_map(|it| it.split_once('='));
    let unknown = labels.filter(|(label, _)| !LABELS.split(' ').any(|known| known == *label));
    faults.extend(unknown.map(|(label, _)| format!("{label}: label")));
    faults
}

#[test]
fn the_lint_finds_each_kind_of_fault() {
    let text = "# TYPE Hunt_bytes_ms_total unknown\n".repeat(2) + "x{player=\"ada\"} 1";
    assert_eq!(
        BTreeSet::from_iter(lint(&text)).len(),
        10,
        "{:?}",
        lint(&text)
    );
}

#[tokio::test]
async fn promtool_accepts_the_shipped_files() {
    promtool(["check", "config"], &shipped("prometheus/prometheus.yml")).await;
}

/// Returns the expressions of all panels, as Grafana sends them.
fn panel_expressions(instance: &str) -> Vec<String> {
    let mut expressions = Vec::new();
    for name in ["cluster", "node", "hunts"] {
        let text = fs::read_to_string(shipped(&format!("grafana/huntlog-{name}.json")));
        let text = text.expect("readable").replace("$job", "huntlog");
        let text = text
            // A node without conditions has only zeros, which this panel hides.
            .replace(r#"$instance\"} > 0"#, r#"$instance\"} >= 0"#)
            .replace("$instance", instance)
            .replace("$__rate_interval", "1m");
        let dashboard: Value = serde_json::from_str(&text).expect("JSON");
        let panels = dashboard["panels"].as_array().expect("panels").iter();
        expressions
            .extend(panels.filter_map(|it| Some(it["targets"][0]["expr"].as_str()?.to_owned())));
    }
    expressions
}

fn metric_names(expression: &str) -> impl Iterator<Item = String> {
    let words = expression.split(|c: char| !c.is_ascii_alphanumeric() && !"_:".contains(c));
    let is_metric = |word: &&str| {
        ["huntlog_", "huntlog:", "process_"]
            .iter()
            .any(|it| word.starts_with(it))
    };
    words.filter(is_metric).map(str::to_owned)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_metric_of_rules_and_dashboards_has_series() {
    // Only nodes with TLS have the series of certificates.
    let mut cluster = Cluster::prepare(3, LONG_TIMERS).expect("files");
    cluster.secure("");
    let mut monitored = MonitoredCluster::admit(cluster).await;
    let leader = monitored.leader().await;
    let admin = monitored.cluster.node(leader).spec().admin_address();
    let mut follower = events_at(&monitored.cluster, leader % 3 + 1).await;
    let epoch = open_writer(&mut follower).await;
    monitored.order("hunt list").await;
    monitored.order("group create idle --effect hunt_won").await;
    let text = get(&admin, "/metrics").await;
    assert_eq!(lint(&text), [""; 0]);
    assert!(text.len() < 300_000, "{} bytes", text.len());
    let forwarded = r#",port="peer",method="huntlog.v1.EventService/Append",code="OK"} 1"#;
    assert_contains!(text, forwarded);
    let prometheus = monitored.prometheus.as_ref().expect("it runs");

    let panels = panel_expressions(&admin);
    assert!(panels.len() > 40);
    let records: Value = (panels.iter().enumerate())
        .map(|(number, expr)| json!({"record": format!("panel{number}"), "expr": expr}))
        .collect();
    let file = monitored.cluster.dir().join("panels.yml");
    fs::write(
        &file,
        json!({"groups": [{"name": "panels", "rules": records}]}).to_string(),
    )
    .expect("written");
    promtool(["check", "rules"], &file).await;

    // As a control, add a query for a metric that does not exist. Every other metric must have
    // series.
    let rules = prometheus.all_rules().await;
    let queries = rules
        .iter()
        .map(|rule| rule["query"].as_str().expect("text"));
    let queries = queries.chain(["rate(huntlog_misspelt_total[1m]) > 0"]);
    let names = queries
        .chain(panels.iter().map(String::as_str))
        .flat_map(metric_names);
    let mut empty: BTreeSet<String> = names.chain(panels.clone()).collect();
    let mut sequence = 0;
    let filled = async || {
        sequence += 1;
        let mut append = request("writer", epoch, sequence, 10);
        let events = &mut append.batch.as_mut().expect("it has one").events;
        events.push(event::hunt_started("no such hunt"));
        follower.append(append).await.expect("appended");
        for expression in empty.clone() {
            if prometheus.series(&expression).await > 0 {
                empty.remove(&expression);
            }
        }
        (empty.len() <= 1).then_some(())
    };
    // Ignore a timeout: the assertion below gives a better message.
    let _ = monitored.cluster.wait_for("series", filled).await;
    assert_eq!(Vec::from_iter(empty), ["huntlog_misspelt_total"]);
    for rule in prometheus.all_rules().await {
        assert_eq!(rule["health"], "ok", "{rule}");
    }
    // Ignore alerts about speed, the file system and abandoned handshakes, which depend on the
    // test machine.
    let pending = "ALERTS{alertname!~'.*Slow|.*UnsafeFileSystem', result!~'timeout|protocol'}";
    assert_eq!(prometheus.series(pending).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hundred_concurrent_scrapers_get_complete_responses() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let admin = cluster.nodes()[0].spec().admin_address();
    let scrapers = (0..100).map(|_| get(&admin, "/metrics"));
    let (answers, status) = tokio::join!(futures::future::join_all(scrapers), cluster.status(1));
    assert!(answers.iter().all(|answer| answer.ends_with("# EOF\n")));
    assert!(status.is_some(), "clients are served meanwhile");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promtool_parses_a_scrape() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let scrape = cluster.dir().join("scrape");
    let admin = cluster.nodes()[0].spec().admin_address();
    let response = get(&admin, "/metrics").await;
    let (_, body) = response.split_once("\r\n\r\n").expect("a body");
    fs::write(&scrape, body).expect("written");
    let mut check = tokio::process::Command::new(program("promtool"));
    check
        .args(["check", "metrics"])
        .stdin(fs::File::open(scrape).expect("it is there"));
    let output = check.output().await.expect("it runs");
    // 3 stands for advice. promtool reads the older text format, and so misses the help of counters.
    assert!(matches!(output.status.code(), Some(0 | 3)), "{output:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_that_a_restart_replays_are_not_counted_again() {
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    let epoch = open_writer(&mut events_at(&cluster, 1).await).await;
    for sequence in 1..=2 {
        cluster.node(1).kill().await.expect("killed");
        start_nodes(&mut cluster).await;
        let append = request("writer", epoch, sequence, 10);
        events_at(&cluster, 1)
            .await
            .append(append)
            .await
            .expect("appended");
        let counted = metric_of(cluster.node(1).spec(), "huntlog_events_accepted_total").await;
        assert_eq!(counted, 1.0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_leads_after_a_catch_up_counts_none_of_its_outcomes() {
    let mut cluster = start_cluster(3, LONG_TIMERS).await;
    let late = cluster.leader().await.expect("a leader") % 3 + 1;
    cluster.node(late).kill().await.expect("killed");
    let client = client_of(&cluster);
    open_hunt(&client).await;
    let events = [HUNT, "unknown"].map(|hunt| event::custom(hunt, "", "note", vec![]));
    append(&client, events.to_vec()).await;
    bring_up(&mut cluster, late).await;
    let transfer = format!("leader transfer --to {late}");
    let leads = async || (run(&cluster, &transfer).await.status == 0).then_some(());
    until(&cluster, "the transfer", leads).await;

    let mut totals = [0.0; 2];
    for node in cluster.nodes() {
        let metrics = get(&node.spec().admin_address(), "/metrics").await;
        let counts = [
            "huntlog_events_committed_total",
            "huntlog_events_rejected_total",
        ]
        .map(|name| {
            let series = metrics.lines().filter(|line| line.starts_with(name));
            let values = series.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
            values.sum::<f64>()
        });
        assert!(node.spec().id != late || counts == [0.0; 2], "{counts:?}");
        totals = [totals[0] + counts[0], totals[1] + counts[1]];
    }
    let accepted = metric_of(cluster.node(late).spec(), "huntlog_events_accepted_total").await;
    assert_eq!(totals, [accepted, 1.0]);
}
