use std::convert::Infallible;

use bytes::Bytes;
use futures::channel::mpsc;
use http_body::Frame;
use http_body_util::StreamBody;
use huntlog_proto::keepalive::Keepalive;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::*;

const LEADER: NodeId = NodeId(1);
const FULL_FRAME_BYTES: usize = 8 * PROGRESS_BYTES;

/// A connection with one watched request, for which the test plays HTTP/2.
struct Link {
    transfers: SlowTransfers,
    sender: DuplexStream,
    receiver: Keepalive<DuplexStream>,
    frames: mpsc::UnboundedSender<Result<Frame<Bytes>, Infallible>>,
    body: Body,
}

impl Link {
    fn new() -> Self {
        let (transfers, activity) = (SlowTransfers::default(), Arc::<Activity>::default());
        let (sender, receiver) = tokio::io::duplex(PROGRESS_BYTES);
        let (frames, body) = mpsc::unbounded();
        let request = http::Request::builder()
            .header(SENDER_HEADER, LEADER.0)
            .body(Body::new(StreamBody::new(body)))
            .unwrap();
        Self {
            body: transfers.watch(activity.clone(), request).into_body(),
            receiver: Keepalive::new(receiver, Duration::from_hours(1), activity),
            transfers,
            sender,
            frames,
        }
    }

    async fn receive_bytes(&mut self, bytes: usize, step_ms: u64) {
        for step in vec![0; bytes].chunks_mut(PROGRESS_BYTES) {
            tokio::time::advance(Duration::from_millis(step_ms)).await;
            self.sender.write_all(step).await.unwrap();
            self.receiver.read_exact(step).await.unwrap();
        }
    }

    async fn receive_frames(&mut self, count: usize, bytes: usize, step_ms: u64) {
        for _ in 0..count {
            self.receive_bytes(bytes, step_ms).await;
            self.frames
                .unbounded_send(Ok(Frame::data(vec![0; bytes].into())))
                .unwrap();
            self.body.frame().await.unwrap().unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_frame_counts_until_its_bytes_stop() {
    let mut link = Link::new();
    link.receive_bytes(2 * PROGRESS_BYTES, 500).await;
    assert!(link.transfers.is_arriving(LEADER));
    assert!(!link.transfers.is_arriving(NodeId(2)));
    tokio::time::advance(limits::PEER_RESPONSE_TIMEOUT).await;
    assert!(!link.transfers.is_arriving(LEADER));
}

#[tokio::test(start_paused = true)]
async fn a_long_message_of_quick_frames_counts() {
    let mut link = Link::new();
    link.receive_frames(40, FULL_FRAME_BYTES, 1).await;
    assert!(link.transfers.is_arriving(LEADER));
}

#[tokio::test(start_paused = true)]
async fn short_messages_count_only_if_their_frames_are_slow() {
    let mut link = Link::new();
    link.receive_frames(100, 100_000, 1).await;
    assert!(!link.transfers.is_arriving(LEADER));
    link.receive_frames(3, 100_000, 20).await;
    assert!(link.transfers.is_arriving(LEADER));
}

#[tokio::test(start_paused = true)]
async fn the_slowest_link_has_no_gap_between_two_frames() {
    let mut link = Link::new();
    link.receive_frames(1, FULL_FRAME_BYTES, 700).await;
    link.receive_bytes(PROGRESS_BYTES, 700).await;
    tokio::time::advance(Duration::from_millis(700)).await;
    assert!(link.transfers.is_arriving(LEADER));
}

#[tokio::test(start_paused = true)]
async fn frames_that_nobody_reads_are_no_slow_transfer() {
    let mut link = Link::new();
    link.receive_bytes(2 * FULL_FRAME_BYTES, 100).await;
    assert!(!link.transfers.is_arriving(LEADER));
}
