//! The routes that read hunts and pages of events.

use huntlog_jepsen::Cluster;
use serde_json::{Value, json};

use super::{Curl, append, items, note, read_pages, running_hunt, text};
use crate::support::{
    LONG_TIMERS, hunt_of_each, no_node_logged_an_error, prepare, run, start_nodes,
};

const PLAYERS: [&str; 3] = ["ann", "bob", "cy"];

/// Starts a node with a hunt in each of three partitions. In the hunt `pier`, `ann` has solved the
/// clue before the freeze, and `bob` after it.
async fn played() -> Cluster {
    let mut cluster = prepare(1, 3, LONG_TIMERS);
    start_nodes(&mut cluster).await;
    for hunt in hunt_of_each(3) {
        append(&cluster, 1, "setup", &running_hunt(&hunt, &PLAYERS)).await;
    }
    let attempt = json!({"clue": "c", "answer": "a"});
    let events = json!([
        {"hunt": "pier", "player": "ann", "clue_attempted": attempt},
        {"hunt": "pier", "scoreboard_frozen": {}},
        {"hunt": "pier", "player": "bob", "clue_attempted": attempt},
    ]);
    append(&cluster, 1, "play", &events).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_match_huntctl_and_refuse_bad_parameters_by_name() {
    let cluster = played().await;
    let curl = Curl::of(&cluster, 1);
    documents_match_huntctl(&cluster, &curl).await;
    scoreboards_show_the_view_that_is_asked_for(&curl).await;
    pages_have_each_item_once(&cluster, &curl).await;
    bad_parameters_are_named(&curl).await;
    odd_ids_are_found(&cluster, &curl).await;
    events_have_a_public_view(&curl).await;
    cursors_continue_a_read(&cluster, &curl).await;
    heads_and_compression_follow_the_standard(&curl).await;
    no_node_logged_an_error(&cluster);
}

/// Removes what differs between two reads: the clock, where a fold of the past began, and the
/// cursor, which only HTTP has.
fn comparable(mut document: Value) -> Value {
    if let Some(as_of) = document.get_mut("as_of") {
        as_of["time"].take();
        as_of["fold"].take();
        document["cursor"].take();
    }
    document
}

async fn documents_match_huntctl(cluster: &Cluster, curl: &Curl) {
    // Where huntctl prints a list, the response has it in a field.
    #[rustfmt::skip]
    let cases = [
        ("hunts", "/hunts", "hunt list"),
        ("hunts/pier", "", "hunt get pier"),
        ("hunts/pier?at=rev:3", "", "hunt get pier --at rev:3"),
        ("hunts/pier/players", "/players", "player list pier"),
        ("hunts/pier/players?at=rev:4", "/players", "player list pier --at rev:4"),
        ("hunts/pier/players/bob", "", "player get pier bob"),
        ("hunts/pier/players/bob?at=offset:6", "", "player get pier bob --at offset:6"),
        ("hunts/pier/scoreboard", "", "hunt scoreboard pier"),
        ("hunts/pier/scoreboard?at=rev:6", "", "hunt scoreboard pier --at rev:6"),
    ];
    for (path, pointer, line) in cases {
        let response = comparable(curl.get(&format!("/v1/{path}")).await.ok());
        let printed = comparable(run(cluster, line).await.done());
        assert_eq!(response.pointer(pointer), Some(&printed), "{path}");
    }
}

async fn scoreboards_show_the_view_that_is_asked_for(curl: &Curl) {
    for (query, expected) in [
        ("", "ann=1 bob=1 cy=0"),
        ("at=rev:5", "ann=0 bob=0 cy=0"),
        ("public_view=true", "#1=1 #2=0 #3=0"),
        ("public_view=True", "#1=1 #2=0 #3=0"),
        ("public_view=1", "#1=1 #2=0 #3=0"),
        ("skip=1&page_size=1", "bob=1"),
    ] {
        let path = format!("/v1/hunts/pier/scoreboard?{query}");
        let board = curl.get(&path).await.ok();
        let rows = items(&board["rows"]).iter();
        let rows = rows.map(|row| format!("{}={}", text(&row["player"]), row["points"]));
        assert_eq!(Vec::from_iter(rows).join(" "), expected, "{query}");
    }
    let public = curl.get("/v1/hunts/pier?public_view=true").await.ok();
    assert_eq!(public["clues"][0]["solves"], 1);
}

async fn pages_have_each_item_once(cluster: &Cluster, curl: &Curl) {
    // The partitions have 5, 5 and 8 events, so pages end within them and at their ends.
    for (size, filter, flags, count) in [
        (4, "", "", 18),
        (5, "", "", 18),
        (2, "&player=ann&player=cy", "--player ann --player cy", 7),
        (
            1,
            "&hunt=pier&effect=clue_solved",
            "--hunt pier --effect clue_solved",
            2,
        ),
        (2, "&type=hunt_started", "--type hunt_started", 3),
    ] {
        let pages = read_pages(cluster, 1, &format!("page_size={size}{filter}")).await;
        assert!(pages.iter().all(|page| page.len() <= size), "{pages:?}");
        let printed = run(cluster, &format!("event read {flags}")).await;
        assert_eq!(pages.concat(), printed.documents(), "{filter}");
        assert_eq!(pages.concat().len(), count, "{filter}");
    }
    for (path, list) in [
        ("/v1/hunts", "hunts"),
        ("/v1/hunts/pier/players", "players"),
    ] {
        let first = curl.get(&format!("{path}?page_size=2")).await.ok();
        let token = encoded(text(&first["next_page_token"]));
        let rest = curl.get(&format!("{path}?page_token={token}")).await.ok();
        let all = curl.get(path).await.ok();
        assert_eq!(items(&first[list]), &items(&all[list])[..2]);
        assert_eq!(items(&rest[list]), &items(&all[list])[2..]);
        assert_eq!(rest["next_page_token"], "");
    }
}

async fn bad_parameters_are_named(curl: &Curl) {
    for (path, field) in [
        ("events?hunts=pier", "hunts"),
        ("events?hunt=pier,cove", "hunt"),
        ("events?hunt=pier&player=ann,bob", "player"),
        ("events?public_view=yes", "public_view"),
        ("events?type=guess", "type"),
        ("events?from=yesterday", "from"),
        ("events?from=0:1", "from"),
        ("events?page_size=1001", "page_size"),
        ("events/stream?stale=true", "stale"),
        ("hunts?page_size=-1", "page_size"),
        ("hunts?page_token=x", "page_token"),
        ("hunts?stale=true&stale=false", "stale"),
        ("hunts/pier?at=noon", "at"),
        ("hunts/pier?at=rev:1&public_view=true", "public_view"),
    ] {
        let response = curl.get(&format!("/v1/{path}")).await;
        let problem = response.problem(400, "INVALID");
        assert_eq!(problem["field_violations"][0]["field"], field, "{path}");
    }
    for (path, missing) in [
        ("hunts/cove", "hunt"),
        ("hunts/pier/players/dee", "player"),
        ("hunts/pier/clues", "route"),
    ] {
        let response = curl.get(&format!("/v1/{path}")).await;
        let problem = response.problem(404, "NOT_FOUND");
        assert_eq!(problem["metadata"]["missing"], missing);
    }
}

fn encoded(id: &str) -> String {
    Vec::from_iter(id.bytes().map(|byte| format!("%{byte:02X}"))).concat()
}

async fn odd_ids_are_found(cluster: &Cluster, curl: &Curl) {
    for id in [
        "pier/players",
        "pier,x",
        "a b",
        "100%",
        "%2F",
        "a+b&c=d?#",
        "Zoë 🧭",
    ] {
        append(cluster, 1, id, &running_hunt(id, &[id])).await;
        let code = encoded(id);
        let player = curl.get(&format!("/v1/hunts/{code}/players/{code}")).await;
        assert_eq!(player.ok()["player"], id);
        let pages = read_pages(cluster, 1, &format!("hunt={code}&player={code}")).await;
        let hunts = pages.iter().flatten().map(|it| text(&it["event"]["hunt"]));
        assert_eq!(Vec::from_iter(hunts), [id]);
    }
}

async fn events_have_a_public_view(curl: &Curl) {
    let page = curl
        .get("/v1/events?hunt=pier&type=clue_attempted&public_view=true")
        .await
        .ok();
    let events: Vec<_> = items(&page["events"])
        .iter()
        .map(|event| &event["event"])
        .collect();
    let attempt = json!({"clue": "c", "answer": ""});
    assert_eq!(
        events,
        [&json!({"hunt": "pier", "player": "#1", "clue_attempted": attempt})]
    );
}

async fn cursors_continue_a_read(cluster: &Cluster, curl: &Curl) {
    for hunt in hunt_of_each(3) {
        let board = curl.get(&format!("/v1/hunts/{hunt}/scoreboard")).await.ok();
        let end = curl.get("/v1/events?from=latest").await.ok();
        assert_eq!(end["events"], json!([]));
        let later = note(&hunt, "later");
        append(cluster, 1, "later", &later).await;
        for from in [
            format!("{}&hunt={hunt}", text(&board["cursor"])),
            text(&end["next"]).to_owned(),
        ] {
            let page = curl.get(&format!("/v1/events?from={from}")).await.ok();
            let events: Vec<_> = items(&page["events"])
                .iter()
                .map(|event| &event["event"])
                .collect();
            assert_eq!(events, [&later], "{from}");
        }
    }
}

async fn heads_and_compression_follow_the_standard(curl: &Curl) {
    for version in ["--http1.1", "--http2-prior-knowledge"] {
        let head = curl.with(&["--head", version]);
        let (whole, bare) = (curl.get("/v1/hunts").await, head.get("/v1/hunts").await);
        assert_eq!(
            (bare.status, bare.header("content-length")),
            (200, whole.header("content-length"))
        );
        let stream = head.get("/v1/events/stream").await;
        assert_eq!(
            stream.header("content-type"),
            Some("text/event-stream; charset=utf-8")
        );
    }
    let gzip = curl.with_header("Content-Encoding: gzip");
    gzip.post("gzip", &note("pier", ""))
        .await
        .problem(415, "INVALID");
}
