//! The content of deliveries, the commands, reloading and stopping.

use std::fs;

use huntlog_client::event;
use huntlog_client::proto::{self, event::Kind};
use rustix::process::Signal;
use serde_json::json;

use super::sink::{NEW_SECRET, SECRET, Sink};
use super::{PORT, Stage};
use crate::monitoring::prometheus::{promtool, shipped};
use crate::support::{Answer, repository};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_permissions_suffice_for_every_format() {
    let stage = Stage::start(1, 2, true).await;
    let sink = Sink::start(&stage).await;
    let over_tls = |ca: &str| {
        let table = sink.endpoint("all", &format!("ca_file = '{ca}/ca.pem'"));
        table.replace("http:", "https:").replace(":7710", ":7711")
    };
    stage.configure(PORT, &over_tls("secrets"));
    stage
        .expect("test all", 3, "invalid peer certificate")
        .await;
    let solves = "hunts = ['the reef']\neffects = ['clue_solved']";
    let tables = [
        over_tls("sink"),
        sink.endpoint("answers", "kinds = ['clue_attempted']\nanswers = true"),
        sink.endpoint("slack", &format!("format = 'slack'\n{solves}")),
        sink.endpoint("discord", &format!("format = 'discord'\n{solves}")),
    ];
    stage.configure(PORT, &tables.concat());

    // The service waits for its groups, which its own identity cannot create.
    let notifier = stage.run(PORT);
    stage
        .shows(&notifier, "/readyz", "endpoint all: not attached")
        .await;
    stage.expect("init", 3, "needs the role `operator`").await;
    let init = "init --beginning --tls-cert secrets/root.pem --tls-key secrets/root.key";
    stage.expect(init, 0, "is created").await;
    stage.expect(init, 0, "exists").await;
    stage.shows(&notifier, "/readyz", "200 OK").await;

    let hunt = "the reef";
    stage
        .append([
            event::player_registered(hunt, "bo", "<!here>"),
            event::player_registered(hunt, "ada", "Ada"),
            event::clue_attempted(hunt, "ada", "a", "eight"),
            event::clue_attempted(hunt, "bo", "a", "Seven!"),
            event::clue_attempted(hunt, "ada", "a", "Seven!"),
        ])
        .await;
    let all = sink.receives(&stage, "all", 9).await;
    let of_reef = all
        .iter()
        .filter(|it| it["attributes"]["source"] == "/hunts/the%20reef");
    let of_reef = Vec::from_iter(of_reef);
    let revisions = of_reef
        .iter()
        .map(|it| it["body"]["data"]["revision"].as_u64());
    assert!(revisions.eq((1..=7).map(Some)));
    let (attributes, data) = (&of_reef[6]["attributes"], &of_reef[6]["body"]["data"]);
    assert_eq!(attributes["type"], "huntlog.clue_attempted");
    assert_eq!(
        (&attributes["subject"], &attributes["specversion"]),
        (&json!("ada"), &json!("1.0"))
    );
    assert_eq!(data["event"]["clue_attempted"], json!({"clue": "a"}));
    assert_eq!(data["effects"][0]["clue_solved"]["rank"], 2);
    for secret in ["eight", "Seven", "answer_hashes", "answer_salt"] {
        assert!(!json!(all).to_string().contains(secret), "{secret}");
    }
    let answers = sink.receives(&stage, "answers", 3).await;
    assert_eq!(
        answers[2]["body"]["data"]["event"]["clue_attempted"]["answer"],
        "Seven!"
    );
    assert_eq!(answers[2]["id"], of_reef[6]["id"]);

    let slack = sink.receives(&stage, "slack", 2).await;
    assert_eq!(
        slack[0]["body"]["text"],
        "[Harbour] &lt;!here&gt; solved The Pier, now 1st"
    );
    assert_eq!(
        slack[1]["body"]["text"],
        "[Harbour] Ada solved The Pier, now 2nd"
    );
    let discord = &sink.receives(&stage, "discord", 2).await[1];
    assert_eq!(
        discord["body"]["content"],
        r"\[Harbour\] Ada solved The Pier, now 2nd"
    );
    assert_eq!(discord["body"]["allowed_mentions"], json!({"parse": []}));
    assert_eq!(discord["query"], "wait=true");

    stage.expect("test all", 0, "HTTP 200").await;
    assert_eq!(
        sink.receives(&stage, "all", 10).await[9]["attributes"]["source"],
        "/hunts/example"
    );

    // The manual lists every metric, and the alerts use no other.
    let metrics = stage
        .shows(
            &notifier,
            "/metrics",
            r#"{endpoint="all",result="delivered"} 9"#,
        )
        .await;
    let read = |path| fs::read_to_string(path).expect("readable");
    let manual = read(repository().join("docs/operating/notifier.md"));
    for rest in metrics.split("# TYPE huntlog_notifier_").skip(1) {
        let (name, _) = rest.split_once(' ').expect("a type");
        assert!(manual.contains(&format!("`{name}")), "{name}");
    }
    for rest in read(shipped("prometheus/huntlog-notifier.alerts.yml"))
        .split("huntlog_")
        .skip(1)
    {
        let name = rest.split([' ', '[', '{', ')']).next().expect("a name");
        assert!(metrics.contains(&format!("\nhuntlog_{name}")), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reloads_and_stops_lose_and_duplicate_no_delivery() {
    let stage = Stage::start(1, 1, false).await;
    let sink = Sink::start(&stage).await;
    let announce = async |text| stage.append([event::announced("pier", "", text)]).await;
    let table = sink.endpoint("a", "kinds = ['announced']");
    stage.configure(PORT, &table);
    stage.expect("init", 0, "starts with the next event").await;
    let mut notifier = stage.run(PORT);
    stage.shows(&notifier, "/readyz", "200 OK").await;
    stage.expect("run", 3, "cannot listen").await;

    // An invalid file changes nothing.
    stage.configure(PORT, &format!("{table}retrys = 1"));
    stage
        .expect("check", 2, "7700.toml: line 16, column 1: unknown key")
        .await;
    notifier.signal(Signal::HUP);
    stage.shows(&notifier, "/metrics", "reload_failed 1").await;
    announce("one").await;
    assert_eq!(
        sink.receives(&stage, "a", 1).await[0]["secrets"],
        json!([SECRET])
    );

    // A rotation, while a request is in flight.
    sink.set_mode("a", "slow");
    announce("two").await;
    sink.receives(&stage, "a", 2).await;
    let table = table.replace(
        "secret =",
        &format!("secret = '{NEW_SECRET}'\nprevious_secret ="),
    );
    stage.configure(PORT, &table);
    notifier.signal(Signal::HUP);
    stage.shows(&notifier, "/metrics", "reload_failed 0").await;
    announce("three").await;
    assert_eq!(
        sink.receives(&stage, "a", 3).await[2]["secrets"],
        json!([SECRET, NEW_SECRET])
    );

    // A stop, while a request is in flight.
    notifier.signal(Signal::TERM);
    assert!(notifier.process.wait().await.expect("it ends").success());
    assert!(!notifier.log().contains("whsec_"));

    // The group of a new filter takes over the backlog.
    announce("four").await;
    let earlier = stage.group("a").await;
    stage.configure(
        PORT,
        &table.replace("['announced']", "['announced', 'hunt_paused']"),
    );
    stage
        .expect("init", 0, &format!("huntctl group delete {earlier}"))
        .await;
    stage.append([event::hunt_paused("pier")]).await;
    sink.set_mode("a", "200");
    let _notifier = stage.run(PORT);
    let requests = sink.receives(&stage, "a", 5).await;
    let texts = requests
        .iter()
        .map(|it| it["body"]["data"]["event"]["announced"]["text"].clone());
    assert_eq!(
        json!(Vec::from_iter(texts)),
        json!(["one", "two", "three", "four", null])
    );
    stage.configure(PORT, &table);
    stage.expect("init", 0, "it repeats the events since").await;
    stage.configure(PORT, &table.replace("announced", "custom"));
    stage.expect("init", 3, "several earlier groups").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_events_lose_erased_texts_and_a_deleted_hunts_events_are_delivered() {
    let stage = Stage::start(1, 1, false).await;
    let sink = Sink::start(&stage).await;
    let tables = [
        sink.endpoint("a", "kinds = ['player_registered']\nconcurrency = 1"),
        sink.endpoint("discord", "format = 'discord'\nkinds = ['hunt_deleted']"),
    ];
    stage.configure(PORT, &tables.concat());
    stage.expect("init", 0, "is created").await;
    for (hunt, player, name) in [("pier", "bo", "Bo"), ("the reef", "ada", "Ada")] {
        let registered = event::player_registered(hunt, player, name);
        stage.append([registered]).await;
    }

    // Both events reach the notifier at once, and the second waits for the first one's response.
    sink.set_mode("a", "slow");
    let _notifier = stage.run(PORT);
    let first = sink.receives(&stage, "a", 1).await.remove(0);
    sink.set_mode("a", "200");
    let erased = Kind::PlayerErased(proto::PlayerErased {});
    stage
        .append([
            event::of_kind("pier", "bo", erased.clone()),
            event::of_kind("the reef", "ada", erased),
            event::hunt_finished("the reef"),
            event::of_kind("the reef", "", Kind::HuntDeleted(proto::HuntDeleted {})),
        ])
        .await;
    let second = sink.receives(&stage, "a", 2).await.remove(1);
    assert_eq!(first["body"]["data"]["erased"], false);
    assert_eq!(second["body"]["data"]["erased"], true);
    let body = second["body"].to_string();
    assert!(!body.contains("Ada") && !body.contains("Bo"), "{body}");
    let chat = sink.receives(&stage, "discord", 1).await;
    assert_eq!(chat[0]["body"]["content"], r"\[the reef\] hunt deleted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chat_gets_only_the_public_view_by_default() {
    let stage = Stage::start(1, 1, false).await;
    let sink = Sink::start(&stage).await;
    let filter = "format = 'slack'\nkinds = ['clue_attempted']";
    let tables = [
        sink.endpoint("players", filter),
        sink.endpoint("judges", &format!("{filter}\nanswers = true")),
    ];
    stage.configure(PORT, &tables.concat());
    stage.expect("init", 0, "is created").await;
    let frozen = Kind::ScoreboardFrozen(proto::ScoreboardFrozen {});
    stage
        .append([
            event::player_registered("pier", "ada@example.org", ""),
            event::player_registered("pier", "bo", "Bo"),
            event::player_registered("pier", "tester", "Tester"),
            event::player_visibility_changed("pier", "tester", true),
            event::clue_attempted("pier", "tester", "a", "seven"),
            event::clue_attempted("pier", "bo", "a", "eight"),
            event::clue_attempted("pier", "ada@example.org", "a", "seven"),
            event::of_kind("pier", "", frozen),
            event::clue_attempted("pier", "bo", "a", "seven"),
        ])
        .await;

    let _notifier = stage.run(PORT);
    sink.receives(&stage, "judges", 4).await;
    assert_eq!(stage.drain("players").await, 0);
    let lines = sink.receives(&stage, "players", 1).await;
    assert_eq!(
        lines[0]["body"]["text"],
        "[Harbour] (no name) solved The Pier"
    );
}

#[tokio::test]
async fn a_name_that_resolves_to_loopback_is_not_dialled() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    listener.set_nonblocking(true).expect("set");
    let port = listener.local_addr().expect("bound").port();
    let file = tempfile::NamedTempFile::new().expect("a file");
    let text = format!(
        "[[endpoint]]\nname = 'a'\nurl = 'http://localhost:{port}/'\nallow_http = true\nsecret = '{SECRET}'"
    );
    fs::write(&file, text).expect("written");
    let mut command =
        std::process::Command::new(huntlog_jepsen::binary("huntlog-notifier").expect("built"));
    let output = command
        .args(["test", "a", "--config"])
        .arg(file.path())
        .output();
    Answer::from(output.expect("it starts")).refused("is not a public address");
    assert!(listener.accept().is_err());
}

#[tokio::test]
#[ignore = "scripts/test --all notifier"]
async fn the_alerts_pass_their_tests() {
    promtool(["test", "rules"], &shipped("prometheus/tests/notifier.yml")).await;
}
