//! Tests of `huntctl plan` and `huntctl bench profile` as processes, with the sample loads and with
//! real nodes that they spawn.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;

use crate::assert_says;

const SMALL: &str = "players = 100
[[events]]
name = 'position'
rate = '2/s'
size = '100 B'
batch = 5
subscribers = 1
[[events]]
name = 'guess'
rate = '30/min'
size = '50 B'
[[events]]
name = 'photo'
rate = '1/h'
size = '100 B'
[[groups]]
name = '<b>&'
events = ['guess']
order = 'player'
workers = 1
";

/// Returns a directory with the samples, and with `load.toml`.
fn directory(load: &str) -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../cluster-configs/loads");
    for name in ["city.toml", "festival.toml"] {
        fs::copy(samples.join(name), dir.path().join(name)).expect("copied");
    }
    fs::write(dir.path().join("load.toml"), load).expect("written");
    dir
}

async fn huntctl(dir: &TempDir, line: &str, status: i32) -> Output {
    let mut command = crate::isolated_huntctl();
    let output = command
        .args(line.split(' '))
        .current_dir(dir)
        .kill_on_drop(true)
        .output();
    let output = output.await.expect("huntctl starts");
    assert_eq!(output.status.code(), Some(status), "{line}: {output:?}");
    output
}

fn json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).expect("JSON")
}

fn number(value: &Value, pointer: &str) -> f64 {
    value
        .pointer(pointer)
        .and_then(Value::as_f64)
        .expect(pointer)
}

#[tokio::test]
async fn bad_input_is_refused_before_anything_runs() {
    let dir = directory(&SMALL.replace("'2/s'", "2"));
    fs::write(dir.path().join("node2.toml"), "mine").expect("written");
    let keys = "players = 900\nhunts = 900\nevents = [{ name = 'a', rate = '1/s', size = '9 B' }]\ngroups = [{ name = 'g', handler = '500ms' }]";
    fs::write(dir.path().join("keys.toml"), keys).expect("written");
    for (line, words) in [
        (
            "plan load.toml",
            "load.toml: line 4: events.rate: expected a rate for each player",
        ),
        ("plan none.toml", "/none.toml: No such file"),
        (
            "plan city.toml --profile load.toml",
            "expected a file from `huntctl bench profile`",
        ),
        ("plan city.toml --write .", "node2.toml exists"),
        ("plan city.toml --kill-leader", "--verify"),
        (
            "plan keys.toml --verify",
            "at most 128 hunts, and the group g needs more",
        ),
        ("plan city.toml --spawn 3", "need --verify"),
        (
            "plan city.toml --verify --kill-leader --endpoints 127.0.0.1:1",
            "needs a spawned cluster",
        ),
        (
            "plan city.toml --verify --spawn 3 --endpoints 127.0.0.1:1",
            "leave --endpoints out",
        ),
        ("bench profile --spawn 1 --out p", "at least 3 nodes"),
        ("bench profile --spawn 3 --out .", "is a directory"),
        (
            "bench profile --spawn 3 --out p --duration 1s",
            "from 20s to 1h",
        ),
    ] {
        assert_says(&huntctl(&dir, line, 2).await, words);
    }
    assert_says(
        &huntctl(&dir, "bench profile --spawn 3 --out none/p", 1).await,
        "/none/p: ",
    );
    assert!(!dir.path().join("node1.toml").exists());
}

#[tokio::test]
#[ignore = "needs huntlog-node: scripts/test --ci"]
async fn planned_configurations_pass_the_check() {
    let dir = directory(
        "players = 10_000\nevents = [{ name = 'a', rate = '1/s', size = '9 B' }]\ncluster = { nodes = 8, partitions = 6 }",
    );
    for (name, nodes) in [("city", 3), ("festival", 3), ("load", 8)] {
        let plan =
            json(&huntctl(&dir, &format!("plan {name}.toml --write {name} -o json"), 0).await);
        assert_eq!(plan["profile"]["is_built_in"], true);
        let files = plan["written"].as_array().expect("files");
        assert_eq!(files.len(), nodes, "{plan:#}");
        for file in files {
            let mut check = Command::new(
                Path::new(env!("CARGO_BIN_EXE_huntctl")).with_file_name("huntlog-node"),
            );
            check.args(["check", file.as_str().expect("a path")]);
            let checked = check
                .env_clear()
                .current_dir(&dir)
                .output()
                .expect("it starts");
            assert!(checked.status.success(), "{checked:?}");
        }
    }
    let first = fs::read_to_string(dir.path().join("load/node1.toml")).expect("written");
    for step in [
        "placement set --replicas 3",
        "member add 8 ",
        "pool add tracks --partitions 6",
    ] {
        assert!(first.contains(step), "{first}");
    }
}

#[tokio::test]
async fn a_load_that_no_cluster_carries_gets_no_recommendation_and_no_files() {
    let dir = directory("");
    let city = fs::read_to_string(dir.path().join("city.toml")).expect("copied");
    let endless = city
        .replace("\nduration =", "\n# duration =")
        .replace("512 MiB", "6 GB")
        .replace("40 GB", "20 GB");
    fs::write(dir.path().join("load.toml"), endless).expect("written");
    let output = huntctl(&dir, "plan load.toml --write out", 3).await;
    assert_says(&output, "no configuration was written");
    let text = String::from_utf8_lossy(&output.stdout);
    for words in [
        "Smallest cluster: 3 nodes, 1 partition, 3 replicas; each node needs disk space ",
        "Recommended: none",
    ] {
        assert!(text.contains(words), "{text}");
    }
    assert!(!dir.path().join("out").exists());
    let plan = json(&huntctl(&dir, "plan load.toml -o json", 3).await);
    assert_eq!(plan["recommended"]["has_headroom"], false);
    assert_eq!(plan["smallest"]["needs"][0]["resource"], "disk_space");
    assert!(number(&plan, "/smallest/needs/0/capacity") > 40e9);
}

#[tokio::test]
#[ignore = "needs huntlog-node: scripts/test --ci"]
async fn plan_predicts_plots_and_measures_a_handler_bottleneck() {
    let dir = directory(&format!("{SMALL}handler = '200ms'\nconcurrency = 2"));
    let output = huntctl(
        &dir,
        "plan load.toml --plot use.svg --verify --spawn 1 --duration 3s -o json",
        3,
    )
    .await;
    assert_says(&output, "handlers of <b>&: enough for 0.20 times the peak");
    assert_says(&output, "measured: the group <b>& fell behind");
    let plan = json(&output);
    assert_eq!(plan["states"][1]["nodes_down"], 1);
    assert_eq!(plan["trial"]["predicted"]["bottleneck"]["group"], "<b>&");
    assert_eq!(plan["recommended"]["workers"]["<b>&"], 8);
    let svg = fs::read_to_string(dir.path().join("use.svg")).expect("drawn");
    assert!(
        svg.contains("handlers of &lt;b&gt;&amp;") && !svg.contains("<b>"),
        "{svg}"
    );
}

#[tokio::test]
#[ignore = "needs huntlog-node: scripts/test --ci"]
async fn a_trial_survives_a_leader_kill_and_checks_the_p99_target() {
    // No election is that fast.
    let dir = directory(&format!("p99 = '20ms'\n{SMALL}handler = '1ms'"));
    let output = huntctl(
        &dir,
        "plan load.toml --verify --kill-leader --duration 4s -o json",
        3,
    )
    .await;
    assert_says(&output, "and the target is 20 ms");
    let trial = &json(&output)["trial"];
    assert!(
        !trial["misses"].to_string().contains("appends failed"),
        "{trial:#}"
    );
    // Three logs have each payload, which is 90 bytes on average.
    assert!(
        number(trial, "/measured/log_per_event_bytes") > 250.0,
        "{trial:#}"
    );
    assert!(
        number(trial, "/measured/network_per_event_bytes") > 300.0,
        "{trial:#}"
    );
}

#[tokio::test]
#[ignore = "scripts/test --all slow"]
async fn a_measured_profile_has_byte_costs_and_works_with_find_limit() {
    let dir = directory(&format!("{SMALL}handler = '50ms'\nconcurrency = 4"));
    let output = huntctl(
        &dir,
        "bench profile --spawn 3 --duration 60s --out p.json -o json",
        0,
    )
    .await;
    assert_says(&output, "load 27 of 27");
    // Counts of bytes do not depend on the machine's speed.
    for cost in ["log_bytes", "client_bytes", "peer_bytes"] {
        let bytes = number(&json(&output), &format!("/costs/{cost}/byte"));
        assert!((0.8..1.3).contains(&bytes), "{cost}: {bytes}");
    }
    let plan = json(
        &huntctl(
            &dir,
            "plan load.toml --profile p.json --verify --find-limit --duration 12s -o json",
            0,
        )
        .await,
    );
    assert_eq!(plan["profile"]["is_built_in"], false);
    assert_eq!(
        plan["trial"]["measured"]["bottleneck"]["resource"], "handlers",
        "{plan:#}"
    );
}
