//! The quota and the audit records of an amendment.

use huntlog_client::event;
use huntlog_client::proto::{self, ErrorReason, what_if_request::Change};

use super::callers::{Callers, SOLUTION, running_hunt};

const SLOW: &str = "roles = ['producer', 'reader']\nanswers = true\nlifecycle = true\n\
    quota = { events_per_second = 5 }";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_amendment_waits_for_no_quota_and_is_audited_where_it_arrives() {
    let callers = Callers::start(3, &[("slow", SLOW)]).await;
    callers.append_events(running_hunt("h")).await;
    // A change of points takes two events for each player, which is more than one batch.
    for first in [0, 700, 1_400] {
        let play = |number| {
            let player = format!("p{number}");
            [
                event::player_registered("h", &player, ""),
                event::clue_attempted("h", &player, "c", SOLUTION),
            ]
        };
        let events = (first..first + 700).flat_map(play).collect();
        callers.append_events(events).await;
    }
    let slow = callers.client(callers.follower, "slow");
    let amend = async |points| {
        let clues = vec![proto::ClueChange {
            clue: "c".to_owned(),
            points: Some(points),
            ..Default::default()
        }];
        let mut request = proto::AmendRequest {
            what_if: Some(proto::WhatIfRequest {
                hunt: "h".to_owned(),
                change: Some(Change::Changes(proto::Changes {
                    clues,
                    ..Default::default()
                })),
                ..Default::default()
            }),
            session: "amending".to_owned(),
            ..Default::default()
        };
        request.confirmation = slow
            .amend(request.clone(), |_| ())
            .await?
            .response
            .confirmation;
        slow.amend(request, |_| ()).await
    };
    let amended = tokio::time::timeout(super::callers::TIMEOUT, amend(7)).await;
    assert!(
        amended
            .expect("in time")
            .expect("amended")
            .response
            .appended
            > 4_096
    );

    // The identity is in debt now.
    let refused = slow.append_keyed("key", super::callers::positions("h", 1));
    let refused = refused.await.expect_err("over the quota").to_string();
    assert!(refused.contains(ErrorReason::Quota.name()), "{refused}");

    let arguments_on = async |node| -> Vec<String> {
        let lines = callers.audit_lines(node).await.into_iter();
        let own = lines.filter(|line| line["identity"] == "slow" && line["event"] == "append");
        own.map(|line| line["arguments"].to_string()).collect()
    };
    let on_follower = arguments_on(callers.follower).await;
    assert!(
        matches!(&on_follower[..], [line] if line.contains("Amend")),
        "{on_follower:?}"
    );
    let on_leader = arguments_on(callers.leader).await;
    let last = on_leader.last().expect("a record");
    assert!(last.contains("ClueChanged"), "{last}");
}
