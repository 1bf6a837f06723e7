//! The public view through a freeze and a thaw, and its clues.

use huntlog_jepsen::Cluster;
use serde_json::{Value, json};

use super::streams::Stream;
use super::{Curl, append, items, running_hunt, text};
use crate::support::{LONG_TIMERS, start_cluster};

fn of_hunt(hunt: &str, kind: &str) -> Value {
    json!({"hunt": hunt, kind: {}})
}

fn solve(player: &str, clue: &str) -> Value {
    json!({"hunt": "h", "player": player, "clue_attempted": {"clue": clue, "answer": "a"}})
}

fn offsets(events: &[Value]) -> Vec<u64> {
    let offsets = events.iter().map(|it| it["offset"].as_u64());
    offsets.collect::<Option<_>>().expect("events")
}

/// Freezes the hunt `h` at offset 5. Offsets 6 and 7 are a solve and an announcement.
async fn frozen_hunt() -> Cluster {
    let cluster = start_cluster(1, LONG_TIMERS).await;
    append(&cluster, 1, "other", &running_hunt("other", &[])).await;
    append(&cluster, 1, "setup", &running_hunt("h", &["ada"])).await;
    let announced = json!({"hunt": "h", "announced": {"text": "hurry"}});
    let events = json!([
        of_hunt("h", "scoreboard_frozen"),
        solve("ada", "c"),
        announced
    ]);
    append(&cluster, 1, "freeze", &events).await;
    cluster
}

async fn thaw(cluster: &Cluster) {
    append(cluster, 1, "thaw", &of_hunt("h", "scoreboard_thawed")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_and_streams_get_the_withheld_events_after_the_thaw() {
    let cluster = frozen_hunt().await;
    let curl = Curl::of(&cluster, 1);
    let mut readers = Vec::new();
    for (filter, before, after) in [
        ("hunt=h", 4, vec![6, 7, 8]),
        ("hunt=h&player=ada", 1, vec![6]),
        ("", 6, vec![6, 7, 8]),
    ] {
        let query = format!("public_view=true&{filter}");
        let mut page = curl.get(&format!("/v1/events?{query}")).await.ok();
        assert_eq!(items(&page["events"]).len(), before, "{filter}");
        assert_eq!(page["at_end"], true);
        let from_start = format!("{query}&from=earliest");
        let mut live = Stream::open(&cluster, &curl, &from_start).await;
        let mut broken = Stream::open(&cluster, &curl, &from_start).await;
        for stream in [&mut live, &mut broken] {
            assert_eq!(stream.take(before).await, items(&page["events"]));
            // This is a position, with all that the node has read.
            assert_eq!(stream.message().await, Some(Value::Null));
        }
        readers.push((query, page["next"].take(), live, broken, after));
    }

    thaw(&cluster).await;
    for (query, next, mut live, broken, after) in readers {
        let path = format!("/v1/events?{query}&from={}", text(&next));
        let page = curl.get(&path).await.ok();
        assert_eq!(offsets(items(&page["events"])), after, "{query}");
        let resumed = &mut broken.resume(&cluster, 1, &query).await;
        for stream in [&mut live, resumed] {
            assert_eq!(offsets(&stream.take(after.len()).await), after, "{query}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_has_passed_the_freeze_ends_at_the_thaw_and_resumes_before_the_gap() {
    const QUERY: &str = "public_view=true&from=earliest";
    let cluster = frozen_hunt().await;
    append(&cluster, 1, "pause", &of_hunt("other", "hunt_paused")).await;
    let curl = Curl::of(&cluster, 1);
    let mut live = Stream::open(&cluster, &curl, QUERY).await;
    let mut broken = Stream::open(&cluster, &curl, QUERY).await;
    for stream in [&mut live, &mut broken] {
        assert_eq!(offsets(&stream.take(7).await), [0, 1, 2, 3, 4, 5, 8]);
    }
    let resumed = broken.resume(&cluster, 1, QUERY).await;

    thaw(&cluster).await;
    for mut stream in [live, resumed] {
        let problem = stream.take(1).await.remove(0);
        assert_eq!(problem["reason"], "OUT_OF_RANGE", "{problem}");
        assert_eq!(problem["metadata"]["thawed_from"], "6");
        let mut stream = stream.resume(&cluster, 1, QUERY).await;
        assert_eq!(offsets(&stream.take(4).await), [6, 7, 8, 9]);
    }
}

/// Every event repeats the cursor, so one page of them fills several chunks of the stream.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_has_passed_many_freezes_gets_each_event_once() {
    let cluster = start_cluster(1, LONG_TIMERS).await;
    let mut events = Vec::new();
    for hunt in (0..500).map(|number| format!("h{number}")) {
        events.extend(items(&running_hunt(&hunt, &[])).iter().cloned());
        events.push(of_hunt(&hunt, "scoreboard_frozen"));
    }
    let count = events.len();
    append(&cluster, 1, "setup", &events.into()).await;
    let curl = Curl::of(&cluster, 1);
    let mut stream = Stream::open(&cluster, &curl, "public_view=true&from=earliest").await;
    let expected = Vec::from_iter(0..count as u64);
    assert_eq!(offsets(&stream.take(count).await), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cursor_that_has_passed_the_freeze_leads_back_to_it_after_the_thaw() {
    const QUERY: &str = "public_view=true&from=earliest";
    let cluster = frozen_hunt().await;
    append(&cluster, 1, "pause", &of_hunt("other", "hunt_paused")).await;
    let curl = Curl::of(&cluster, 1);
    let page_at = async |cursor: &str| {
        let path = format!("/v1/events?public_view=true&from={cursor}");
        curl.get(&path).await
    };
    let mut page = page_at("earliest").await.ok();
    assert_eq!(offsets(items(&page["events"])), [0, 1, 2, 3, 4, 5, 8]);
    // A page without events keeps what the cursor knows.
    page = page_at(text(&page["next"])).await.ok();
    assert_eq!(page["events"], json!([]));
    let of_others = "/v1/events?public_view=true&hunt=h&hunt=other&type=hunt_paused";
    assert_eq!(
        curl.get(of_others).await.ok()["next"],
        page["next"],
        "a cursor shows who has played"
    );
    let mut closed = Stream::open(&cluster, &curl, QUERY).await;
    closed.take(7).await;

    thaw(&cluster).await;
    let problem = page_at(text(&page["next"]))
        .await
        .problem(409, "OUT_OF_RANGE");
    page = page_at(text(&problem["metadata"]["cursor"])).await.ok();
    assert_eq!(offsets(items(&page["events"])), [6, 7, 8, 9]);
    page_at(text(&page["next"])).await.ok();

    let mut stream = closed.resume(&cluster, 1, QUERY).await;
    assert_eq!(stream.take(1).await[0]["reason"], "OUT_OF_RANGE");
    let mut stream = stream.resume(&cluster, 1, QUERY).await;
    assert_eq!(offsets(&stream.take(4).await), [6, 7, 8, 9]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_response_names_a_locked_clue() {
    let cluster = start_cluster(1, LONG_TIMERS).await;
    let curl = Curl::of(&cluster, 1);
    let ids = ["c-first", "c-second", "c-timed", "c-released"];
    let definition = json!({
        "clues": [
            {"id": ids[0], "answers": ["a"]},
            {"id": ids[1], "answers": ["a"], "requires": [ids[0]]},
            {"id": ids[2], "answers": ["a"], "unlock_after": "24h"},
            {"id": ids[3], "answers": ["a"], "requires": [ids[1]]},
        ],
        "treasures": [{"id": "cup", "limit": 1, "requires": [ids[2]]}],
    });
    let registered = |player, hidden| json!({"hunt": "h", "player": player, "player_registered": {"hidden": hidden}});
    let steps = [
        (
            json!({"hunt": "h", "hunt_created": {"definition": definition}}),
            vec![],
        ),
        (
            json!([
                of_hunt("h", "hunt_started"),
                registered("ada", false),
                registered("tester", true),
                solve("ada", ids[0]),
                solve("tester", ids[0]),
                solve("tester", ids[1]),
            ]),
            vec![ids[0]],
        ),
        (
            json!({"hunt": "h", "clue_changed": {"clue": ids[2], "points": 77}}),
            vec![ids[0]],
        ),
        (
            json!({"hunt": "h", "clue_released": {"clue": ids[3]}}),
            vec![ids[0], ids[3]],
        ),
        (
            json!([of_hunt("h", "scoreboard_frozen"), solve("ada", ids[1])]),
            vec![ids[0], ids[3]],
        ),
        (
            of_hunt("h", "scoreboard_thawed"),
            vec![ids[0], ids[1], ids[3]],
        ),
    ];
    for (step, (events, public)) in steps.into_iter().enumerate() {
        append(&cluster, 1, &step.to_string(), &events).await;
        for path in ["hunts/h", "hunts/h/scoreboard", "events"] {
            let response = curl.get(&format!("/v1/{path}?public_view=true")).await;
            let response = response.ok().to_string();
            let named = Vec::from_iter(ids.into_iter().filter(|id| response.contains(id)));
            assert_eq!(named, public, "step {step}: {response}");
        }
    }
}
