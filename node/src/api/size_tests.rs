//! I11: large responses take bounded memory.

use huntlog_machine::{Batch, Clue, Event, EventKind, HuntDefinition, encode_batch};
use prost::Message as _;

use super::*;

impl Cluster {
    /// Creates a hunt with so many answers, without the checks of an append.
    async fn create_large(&self, hunt: &str, hashes: usize) {
        let epoch = self.open("s", 1).await.epoch;
        let clue = Clue {
            id: "c".to_owned(),
            answer_hashes: vec![[7; 32]; hashes],
            ..Clue::default()
        };
        let definition = HuntDefinition {
            clues: vec![clue],
            ..HuntDefinition::default()
        };
        let command = encode_batch(&Batch {
            session: "s".to_owned(),
            epoch,
            sequence: 1,
            expected: Vec::new(),
            events: vec![Event {
                hunt: hunt.to_owned(),
                player: String::new(),
                occurred_at: None,
                kind: EventKind::HuntCreated(Box::new(definition)),
                metadata: Default::default(),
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

/// I11: the responses that one client leaves unread are limited, and do not delay other
/// clients.
#[tokio::test]
async fn unread_responses_are_bounded() {
    let cluster = Cluster::of(Nodes::start(1).await);
    let hashes = 40_000;
    cluster.create_large("large", hashes).await;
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
