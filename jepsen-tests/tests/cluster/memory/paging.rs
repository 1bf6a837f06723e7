//! Work that a node does not repeat.

use huntlog_client::{event, proto};
use serde_json::Value;

use super::{HUNT, fill_hunt, player};
use crate::support::{LONG_TIMERS, append, client_of, get, metric_of, spec_of, start_cluster};

#[tokio::test]
async fn a_later_page_over_http_shows_the_first_pages_moment_without_a_replay() {
    let cluster = start_cluster(1, LONG_TIMERS).await;
    let (client, node) = (client_of(&cluster), spec_of(&cluster, 1));
    let revision = fill_hunt(&client, 3).await;
    let page = async |path: &str| -> Value {
        let response = get(&node.client_address(), &format!("/v1/hunts/{HUNT}/{path}")).await;
        let (_, body) = response.split_once("\r\n\r\n").expect("a body");
        serde_json::from_str(body).expect("JSON")
    };
    let folded = async || {
        metric_of(node, "huntlog_changes_folded_total")
            .await
            .to_string()
    };

    assert_eq!(
        page("scoreboard?page_size=1").await["as_of"]["revision"],
        revision
    );
    let token = page("players?page_size=2").await["next_page_token"].take();
    let solve = |number| event::clue_attempted(HUNT, &player(number), "c100", "yes");
    append(&client, vec![solve(2), solve(1)]).await;
    let second = page(&format!("scoreboard?page_size=1&skip=1&at=rev:{revision}")).await;
    assert_eq!(second["rows"][0]["player"], player(1));
    assert_eq!(second["rows"][0]["points"], 100);
    let token = token.as_str().expect("a token");
    let last = page(&format!("players?page_token={token}&at=rev:{revision}")).await;
    assert_eq!(last["players"][0]["points"], 100);
    assert_eq!(folded().await, "0");

    // This moment lies within an entry, and no page has shown it. Only the first request replays the hunt.
    let within = format!("scoreboard?skip=1&at=rev:{}", revision + 1);
    assert_eq!(page(&within).await["rows"][0]["player"], player(0));
    let replayed: u64 = folded().await.parse().expect("a count");
    assert_eq!(page(&within).await["rows"][0]["player"], player(0));
    assert_eq!(folded().await, (replayed + 2).to_string());
}

#[tokio::test]
async fn first_pages_over_http_do_not_displace_the_view_of_an_export() {
    let cluster = start_cluster(1, LONG_TIMERS).await;
    let (client, node) = (client_of(&cluster), spec_of(&cluster, 1));
    let revision = fill_hunt(&client, 3).await;
    let revision_of_page = async |skip, wanted| {
        let request = proto::GetScoreboardRequest {
            hunt: HUNT.to_owned(),
            page_size: 1,
            skip,
            view_revision: Some(wanted),
            ..Default::default()
        };
        let page = client.scoreboard(request).await.expect("a page");
        page.as_of.unwrap_or_default().revision
    };
    revision_of_page(0, 0).await;
    // A node keeps 16 views.
    for _ in 0..17 {
        append(&client, vec![event::custom(HUNT, "", "note", vec![])]).await;
        get(
            &node.client_address(),
            "/v1/hunts/big/scoreboard?page_size=1",
        )
        .await;
    }
    assert_eq!(revision_of_page(1, revision).await, revision);
}
