//! Filtered readers and subscribers that fall behind, break off and resume (I46).
//!
//! They use the generated stubs, because the library would hide a repeated event.

use std::net::IpAddr;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::subscribe_request::Start;
use huntlog_client::proto::{CommittedEvent, ReadRequest, SubscribeRequest};
use huntlog_node::limits;
use huntlog_planted::thresholds::READ_MESSAGE_BYTES_TARGET;
use prost::Message;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::Shared;
use super::filters::Selection;
use crate::past::Stop;
use crate::sim::random::Random;

/// The silence after which a follower tries another node.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Messages, each with its events and the offset to resume from.
type Pages = BoxStream<'static, Result<(Vec<CommittedEvent>, u64), Status>>;

pub(super) struct Follower {
    selection: Selection,
    random: Random,
    start_offset: u64,
    next_offset: u64,
    received: Vec<CommittedEvent>,
    /// The most bytes that a message had before its last event.
    message_bytes_max: usize,
}

impl Follower {
    pub(super) fn new(selection: Selection, earliest: u64, mut random: Random) -> Self {
        // This lies within the batch that has created the hunts.
        let start_offset = earliest + random.below(20);
        Self {
            selection,
            random,
            start_offset,
            next_offset: start_offset,
            received: Vec::new(),
            message_bytes_max: 0,
        }
    }

    /// Follows the log up to `end`, at `node` for as long as that works.
    pub(super) async fn run(
        mut self,
        shared: &Shared,
        ip: IpAddr,
        mut node: u64,
        end: watch::Receiver<Option<u64>>,
    ) -> Result<Self, Stop> {
        // With a small window, the node has to hold back the pages of a slow client.
        let window_bytes = *self.random.pick(&[None, Some(500)]);
        let mut channel = shared.channel_to(ip, node, window_bytes);
        while !self.has_reached(&end) {
            self.maybe_pause(2).await;
            let Err(status) = self
                .take_stream(channel.clone(), shared.partition, &end)
                .await
            else {
                continue;
            };
            match status.code() {
                Code::OutOfRange if shared.gives_up => break,
                Code::OutOfRange
                | Code::InvalidArgument
                | Code::PermissionDenied
                | Code::DataLoss => {
                    return Err(self.violation("I46", &format!("is refused: {status}")));
                }
                // A broken connection has this code too, but no details.
                Code::Internal if !status.details().is_empty() => {
                    return Err(self.violation("I46", &format!("fails: {status}")));
                }
                _ => sleep(Duration::from_millis(200)).await,
            }
            node = *self.random.pick(&shared.members.lock());
            channel = shared.channel_to(ip, node, window_bytes);
        }
        Ok(self)
    }

    fn has_reached(&self, end: &watch::Receiver<Option<u64>>) -> bool {
        end.borrow().is_some_and(|end| self.next_offset >= end)
    }

    async fn maybe_pause(&mut self, one_in: u64) {
        if self.random.one_in(one_in) {
            sleep(Duration::from_millis(self.random.below(1_000))).await;
        }
    }

    /// Opens a read or a subscription, and takes some of its messages.
    async fn take_stream(
        &mut self,
        channel: Channel,
        partition: u32,
        end: &watch::Receiver<Option<u64>>,
    ) -> Result<(), Status> {
        let silent = |_| Status::unavailable("the node is silent");
        let mut pages = timeout(SILENCE_MAX, self.open(channel, partition))
            .await
            .map_err(silent)??;
        while !self.has_reached(end)
            && let Some((events, next_offset)) = timeout(SILENCE_MAX, pages.try_next())
                .await
                .map_err(silent)??
        {
            let bytes = events.iter().rev().skip(1).map(Message::encoded_len).sum();
            self.message_bytes_max = self.message_bytes_max.max(bytes);
            self.received.extend(events);
            self.next_offset = next_offset;
            if end.borrow().is_none() {
                self.maybe_pause(8).await;
                if self.random.one_in(12) {
                    break;
                }
            }
        }
        Ok(())
    }

    async fn open(&mut self, channel: Channel, partition: u32) -> Result<Pages, Status> {
        let mut service = EventServiceClient::new(channel);
        let filter = Some(self.selection.filter.clone());
        if self.random.one_in(3) {
            let read = ReadRequest {
                partition,
                from_offset: self.next_offset,
                max_events: *self.random.pick(&[0, 0, 1, 5]),
                filter,
                consistency: None,
                passed_freezes: Vec::new(),
                from_time: self.selection.from_time,
                ..Default::default()
            };
            let pages = service.read(self.request(read)).await?.into_inner();
            return Ok(pages.map_ok(|page| (page.events, page.next_offset)).boxed());
        }
        let subscribe = SubscribeRequest {
            partition,
            start: Some(Start::FromOffset(self.next_offset)),
            filter,
            from_time: self.selection.from_time,
            ..SubscribeRequest::default()
        };
        let pages = service
            .subscribe(self.request(subscribe))
            .await?
            .into_inner();
        Ok(pages.map_ok(|page| (page.events, page.next_offset)).boxed())
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let yes = || MetadataValue::from_static("1");
        request
            .metadata_mut()
            .insert(huntlog_proto::POOLS_HEADER, yes());
        if self.selection.is_public {
            request.metadata_mut().insert("huntlog-public-view", yes());
        }
        request
    }

    /// Compares the received events with those that a plain filter takes from `log`, and returns
    /// their number.
    pub(super) fn check(&self, log: &[CommittedEvent]) -> Result<u64, Stop> {
        let bytes = self.message_bytes_max;
        if bytes >= READ_MESSAGE_BYTES_TARGET.or(limits::READ_MESSAGE_BYTES_TARGET) {
            return Err(self.violation(
                "I11",
                &format!("got a message that went on after {bytes} bytes"),
            ));
        }
        let log_end = log.last().map_or(0, |last| last.offset + 1);
        let is_judged =
            |event: &&CommittedEvent| event.offset < log_end && self.selection.can_judge(event);
        let received: Vec<_> = self.received.iter().filter(is_judged).collect();
        let expected: Vec<_> = log
            .iter()
            .filter(is_judged)
            .filter(|event| (self.start_offset..self.next_offset).contains(&event.offset))
            .filter(|event| self.selection.selects(event))
            .collect();
        let [got, wanted]: [Vec<u64>; 2] =
            [&received, &expected].map(|events| events.iter().map(|event| event.offset).collect());
        if got != wanted {
            return Err(self.violation(
                "I46",
                &format!("got the offsets {got:?} instead of {wanted:?}"),
            ));
        }
        // The public view is redacted.
        if !self.selection.is_public && received != expected {
            return Err(self.violation("I46", "got other contents than a read without a filter"));
        }
        Ok(received.len() as u64)
    }

    fn violation(&self, invariant: &str, what: &str) -> Stop {
        Stop::Violation(format!(
            "{invariant}: the reader of {:?} {what}",
            self.selection
        ))
    }
}
