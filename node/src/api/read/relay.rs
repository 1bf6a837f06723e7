//! Relaying of `Read` and `Subscribe` from another node. A node needs that for a partition whose
//! replica it lacks, for the history from before a snapshot that it received, and for the events
//! that its retention has deleted.
//!
//! The stream from the other node, the upstream, takes memory here: its flow-control window fills
//! while the client is slow, and tonic keeps a buffer as large as the largest page so far. A `Read`
//! charges the window to its budget. Subscriptions are too many for that, so one that needs such a
//! charge and gets none closes its upstream, and opens it again once it can go on.

use std::pin::Pin;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::Peekable;
use huntlog_machine::{LEVEL_CURSORS, LEVEL_PREFIXES};
use huntlog_proto::encoded::Page;
use huntlog_proto::encoded::event_service_client::EventServiceClient;
use huntlog_proto::v1::{self, subscribe_request::Start};
use prost::Message as _;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use super::open_stream::OpenStream;
use super::page_sender::Interruption;
use crate::admission::{MessageBudget, PageQueue, PageStream, page_queue, shrink};
use crate::errors::ApiError;
use crate::limits;
use crate::partition::{HistoryElsewhere, Partition, ReadEventsError};
use crate::routing::{Call, FORWARDED_PUBLIC, Hop, NodeContext, RemoteNode, Rights, add_header};
use crate::wire::{Visibility, prefix_of};

const WINDOW_BYTES: usize = limits::FORWARDED_READ_WINDOW_BYTES as usize;

type Upstream = Peekable<Streaming<Page>>;

pub(in crate::api) fn client(channel: Channel) -> EventServiceClient<Channel> {
    EventServiceClient::new(channel)
        .max_encoding_message_size(limits::CLIENT_MESSAGE_BYTES_MAX)
        .max_decoding_message_size(limits::CLIENT_MESSAGE_BYTES_MAX)
}

/// Finds another node to read from, if `error` says that this node no longer has the
/// requested events. Any other `error` is returned.
///
/// # Errors
/// - OUT_OF_RANGE when no node has the events. It names the earliest offset that any node
///   has.
/// - UNAVAILABLE when another node has the events, but the request was already forwarded
///   once, or asks for this node's `own_copy`.
/// - UNAVAILABLE with the first readable offset, when only unreachable nodes may have the events.
/// - UNAVAILABLE when it is not known yet whether another node has the events.
pub(super) fn holder(
    context: &NodeContext,
    partition: &Arc<Partition>,
    call: &Call,
    own_copy: bool,
    error: ReadEventsError,
) -> Result<Hop, ApiError> {
    let ReadEventsError::BeforeHistory { asked, earliest } = error else {
        return Err(error.into());
    };
    let staleness = partition.lead().staleness();
    let is_cut_off = staleness.is_none_or(|since| since > limits::LEADER_SILENCE_MAX);
    match partition.history_elsewhere(asked) {
        HistoryElsewhere::At { id, node } if call.may_seek_history() && !own_copy => Ok(
            Hop::to_history(context.peers(), partition, RemoteNode { id, node }),
        ),
        HistoryElsewhere::Nowhere { earliest: others } => Err(ReadEventsError::BeforeHistory {
            asked,
            earliest: others.map_or(earliest, |others| others.min(earliest)),
        }
        .into()),
        // Without a quorum no member counts as absent, but stale reads must go on.
        _ if own_copy && is_cut_off => Err(ApiError::OlderElsewhere {
            asked,
            readable: earliest,
        }),
        HistoryElsewhere::Unreachable { earliest: others } => Err(ApiError::OlderElsewhere {
            asked,
            readable: others
                .filter(|_| !own_copy)
                .map_or(earliest, |others| others.min(earliest)),
        }),
        HistoryElsewhere::At { .. } | HistoryElsewhere::Unknown => {
            Err(ApiError::KeptElsewhere { asked, earliest })
        }
    }
}

/// Refuses what a holder of the release before would ignore, while there can be one.
fn check_holder_reads(
    hop: &Hop,
    filter: Option<&v1::Filter>,
    cluster_id: &str,
) -> Result<(), ApiError> {
    let mut hunts = filter.iter().flat_map(|filter| &filter.hunts);
    if hunts.any(|hunt| prefix_of(hunt).is_some()) {
        hop.partition.check_level(LEVEL_PREFIXES)?;
    }
    // A node that has the replica has checked the id itself.
    if !cluster_id.is_empty() && hop.rights == Rights::There {
        hop.partition.check_level(LEVEL_CURSORS)?;
    }
    Ok(())
}

pub(super) async fn relay_read(
    context: &Arc<NodeContext>,
    mut hop: Hop,
    call: &Call,
    mut request: v1::ReadRequest,
) -> Result<PageStream, ApiError> {
    check_holder_reads(&hop, request.filter.as_ref(), &request.cluster_id)?;
    let slot = OpenStream::read(context, false, call).await?;
    let (from_offset, max_events) = (request.from_offset, request.max_events);
    // The holder would also count events that are hidden from the caller, so this node enforces
    // `max_events` itself.
    if visibility_here(&hop, call).is_some_and(|it| it.hides_events()) {
        request.max_events = 0;
    }
    let read = async |channel, request| client(channel).read(request).await;
    let pages = open(&mut hop, call, request, read).await?;
    let (relay, stream) = Relay::new(&slot, hop, call, from_offset, max_events);
    let (replica, watch) = (relay.replica(), relay.queue.watch());
    slot.spawn(call, replica, watch, relay.read(pages));
    Ok(stream)
}

pub(super) async fn relay_subscription(
    slot: OpenStream,
    mut hop: Hop,
    call: &Call,
    mut request: v1::SubscribeRequest,
) -> Result<PageStream, ApiError> {
    check_holder_reads(&hop, request.filter.as_ref(), &request.cluster_id)?;
    let mut pages = open(&mut hop, call, request.clone(), subscribe).await?;
    // The later offsets are this cluster's.
    request.cluster_id.clear();
    let from_offset = match request.start {
        Some(Start::FromOffset(offset)) => offset,
        // Only the first page tells where the end or the time was.
        _ => match timeout_at(call.deadline, Pin::new(&mut pages).peek()).await {
            Ok(Some(Ok(page))) => {
                let events = page.events.decode().map_err(|it| undecodable(&hop, &it))?;
                events.first().map_or(page.head.next_offset, |it| it.offset)
            }
            Ok(Some(Err(status))) => return Err(hop.failure(status)),
            Ok(None) => return Err(ApiError::Dropped),
            Err(_) => return Err(ApiError::Deadline),
        },
    };
    let (relay, stream) = Relay::new(&slot, hop, call, from_offset, 0);
    let (replica, watch) = (relay.replica(), relay.queue.watch());
    slot.spawn(call, replica, watch, relay.follow(pages, request));
    Ok(stream)
}

async fn subscribe(
    channel: Channel,
    request: Request<v1::SubscribeRequest>,
) -> Result<Response<Streaming<Page>>, Status> {
    client(channel).subscribe(request).await
}

async fn open<Q: Clone>(
    hop: &mut Hop,
    call: &Call,
    message: Q,
    send: impl AsyncFnOnce(Channel, Request<Q>) -> Result<Response<Streaming<Page>>, Status> + Clone,
) -> Result<Upstream, ApiError> {
    let pages = hop.read(call, message, async |channel, mut request| {
        // Only the node that reads the log can wait at a freeze, and go back after the thaw.
        if Visibility::of(&call.caller.identity).is_public() {
            add_header(request.metadata_mut(), FORWARDED_PUBLIC, "true");
        }
        send(channel, request).await
    });
    Ok(pages.await?.peekable())
}

/// Returns what the caller may see, if this node has to remove the rest. The holder can send more:
/// its access file can differ from this node's.
fn visibility_here<'a>(hop: &Hop, call: &'a Call) -> Option<Visibility<'a>> {
    let visibility = Visibility::of(&call.caller.identity).after_public_view();
    (hop.rights == Rights::Here && !visibility.is_whole()).then_some(visibility)
}

fn undecodable(hop: &Hop, error: &prost::DecodeError) -> ApiError {
    hop.to.holder_lost(error.to_string())
}

/// The sender of another node's pages to one client. It queues one page at a time, since the
/// upstream's window already holds the next.
struct Relay {
    hop: Hop,
    call: Call,
    queue: PageQueue,
    budget: MessageBudget,
    /// The offset after the last page that was queued.
    next_offset: u64,
    /// The passed freezes of that page, which a new upstream has to know.
    passed_freezes: Option<Vec<u64>>,
    /// The number of events that the client still wants, if this node removes events.
    wanted: u64,
}

impl Relay {
    fn new(
        slot: &OpenStream,
        hop: Hop,
        call: &Call,
        from_offset: u64,
        max_events: u64,
    ) -> (Self, PageStream) {
        let (queue, stream) = page_queue(from_offset);
        let relay = Self {
            hop,
            call: call.clone(),
            queue,
            budget: slot.budget(),
            next_offset: from_offset,
            passed_freezes: None,
            wanted: if max_events == 0 {
                u64::MAX
            } else {
                max_events
            },
        };
        (relay, stream)
    }

    /// Returns the partition, if the stream needs the replica here.
    fn replica(&self) -> Option<Arc<Partition>> {
        (self.hop.rights == Rights::Here).then(|| self.hop.partition.clone())
    }

    async fn read(mut self, mut pages: Upstream) -> Result<(), Interruption> {
        let _charge = shrink(self.budget.reserve(&self.queue).await?, WINDOW_BYTES);
        while self.wanted > 0
            && let Some(page) = pages.next().await
        {
            let page = page.map_err(|status| self.hop.failure(&status))?;
            let permit = shrink(self.budget.reserve(&self.queue).await?, page.encoded_len());
            self.send(page, permit).await?;
            self.queue.emptied().await?;
        }
        Ok(())
    }

    async fn follow(
        mut self,
        mut pages: Upstream,
        mut request: v1::SubscribeRequest,
    ) -> Result<(), Interruption> {
        while self.follow_upstream(pages).await? {
            self.queue.emptied().await?;
            // The reservation is not kept, or a holder that hangs would starve local subscribers.
            drop(self.budget.reserve(&self.queue).await?);
            self.call.deadline = Instant::now() + limits::REQUEST_DEADLINE_DEFAULT;
            request.start = Some(Start::FromOffset(self.next_offset));
            if let Some(passed) = self.passed_freezes.take() {
                request.passed_freezes = passed;
            }
            pages = open(&mut self.hop, &self.call, request.clone(), subscribe).await?;
        }
        Ok(())
    }

    /// Relays `pages` for as long as there is memory for them. Returns false if the holder has ended
    /// the stream.
    async fn follow_upstream(&mut self, mut pages: Upstream) -> Result<bool, Interruption> {
        let (mut largest, mut large_at, mut charge) = (0, Instant::now(), None);
        while let Some(page) = pages.next().await {
            let page = page.map_err(|status| self.hop.failure(&status))?;
            let bytes = page.encoded_len();
            if bytes > threshold!(RELAYED_SMALL_PAGE_BYTES_MAX) {
                crossed!(RELAYED_SMALL_PAGE_BYTES_MAX);
                large_at = Instant::now();
            }
            largest = largest.max(bytes);
            let has_large_buffer = largest > threshold!(RELAYED_SMALL_PAGE_BYTES_MAX);

            // The charge covers the window, the buffer and this page. It is taken anew for each
            // page, so that it is given up when the budget runs short.
            drop(charge.take());
            let try_charge = || self.budget.try_reserve_spare(WINDOW_BYTES + 2 * largest);
            charge = has_large_buffer.then(try_charge).flatten();
            let briefly = limits::RELAYED_WAIT_UNCHARGED_MAX;
            if charge.is_none() && timeout(briefly, self.queue.emptied()).await.is_err() {
                charge = try_charge();
                if charge.is_none() {
                    return Ok(true);
                }
            }
            self.queue.emptied().await?;
            let Some(permit) = self.budget.try_reserve(bytes) else {
                return Ok(true);
            };
            self.send(page, permit).await?;

            if !has_large_buffer {
                charge = None;
            } else if charge.is_none() || large_at.elapsed() > limits::RELAYED_BUFFER_UNUSED_MAX {
                // The stream's buffer never shrinks, so reopen the stream.
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Queues the events of `page` that the caller may see.
    async fn send(
        &mut self,
        mut page: Page,
        permit: OwnedSemaphorePermit,
    ) -> Result<(), Interruption> {
        if let Some(visibility) = visibility_here(&self.hop, &self.call) {
            let events = page.events.take().decode();
            for event in events.map_err(|error| undecodable(&self.hop, &error))? {
                let offset = event.offset;
                self.wanted -= visibility.add_decoded(event, &mut page.events);
                if self.wanted == 0 {
                    page.head.next_offset = offset + 1;
                    page.head.revision = None;
                    break;
                }
            }
        }
        // Free the spare capacity left by decoding: the queue counts only the encoded size.
        page.events = page.events.take();
        self.next_offset = page.head.next_offset;
        self.passed_freezes = Some(page.head.passed_freezes.clone());
        let size_bytes = page.encoded_len();
        Ok(self.queue.send(page, size_bytes, Some(permit)).await?)
    }
}
