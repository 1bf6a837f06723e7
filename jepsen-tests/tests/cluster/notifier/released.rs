//! The released routes and fields of the scoreboard and of webhooks. See [`crate::released`].

use std::collections::BTreeSet;

use huntlog_client::event;
use serde_json::Value;

use super::sink::Sink;
use super::{PORT, Stage};
use crate::released::{add_fields, assert_kept};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_fields_of_the_scoreboard_and_of_webhooks_are_kept() {
    let stage = Stage::start(1, 1, false).await;
    let sink = Sink::start(&stage).await;
    let (hunt, site) = ("the reef", stage.site());
    let endpoint = sink.endpoint("solves", "effects = ['clue_solved']");
    let scoreboard =
        format!("[scoreboard]\nlisten = '{site}'\nhunts = ['{hunt}']\nhide_player_ids = false\n");
    stage.configure(PORT, &(scoreboard + &endpoint));
    stage.expect("init", 0, "is created").await;
    stage
        .append([
            event::player_registered(hunt, "ada", "Ada"),
            event::clue_attempted(hunt, "ada", "a", "seven"),
        ])
        .await;
    let _notifier = stage.run(PORT);

    let mut fields = BTreeSet::new();
    let delivered = sink.receives(&stage, "solves", 1).await;
    add_fields("webhook ", &delivered[0]["body"], &mut fields);
    for path in ["scoreboard.json", "history.json"] {
        let has_row = |it: &Value| it["rows"][0].is_object();
        let document = stage.serves(path, has_row).await;
        add_fields(&format!("{path} "), &document, &mut fields);
    }
    assert_kept("notifier-fields", fields);
}
