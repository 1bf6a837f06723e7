//! The TypeScript game server of docs/developing/http.md, against nodes that fail.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};

use futures::future::join_all;
use huntlog_jepsen::Cluster;
use serde_json::{Value, json};
use tokio::process::Command;

use super::{Curl, append, items, read_pages, running_hunt, text};
use crate::support::{LONG_TIMERS, bring_up, repository, spec_of, start_cluster, succeed, until};

const PLAYERS: [&str; 4] = ["ann", "bob", "cy", "dee"];

/// Takes the server from its page, lints it, and compiles it into `dir` with strict types.
async fn build(dir: &Path) -> PathBuf {
    let page = fs::read_to_string(repository().join("docs/developing/http.md")).expect("readable");
    let mut blocks = page.split("```");
    let source = blocks.find_map(|block| block.strip_prefix("ts\n"));
    let source = source.expect("the page has a server");
    assert!(source.lines().count() < 45);
    fs::write(dir.join("server.mts"), source).expect("written");

    let modules = repository().join("jepsen-tests/browser/node_modules");
    let tool = |name: &str, flags: &str| {
        let mut command = Command::new(modules.join(".bin").join(name));
        command.current_dir(dir).args(flags.split(' '));
        command.arg("server.mts");
        command
    };
    succeed(tool("biome", "lint --error-on-warnings")).await;
    let flags =
        "--strict --skipLibCheck --target es2022 --lib es2022 --module nodenext --types node";
    let mut compiler = tool("tsc", flags);
    compiler.arg("--typeRoots").arg(modules.join("@types"));
    succeed(compiler).await;
    dir.join("server.mjs")
}

async fn guess(server: &Curl, player: &str, number: usize) -> Value {
    let curl = server
        .with(&["--request", "POST"])
        .with_header(&format!("X-Player: {player}"))
        .with_header(&format!("Idempotency-Key: {number}"));
    let path = format!("/guess?clue=c&answer={number}");
    curl.get(&path).await.ok()
}

/// Makes wrong guesses until `is_over`, and returns them. A guess is sent to every server at once
/// and then again, and is never retried after an error. All players use the same keys.
async fn play(
    servers: &[Curl],
    player: &str,
    guesses: &Cell<u64>,
    is_over: &Cell<bool>,
) -> Vec<String> {
    let mut made = Vec::new();
    while !is_over.get() {
        let number = made.len();
        let concurrent = join_all(servers.iter().map(|it| guess(it, player, number))).await;
        let repeat = guess(&servers[0], player, number).await;
        assert_eq!(repeat, json!({"correct": false}));
        for response in concurrent {
            assert_eq!(response, repeat);
        }
        made.push(format!("{player} {number}"));
        guesses.set(guesses.get() + 1);
    }
    made
}

/// Kills three leaders and then pauses each node, while guesses are in flight.
async fn fail_leaders(cluster: &mut Cluster, guesses: &Cell<u64>) {
    let progress = async |cluster: &Cluster| {
        let enough = guesses.get() + 20;
        let reached = async || (guesses.get() >= enough).then_some(());
        until(cluster, "more guesses", reached).await;
    };
    for _ in 0..3 {
        progress(cluster).await;
        let leader = cluster.leader().await.expect("a leader");
        cluster.node(leader).kill().await.expect("killed");
        progress(cluster).await;
        bring_up(cluster, leader).await;
    }
    // A paused node keeps its connections open, so only a timeout moves a server on.
    for id in 1..=3 {
        cluster.node(id).pause().expect("paused");
        progress(cluster).await;
        cluster.node(id).resume().expect("resumed");
        cluster.wait_ready().await.expect("ready");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all http"]
async fn the_documented_server_logs_each_guess_once_under_failovers_and_repeats() {
    let mut cluster = start_cluster(3, LONG_TIMERS).await;
    let program = build(cluster.dir()).await;
    append(&cluster, 1, "setup", &running_hunt("pier", &PLAYERS)).await;

    // Two servers begin with different nodes. Each borrows a node's address, which no other test has.
    let (mut processes, mut servers) = (Vec::new(), Vec::new());
    let mut nodes = Vec::from_iter(cluster.endpoints().iter().map(|it| format!("http://{it}")));
    for id in [1, 2] {
        let ip = &spec_of(&cluster, id).ip;
        let mut command = Command::new("node");
        command.arg(&program).kill_on_drop(true);
        command.env("NODES", nodes.join(",")).env_remove("TOKEN");
        command.env("LISTEN", ip).env("PORT", "7659");
        processes.push(command.spawn().expect("Node.js starts"));
        let server = Curl::at(format!("http://{ip}:7659"));
        let listens = async || (server.get("/").await.status == 404).then_some(());
        until(&cluster, "a game server", listens).await;
        servers.push(server);
        nodes.rotate_left(1);
    }

    let (guesses, is_over) = (Cell::new(0), Cell::new(false));
    let players = join_all(PLAYERS.map(|player| play(&servers, player, &guesses, &is_over)));
    let faults = async {
        fail_leaders(&mut cluster, &guesses).await;
        is_over.set(true);
    };
    let (made, ()) = tokio::join!(players, faults);

    let mut made = made.concat();
    made.sort();
    let pages = read_pages(&cluster, 1, "type=clue_attempted").await;
    let logged = pages.iter().flatten().map(|it| {
        let (player, attempt) = (&it["event"]["player"], &it["event"]["clue_attempted"]);
        format!("{} {}", text(player), text(&attempt["answer"]))
    });
    let mut logged = Vec::from_iter(logged);
    logged.sort();
    assert_eq!(logged, made);

    // The scoreboard is the public one, so it omits a solve after the freeze.
    let attempt = json!({"clue": "c", "answer": "a"});
    let events = json!([
        {"hunt": "pier", "player": "dee", "clue_attempted": attempt},
        {"hunt": "pier", "scoreboard_frozen": {}},
        {"hunt": "pier", "player": "cy", "clue_attempted": attempt},
    ]);
    append(&cluster, 1, "solves", &events).await;
    let board = servers[0].get("/scoreboard").await.ok();
    let scorers = items(&board["rows"])
        .iter()
        .filter(|row| row["points"] == 1);
    let scorers = scorers.map(|row| &row["rank"]);
    assert_eq!(Vec::from_iter(scorers), [1]);
    assert!(!board.to_string().contains("dee"), "an id in {board}");
}
