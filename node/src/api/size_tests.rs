//! I11: earlier releases accepted data without size limits. A client with gRPC's default
//! message limit can still fetch and read that data.

use huntlog_machine::{
    Batch, Clue, Event, EventKind, HuntDefinition, LEVEL_RESULT_LIMITS, encode_batch,
    encode_raise_level,
};
use prost::Message as _;

use super::*;

impl Cluster {
    /// Creates a hunt as a release without limits would have.
    async fn create_unlimited(&self, batch: (u64, u64), hunt: &str, title: &str, hashes: usize) {
        let (epoch, sequence) = batch;
        let clue = Clue {
            id: "c".to_owned(),
            answer_hashes: vec![[7; 32]; hashes],
            ..Clue::default()
        };
        let definition = HuntDefinition {
            title: title.to_owned(),
            clues: vec![clue],
            ..HuntDefinition::default()
        };
        let command = encode_batch(&Batch {
            session: "s".to_owned(),
            epoch,
            sequence,
            expected: Vec::new(),
            events: vec![Event {
                hunt: hunt.to_owned(),
                player: String::new(),
                occurred_at: None,
                kind: EventKind::HuntCreated(Box::new(definition)),
            }],
        });
        let receiver = self.partition.submit(command).expect("it leads");
        receiver.await.expect("answered").expect("applied");
    }

    async fn definition_of(&self, hunt: &str) -> v1::HuntDefinition {
        let request = v1::GetHuntRequest {
            hunt: hunt.to_owned(),
            ..v1::GetHuntRequest::default()
        };
        let response = self.hunts().get_hunt(request).await.expect("answered");
        let hunt = response.into_inner().hunt.expect("found");
        hunt.definition.expect("it has one")
    }
}

#[tokio::test]
async fn hunts_that_predate_the_size_limits_can_be_listed_queried_and_read() {
    let cluster = Cluster::start().await;
    let epoch = cluster.open("s", 1).await.epoch;
    // The `x` shifts the two-byte characters, so that the limit falls inside one of them.
    let title = format!("x{}", "ä".repeat(limits::EVENT_BYTES_MAX / 2 - 100));
    for number in 1..=6 {
        let hunt = format!("titled-{number}");
        cluster
            .create_unlimited((epoch, number), &hunt, &title, 1)
            .await;
    }
    cluster
        .create_unlimited((epoch, 7), "hashed", "short", 150_000)
        .await;

    let mut hunts = cluster.hunts();
    let listed = hunts.list_hunts(v1::ListHuntsRequest::default()).await;
    let listed = listed.expect("answered").into_inner();
    let titles: Vec<_> = listed
        .hunts
        .iter()
        .map(|hunt| (hunt.title.len(), hunt.title_cut))
        .collect();
    let cut = (limits::TEXT_BYTES_MAX - 1, true);
    assert_eq!(titles, [(5, false), cut, cut, cut, cut, cut, cut]);

    let titled = cluster.definition_of("titled-1").await;
    assert_eq!(titled.title.len(), limits::TEXT_BYTES_MAX - 1);
    assert!(title.starts_with(&titled.title) && !titled.answers_cut);
    let hashed = cluster.definition_of("hashed").await;
    assert!(hashed.answers_cut && hashed.clues[0].answer_hashes.is_empty());
    assert_eq!(
        (hashed.title.as_str(), hashed.clues[0].id.as_str()),
        ("short", "c")
    );

    let read = cluster
        .read(from_offset(0))
        .await
        .expect("no message is too large");
    let read: Vec<_> = read.into_iter().flat_map(|page| page.events).collect();
    assert_eq!(read.len(), 7);
    let cut: Vec<_> = read.iter().map(|event| event.texts_cut).collect();
    assert_eq!(cut, [true, true, true, true, true, true, false]);
    let created = read[6].event.clone().and_then(|event| event.kind);
    let definition = Some(hashed);
    let expected = v1::event::Kind::HuntCreated(v1::HuntCreated { definition });
    assert_eq!(created, Some(expected));
}

/// I10: a batch that was applied at a lower feature level is still recognised as a
/// duplicate at level 3, which would refuse it as a new batch.
#[tokio::test]
async fn oversized_data_from_below_level_3_is_still_served_at_level_3() {
    let cluster = Cluster::start().await;
    let epoch = cluster.open("s", 1).await.epoch;
    let registered = v1::PlayerRegistered {
        display_name: "x".repeat(2 * limits::TEXT_BYTES_MAX),
        ..Default::default()
    };
    let kind = v1::event::Kind::PlayerRegistered(registered);
    let opened = event("h", "", v1::event::Kind::HuntOpened(v1::HuntOpened {}));
    let events = vec![created("h"), opened, event("h", "\u{200b}ada", kind)];
    let sent = batch(epoch, 1, events);
    let first = cluster.append(sent.clone()).await.expect("applied");
    assert!(first.outcomes.iter().all(is_accepted));
    let again = cluster.append(sent.clone()).await.expect("applied before");
    assert!(again.duplicate);

    let raised = cluster
        .partition
        .submit(encode_raise_level(LEVEL_RESULT_LIMITS));
    raised
        .expect("it leads")
        .await
        .expect("answered")
        .expect("applied");
    let again = cluster.append(sent.clone()).await.expect("applied before");
    assert!(again.duplicate);
    assert_eq!(again.outcomes, first.outcomes);
    let next = v1::Batch {
        sequence: 2,
        ..sent
    };
    let refused = cluster.append(next).await.expect_err("it is new");
    assert_eq!(refused.code(), Code::InvalidArgument);

    let mut hunts = cluster.hunts();
    let response = hunts.get_player(v1::GetPlayerRequest {
        hunt: "h".to_owned(),
        player: "\u{200b}ada".to_owned(),
        ..v1::GetPlayerRequest::default()
    });
    let player = response.await.expect("answered").into_inner().player;
    let player = player.expect("found");
    let name = (player.display_name.len(), player.display_name_cut);
    assert_eq!(name, (limits::TEXT_BYTES_MAX, true));
}

/// I11: the responses that one client leaves unread are limited, and do not delay other
/// clients.
#[tokio::test]
async fn unread_responses_are_bounded() {
    let cluster = Cluster::start().await;
    let epoch = cluster.open("s", 1).await.epoch;
    let hashes = 40_000;
    cluster
        .create_unlimited((epoch, 1), "large", "", hashes)
        .await;
    let narrow = cluster.endpoint.clone();
    let narrow = narrow.initial_stream_window_size(65_535).connect_lazy();
    let request = v1::GetHuntRequest {
        hunt: "large".to_owned(),
        ..v1::GetHuntRequest::default()
    };
    let ask = async || {
        let mut grpc = tonic::client::Grpc::new(narrow.clone());
        grpc.ready().await.expect("connected");
        let to = "/huntlog.v1.HuntService/GetHunt".parse().expect("a path");
        let request = tonic::Request::new(request.encode_to_vec());
        let response = grpc.server_streaming(request, to, Raw).await;
        response.expect("it begins").into_inner()
    };
    let mut unsent = Vec::new();
    for _ in 0..=limits::UNSENT_BYTES_PER_CONNECTION_MAX / (34 * hashes) {
        unsent.push(ask().await);
    }
    let last = unsent.last_mut().expect("there are some");
    let refused = last.message().await.expect_err("there is no room");
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert_eq!(info(&refused).reason, "OVERLOADED");
    let response = cluster.definition_of("large").await;
    assert_eq!(response.clues[0].answer_hashes.len(), hashes);

    // Only closing the connection frees the memory of its responses.
    tokio::time::pause();
    tokio::time::advance(limits::READER_STALL_MAX).await;
    tokio::time::resume();
    cluster.context.budgets().unsent().close_stalled();
    let lost = unsent[0].message().await.expect_err("it is closed");
    assert!(lost.get_details_error_info().is_none(), "{lost:?}");
}
