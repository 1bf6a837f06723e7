//! Moments, histories, what-ifs and corrections on real nodes.

mod answers;
mod bad_input;
mod changes;
mod commands;
mod live;
mod moments;
mod scores;

use huntlog_client::proto;
use huntlog_client::{Client, event};
use huntlog_jepsen::Cluster;
use serde_json::Value;

use crate::support::{LONG_TIMERS, append, client_of, clue, hunt_of, run, start_cluster};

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

fn definition() -> proto::HuntDefinition {
    let mut second = clue("b", "yes", 1);
    second.requires.push("a".to_owned());
    hunt_of([clue("a", "yes", 1), second])
}

impl Played {
    async fn start(nodes: u64, config: &str) -> Self {
        let cluster = start_cluster(nodes, &format!("{LONG_TIMERS}{config}")).await;
        let client = client_of(&cluster);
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

    /// Writes a file into the directory in which huntctl works.
    fn file(&self, name: &str, text: &str) {
        std::fs::write(self.cluster.dir().join(name), text).expect("written");
    }

    /// Returns the scoreboard of `h` as `player=points`, best first.
    async fn scoreboard(&self, options: &str) -> String {
        let line = format!("hunt scoreboard h {options}");
        rows_of(&run(&self.cluster, &line).await.done())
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
