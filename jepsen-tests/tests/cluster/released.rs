//! The released interfaces of the programs may only grow: flags, configuration keys, exit statuses,
//! JSON fields, HTTP routes, and metrics with their labels. `notifier::released` checks the
//! notifier's documents.
//!
//! `tests/data/released` lists them, one a line. It also has a configuration of the notifier with
//! every key, and a released profile for `plan`. When a release is made, add what it brings:
//!
//! ```sh
//! RECORD_RELEASE=1 cargo test -p huntlog-jepsen --test cluster released:: -- --include-ignored
//! ```

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use huntlog_jepsen::{Cluster, binary};
use serde_json::Value;

use crate::http::Curl;
use crate::support::get;

/// Commands in the order in which they are run, with `-o json`. They play a hunt on one node.
const HUNTCTL: &str = r#"
    hunt create pier --file pier.toml
    hunt open pier
    player register pier ada --name Ada
    player register pier bo
    hunt start pier
    group create badges --effect clue_solved
    event append {"hunt":"pier","player":"ada","clue_attempted":{"clue":"steps","answer":"eight"}}
    event append {"hunt":"pier","player":"ada","hint_taken":{"clue":"bell","hint":"look"}}
    event append {"hunt":"pier","player":"ada","treasure_claimed":{"treasure":"chest"}}
    event append {"hunt":"pier","player":"bo","clue_attempted":{"clue":"steps","answer":"8"}}
    event append {"hunt":"pier","player":"nobody","clue_attempted":{"clue":"steps","answer":"8"}}
    event append {"hunt":"pier","custom":{"type":"note"}}
    player adjust pier ada 1 --reason style
    event read
    event tail --from 0 --limit 3
    hunt get pier
    hunt get pier --at rev:6
    hunt list
    hunt locate pier
    hunt scoreboard pier
    hunt history pier --frames 2
    hunt whatif pier --accept steps=8
    hunt amend pier --accept steps=8 --yes
    hunt announce pier hello
    player get pier ada
    player list pier
    player reinstate pier bo
    player rename pier ada Lovelace
    event append --key once {"hunt":"pier","custom":{"type":"note"}}
    event append --key brief --short-window {"hunt":"pier","custom":{"type":"note"}}
    hunt reopen pier --ends-at 2100-01-01T00:00:00Z
    hunt check pier.toml
    group hold badges pier --reason wait
    group keys badges
    group release badges pier
    group pause badges
    group resume badges
    group update badges --max-deliveries 3
    group get badges
    group list
    group reset badges --end --dry-run
    session list
    snapshot
    cluster status
    cluster partitions
    cluster health
    cluster upgrade-check
    cluster finalize
    member list
    leader transfer --to 1
    node undrain
    node reload
    audit tail
    play --hunt reef --teams 2 --events 20 --ledger ledger
    verify --ledger ledger
    backup copy
    backup generations --keep 1
    pool add extra --partitions 1
    pool list
    track create extra pier --shards 2
    track show extra pier
    placement set --replicas 1
    placement show --wait
    player erase pier bo --yes
    hunt delete pier --yes
    hunt delete reef --yes
    cert init --dir certs --node 1=localhost
    cert issue client/game --dir certs
    cert show certs/ca.pem
    token new game
    access check certs/access.toml
    context list
    bench disk . --duration 10ms
    bench append --duration 4s --warm-up 10ms --sessions 1 --connections 1 --batch 1
    doctor --fast --endpoints ENDPOINT,127.0.0.1:1
    verify --ledger missing
    hunt create empty --file missing.toml
    hunt get
    hunt get missing
    hunt get pier --endpoints 127.0.0.1:1 --timeout 100ms
    doctor --endpoints 127.0.0.1:1 --timeout 100ms
    manual pier.toml
    plan load.toml --profile profile.json
    plan missing.toml
"#;

const PIER: &str = r#"
title = "The pier"
treasures = [{ id = "chest", limit = 1, points = 3 }]
clues = [
  { id = "steps", answers = ["eight"], points = 5 },
  { id = "bell", answers = ["brass"], requires = ["steps"], hints = [{ id = "look", cost = 1 }] },
]
"#;

const LOAD: &str = r#"
players = 100
duration = "1h"
retention = "1d"
p99 = "1m"
events = [{ name = "guess", rate = "1/s", size = "60 B", subscribers = 1 }]
groups = [{ name = "badges", handler = "1ms" }]
"#;

/// The files that `notifier.toml` names, apart from certificates.
const NOTIFIER_FILES: [(&str, &str); 5] = [
    ("token", "secret"),
    ("url", "https://hooks.invalid/"),
    ("secret", "whsec_CCCCCCCCCCCCCCCCCCCCCCCCCCCCCCCC"),
    ("headers", "Authorization: Bearer secret"),
    ("proxy", "http://127.0.0.1:3128"),
];

fn data_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/released")
}

fn list_path(name: &str) -> PathBuf {
    data_dir().join(format!("{name}.txt"))
}

fn list(name: &str) -> BTreeSet<String> {
    let text = fs::read_to_string(list_path(name)).expect("the list is there");
    text.lines().map(str::to_owned).collect()
}

/// Fails if `found` lacks a line of the list `name`.
pub(crate) fn assert_kept(name: &str, found: BTreeSet<String>) {
    let (path, released) = (list_path(name), list(name));
    let gone = Vec::from_iter(released.difference(&found));
    assert!(gone.is_empty(), "released, and now gone: {gone:#?}");
    if std::env::var_os("RECORD_RELEASE").is_some() {
        let lines = found.into_iter().map(|line| line + "\n");
        fs::write(path, lines.collect::<String>()).expect("written");
    }
}

fn run(program: &str, line: &str, dir: &Path, endpoints: &str) -> Output {
    let mut command = Command::new(binary(program).expect("it is built"));
    command
        .args(line.replace("ENDPOINT", endpoints).split_whitespace())
        .current_dir(dir);
    command.env_clear().env("XDG_CONFIG_HOME", dir);
    if !endpoints.is_empty() {
        command.env("HUNTLOG_ENDPOINTS", endpoints);
    }
    command.output().expect("it starts")
}

/// Adds the subcommands and flags of `command`, except for those that it inherits.
fn add_flags(program: &str, command: &str, inherited: &[&str], found: &mut BTreeSet<String>) {
    let help = run(program, &format!("{command} -h"), Path::new("/"), "").stdout;
    let help = String::from_utf8(help).expect("text");
    let options = help.lines().map(str::trim_start);
    let words = options.flat_map(|line| {
        let words = line.split([' ', ',']).filter(|word| !word.is_empty());
        words.take_while(|word| word.starts_with('-'))
    });
    let flags = Vec::from_iter(words.map(|flag| flag.split(['[', '=']).next().unwrap_or(flag)));
    found.insert(format!("{program}{command}"));
    let own = flags.iter().filter(|flag| !inherited.contains(flag));
    found.extend(own.map(|flag| format!("{program}{command} {flag}")));
    let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    for line in listed.take_while(|line| !line.is_empty()) {
        let name = line.strip_prefix("  ").and_then(|it| it.split(' ').next());
        if let Some(name) = name.filter(|name| !["", "help"].contains(name)) {
            add_flags(program, &format!("{command} {name}"), &flags, found);
        }
    }
}

#[test]
fn flags_and_configuration_keys_are_kept() {
    let mut flags = BTreeSet::new();
    for program in ["huntctl", "huntlog-node", "huntlog-notifier"] {
        add_flags(program, "", &[], &mut flags);
    }
    assert_kept("flags", flags);
    let keys = huntlog_node::config::KEYS.iter();
    assert_kept("keys", keys.map(|key| key.path.to_owned()).collect());
}

pub(crate) fn add_fields(path: &str, value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            // The keys of a map by release are data, and change with each release.
            for (name, value) in fields.iter().filter(|it| it.0 != env!("CARGO_PKG_VERSION")) {
                found.insert(format!("{path}.{name}"));
                add_fields(&format!("{path}.{name}"), value, found);
            }
        }
        Value::Array(items) => {
            let path = format!("{path}[]");
            items.iter().for_each(|item| add_fields(&path, item, found));
        }
        _ => {}
    }
}

/// Returns the routes of an OpenAPI document with their parameters, and the fields of its schemas.
fn http_names(document: &Value) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (path, operations) in document["paths"].as_object().expect("paths") {
        for (method, operation) in operations.as_object().expect("operations") {
            let route = format!("{} {path}", method.to_uppercase());
            for parameter in operation["parameters"].as_array().expect("parameters") {
                let shared = parameter["$ref"].as_str();
                let shared = shared.and_then(|it| document.pointer(&it[1..]));
                let name = shared.unwrap_or(parameter)["name"].as_str();
                found.insert(format!("{route} {}", name.expect("a name")));
            }
            found.insert(route);
        }
    }
    let mut keys = BTreeSet::new();
    add_fields("", &document["components"], &mut keys);
    // The other keys describe a field, and may be reworded.
    let is_field = |key: &String| key.rsplit('.').nth(1) == Some("properties");
    let fields = keys.into_iter().filter(is_field);
    found.extend(fields.map(|key| key[1..].replace(".properties", "")));
    found
}

/// Returns each metric with its type, and with each of its labels.
fn metrics(exposition: &str) -> BTreeSet<String> {
    let (mut found, mut family) = (BTreeSet::new(), "");
    for line in exposition.lines() {
        if let Some(declared) = line.strip_prefix("# TYPE ") {
            // Both declare the series `huntlog_build_info`.
            let declared = match declared {
                "huntlog_build_info gauge" => "huntlog_build info",
                other => other,
            };
            family = declared.split(' ').next().unwrap_or_default();
            found.insert(declared.to_owned());
        } else if let Some((_, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            let names = labels.split(',').filter_map(|it| it.split_once("=\""));
            found.extend(names.map(|(name, _)| format!("{family} {{{name}}}")));
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exit_statuses_json_fields_and_metrics_are_kept() {
    let mut cluster = Cluster::prepare(1, "[log]\nslow_request_ms = 1\n").expect("files");
    cluster.start_all().expect("started");
    cluster.wait_ready().await.expect("ready");
    let (dir, endpoints) = (cluster.dir().to_owned(), cluster.endpoints().concat());
    fs::write(dir.join("pier.toml"), PIER).expect("written");
    fs::write(dir.join("load.toml"), LOAD).expect("written");
    for (name, text) in NOTIFIER_FILES {
        fs::write(dir.join(name), text).expect("written");
    }
    for name in ["notifier.toml", "profile.json"] {
        fs::copy(data_dir().join(name), dir.join(name)).expect("copied");
    }
    let (mut statuses, mut fields) = (BTreeSet::new(), BTreeSet::new());
    let mut record = |program: &str, line: &str, more: &str| {
        let output = run(program, &format!("{line} {more}"), &dir, &endpoints);
        let status = output.status.code().expect("not killed");
        statuses.insert(format!("{program} {line}: {status}"));
        let words = line.split(' ').take(2);
        let command = words.filter(|word| word.starts_with(|c: char| c.is_ascii_lowercase()));
        let command = format!("{program} {} ", Vec::from_iter(command).join(" "));
        let documents = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
        for document in documents.map_while(Result::ok) {
            add_fields(&command, &document, &mut fields);
        }
    };
    for line in HUNTCTL.trim().lines() {
        record("huntctl", line.trim(), "-o json");
    }
    let admin = cluster.node(1).spec().admin_address();
    // Some series appear only when a periodic task has run. Missing ones are named below.
    let (released, mut exposed) = (list("metrics"), BTreeSet::new());
    let complete = cluster.wait_for("all metrics", async || {
        exposed.extend(metrics(&get(&admin, "/metrics").await));
        released.is_subset(&exposed).then_some(())
    });
    let _ = complete.await;
    let readiness = get(&admin, "/readyz").await;
    let http = Curl::of(&cluster, 1).get("/v1/openapi.json").await.ok();

    record("huntlog-notifier", "check notifier.toml", "");
    record("huntlog-notifier", "check missing.toml", "");
    record("huntlog-node", "check node1/node.toml", "");
    record("huntlog-node", "check missing.toml", "");
    record("huntlog-node", "restore --dry-run --from copy", "-o json");
    // Its ports are in use.
    record("huntlog-node", "run --config node1/node.toml", "");
    cluster.node(1).stop().await.expect("stopped");
    record("huntlog-node", "inspect --verify node1/data", "-o json");
    record("huntlog-node", "compact -c node1/node.toml --dry-run", "");
    record("huntlog-node", "compact -c node1/node.toml", "");
    fs::write(dir.join("node1/data/identity"), "damaged").expect("written");
    record("huntlog-node", "inspect --output json node1/data", "");
    record("huntlog-node", "run --config=node1/node.toml", "");

    let (_, body) = readiness.split_once("\r\n\r\n").expect("a body");
    let readiness = serde_json::from_str(body).expect("JSON");
    add_fields("/readyz ", &readiness, &mut fields);
    assert_kept("exit-statuses", statuses);
    assert_kept("json-fields", fields);
    assert_kept("http", http_names(&http));
    assert_kept("metrics", exposed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn notifier_metrics_are_kept() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    cluster.start_all().expect("started");
    cluster.wait_ready().await.expect("ready");
    let nodes = cluster.endpoints();
    let admin = format!("{}:7654", cluster.nodes()[0].spec().ip);
    // No event is appended, so nothing is posted to the URL.
    let config = format!(
        "cluster.nodes = {nodes:?}\nadmin.listen = '{admin}'\n[[endpoint]]\nname = 'chat'\n\
         format = 'slack'\nurl = 'http://{admin}/'\nallow_http = true\nallow_private = true"
    );
    fs::write(cluster.dir().join("chat.toml"), config).expect("written");
    let init = run("huntlog-notifier", "init -c chat.toml", cluster.dir(), "");
    assert!(init.status.success(), "{init:?}");
    let _notifier = tokio::process::Command::new(binary("huntlog-notifier").expect("it is built"))
        .args(["run", "-c", "chat.toml"])
        .current_dir(cluster.dir())
        .kill_on_drop(true)
        .spawn()
        .expect("it starts");

    let (released, mut exposed) = (list("notifier-metrics"), BTreeSet::new());
    let complete = cluster.wait_for("all metrics", async || {
        tokio::net::TcpStream::connect(&admin).await.ok()?;
        exposed.extend(metrics(&get(&admin, "/metrics").await));
        released.is_subset(&exposed).then_some(())
    });
    // Missing series are named below.
    let _ = complete.await;
    assert_kept("notifier-metrics", exposed);
}

#[test]
#[ignore = "scripts/test --all upgrade"]
fn json_fields_of_profiles_and_trials_are_kept() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("load.toml"), LOAD).expect("written");
    // The exit status of a trial depends on the machine's speed, and its fields do not.
    let json = |line: &str| -> Value {
        let output = run("huntctl", &format!("{line} -o json"), dir.path(), "");
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
    };
    let profile = json("bench profile --spawn 3 --duration 60s --out profile.json");
    let plan = json("plan load.toml --verify --spawn 1 --duration 2s");
    let mut fields = BTreeSet::new();
    add_fields("huntctl bench profile ", &profile, &mut fields);
    add_fields("huntctl plan --verify .trial", &plan["trial"], &mut fields);
    assert_kept("capacity-fields", fields);
}
