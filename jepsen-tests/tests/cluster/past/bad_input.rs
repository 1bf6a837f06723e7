//! Questions about the past that cannot be answered. Each refusal says what can be asked instead.

use huntlog_client::proto::{self, moment::Moment};
use huntlog_client::{CallError, Client, event};
use huntlog_jepsen::Cluster;

use super::{Played, definition};
use crate::support::{append, assert_contains, run};

async fn scoreboard_at(
    client: &Client,
    hunt: &str,
    moment: Moment,
    partition: Option<u32>,
) -> Result<proto::GetScoreboardResponse, CallError> {
    let at = Some(proto::Moment {
        moment: Some(moment),
        partition,
        without_cache: false,
    });
    client
        .scoreboard(proto::GetScoreboardRequest {
            hunt: hunt.to_owned(),
            at,
            ..Default::default()
        })
        .await
}

#[track_caller]
fn refusal<T: std::fmt::Debug>(
    answer: Result<T, CallError>,
    reason: &str,
) -> huntlog_client::Refusal {
    match answer {
        Err(CallError::Refused(refusal)) if refusal.reason.as_str() == reason => (*refusal).clone(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moment_outside_the_hunt_is_refused_with_the_nearest_one() {
    let played = Played::start(1, "").await;
    let time = |seconds| Moment::Time(prost_types::Timestamp { seconds, nanos: 0 });
    for (moment, why, offset) in [
        (Moment::Offset(10), "future", 9),
        (Moment::Revision(9), "future", 9),
        (time(4_000_000_000), "future", 9),
        (Moment::Offset(1), "before_creation", 2),
        (Moment::Revision(0), "before_creation", 2),
        (time(1), "before_creation", 2),
    ] {
        let refused = refusal(
            scoreboard_at(&played.client, "h", moment, None).await,
            "OUT_OF_RANGE",
        );
        assert_eq!(
            (&*refused.metadata["why"], refused.number("offset")),
            (why, Some(offset)),
            "{moment:?}"
        );
        scoreboard_at(&played.client, "h", Moment::Offset(offset), None)
            .await
            .expect("the nearest");
    }
    refusal(
        scoreboard_at(&played.client, "h", Moment::Offset(5), Some(3)).await,
        "NOT_HERE",
    );
    refusal(
        scoreboard_at(&played.client, "none", Moment::Offset(5), None).await,
        "NOT_FOUND",
    );
    run(&played.cluster, "hunt get other --at +1m")
        .await
        .refused("start");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_is_refused_with_all_its_faults() {
    let played = Played::start(1, "").await;
    let unknown = run(
        &played.cluster,
        "hunt amend h --accept x=1 --points y=2 --yes",
    )
    .await
    .refused("INVALID");
    assert_contains!(unknown, "`x`", "`y`");

    let mut faulty = definition();
    faulty.clues[0].requires.push("nowhere".to_owned());
    faulty.clues[1].answers.clear();
    let change = Some(proto::what_if_request::Change::Definition(faulty));
    let request = proto::WhatIfRequest {
        hunt: "h".to_owned(),
        change,
        ..Default::default()
    };
    let refused = refusal(played.client.what_if(request).await, "INVALID");
    assert_eq!(refused.violations.len(), 3, "{refused:?}");
    assert_eq!(played.scoreboard("").await, "bob=2 ann=0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_retention_the_earliest_moment_is_a_snapshot() {
    let played = Played::start(1, "[retention]\nmax_age_seconds = 1\n").await;
    let client = &played.client;
    let refused = loop {
        append(
            client,
            vec![event::custom("other", "", "large", vec![0; 1_000_000]); 4],
        )
        .await;
        if let refused @ Err(_) = scoreboard_at(client, "h", Moment::Offset(8), None).await {
            break refusal(refused, "OUT_OF_RANGE");
        }
    };
    assert_eq!(refused.metadata["why"], "not_kept");
    assert!(refused.number("earliest") > Some(8), "{refused:?}");
    run(&played.cluster, "hunt whatif h --accept a=aye")
        .await
        .refused("since the hunt's creation");

    let solves = ["a", "b"].map(|clue| event::clue_attempted("h", "ann", clue, "yes"));
    append(client, solves.into()).await;
    let between = run(&played.cluster, "hunt scoreboard h --at rev:9")
        .await
        .done();
    assert_eq!(super::rows_of(&between), "bob=2 ann=1");
    assert_eq!(between["as_of"]["fold"]["origin"], "snapshot");

    // A later end needs no history, and neither does its repeat. A check of the standings does.
    let later_end = "hunt amend h --ends-at 2126-01-01T00:00Z --yes";
    assert_eq!(run(&played.cluster, later_end).await.done()["appended"], 3);
    let repeated = run(&played.cluster, later_end).await;
    assert_eq!(repeated.done()["appended"], 0);
    let repair = run(&played.cluster, "hunt amend h --yes").await;
    repair.refused("since the hunt's creation");

    // An older release may have stored a whole definition without all of its corrections.
    let mut present = definition();
    present.ends_at = Some("2126-01-01T00:00:00Z".parse().expect("a time"));
    let repeated = proto::AmendRequest {
        what_if: Some(proto::WhatIfRequest {
            hunt: "h".to_owned(),
            change: Some(proto::what_if_request::Change::Definition(present)),
            ..Default::default()
        }),
        session: "repeats".to_owned(),
        ..Default::default()
    };
    refusal(client.amend(repeated, |_| {}).await, "OUT_OF_RANGE");
}

/// Makes a hunt whose past does not fit into the nodes' memory, and asks for it.
pub(crate) async fn ask_about_too_large_a_hunt(cluster: &Cluster, client: &Client) {
    for pid in cluster.nodes().iter().filter_map(|node| node.pid()) {
        let mut prlimit = std::process::Command::new("prlimit");
        let status = prlimit
            .args([format!("--pid={pid}"), format!("--rss={}", 400 << 20)])
            .status();
        assert!(status.expect("prlimit").success());
    }
    append(
        client,
        vec![
            event::hunt_created("large", definition()),
            event::hunt_opened("large"),
        ],
    )
    .await;
    let players = 140_000;
    for first in (0..players).step_by(4_000) {
        let register = |number| {
            event::player_registered("large", &format!("{number:0>128}"), &"n".repeat(256))
        };
        append(client, (first..first + 4_000).map(register).collect()).await;
    }
    append(client, vec![event::hunt_started("large")]).await;
    for player in ["late", "last"] {
        append(client, vec![event::player_registered("large", player, "")]).await;
    }
    let at = |revision| scoreboard_at(client, "large", Moment::Revision(revision), None);
    // The nodes measure their state and their limit every few seconds.
    tokio::time::sleep(std::time::Duration::from_secs(11)).await;
    at(players + 5).await.expect("the present needs no replay");
    let refused = refusal(at(players + 4).await, "HUNT_TOO_LARGE");
    assert!(
        refused.number("state_bytes") > refused.number("state_bytes_max"),
        "{refused:?}"
    );
    assert!(refused.number("changes").is_some() && refused.number("changes_max").is_some());
    scoreboard_at(client, "large", Moment::Revision(10), None)
        .await
        .expect("an earlier moment");
}
