//! A reader's rights on a node that fetches the history from another node. That node sends
//! everything, so the node that the reader called has to filter, redact and count.

use huntlog_proto::v1::event::Kind;
use huntlog_proto::v1::subscribe_request::Start;
use huntlog_proto::v1::{self};
use tonic::Request;

use super::snapshots::{client, purge, read};
use super::*;

const SECRET: &str = "windmill";

/// Gives the node identities whose tokens are their names. `local` needs no token.
fn add_identities(config: &mut Config) {
    let tables = [
        (
            "local",
            "roles = ['producer', 'reader']\nlifecycle = true\nanswers = true",
        ),
        ("reader", "roles = ['reader']"),
        ("scoped", "roles = ['reader']\nhunts = ['a']"),
        ("public", "roles = ['public']"),
    ]
    .map(|(name, rights)| {
        let hash = hex::encode(huntlog_access::hash_token(name));
        format!("[[identity]]\nname = '{name}'\ntoken_sha256 = ['{hash}']\n{rights}\n")
    });
    config.security.access_file = config.node.data_dir.with_file_name("access.toml");
    std::fs::write(&config.security.access_file, tables.concat()).expect("written");
}

fn request_by<Q>(name: Option<&str>, message: Q) -> Request<Q> {
    let mut request = Request::new(message);
    request.set_timeout(TIMEOUT);
    if let Some(name) = name {
        let token = format!("Bearer {name}").parse().expect("ASCII");
        request.metadata_mut().insert("authorization", token);
    }
    request
}

/// Appends the six events of a hunt. The fifth is a wrong attempt, and the sixth a right one.
pub(super) async fn play_hunt(nodes: &Nodes, hunt: &str) {
    let clues = vec![v1::Clue {
        id: "c".into(),
        answers: vec![SECRET.into()],
        ..Default::default()
    }];
    let definition = Some(v1::HuntDefinition {
        clues,
        ..Default::default()
    });
    let attempt = |answer| {
        Kind::ClueAttempted(v1::ClueAttempted {
            clue: "c".into(),
            answer,
        })
    };
    let display_name = "Ann".into();
    let events = [
        ("", Kind::HuntCreated(v1::HuntCreated { definition })),
        ("", Kind::HuntOpened(v1::HuntOpened {})),
        (
            "ann",
            Kind::PlayerRegistered(v1::PlayerRegistered {
                display_name,
                ..Default::default()
            }),
        ),
        ("", Kind::HuntStarted(v1::HuntStarted {})),
        ("ann", attempt(SECRET.repeat(2))),
        ("ann", attempt(SECRET.into())),
    ]
    .map(|(player, kind)| v1::Event {
        hunt: hunt.into(),
        player: player.into(),
        occurred_at: None,
        kind: Some(kind),
        metadata: Default::default(),
    });
    let Ok(CommandResult::SessionOpened { epoch, .. }) = nodes.write(opening(hunt)).await else {
        panic!("the session is not opened");
    };
    let batch = Some(v1::Batch {
        session: hunt.into(),
        epoch,
        sequence: 1,
        events: events.into(),
        ..Default::default()
    });
    let request = v1::AppendRequest {
        partition: 0,
        batch,
    };
    client(nodes.leader(), nodes)
        .append(request)
        .await
        .expect("appended");
}

/// Asks the node `away`, which has the hunt `a` only from a snapshot, about the hunt's past.
async fn check_forwarded_past(nodes: &Nodes, away: NodeId) {
    let address = format!("http://{}:7650", address(away, &nodes.dir));
    let mut hunts = v1::hunt_service_client::HuntServiceClient::connect(address)
        .await
        .expect("it listens");
    let at = Some(v1::Moment {
        moment: Some(v1::moment::Moment::Revision(2)),
        ..Default::default()
    });
    for name in [None, Some("reader")] {
        let request = v1::GetHuntRequest {
            hunt: "a".into(),
            at,
            ..Default::default()
        };
        let answer = hunts
            .get_hunt(request_by(name, request))
            .await
            .expect("forwarded");
        let hunt = answer.into_inner().hunt.expect("a hunt");
        assert_eq!(hunt.state(), v1::HuntState::Open);
        let clue = &hunt.definition.expect("defined").clues[0];
        assert_eq!(clue.answer_hashes.is_empty(), name.is_some());
    }

    let request = v1::GetScoreboardHistoryRequest {
        hunt: "a".into(),
        frames: Some(v1::get_scoreboard_history_request::Frames::Count(1)),
        ..Default::default()
    };
    let frames = hunts
        .get_scoreboard_history(request_by(Some("reader"), request))
        .await;
    let mut frames = frames.expect("forwarded").into_inner();
    let last = frames
        .message()
        .await
        .expect("read")
        .expect("a frame")
        .frames
        .remove(0);
    assert_eq!(
        last.as_of.expect("set").offset,
        12,
        "the hunt's last change, not the present"
    );
    assert_eq!(frames.message().await.expect("it ends"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_history_shows_only_what_the_reader_may_see() {
    let mut nodes = Nodes::start_with(3, add_identities).await;
    let away = nodes.followers()[0];
    nodes.stop(away).await;
    play_hunt(&nodes, "b").await;
    play_hunt(&nodes, "a").await;
    for id in nodes.running.keys() {
        nodes.ready(*id).await;
        purge(&nodes, *id).await;
    }
    nodes.start_node(away, 3).await;
    nodes.ready(away).await;
    play_hunt(&nodes, "c").await;
    nodes.ready(away).await;
    assert!(nodes.partition(away).earliest_offset().await.expect("read") > 0);
    read(&nodes, away, 0).await.expect("a holder is known");
    check_forwarded_past(&nodes, away).await;

    let check = |name: Option<&str>, events: &[v1::CommittedEvent], offsets: &[u64]| {
        assert_eq!(
            Vec::from_iter(events.iter().map(|it| it.offset)),
            offsets,
            "{name:?}"
        );
        let has_ids = format!("{events:?}").contains("\"ann\"");
        assert_eq!(has_ids, name != Some("public"), "{name:?}");
        assert_eq!(
            format!("{events:?}").contains(SECRET),
            name.is_none(),
            "{name:?}"
        );
    };
    for (name, max_events, offsets, next_offset) in [
        (None, 0, 0..18, 18),
        (Some("reader"), 5, 0..5, 5),
        (Some("scoped"), 0, 6..12, 18),
        (Some("scoped"), 5, 6..11, 11),
    ] {
        let request = request_by(
            name,
            v1::ReadRequest {
                max_events,
                ..Default::default()
            },
        );
        let mut pages = client(away, &nodes)
            .read(request)
            .await
            .expect("forwarded")
            .into_inner();
        let (mut events, mut next) = (Vec::new(), 0);
        while let Some(page) = pages.message().await.expect("read") {
            events.extend(page.events);
            next = page.next_offset;
        }
        check(name, &events, &Vec::from_iter(offsets));
        assert_eq!(next, next_offset, "{name:?}");
    }
    for (name, offsets) in [
        (Some("scoped"), Vec::from_iter(6..12)),
        (Some("public"), (0..18).filter(|it| it % 6 != 4).collect()),
    ] {
        let start = Some(Start::FromOffset(0));
        let request = request_by(
            name,
            v1::SubscribeRequest {
                start,
                ..Default::default()
            },
        );
        let mut pages = client(away, &nodes)
            .subscribe(request)
            .await
            .expect("forwarded")
            .into_inner();
        let mut events = Vec::new();
        while events.len() < offsets.len() {
            events.extend(
                pages
                    .message()
                    .await
                    .expect("read")
                    .expect("it goes on")
                    .events,
            );
        }
        check(name, &events, &offsets);
    }
    check_silence(&nodes, away).await;
    check_thaw(&nodes, away).await;
    nodes.stop_all().await;
}

/// Follows the hunt `a` as `public`, through a freeze and a thaw.
async fn check_thaw(nodes: &Nodes, away: NodeId) {
    let append = async |key: &str, kinds: Vec<Kind>| {
        let events = kinds.into_iter().map(|kind| v1::Event {
            hunt: "a".into(),
            kind: Some(kind),
            ..Default::default()
        });
        let batch = Some(v1::Batch {
            idempotency_key: key.into(),
            events: events.collect(),
            ..Default::default()
        });
        let request = v1::AppendRequest {
            partition: 0,
            batch,
        };
        let appended = client(nodes.leader(), nodes).append(request).await;
        appended.expect("appended");
    };
    let announced = Kind::Announced(v1::Announced {
        text: "hurry".into(),
        ..Default::default()
    });
    append(
        "freeze",
        vec![Kind::ScoreboardFrozen(Default::default()), announced],
    )
    .await;
    let request = v1::SubscribeRequest {
        start: Some(Start::FromOffset(1)),
        filter: Some(v1::Filter {
            hunts: vec!["a".into()],
            ..Default::default()
        }),
        ..Default::default()
    };
    let request = request_by(Some("public"), request);
    let pages = client(away, nodes).subscribe(request).await;
    let mut pages = pages.expect("forwarded").into_inner();
    let mut revisions_through = async |last| {
        let mut revisions = Vec::new();
        while revisions.last() != Some(&last) {
            let page = pages.message().await.expect("read").expect("it goes on");
            revisions.extend(page.events.iter().map(|it| it.revision));
        }
        revisions
    };
    assert_eq!(revisions_through(7).await, [1, 2, 3, 4, 6, 7]);
    append("thaw", vec![Kind::ScoreboardThawed(Default::default())]).await;
    assert_eq!(revisions_through(9).await, [8, 9]);
}

/// Subscribes as `public` to wrong answers. No page may tell when one is given.
async fn check_silence(nodes: &Nodes, away: NodeId) {
    let request = v1::SubscribeRequest {
        start: Some(Start::FromOffset(0)),
        filter: Some(v1::Filter {
            effects: vec![v1::EffectType::AnswerWrong.into()],
            ..Default::default()
        }),
        ..Default::default()
    };
    let began = Instant::now();
    let pages = client(away, nodes)
        .subscribe(request_by(Some("public"), request))
        .await;
    let mut pages = pages.expect("forwarded").into_inner();
    for hunt in 0..10 {
        play_hunt(nodes, &format!("later-{hunt}")).await;
    }
    let mut count = 0;
    while pages
        .message()
        .await
        .expect("read")
        .expect("it goes on")
        .next_offset
        < 13 * 6
    {
        count += 1;
    }
    let due = began
        .elapsed()
        .div_duration_f64(limits::SUBSCRIBE_PROGRESS_INTERVAL);
    assert!(f64::from(count) <= due + 1.0, "{count} pages");
}
