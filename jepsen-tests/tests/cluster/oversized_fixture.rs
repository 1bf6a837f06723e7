//! I11: 0.1.0 accepted data without size limits. A client with gRPC's default message limit can
//! still fetch and read that data.
//!
//! The programs of 0.1.0 wrote `tests/data/v1/oversized-texts.tar.xz`, with `event append`:
//!
//! | offsets | events |
//! |---|---|
//! | 0 to 5 | the hunts `titled-1` to `titled-6`, whose titles have almost 1 MiB |
//! | 6 | the hunt `hashed`, whose clue has 150,000 answers |
//! | 7 to 9 | the batch of [`registration`] |

use huntlog_client::event;
use huntlog_client::proto::hunt_service_client::HuntServiceClient;
use huntlog_client::proto::{
    AppendRequest, Batch, HuntDefinition, ListHuntsRequest, ReadRequest, event::Kind,
};
use huntlog_jepsen::Cluster;
use huntlog_node::limits::TEXT_BYTES_MAX;
use tonic::Code;

use crate::support::{
    StoredCluster, accepted_offset, channel_to, clue, events_at, fixture, hunt_of, hunt_request,
    player_request, run, start_nodes,
};

/// A player's id with an invisible character.
const PLAYER: &str = "\u{200b}ada";

async fn start() -> StoredCluster {
    let mut stored = StoredCluster::unpack(&fixture(1, "oversized-texts.tar.xz"), 2, 1, 1).await;
    start_nodes(&mut stored.cluster).await;
    run(&stored.cluster, "cluster finalize").await.done();
    stored
}

async fn definition_of(cluster: &Cluster, hunt: &str) -> HuntDefinition {
    let mut hunts = HuntServiceClient::new(channel_to(cluster, 1).await);
    let response = hunts.get_hunt(hunt_request(hunt)).await.expect("answered");
    let hunt = response.into_inner().hunt.expect("found");
    hunt.definition.expect("it has one")
}

/// Returns the batch that is stored with sequence 1. Today's checks refuse its player's id and name.
fn registration(sequence: u64) -> AppendRequest {
    let batch = Batch {
        session: "names".to_owned(),
        epoch: 16,
        sequence,
        events: vec![
            event::hunt_created("h", hunt_of([clue("c", "x", 0)])),
            event::hunt_opened("h"),
            event::player_registered("h", PLAYER, &"x".repeat(2_048)),
        ],
        ..Batch::default()
    };
    AppendRequest {
        partition: 0,
        batch: Some(batch),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hunts_that_predate_the_size_limits_can_be_listed_queried_and_read() {
    let stored = start().await;
    let cluster = &stored.cluster;
    let mut hunts = HuntServiceClient::new(channel_to(cluster, 1).await);
    let listed = hunts.list_hunts(ListHuntsRequest::default()).await;
    let listed = listed.expect("answered").into_inner().hunts;
    let titles = Vec::from_iter(listed.iter().map(|it| (it.title.len(), it.title_cut)));
    // The limit falls inside a character of two bytes.
    let cut = (TEXT_BYTES_MAX - 1, true);
    assert_eq!(
        titles,
        [(0, false), (5, false), cut, cut, cut, cut, cut, cut]
    );

    let titled = definition_of(cluster, "titled-1").await;
    assert_eq!(
        titled.title,
        format!("x{}", "ä".repeat(TEXT_BYTES_MAX / 2 - 1))
    );
    assert!(!titled.answers_cut);
    let hashed = definition_of(cluster, "hashed").await;
    assert!(hashed.answers_cut && hashed.clues[0].answer_hashes.is_empty());
    assert_eq!((&*hashed.title, &*hashed.clues[0].id), ("short", "c"));

    let pages = events_at(cluster, 1)
        .await
        .read(ReadRequest::default())
        .await;
    let (mut pages, mut read) = (pages.expect("readable").into_inner(), Vec::new());
    while let Some(page) = pages.message().await.expect("no message is too large") {
        read.extend(page.events);
    }
    let cut = read.iter().filter(|it| it.texts_cut).map(|it| it.offset);
    assert_eq!(
        (read.len(), Vec::from_iter(cut)),
        (10, vec![0, 1, 2, 3, 4, 5, 9])
    );
    let Some(Kind::HuntCreated(created)) = read[6].event.clone().and_then(|it| it.kind) else {
        panic!("{:?}", read[6]);
    };
    assert_eq!(created.definition, Some(hashed));
}

/// I10: a retry is recognised as a duplicate, although the same events are refused as a new batch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_that_predates_the_size_limits_can_be_retried_and_its_player_queried() {
    let stored = start().await;
    let mut events = events_at(&stored.cluster, 1).await;
    let again = events.append(registration(1)).await;
    let again = again.expect("applied before").into_inner();
    assert!(again.duplicate);
    assert!(again.outcomes.iter().map(accepted_offset).eq(7..10));
    let refused = events.append(registration(2)).await.expect_err("it is new");
    assert_eq!(refused.code(), Code::InvalidArgument);

    let mut hunts = HuntServiceClient::new(channel_to(&stored.cluster, 1).await);
    let response = hunts.get_player(player_request("h", PLAYER)).await;
    let player = response.expect("answered").into_inner().player;
    let player = player.expect("found");
    let name = (player.display_name.len(), player.display_name_cut);
    assert_eq!(name, (TEXT_BYTES_MAX, true));
}
