//! The public scoreboard.

use huntlog_client::event;
use huntlog_client::proto::{self, event::Kind};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::{TcpSocket, TcpStream};
use tokio::process::Command;

use super::{Notifier, PORT, Stage};
use crate::support::{get, repository, try_get};

const HUNT: &str = "the reef";
const WITH_IDS: &str = "hide_player_ids = false";
const MARKUP: &str = "<img src=x onerror=alert(1)>";

impl Stage {
    pub(super) fn site(&self) -> String {
        format!("{}:7720", self.ip)
    }

    fn configure_scoreboard(&self, more: &str) {
        // Only a reader gets ids.
        let name = if more.contains(WITH_IDS) {
            "worker"
        } else {
            "public"
        };
        let (site, identity) = (self.site(), self.identity(name));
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

    /// Waits until the document at `path` below the page of [`HUNT`] `is_wanted`.
    pub(super) async fn serves(&self, path: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let path = format!("/hunts/the%20reef/{path}");
        let document = async || {
            let response = try_get(&self.site(), &path).await?;
            let (_, body) = response.split_once("\r\n\r\n")?;
            let document = serde_json::from_str::<Value>(body).ok();
            document.filter(&is_wanted)
        };
        self.until(&path, document).await
    }

    async fn names(&self, query: &str) -> Value {
        let path = format!("scoreboard.json?{query}");
        column(&self.serves(&path, |_| true).await, "name")
    }

    pub(super) async fn calls(&self, method: &str) -> u64 {
        let metrics = get(&self.cluster.nodes()[0].spec().admin_address(), "/metrics").await;
        let method = format!("{method}\"");
        let lines = metrics.lines();
        let lines = lines.filter(|it| it.contains("_total{") && it.contains(&method));
        lines
            .filter_map(|it| it.rsplit(' ').next()?.parse::<u64>().ok())
            .sum()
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

fn column(board: &Value, field: &str) -> Value {
    let rows = board["rows"].as_array().expect("rows").iter();
    rows.map(|row| row[field].clone()).collect()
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
    let _notifier = stage.serve_scoreboard(WITH_IDS).await;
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
    let frozen = browser.sees("state", "finished").await;
    assert_eq!(
        (&frozen["rows"], &frozen["frozen"]),
        (&board["rows"], &json!(true))
    );
    assert!(board["frozen_at"].is_null() && frozen["frozen_at"].is_string());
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
        ("/hunts/later/history.json", "503"),
        ("/hunts/later", "200"),
        ("/hunts/the%20reef/scoreboard.json?page=0", "400"),
        ("/hunts/the%20reef/scoreboard.json?page=x", "400"),
    ] {
        let response = get(&stage.site(), path).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")),
            "{response}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_player_below_the_first_page_is_found_by_page_search_and_link() {
    let stage = Stage::start(1, 1, false).await;
    let _notifier = stage
        .serve_scoreboard(&format!("rows = 7\n{WITH_IDS}"))
        .await;
    // After `ada` and `bo`, these have the ranks from 3 on.
    let names = [
        "3",
        "4",
        "5",
        "6",
        "7",
        "8",
        "Équipe Zoë",
        "\u{3164}",
        "11",
        "12",
        "13",
        "14",
        "15",
    ];
    let players = names.iter().zip(3..);
    stage
        .append(
            players.map(|(name, rank)| event::player_registered(HUNT, &format!("p{rank}"), name)),
        )
        .await;
    let first = stage
        .serves("scoreboard.json", |it| it["total"] == 15)
        .await;
    assert_eq!(column(&first, "rank"), json!([1, 2, 3, 4, 5, 6, 7]));
    assert_eq!(
        (&first["pages"], &first["unlisted"]),
        (&json!(3), &json!(0))
    );
    for (query, names) in [
        ("page=3", json!(["15"])),
        ("page=4", json!([])),
        ("search=+equipe+ZOE", json!(["Équipe Zoë"])),
        ("search=p9", json!(["Équipe Zoë"])),
        ("search=tester", json!([])),
        (
            "row=p11",
            json!(["8", "Équipe Zoë", "p10", "11", "12", "13", "14"]),
        ),
        ("row=ada", json!(["Ada", MARKUP, "3", "4"])),
        ("row=tester", json!([])),
    ] {
        assert_eq!(stage.names(query).await, names, "{query}");
    }
    assert!(get(&stage.site(), "/").await.contains("Harbour"));
    // The hunt had two versions.
    assert_eq!(stage.calls("GetScoreboard").await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn namesakes_have_their_own_links_which_outlast_a_restart_and_a_new_name() {
    let stage = Stage::start(1, 1, false).await;
    // After `ada`, these have the ranks from 2 on.
    let registered = |it| event::player_registered(HUNT, &format!("p{it}"), "Foxes");
    stage.append((2..10).map(registered)).await;
    let mut notifier = stage.serve_scoreboard("").await;
    let board = stage.serves("scoreboard.json", |_| true).await;
    let link = board["rows"][8]["link"].as_str().expect("a link");
    let path = format!("scoreboard.json?row={link}");
    let linked = stage.serves(&path, |_| true).await;
    assert_eq!(column(&linked, "rank"), json!([6, 7, 8, 9, 10]));
    let named = stage.serves("scoreboard.json?row=Foxes", |_| true).await;
    assert_eq!(named["rows"], board["rows"]);

    notifier.process.kill().await.expect("killed");
    let renamed = Kind::PlayerRenamed(proto::PlayerRenamed {
        display_name: "Vixens".to_owned(),
    });
    stage.append([event::of_kind(HUNT, "p9", renamed)]).await;
    let _notifier = stage.run(PORT);
    let linked = stage.serves(&path, |_| true).await;
    assert_eq!(linked["rows"][3]["name"], "Vixens");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn by_default_ids_are_in_no_response_and_match_no_query() {
    let mut stage = Stage::start(1, 1, false).await;
    stage
        .append([
            event::player_registered(HUNT, "cy@example.org", "Foxes"),
            event::player_registered(HUNT, "di@example.org", ""),
        ])
        .await;
    let hiding = format!("hunts = ['{HUNT}']");
    let notifier = stage.serve_scoreboard(WITH_IDS).await;
    assert_eq!(stage.names("search=cy@").await, json!(["Foxes"]));

    stage.configure_scoreboard(&hiding);
    notifier.signal(Signal::HUP);
    let is_hidden = |it: &Value| it["rows"][0]["player"].is_null();
    let board = stage.serves("scoreboard.json", is_hidden).await;
    assert_eq!(
        column(&board, "name"),
        json!(["Ada", "Foxes", "(no name)", MARKUP])
    );
    let streamed = Browser::open(&stage).await.sees("total", 4).await;
    let history = stage
        .serves("history.json", |it| it["times"][0].is_string())
        .await;
    let linked = stage.serves("scoreboard.json?row=Foxes", |_| true).await;
    for document in [board, streamed, history, linked] {
        let text = document.to_string();
        assert!(text.contains("Foxes") && !text.contains('@'), "{text}");
    }
    for query in ["search=cy@", "search=di@", "row=cy@example.org"] {
        assert_eq!(stage.names(query).await, json!([]), "{query}");
    }

    // The last copy has ids, and cannot be replaced.
    stage.configure_scoreboard(&format!("{hiding}\n{WITH_IDS}"));
    notifier.signal(Signal::HUP);
    stage.serves("scoreboard.json", |it| !is_hidden(it)).await;
    let mut browser = Browser::open(&stage).await;
    browser.sees("total", 4).await;
    stage.cluster.node(1).kill().await.expect("killed");
    stage.configure_scoreboard(&hiding);
    notifier.signal(Signal::HUP);
    assert_eq!(browser.until(|_| false).await, None);
    let response = get(&stage.site(), "/hunts/the%20reef/scoreboard.json").await;
    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all notifier"]
async fn a_frozen_history_ends_at_the_freeze_and_follows_renamed_and_hidden_players() {
    let stage = Stage::start(1, 1, true).await;
    let _notifier = stage.serve_scoreboard(WITH_IDS).await;
    stage
        .append([
            event::player_registered(HUNT, "cy", "Cy"),
            event::of_kind(HUNT, "", Kind::ScoreboardFrozen(proto::ScoreboardFrozen {})),
            event::clue_attempted(HUNT, "cy", "a", "seven"),
            event::clue_attempted(HUNT, "cy", "b", "seven"),
        ])
        .await;
    let last_rank = |history: &Value, row: usize| history["rows"][row]["ranks"][59].as_u64();
    let history = stage
        .serves("history.json", |it| last_rank(it, 2).is_some())
        .await;
    assert_eq!(column(&history, "player"), json!(["ada", "bo", "cy"]));
    assert_eq!(
        [0, 1, 2].map(|row| last_rank(&history, row)),
        [1, 2, 3].map(Some)
    );

    let renamed = Kind::PlayerRenamed(proto::PlayerRenamed {
        display_name: "Bo".to_owned(),
    });
    stage
        .append([
            event::of_kind(HUNT, "bo", renamed),
            event::player_visibility_changed(HUNT, "ada", true),
        ])
        .await;
    for path in ["scoreboard.json", "history.json"] {
        stage
            .serves(path, |it| column(it, "name") == json!(["Bo", "Cy"]))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erased_name_and_a_deleted_hunt_leave_every_response() {
    let stage = Stage::start(1, 1, false).await;
    let notifier = stage.serve_scoreboard("").await;
    let mut browser = Browser::open(&stage).await;
    let erased = |player| event::of_kind(HUNT, player, Kind::PlayerErased(proto::PlayerErased {}));
    let frozen = event::of_kind(HUNT, "", Kind::ScoreboardFrozen(proto::ScoreboardFrozen {}));

    stage.append([erased("bo")]).await;
    let names = json!(["Ada", "(no name)"]);
    let board = browser.until(|it| it["rows"][1]["name"] == names[1]).await;
    assert_eq!(column(&board.expect("the stream goes on"), "name"), names);

    stage.append([frozen, event::hunt_finished(HUNT)]).await;
    browser.sees("frozen", true).await;
    stage.append([erased("ada")]).await;
    let board = browser.until(|it| it["rows"][0]["name"] == names[1]).await;
    assert_eq!(board.expect("the stream goes on")["rows"][0]["points"], 5);
    assert_eq!(stage.names("search=ada").await, json!([]));
    let history = stage.serves("history.json", |_| true).await;
    assert_eq!(column(&history, "name"), json!(["(no name)", "(no name)"]));

    let deleted = Kind::HuntDeleted(proto::HuntDeleted {});
    stage.append([event::of_kind(HUNT, "", deleted)]).await;
    assert_eq!(browser.sees("state", "deleted").await["rows"], json!([]));
    for path in ["scoreboard.json", "history.json"] {
        assert_eq!(stage.serves(path, |_| true).await["rows"], json!([]));
    }
    assert!(!get(&stage.site(), "/").await.contains("Harbour"));
    stage.shows(&notifier, "/readyz", "200 OK").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn browsers_add_no_cluster_load_and_survive_reloads_and_outages() {
    let mut stage = Stage::start(1, 1, false).await;
    let notifier = stage.serve_scoreboard("connections = 300").await;
    let mut browsers = Vec::new();
    for _ in 0..300 {
        browsers.push(Browser::open(&stage).await);
        browsers.last_mut().expect("pushed").sees("total", 2).await;
    }
    // The hunt has not changed, so its standings were read once.
    assert_eq!(stage.calls("GetScoreboard").await, 1);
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
        column(&browsers[0].sees("stale", true).await, "name"),
        json!(["Ada"])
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
    let notifier = stage
        .serve_scoreboard(&format!("rows = 2\n{WITH_IDS}"))
        .await;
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
