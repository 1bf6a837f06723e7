//! HTTP and JSON on the client port, as curl sees them. The tests of rights are in `security`.

mod appends;
mod browsers;
mod curl;
mod game_server;
mod public;
mod reads;
mod streams;

use huntlog_jepsen::Cluster;
use serde_json::{Value, json};

pub(crate) use curl::Curl;
use curl::Response;

use crate::support::until;

pub(crate) fn note(hunt: &str, text: &str) -> Value {
    json!({"hunt": hunt, "custom": {"type": "note", "text": text}})
}

/// Returns a batch that starts `hunt` with `players`. Its clue `c` has the answer `a`.
pub(crate) fn running_hunt(hunt: &str, players: &[&str]) -> Value {
    let definition = json!({"clues": [{"id": "c", "answers": ["a"], "points": 1}]});
    let mut events = vec![
        json!({"hunt": hunt, "hunt_created": {"definition": definition}}),
        json!({"hunt": hunt, "hunt_started": {}}),
    ];
    let registered = |player| json!({"hunt": hunt, "player": player, "player_registered": {}});
    events.extend(players.iter().map(registered));
    events.into()
}

#[track_caller]
fn items(list: &Value) -> &[Value] {
    list.as_array().expect("a list")
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

/// Repeats a request for as long as it fails as in a failover. Expects success after that.
async fn with_retries(cluster: &Cluster, request: impl AsyncFn() -> Response) -> Value {
    let is_final = |response: &Response| ![503, 504].contains(&response.status);
    let responded = async || Some(request().await).filter(is_final);
    until(cluster, "a response", responded).await.ok()
}

/// Appends through the node `id`. All events must be accepted.
pub(crate) async fn append(cluster: &Cluster, id: u64, key: &str, events: &Value) -> Value {
    let curl = Curl::of(cluster, id);
    let appended = with_retries(cluster, async || curl.post(key, events).await).await;
    for outcome in items(&appended["outcomes"]) {
        assert!(outcome["accepted"].is_object(), "{appended}");
    }
    appended
}

/// Reads all pages of the events that `query` selects from the node `id`.
async fn read_pages(cluster: &Cluster, id: u64, query: &str) -> Vec<Vec<Value>> {
    let curl = Curl::of(cluster, id);
    let (mut pages, mut from) = (Vec::new(), "earliest".to_owned());
    loop {
        let path = format!("/v1/events?from={from}&{query}");
        let page = with_retries(cluster, async || curl.get(&path).await).await;
        pages.push(items(&page["events"]).to_vec());
        if page["at_end"] == true {
            return pages;
        }
        assert_ne!(page["next"], from, "the cursor has not moved");
        text(&page["next"]).clone_into(&mut from);
    }
}
