//! What a chat with the public view posts, and how soon.

use huntlog_client::event;
use huntlog_client::proto::{self, Clue, HuntDefinition, event::Kind};
use serde_json::Value;

use super::sink::Sink;
use super::{PORT, Stage};
use crate::support::{clue, hunt_of};

fn frozen(hunt: &str) -> proto::Event {
    event::of_kind(hunt, "", Kind::ScoreboardFrozen(proto::ScoreboardFrozen {}))
}

/// Returns the lines of requests to Discord, as it shows them.
fn lines(requests: &[Value]) -> Vec<String> {
    let line = |request: &Value| {
        let content = request["body"]["content"].as_str().expect("a line");
        content.replace('\\', "")
    };
    requests.iter().map(line).collect()
}

/// Returns a hunt whose clue `cave` is locked until `path` is solved.
fn cliffs() -> HuntDefinition {
    let path = Clue {
        title: "The Path".to_owned(),
        ..clue("path", "seven", 5)
    };
    let cave = Clue {
        title: "The Cave".to_owned(),
        requires: vec!["path".to_owned()],
        ..clue("cave", "seven", 5)
    };
    HuntDefinition {
        title: "Cliffs".to_owned(),
        ..hunt_of([path, cave])
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_hunts_notices_are_posted_and_its_play_is_not() {
    let stage = Stage::start(1, 1, true).await;
    let sink = Sink::start(&stage).await;
    let hunt = "cliffs";
    stage
        .append([
            event::hunt_created(hunt, cliffs()),
            event::hunt_started(hunt),
            event::player_registered(hunt, "ada", "Ada"),
        ])
        .await;
    let tables = [
        sink.endpoint("chat", "format = 'discord'"),
        sink.endpoint("site", "public_view = true"),
    ];
    stage.configure(PORT, &tables.concat());
    let init = "init --tls-cert secrets/root.pem --tls-key secrets/root.key";
    stage.expect(init, 0, "is created").await;
    let _notifier = stage.run(PORT);

    let rescheduled = Kind::HuntRescheduled(proto::HuntRescheduled {
        ends_at: Some(prost_types::Timestamp {
            seconds: 4_070_908_800,
            nanos: 0,
        }),
        reason: "only Ada is through".to_owned(),
        ..Default::default()
    });
    stage
        .append([
            frozen(hunt),
            event::player_registered(hunt, "bo", "Bo"),
            event::clue_attempted(hunt, "ada", "path", "seven"),
            event::clue_attempted(hunt, "ada", "cave", "seven"),
            event::announced(hunt, "path", "Storm: leave the cliff path"),
            event::announced(hunt, "cave", "Bring a lamp"),
            event::hunt_paused(hunt),
            event::hunt_resumed(hunt),
            event::of_kind(hunt, "", rescheduled),
            event::hunt_finished(hunt),
        ])
        .await;
    for endpoint in ["chat", "site"] {
        assert_eq!(stage.drain(endpoint).await, 0);
    }
    let thawed = Kind::ScoreboardThawed(proto::ScoreboardThawed {});
    stage.append([event::of_kind(hunt, "", thawed)]).await;

    assert_eq!(
        lines(&sink.receives(&stage, "chat", 7).await),
        [
            "[Cliffs] scoreboard frozen",
            "[Cliffs] announced (The Path): Storm: leave the cliff path",
            "[Cliffs] hunt paused",
            "[Cliffs] hunt resumed",
            "[Cliffs] hunt rescheduled (ends at 2099-01-01T00:00:00Z)",
            "[Cliffs] hunt finished",
            "[Cliffs] scoreboard thawed",
        ]
    );
    // A webhook's revisions would show how much has been played.
    let site = sink.receives(&stage, "site", 2).await;
    assert_eq!(site[0]["attributes"]["type"], "huntlog.scoreboard_frozen");
    assert_eq!(site[1]["attributes"]["type"], "huntlog.scoreboard_thawed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancellation_is_posted_during_a_freeze_and_a_deleted_hunts_notices_are_not() {
    let stage = Stage::start(1, 1, false).await;
    let sink = Sink::start(&stage).await;
    let settings = "format = 'discord'\nkinds = ['announced', 'hunt_cancelled']";
    stage.configure(PORT, &sink.endpoint("chat", settings));
    stage.expect("init", 0, "is created").await;
    for hunt in ["the reef", "pier"] {
        stage
            .append([
                frozen(hunt),
                event::announced(hunt, "", "Go home"),
                event::hunt_cancelled(hunt, "fog"),
            ])
            .await;
    }
    stage.append([event::hunt_deleted("the reef")]).await;

    let _notifier = stage.run(PORT);
    assert_eq!(stage.drain("chat").await, 0);
    assert_eq!(
        lines(&sink.accepted("chat")),
        [
            "[Harbour] announced: Go home",
            "[Harbour] hunt cancelled: fog"
        ]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_posted_events_take_a_turn_of_slack() {
    let stage = Stage::start(1, 1, false).await;
    let sink = Sink::start(&stage).await;
    stage
        .append([event::player_registered("pier", "ada", "Ada")])
        .await;
    stage.configure(PORT, &sink.endpoint("chat", "format = 'slack'"));
    stage.expect("init", 0, "is created").await;
    let _notifier = stage.run(PORT);
    let announced = |text: &str| event::announced("pier", "", text);
    let seconds = |request: &Value| request["time"].as_f64().expect("a time");

    // The notifier can tell by itself that these are not public.
    let mut events = vec![announced("one")];
    for number in 0..30 {
        let guess = number.to_string();
        events.push(event::clue_attempted("pier", "ada", "a", &guess));
        events.push(event::custom("pier", "ada", "position", "north"));
    }
    events.push(announced("two"));
    stage.append(events).await;
    let posts = sink.receives(&stage, "chat", 2).await;
    let gap = seconds(&posts[1]) - seconds(&posts[0]);
    assert!(gap < 20.0, "{gap}");
    let reads = stage.calls("Read").await;
    assert!((1..10).contains(&reads), "{reads}");

    // Only a node can tell that these are not.
    let mut events = vec![frozen("pier")];
    events.extend((0..40).map(|it| event::player_registered("pier", &format!("p{it}"), "")));
    events.extend(["three", "four", "five", "six"].map(announced));
    stage.append(events).await;
    let posts = sink.receives(&stage, "chat", 7).await;
    assert_eq!(posts[3]["body"]["text"], "[Harbour] announced: three");
    let gap = seconds(&posts[3]) - seconds(&posts[2]);
    assert!(gap < 20.0, "{gap}");

    // Posts are still a second apart, except that a busy machine can delay the first.
    let span = seconds(&posts[6]) - seconds(&posts[2]);
    assert!(span > 2.0, "{span}");
}
