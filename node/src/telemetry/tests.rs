//! Tests of the metrics as a scraper sees them, and of the log lines as a log collector sees
//! them.

use std::{
    io::{self, Write},
    sync::{Arc, Mutex},
    time::Duration,
};

use huntlog_raft::PartitionId;
use tracing_subscriber::EnvFilter;

use super::{logs, logs::Style, *};

fn metrics() -> Metrics {
    Metrics::new("0.1.0", 1, "harbour")
}

fn scrape(metrics: &Metrics) -> prometheus_parse::Scrape {
    let text = metrics.encode();
    // The parser reads the older text format, which has no end marker.
    let body = text.strip_suffix("# EOF\n").expect("an end marker");
    let lines = body.lines().map(|line| Ok::<_, io::Error>(line.to_owned()));
    prometheus_parse::Scrape::parse(lines).expect("parses")
}

fn value(scrape: &prometheus_parse::Scrape, name: &str, labels: &[(&str, &str)]) -> f64 {
    let sample = scrape.samples.iter().find(|sample| {
        sample.metric == name && labels.iter().all(|(k, v)| sample.labels.get(k) == Some(v))
    });
    match sample.map(|sample| &sample.value) {
        Some(
            prometheus_parse::Value::Counter(value)
            | prometheus_parse::Value::Gauge(value)
            | prometheus_parse::Value::Untyped(value),
        ) => *value,
        other => panic!("{name} {labels:?} is {other:?}"),
    }
}

#[test]
fn recorded_values_appear_in_the_exposition() {
    let metrics = metrics();
    let partition = metrics.partition(PartitionId(7));
    partition.proposal(ProposalResult::Duplicate).inc_by(3);
    partition.count_forward(ForwardResult::Lost, Duration::ZERO);
    partition.snapshot(SnapshotKind::Installed).inc();
    partition.proposer.entry_events.observe(4096);
    partition.replica.applied_log_index.set(u64::MAX);
    partition.set_matched_log_index(2, 41);
    metrics.node.clock_skew_seconds.set(-0.25);
    metrics
        .storage
        .sync_seconds
        .observe(Duration::from_micros(200));
    let append = Method::from_path("/huntlog.v1.EventService/Append");
    metrics
        .rpc
        .observe(RpcPort::Peer, append, 8, Duration::from_millis(1));

    let scrape = scrape(&metrics);
    let of = [("partition", "7")];
    let read = |name, labels: &[_]| value(&scrape, name, labels);
    assert_eq!(
        read("huntlog_proposals_total", &[of[0], ("result", "duplicate")]),
        3.0
    );
    assert_eq!(
        read("huntlog_proposals_total", &[of[0], ("result", "unknown")]),
        0.0
    );
    assert_eq!(
        read(
            "huntlog_forwarded_requests_total",
            &[of[0], ("result", "lost")]
        ),
        1.0
    );
    assert_eq!(
        read("huntlog_snapshots_total", &[of[0], ("result", "installed")]),
        1.0
    );
    assert_eq!(read("huntlog_entry_events_sum", &of), 4096.0);
    assert_eq!(read("huntlog_entry_events_count", &of), 1.0);
    assert_eq!(read("huntlog_applied_log_index", &of), u64::MAX as f64);
    assert_eq!(
        read("huntlog_peer_matched_log_index", &[of[0], ("peer", "2")]),
        41.0
    );
    assert_eq!(read("huntlog_clock_skew_seconds", &[]), -0.25);
    assert_eq!(read("huntlog_storage_sync_seconds_sum", &[]), 200e-6);
    let rpc = [
        ("port", "peer"),
        ("method", "huntlog.v1.EventService/Append"),
        ("code", "RESOURCE_EXHAUSTED"),
    ];
    assert_eq!(read("huntlog_rpc_total", &rpc), 1.0);
    assert_eq!(read("huntlog_rpc_statuses_total", &[rpc[0], rpc[2]]), 1.0);
    assert_eq!(
        read("huntlog_rpc_statuses_total", &[("code", "ABORTED")]),
        0.0
    );
    assert_eq!(
        read(
            "huntlog_build_info",
            &[("node_id", "1"), ("cluster", "harbour")]
        ),
        1.0
    );
    if cfg!(target_os = "linux") {
        assert!(read("process_resident_memory_bytes", &[]) > 0.0);
        assert!(read("process_open_fds", &[]) > 0.0);
    }
}

#[test]
fn metrics_of_a_peer_that_is_no_longer_followed_are_removed() {
    let metrics = metrics();
    let partition = metrics.partition(PartitionId(0));
    partition.set_matched_log_index(2, 41);
    assert!(metrics.encode().contains("peer=\"2\""));
    partition.clear_matched_log_index(2);
    assert!(!metrics.encode().contains("peer=\"2\""));
}

#[test]
fn a_quarantined_partition_leaves_no_stale_gauges() {
    let metrics = metrics();
    let partition = metrics.partition(PartitionId(1));
    partition.set_matched_log_index(2, 41);
    partition.set_voters_reached(3, 3);
    metrics.quarantine(PartitionId(1));
    metrics.set_health(&Health::starting().state());
    let text = metrics.encode();
    let left = text
        .lines()
        .filter(|it| it.contains("partition=") && !it.contains("_total"));
    assert_eq!(
        Vec::from_iter(left),
        ["huntlog_quarantined{partition=\"1\"} 1"]
    );
}

#[test]
fn diagnostics_at_the_maximum_partition_count_fit_the_grpc_limit() {
    let metrics = metrics();
    for partition in 0..huntlog_ids::PARTITIONS_MAX {
        metrics.partition(PartitionId(partition));
    }
    // Diagnostics hold two scrapes, and each value may grow by twelve digits.
    let text = metrics.encode();
    let bytes = 2 * (text.len() + 12 * text.lines().count());
    assert!(bytes < 3 << 20, "{bytes} bytes leave no MiB for the rest");
}

#[test]
fn handles_of_one_partition_are_the_same_metric() {
    let metrics = metrics();
    metrics.partition(PartitionId(0)).replica.term.set(5);
    assert_eq!(metrics.partition(PartitionId(0)).replica.term.get(), 5);
    assert_eq!(metrics.partition(PartitionId(1)).replica.term.get(), 0);
}

#[test]
fn a_stream_is_counted_while_it_is_open_and_is_never_timed() {
    let metrics = metrics();
    let open = || value(&scrape(&metrics), "huntlog_streams", &[("port", "client")]);
    metrics
        .rpc
        .note_arrival(RpcPort::Client, Method::APPEND_STREAM);
    assert_eq!(open(), 1.0);
    metrics.rpc.observe(
        RpcPort::Client,
        Method::APPEND_STREAM,
        0,
        Duration::from_secs(60),
    );
    assert_eq!(open(), 0.0);
    assert_eq!(value(&scrape(&metrics), "huntlog_rpc_total", &[]), 1.0);
    assert!(!metrics.encode().contains("huntlog_rpc_seconds_count"));
}

#[tokio::test(start_paused = true)]
async fn slow_appends_are_all_counted_and_ten_a_second_are_logged() {
    let metrics = metrics();
    let subscriber = logs::log_subscriber(EnvFilter::new("info"), Style::Json, &metrics, io::sink);
    let _logging = tracing::subscriber::set_default(subscriber);
    for (threshold_ms, counted, logged) in [
        (0, 0.0, 0),
        (1_201, 0.0, 0),
        (500, 25.0, 10),
        (500, 50.0, 20),
    ] {
        metrics.slow.set_threshold_ms(threshold_ms);
        let mut traces = [(); 25].map(|()| metrics.slow.trace_append(Method::APPEND));
        for (stage, ms) in [(Stage::Queue, 200), (Stage::Commit, 1_000)] {
            for trace in &mut traces {
                trace.enter_stage(stage, tokio::time::Instant::now());
            }
            metrics.slow.note_sync(Duration::from_millis(30));
            tokio::time::advance(Duration::from_millis(ms)).await;
        }
        drop(traces);
        tracing::warn!("another line");
        let method = [("method", Method::APPEND.name())];
        assert_eq!(
            value(&scrape(&metrics), "huntlog_slow_requests_total", &method),
            counted
        );
        let (lines, _) = metrics.recent.slow_requests.page_before(u64::MAX);
        assert_eq!(lines.len(), logged);
        let stages = r#""queue_ms":200.0,"commit_ms":1000.0,"own_sync_ms":30.0,"#;
        assert!(lines.iter().all(|line| line.contains(stages)), "{lines:?}");
    }
}

/// Lines written by a subscriber.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("not poisoned").write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn logged(style: Style, metrics: &Metrics) -> String {
    let lines = Lines::default();
    let writer = lines.clone();
    let filter = EnvFilter::new("info");
    let subscriber = logs::log_subscriber(filter, style, metrics, move || writer.clone());
    tracing::subscriber::with_default(subscriber, || {
        tracing::info!(partition = 3, "elected");
        tracing::warn!("disk nearly full");
        tracing::error!("disk full");
        tracing::debug!("not shown");
    });
    let bytes = lines.0.lock().expect("not poisoned").clone();
    String::from_utf8(bytes).expect("UTF-8")
}

#[test]
fn json_lines_are_objects_with_their_fields() {
    let metrics = metrics();
    let text = logged(Style::Json, &metrics);
    let lines: Vec<serde_json::Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("an object"))
        .collect();
    assert_eq!(lines.len(), 3);
    assert_eq!(lines[0]["message"], "elected");
    assert_eq!(lines[0]["partition"], 3);
    assert_eq!(lines[0]["level"], "INFO");
    assert_eq!(metrics.node.log_warnings.get(), 1);
    assert_eq!(metrics.node.log_errors.get(), 1);
}

#[test]
fn human_lines_have_no_colours_unless_asked() {
    let text = logged(Style::Human { ansi: false }, &metrics());
    assert!(text.contains("elected partition=3"), "{text}");
    assert!(!text.contains('\u{1b}'), "{text}");
    let text = logged(Style::Human { ansi: true }, &metrics());
    assert!(text.contains('\u{1b}'), "{text}");
}

#[test]
fn rust_log_overrides_the_configured_level() {
    let level = "off".parse().expect("a level");
    let filter = |rust_log: Option<&str>| {
        logs::filter(rust_log.map(str::to_owned), &level).map(|filter| filter.to_string())
    };
    for (rust_log, own) in [
        (None, ",off"),
        (Some(""), ",off"),
        (Some("debug"), ",debug"),
    ] {
        let filter = filter(rust_log).expect("a filter");
        assert!(filter.ends_with(own), "{filter}");
    }
    let error = filter(Some("openraft=loud")).expect_err("no filter");
    assert!(error.to_string().contains("openraft=loud"), "{error}");
}

#[test]
fn the_auto_format_is_human_readable_only_on_a_terminal() {
    use crate::config::LogFormat::{Auto, Human, Json};
    let human = |ansi| Style::Human { ansi };
    assert_eq!(Style::of(Auto, true, false), human(true));
    assert_eq!(Style::of(Auto, true, true), human(false));
    assert_eq!(Style::of(Auto, false, false), Style::Json);
    assert_eq!(Style::of(Human, false, false), human(false));
    assert_eq!(Style::of(Json, true, false), Style::Json);
}
