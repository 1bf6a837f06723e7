//! Moments, histories, what-ifs and corrections on real nodes.

mod bad_input;
mod commands;
mod moments;
mod scores;

use huntlog_client::proto::{self, Event};
use huntlog_client::{Client, ClientOptions, event};
use huntlog_jepsen::Cluster;
use serde_json::Value;

use crate::members::{Answer, ask};
use crate::monitoring::CALM;

pub(crate) use bad_input::ask_about_too_large_a_hunt;

/// A cluster with the hunt `h`. The clue `b` requires `a`, and the right answer to both is `yes`.
///
/// | offset | event |
/// |---|---|
/// | 0 | another hunt is created |
/// | 1 to 5 | `h` is created and opened, `ann` and `bob` register, `h` starts |
/// | 6 | `ann` answers `aye` to `a`; her `yes` to `b` is then rejected |
/// | 7, 8 | `bob` solves `a` and `b` |
struct Played {
    cluster: Cluster,
    client: Client,
}

pub(crate) fn definition() -> proto::HuntDefinition {
    let clue = |id: &str, requires: &[&str]| proto::Clue {
        id: id.to_owned(),
        answers: vec!["yes".to_owned()],
        points: 1,
        requires: requires.iter().map(|it| (*it).to_owned()).collect(),
        ..Default::default()
    };
    proto::HuntDefinition {
        clues: vec![clue("a", &[]), clue("b", &["a"])],
        ..Default::default()
    }
}

async fn append(client: &Client, events: Vec<Event>) {
    let producer = client.session("game").await.expect("opened");
    producer
        .append_batch(events)
        .await
        .expect("room")
        .await
        .expect("appended");
}

impl Played {
    async fn start(nodes: u64, config: &str) -> Self {
        let mut cluster = Cluster::prepare(nodes, &format!("{CALM}{config}")).expect("files");
        cluster.start_all().expect("started");
        cluster.wait_ready().await.expect("ready");
        let client =
            Client::connect(cluster.endpoints(), ClientOptions::default()).expect("addresses");
        let opening = vec![
            event::hunt_created("other", definition()),
            event::hunt_created("h", definition()),
            event::hunt_opened("h"),
            event::player_registered("h", "ann", ""),
            event::player_registered("h", "bob", ""),
            event::hunt_started("h"),
        ];
        append(&client, opening).await;
        let attempts = [
            ("ann", "a", "aye"),
            ("ann", "b", "yes"),
            ("bob", "a", "yes"),
            ("bob", "b", "yes"),
        ];
        for (player, clue, answer) in attempts {
            append(
                &client,
                vec![event::clue_attempted("h", player, clue, answer)],
            )
            .await;
        }
        Self { cluster, client }
    }

    async fn ask(&self, words: &str) -> Answer {
        ask(
            &self.cluster.endpoints(),
            &Vec::from_iter(words.split_whitespace()),
        )
        .await
    }

    /// Returns the scoreboard of `h` as `player=points`, best first.
    async fn scoreboard(&self, options: &str) -> String {
        rows_of(
            &self
                .ask(&format!("hunt scoreboard h {options}"))
                .await
                .done(),
        )
    }
}

fn rows_of(scoreboard: &Value) -> String {
    let rows = scoreboard["rows"].as_array().expect("rows").iter();
    Vec::from_iter(rows.map(|row| {
        format!(
            "{}={}",
            row["player"].as_str().expect("an id"),
            row["points"]
        )
    }))
    .join(" ")
}
