//! The plain answers of `answers_changed` are hashed by the definition that precedes them in the log.

use serde_json::{Value, json};

use super::Played;
use crate::support::{Answer, run};

fn definition(matching: &str) -> Value {
    json!({"definition": {"clues": [{"id": "lock", "answers": ["R-41"], "points": 1, "match": matching}]}})
}

/// Appends events to `hunt` from a file. Each has its player, its kind and its content.
async fn append_file(
    played: &Played,
    hunt: &str,
    flags: &str,
    events: &[(&str, &str, Value)],
) -> Answer {
    let line = |(player, kind, content): &(&str, &str, Value)| {
        format!(
            "{}\n",
            json!({"hunt": hunt, "player": player, *kind: content})
        )
    };
    played.file("events.jsonl", &events.iter().map(line).collect::<String>());
    run(
        &played.cluster,
        &format!("event append --file events.jsonl {flags}"),
    )
    .await
}

fn changed() -> (&'static str, &'static str, Value) {
    (
        "",
        "answers_changed",
        json!({"clue": "lock", "remove": ["R-41"], "add": ["R-42"]}),
    )
}

/// Starts `hunt`, and returns those of three answers that solve.
async fn right_answers(played: &Played, hunt: &str) -> Vec<&'static str> {
    run(&played.cluster, &format!("hunt open {hunt}"))
        .await
        .done();
    run(&played.cluster, &format!("hunt start {hunt}"))
        .await
        .done();
    let mut right = Vec::new();
    for answer in ["R-41", "R42", "R-42"] {
        let events = [
            (answer, "player_registered", json!({})),
            (
                answer,
                "clue_attempted",
                json!({"clue": "lock", "answer": answer}),
            ),
        ];
        let printed = append_file(played, hunt, "", &events).await.text();
        right.extend(printed.contains("clue_solved").then_some(answer));
    }
    right
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_count_in_order_with_definitions_in_flight() {
    let played = Played::start(3, "").await;
    let created = |matching| ("", "hunt_created", definition(matching));
    let replaced = || ("", "definition_replaced", definition("exact"));

    append_file(&played, "replaced", "", &[created("normal")])
        .await
        .done();
    append_file(&played, "replaced", "", &[replaced(), changed()])
        .await
        .done();
    assert_eq!(right_answers(&played, "replaced").await, ["R-42"]);

    for (hunt, flags) in [("in-flight", ""), ("one-batch", "--atomic=false")] {
        append_file(&played, hunt, flags, &[created("exact"), changed()])
            .await
            .done();
        assert_eq!(right_answers(&played, hunt).await, ["R-42"], "{hunt}");
    }

    // The machine may reject the replacement, so no hash is certain.
    append_file(&played, "unsure", "", &[created("normal")])
        .await
        .done();
    let refused = append_file(
        &played,
        "unsure",
        "--atomic=false",
        &[replaced(), changed()],
    )
    .await;
    refused.refused("send this event in a later batch");
}
