//! Forwarding of reads to another node, for history that this node no longer has. A node
//! lacks the history from before a snapshot that it received, and the events that its
//! retention has deleted.

use std::sync::Arc;

use huntlog_proto::encoded::Page;
use huntlog_proto::encoded::event_service_client::EventServiceClient;
use prost::Message as _;
use tokio::time::timeout_at;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use crate::admission::{PageQueue, PageStream, Stopped, page_queue};
use crate::limits;
use crate::partition::{HistoryElsewhere, Partition, ReadEventsError, Replica};
use crate::routing::{Call, FORWARDED_PUBLIC, NodeContext, RemoteNode, add_header, holder_failure};
use crate::status::{ApiError, Operation};
use crate::wire::Visibility;
use huntlog_raft::{PartitionId, Purpose};

/// The kind of a stream of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamKind {
    /// A read of at most so many events; 0 means no limit.
    Read { max_events: u64 },
    /// A subscription, which is closed when this node is drained.
    Subscription,
}

/// A node that has the events of a partition.
pub(super) enum Holder {
    /// It keeps more history than this node's own replica.
    Older(RemoteNode, Arc<Replica>),
    /// It serves the partition, and this node does not.
    Host((PartitionId, RemoteNode)),
}

/// Finds a node to relay a stream to, if `error` says that the replica here is dormant. Without room
/// for it, the error stands, and sends the client to that node.
pub(super) fn host(
    context: &NodeContext,
    call: &Call,
    kind: StreamKind,
    error: ApiError,
) -> Result<Holder, ApiError> {
    let has_room = match kind {
        StreamKind::Subscription => context.budgets().can_relay_subscription(),
        StreamKind::Read { .. } => context.budgets().can_relay_read(),
    };
    match has_room {
        true => context.find_host(error, call).map(Holder::Host),
        false => Err(error),
    }
}

/// Finds another node to read from, if `error` says that this node no longer has the
/// requested events. Any other `error` is returned.
///
/// # Errors
/// - OUT_OF_RANGE when no node has the events. It names the earliest offset that any node
///   has.
/// - UNAVAILABLE when another node has the events, but the request was already forwarded
///   once, or asks for this node's `own_copy`.
/// - UNAVAILABLE when it is not known yet whether another node has the events.
pub(super) fn holder(
    partition: &Partition,
    call: &Call,
    own_copy: bool,
    error: ReadEventsError,
) -> Result<Holder, ApiError> {
    let ReadEventsError::BeforeHistory { asked, earliest } = error else {
        return Err(error.into());
    };
    match partition.history_elsewhere(asked) {
        HistoryElsewhere::At { id, node } if call.may_seek_history() && !own_copy => Ok(
            Holder::Older(RemoteNode { id, node }, partition.replica().clone()),
        ),
        HistoryElsewhere::Nowhere { earliest: others } => Err(ReadEventsError::BeforeHistory {
            asked,
            earliest: others.map_or(earliest, |others| others.min(earliest)),
        }
        .into()),
        HistoryElsewhere::At { .. } | HistoryElsewhere::Unknown => {
            Err(ApiError::KeptElsewhere { asked, earliest })
        }
    }
}

/// Sends `message` to `holder`, and relays the pages of its answer at the client's pace.
/// This node buffers only a few of them.
///
/// # Errors
/// When this node relays too many streams already, or the holder refuses or cannot be
/// reached in time.
pub(super) async fn forward_read<Q, F>(
    context: &Arc<NodeContext>,
    holder: Holder,
    call: Call,
    from_offset: u64,
    kind: StreamKind,
    message: Q,
    send: impl FnOnce(EventServiceClient<Channel>, Request<Q>) -> F,
) -> Result<PageStream, Status>
where
    F: Future<Output = Result<Response<Streaming<Page>>, Status>>,
{
    let (Holder::Older(node, _) | Holder::Host((_, node))) = &holder;
    let node = node.clone();
    let refused = |error: ApiError| error.into_status(Operation::Read);
    let place = context
        .budgets()
        .reserve_forwarded_read()
        .map_err(refused)?;
    // Reads and writes are forwarded on separate connections, so that a slow reader does
    // not fill the flow-control window that acknowledgements need.
    let channel = node
        .channel(context.peers(), Purpose::Read)
        .map_err(refused)?;
    let client = EventServiceClient::new(channel)
        .max_decoding_message_size(limits::CLIENT_MESSAGE_BYTES_MAX);
    let (mut pages, replica) = match holder {
        Holder::Host(host) => {
            let relayed = context.relay(&host, &call, message, |request| send(client, request));
            (relayed.await.map_err(refused)?, None)
        }
        Holder::Older(_, replica) => {
            let mut request = node.request(context.peers(), &call.caller, message);
            // Otherwise the holder would send a page for each frozen event that the filter matches,
            // and the time of that page would give the event away.
            if Visibility::of(&call.caller.identity).is_public() {
                add_header(request.metadata_mut(), FORWARDED_PUBLIC, "true");
            }
            if call.deadline_named {
                request.set_timeout(call.time_left());
            }
            match timeout_at(call.deadline, send(client, request)).await {
                Ok(Ok(response)) => (response.into_inner(), Some(replica)),
                Ok(Err(status)) => return Err(holder_failure(&node, status)),
                Err(_) => return Err(refused(ApiError::Deadline)),
            }
        }
    };

    let (page_queue, stream) = page_queue(from_offset);
    let watch = page_queue.watch();
    let context = context.clone();
    tokio::spawn(async move {
        let visibility = Visibility::of(&call.caller.identity);
        let gone = async {
            match replica.as_ref().map(|it| context.running(it.log().id())) {
                Some(Ok(partition)) => context.until_gone(&partition).await,
                _ => std::future::pending().await,
            }
        };
        let ended = tokio::select! {
            ended = pass_on(&mut pages, &page_queue, visibility, replica.as_deref(), kind) => ended.map_err(|status| holder_failure(&node, status)),
            error = gone => Err(refused(error)),
            () = watch.abandoned() => return,
            () = context.drained(), if kind == StreamKind::Subscription => Err(refused(context.why_draining())),
        };
        drop(place);
        watch.finish(ended);
    });
    Ok(stream)
}

/// Relays the events of `pages` that `visibility` lets the caller see. The holder can send more:
/// its access file can differ from this node's, and an earlier release has none. Without a
/// `replica` here, the holder has applied the caller's rights.
async fn pass_on(
    pages: &mut Streaming<Page>,
    page_queue: &PageQueue,
    visibility: Visibility<'_>,
    replica: Option<&Replica>,
    kind: StreamKind,
) -> Result<(), Status> {
    let mut wanted = match kind {
        StreamKind::Read { max_events } if max_events > 0 => max_events,
        _ => u64::MAX,
    };
    while wanted > 0
        && let Some(mut page) = pages.message().await?
    {
        if let Some(replica) = replica.filter(|_| !visibility.is_whole()) {
            // This node's own state has to tell whether the page's events are frozen or hidden.
            let mut view = None;
            if visibility.is_public() {
                let mut marks = replica.tail().watch();
                drop(
                    marks
                        .wait_for(|mark| mark.end_offset >= page.head.next_offset)
                        .await,
                );
                view = Some(replica.machine().view().clone());
            }
            let visibility = visibility.within(view.as_ref());
            let events = page.events.take().decode();
            for event in events.map_err(|error| Status::internal(error.to_string()))? {
                if wanted == 0 {
                    page.head.next_offset = event.offset;
                    break;
                }
                wanted -= visibility.add_decoded(event, &mut page.events);
            }
        }
        // Free the spare capacity left by decoding: the queue counts only the encoded size.
        page.events = page.events.take();
        let size_bytes = page.encoded_len();
        match page_queue.send(page, size_bytes, None).await {
            Ok(()) => {}
            // The client went away, or it stalled and has already received that error.
            Err(Stopped::Gone | Stopped::Stalled) => return Ok(()),
        }
    }
    Ok(())
}
