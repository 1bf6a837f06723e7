//! The public scoreboard.

use std::time::Instant;

use huntlog_client::event;
use huntlog_client::proto::{self, event::Kind};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::{TcpSocket, TcpStream};
use tokio::process::Command;

use super::{Notifier, PORT, Stage};
use crate::support::{get, repository};

const HUNT: &str = "the reef";
const MARKUP: &str = "<img src=x onerror=alert(1)>";

impl Stage {
    fn site(&self) -> String {
        format!("{}:7720", self.ip)
    }

    fn configure_scoreboard(&self, more: &str) {
        let (site, identity) = (self.site(), self.identity("public"));
        self.configure(
            PORT,
            &format!("[scoreboard]\nlisten = '{site}'\n{identity}\n{more}"),
        );
    }

    /// Shows [`HUNT`], in which `ada` leads `bo`, and a hunt that does not exist.
    async fn serve_scoreboard(&self, more: &str) -> Notifier {
        self.append([
            event::player_registered(HUNT, "ada", "Ada"),
            event::player_registered(HUNT, "bo", MARKUP),
            event::player_registered(HUNT, "tester", ""),
            event::player_visibility_changed(HUNT, "tester", true),
            event::clue_attempted(HUNT, "tester", "a", "seven"),
            event::clue_attempted(HUNT, "ada", "a", "seven"),
        ])
        .await;
        self.configure_scoreboard(&format!("hunts = ['{HUNT}', 'later']\n{more}"));
        let notifier = self.run(PORT);
        self.shows(&notifier, "/readyz", "200 OK").await;
        notifier
    }
}

struct Browser(Lines<BufReader<TcpStream>>);

impl Browser {
    async fn open(stage: &Stage) -> Self {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_recv_buffer_size(16 << 10).expect("set");
        let stream = socket
            .connect(stage.site().parse().expect("an address"))
            .await;
        let mut stream = stream.expect("it listens");
        // HTTP/1.0 avoids chunked encoding.
        let request = b"GET /hunts/the%20reef/events HTTP/1.0\r\n\r\n";
        stream.write_all(request).await.expect("sent");
        Self(BufReader::new(stream).lines())
    }

    /// Returns the next scoreboard that `is_wanted`, or `None` if the stream ends.
    async fn until(&mut self, is_wanted: impl Fn(&Value) -> bool) -> Option<Value> {
        let read = async {
            loop {
                let line = self.0.next_line().await.ok()??;
                let board = line
                    .strip_prefix("data: ")
                    .map(|it| serde_json::from_str(it).expect(it));
                if let Some(board) = board.filter(&is_wanted) {
                    return Some(board);
                }
            }
        };
        let limit = std::time::Duration::from_mins(1);
        tokio::time::timeout(limit, read).await.expect("in time")
    }

    async fn sees(&mut self, key: &str, value: impl Into<Value>) -> Value {
        let value = value.into();
        let board = self.until(|board| board[key] == value).await;
        board.expect("the stream goes on")
    }
}

fn standings(board: &Value) -> Value {
    let rows = board["rows"].as_array().expect("rows").iter();
    rows.map(|row| json!([row["player"], row["points"]]))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_public_view_is_shown_with_access_control() {
    only_the_public_view_is_shown(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_public_view_is_shown_without_access_control() {
    only_the_public_view_is_shown(false).await;
}

async fn only_the_public_view_is_shown(is_secure: bool) {
    let stage = Stage::start(1, 2, is_secure).await;
    let _notifier = stage.serve_scoreboard("").await;
    let mut browser = Browser::open(&stage).await;
    let board = browser.sees("title", "Harbour").await;
    assert_eq!(standings(&board), json!([["ada", 5], ["bo", 0]]));
    let response = get(&stage.site(), "/hunts/the%20reef/scoreboard.json").await;
    assert!(response.ends_with(&format!("\r\n\r\n{board}\n")));

    // One batch, so that any read of the frozen hunt could see all of it.
    stage
        .append([
            event::of_kind(HUNT, "", Kind::ScoreboardFrozen(proto::ScoreboardFrozen {})),
            event::player_registered(HUNT, "late", ""),
            event::clue_attempted(HUNT, "bo", "a", "seven"),
            event::clue_attempted(HUNT, "bo", "b", "seven"),
            event::hunt_finished(HUNT),
        ])
        .await;
    let frozen = browser.sees("frozen", true).await;
    assert_eq!(
        (&frozen["rows"], &frozen["state"]),
        (&board["rows"], &json!("running"))
    );
    stage
        .append([event::of_kind(
            HUNT,
            "",
            Kind::ScoreboardThawed(proto::ScoreboardThawed {}),
        )])
        .await;
    let thawed = browser.sees("frozen", false).await;
    assert_eq!(
        standings(&thawed),
        json!([["bo", 10], ["ada", 5], ["late", 0]])
    );

    // The view that a privileged caller asks for has neither answers nor a past.
    let mut request = proto::GetHuntRequest {
        hunt: HUNT.to_owned(),
        public_view: true,
        ..Default::default()
    };
    let hunt = stage.client.hunt(request.clone()).await.expect("read").hunt;
    assert!(
        hunt.and_then(|it| it.definition).expect("sent").clues[0]
            .answer_hashes
            .is_empty()
    );
    request.at.get_or_insert_default().moment = Some(proto::moment::Moment::Revision(1));
    let refusal = stage.client.hunt(request).await.expect_err("refused");
    assert!(refusal.to_string().contains("public_view"), "{refusal}");

    for (path, status) in [
        ("/hunts/pier/scoreboard.json", "404"),
        ("/hunts/%ff", "404"),
        ("/metrics", "404"),
        ("/hunts/later/scoreboard.json", "503"),
        ("/hunts/later", "200"),
    ] {
        let response = get(&stage.site(), path).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")),
            "{response}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn browsers_add_no_cluster_load_and_survive_reloads_and_outages() {
    let mut stage = Stage::start(1, 1, false).await;
    let started = Instant::now();
    let notifier = stage.serve_scoreboard("connections = 300").await;
    let mut browsers = Vec::new();
    for _ in 0..300 {
        browsers.push(Browser::open(&stage).await);
        browsers.last_mut().expect("pushed").sees("total", 2).await;
    }
    let admin = stage.cluster.node(1).spec().admin_address();
    let metrics = get(&admin, "/metrics").await;
    let lines = metrics
        .lines()
        .filter(|it| it.contains("_total{") && it.contains("GetScoreboard"));
    let reads: u64 = lines
        .filter_map(|it| it.rsplit(' ').next()?.parse::<u64>().ok())
        .sum();
    assert!(
        (1..=2 * (started.elapsed().as_secs() + 2)).contains(&reads),
        "{reads}"
    );
    assert_eq!(Browser::open(&stage).await.until(|_| true).await, None);
    stage
        .shows(&notifier, "/metrics", "browsers_refused_total 1")
        .await;

    stage.configure_scoreboard(&format!("hunts = ['{HUNT}']\nconnections = 300\nrows = 1"));
    notifier.signal(Signal::HUP);
    for browser in &mut browsers {
        let board = browser
            .until(|it| it["rows"][0].is_object() && it["rows"][1].is_null())
            .await;
        assert_eq!(board.expect("the stream goes on")["total"], 2);
    }
    stage.cluster.node(1).kill().await.expect("killed");
    assert_eq!(
        standings(&browsers[0].sees("stale", true).await),
        json!([["ada", 5]])
    );
    stage
        .shows(&notifier, "/metrics", "scoreboards_stale 1")
        .await;
    stage.cluster.node(1).start().expect("started");
    browsers[0].sees("stale", false).await;

    stage.configure_scoreboard("hunts = ['pier']\nconnections = 300");
    notifier.signal(Signal::HUP);
    assert_eq!(browsers[0].until(|_| false).await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all notifier"]
async fn a_browser_that_stops_reading_is_dropped() {
    let stage = Stage::start(1, 1, false).await;
    let notifier = stage.serve_scoreboard("rows = 1000").await;
    let (_stopped, mut reading) = (Browser::open(&stage).await, Browser::open(&stage).await);
    // One scoreboard is then larger than all buffers on its way.
    let name = "x".repeat(500);
    stage
        .append((0..998).map(|it| event::player_registered(HUNT, &format!("p{it}"), &name)))
        .await;
    reading.sees("total", 1_000).await;
    stage
        .shows(&notifier, "/metrics", "browsers_dropped_total 1")
        .await;
    stage.append([event::player_withdrawn(HUNT, "bo")]).await;
    reading.sees("total", 999).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all notifier"]
async fn the_page_works_in_a_browser() {
    let stage = Stage::start(1, 1, false).await;
    let notifier = stage.serve_scoreboard("").await;
    let huntctl = huntlog_jepsen::binary("huntctl").expect("it is built");
    let site = json!({
        "url": format!("http://{}", stage.site()),
        "huntctl": [huntctl, "--endpoints", stage.cluster.endpoints().join(",")],
        "markup": MARKUP,
        "pid": notifier.process.id(),
    });
    let mut node = Command::new("node");
    node.arg(repository().join("jepsen-tests/browser/scoreboard.test.js"));
    node.env("TEST_SITE", site.to_string())
        .env_remove("HUNTLOG_CONTEXT");
    let status = node.kill_on_drop(true).status().await;
    assert!(status.expect("Node.js starts").success(), "see above");
}
