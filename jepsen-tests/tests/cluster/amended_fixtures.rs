//! Hunts that 0.7.0 and 0.10.0 have amended, in `amended.tar.xz` of `tests/data/v7` and `v10`.
//!
//! The programs of those releases wrote the directories, and gave the answers in `amended.json`. In
//! every hunt, `crane` has 10 points, `buoy` 20 and `gull` 1. The treasure `chest` has 15 points and
//! one place. `buoy` and `chest` require `crane`. Each hunt had play before and after one `hunt amend`:
//!
//! | hunt | amendment | result |
//! |---|---|---|
//! | `answers` | `gold` solves `crane`, and `buoy` has 30 points | `ada` gets both clues |
//! | `treasure` | `chest` has 40 points and two places | `ada` and `bo` get the points |
//! | `requires` | `buoy` requires nothing | `ada` gets `buoy` |
//! | `times` | an earlier start | `ada` gets `crane` |
//!
//! All but the first were partial: they corrected the players, and the definition kept its old
//! values. The snapshot has the first two hunts.

use huntlog_jepsen::Cluster;
use serde_json::{Value, json};

use crate::support::{
    StoredCluster, assert_answers, assert_contains, fixture, no_node_logged_an_error, read_json,
    run, start_nodes,
};

/// Returns the points of `ada`, `bo` and `cy`.
async fn points(cluster: &Cluster, hunt: &str) -> [u64; 3] {
    let board = run(cluster, &format!("hunt scoreboard {hunt}"))
        .await
        .done();
    let rows = board["rows"].as_array().expect("a list");
    ["ada", "bo", "cy"].map(|player| {
        let row = rows.iter().find(|row| row["player"] == player);
        row.and_then(|row| row["points"].as_u64()).expect("ranked")
    })
}

async fn what_if(cluster: &Cluster, words: &str) -> Value {
    run(cluster, &format!("hunt whatif {words}")).await.done()
}

/// Amends a hunt, and checks that nothing is left to do.
async fn amend(cluster: &Cluster, words: &str) {
    let amended = run(cluster, &format!("hunt amend {words} --yes")).await;
    amended.done();
    assert_eq!(what_if(cluster, words).await["event_count"], 0, "{words}");
}

async fn opens_and_is_amended_again(level: u8) {
    let file = |name| fixture(level.into(), name);
    let mut stored = StoredCluster::unpack(&file("amended.tar.xz"), level, 1, 1).await;
    let (cluster, answers) = (&mut stored.cluster, read_json(&file("amended.json")));
    start_nodes(cluster).await;
    assert_answers(cluster, &answers).await;
    run(cluster, "cluster finalize").await.done();
    assert_answers(cluster, &answers).await;

    // A complete amendment can be taken back.
    amend(cluster, "answers --reject crane=gold").await;
    assert_eq!(points(cluster, "answers").await, [0, 40, 0]);

    // Another change would take back the treasure's points, so only a repair may.
    let other = what_if(cluster, "treasure --points crane=11").await;
    assert_contains!(other["refusals"].to_string(), "repair them first");
    amend(cluster, "treasure").await;
    let whole = "--treasure-limit chest=2 --treasure-points chest=40";
    amend(cluster, &format!("treasure --points crane=11 {whole}")).await;
    assert_eq!(points(cluster, "treasure").await, [51, 51, 31]);
    let hunt = run(cluster, "hunt get treasure").await.done();
    assert_eq!(hunt["treasures"][0]["winners"], json!(["ada", "bo"]));

    // The solves that the definition does not explain stay.
    amend(cluster, "requires --points gull=5").await;
    assert_eq!(points(cluster, "requires").await, [25, 30, 0]);
    amend(cluster, "times --points gull=5").await;
    assert_eq!(points(cluster, "times").await, [30, 10, 5]);
    no_node_logged_an_error(cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hunts_amended_by_0_7_0_keep_their_standings_and_can_be_amended_again() {
    opens_and_is_amended_again(7).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hunts_amended_by_0_10_0_keep_their_standings_and_can_be_amended_again() {
    opens_and_is_amended_again(10).await;
}
