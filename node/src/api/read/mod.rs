//! `Read` and `Subscribe`: where they begin, which events they may see, and when they end.

pub(super) mod open_stream;
mod page_sender;
mod public_cursor;
mod range;
pub(super) mod relay;
mod revisions;

use std::sync::Arc;
use std::time::Duration;

use huntlog_machine::View;
use huntlog_machine::committed::Filter;
use huntlog_proto::encoded::PageHead;
use huntlog_proto::v1::{self, subscribe_request::Start};
use huntlog_raft::PartitionId;
use tokio::time::timeout_at;
use tonic::{Response, Status};

use crate::admission::{PageStream, page_queue};
use crate::errors::{ApiError, Operation};
use crate::partition::{AppliedMark, EventReader, Partition, ReadIndexError};
use crate::routing::{Call, FailoverWait, NodeContext, not_hosted};
use crate::wire::{
    Bounds, InvalidRequest, ReadLevel, Visibility, consistency_from_proto, filter_from_proto,
    settle_filter, timestamp_of_ms,
};
use open_stream::OpenStream;
use page_sender::PageSender;
use range::Search;
use relay::{holder, relay_read, relay_subscription};
use revisions::{HuntAtEnd, check_from_revision};

/// Converts the result of a read to a response or a status.
pub(super) fn respond<A>(result: Result<A, ApiError>) -> Result<Response<A>, Status> {
    result
        .map(Response::new)
        .map_err(|error| error.into_status(Operation::Read))
}

/// Waits until this node's state is recent enough for a read of `level`. Returns how much
/// of the log the node has applied by then.
pub(super) async fn read_mark(
    partition: &Partition,
    level: ReadLevel,
    call: &Call,
) -> Result<AppliedMark, ApiError> {
    tokio::select! {
        biased;
        mark = wait_for_mark(partition, level, call) => mark,
        // A replica that has left applies nothing more.
        () = partition.until_dormant() => Err(not_hosted(partition)),
    }
}

async fn wait_for_mark(
    partition: &Partition,
    level: ReadLevel,
    call: &Call,
) -> Result<AppliedMark, ApiError> {
    let deadline = call.deadline.into_std();
    let mut wait = FailoverWait::default();
    match level {
        ReadLevel::Linearizable => loop {
            let mark = tokio::select! {
                biased;
                // Another node may be able to serve the read.
                () = partition.lead().until_outdated() => Ok(Err(ReadIndexError::NoLeader)),
                mark = timeout_at(call.deadline, partition.linearizable(deadline)) => mark,
            };
            match mark.map_err(|_| ApiError::Deadline)? {
                Err(ReadIndexError::NoLeader | ReadIndexError::Leader(_))
                    if wait.pause(partition, call).await => {}
                mark => return Ok(mark?),
            }
        },
        ReadLevel::Stale { min_offset } => partition
            .replica()
            .wait_offset(min_offset, deadline)
            .await
            .map_err(|end| ApiError::Behind {
                asked: min_offset,
                end,
            }),
    }
}

/// Returns a state that is recent enough for a query. It is an immutable view, so that
/// a long response does not hold up apply.
pub(super) async fn read_view(
    context: &NodeContext,
    partition: PartitionId,
    consistency: Option<v1::Consistency>,
    call: &Call,
) -> Result<(View, v1::AsOf), ApiError> {
    let partition = context.to_read(partition)?;
    let level = consistency_from_proto(consistency);
    read_mark(&partition, level, call).await?;
    let staleness = staleness(&partition, level);
    let view = partition.replica().machine().view().clone();
    // The replica may have left during the wait, and an unloaded one has no hunts.
    context.to_read(partition.id())?;
    let as_of = v1::AsOf {
        partition: view.partition().0,
        offset: view.end_offset(),
        time: Some(timestamp_of_ms(view.time_ms())),
        staleness,
        ..v1::AsOf::default()
    };
    Ok((view, as_of))
}

/// Returns how old a stale response can be; `None` for linearizable reads.
fn staleness(partition: &Partition, level: ReadLevel) -> Option<v1::Staleness> {
    if level == ReadLevel::Linearizable {
        return None;
    }
    let since = partition.lead().staleness();
    Some(v1::Staleness {
        since_leader_contact: since.and_then(duration_to_proto),
    })
}

/// Converts a duration; `None` if it is out of the range of the protobuf type.
pub(super) fn duration_to_proto(duration: Duration) -> Option<prost_types::Duration> {
    prost_types::Duration::try_from(duration).ok()
}

pub(super) async fn start_read(
    context: &Arc<NodeContext>,
    request: v1::ReadRequest,
    call: &Call,
) -> Result<PageStream, ApiError> {
    check_from_revision(context, &request, call)?;
    let partition = match context.to_read(PartitionId(request.partition)) {
        Ok(partition) => partition,
        Err(error) => {
            let hop = context.find_holder(error, call)?;
            let slot = OpenStream::read(context, false, call).await?;
            return relay_read(slot, hop, call, request).await;
        }
    };
    let filter = filter_from_proto(request.filter.clone())?;
    let mut bounds = Bounds::of_read(&request)?;
    call.caller.check_filter(request.filter.as_ref())?;
    check_hunts_here(context, &filter, &partition)?;
    let is_lookup = !filter.players.is_empty()
        && filter.excludes_custom()
        && !Visibility::of(&call.caller.identity).is_public();
    let slot = OpenStream::read(context, is_lookup, call).await?;
    let level = consistency_from_proto(request.consistency);
    let mut end = read_mark(&partition, level, call).await?;
    if level == ReadLevel::Linearizable && request.from_offset > end.end_offset {
        return Err(ApiError::BeyondEnd {
            asked: request.from_offset,
            end: end.end_offset,
        });
    }
    let staleness = staleness(&partition, level);
    let replica = partition.replica().clone();
    let wanted = look_up_ids(filter, &partition)?;
    let hunt = HuntAtEnd::of(context, &partition, &request, &mut end, call).await?;
    if let Some(hunt) = &hunt {
        let first = hunt
            .offset_of(request.from_revision, &partition, call)
            .await?;
        bounds.from_offset = bounds.from_offset.max(first);
        bounds.until_offset = bounds.until_offset.min(hunt.end_offset());
    }
    let search = Search {
        context,
        partition: &partition,
        call,
        wanted: &wanted,
    };
    let bounds = search.narrow(bounds, end).await?;
    let hunt = hunt.filter(|hunt| hunt.end_offset() == bounds.until_offset);
    let revision = hunt.map(|hunt| hunt.revision());
    let filter = Visibility::of(&call.caller.identity).filter_to_read(&wanted);
    let reader = match EventReader::for_client(replica, bounds.from_offset, filter).await {
        Ok(reader) => reader,
        Err(error) => {
            let own_copy = level != ReadLevel::Linearizable;
            let hop = holder(context, &partition, call, own_copy, error)?;
            // A relayed read holds much more memory than a lookup.
            drop(slot);
            let slot = OpenStream::read(context, false, call).await?;
            return relay_read(slot, hop, call, request).await;
        }
    };
    let end = reader.end_at(bounds.until_offset, end).await?;
    let (page_queue, stream) = page_queue(bounds.from_offset);
    let watch = page_queue.watch();
    let head = PageHead {
        partition: request.partition,
        end_offset: end.end_offset,
        staleness,
        revision,
        ..PageHead::default()
    };
    let mut sender = PageSender::new(
        call.caller.identity.clone(),
        reader,
        wanted,
        page_queue,
        request.max_events,
        slot.budget(),
        head,
    );
    if !request.passed_freezes.is_empty() {
        sender.resume(&request.passed_freezes);
    }
    let send = async move { sender.read_to(end).await };
    slot.spawn(call, Some(partition), watch, send);
    Ok(stream)
}

pub(super) async fn start_subscribe(
    context: &Arc<NodeContext>,
    request: v1::SubscribeRequest,
    call: &Call,
) -> Result<PageStream, ApiError> {
    let partition = context.running(PartitionId(request.partition))?;
    if context.service().is_draining() {
        return Err(context.why_draining());
    }
    if partition.is_dormant() {
        let hop = context.find_holder(not_hosted(&partition), call)?;
        return relay_subscription(OpenStream::subscription(context)?, hop, call, request).await;
    }
    context.check_serves(&partition)?;
    let mut bounds = Bounds::of_subscription(&request)?;
    let by_time = bounds.from_ms.map(|_| Start::FromOffset(0));
    let start = request.start.or(by_time).ok_or_else(missing_start)?;
    let filter = filter_from_proto(request.filter.clone())?;
    call.caller.check_filter(request.filter.as_ref())?;
    check_hunts_here(context, &filter, &partition)?;
    let slot = OpenStream::subscription(context)?;
    bounds.from_offset = first_offset(&partition, start, call).await?;
    let replica = partition.replica().clone();
    let wanted = look_up_ids(filter, &partition)?;
    let search = Search {
        context,
        partition: &partition,
        call,
        wanted: &wanted,
    };
    let from_offset = search
        .narrow(bounds, replica.tail().mark())
        .await?
        .from_offset;
    let filter = Visibility::of(&call.caller.identity).filter_to_read(&wanted);
    let reader = match EventReader::for_client(replica, from_offset, filter).await {
        Ok(reader) => reader,
        Err(error) => {
            let hop = holder(context, &partition, call, false, error)?;
            return relay_subscription(slot, hop, call, request).await;
        }
    };
    let (page_queue, stream) = page_queue(from_offset);
    let watch = page_queue.watch();
    let head = PageHead {
        partition: request.partition,
        ..PageHead::default()
    };
    let mut sender = PageSender::new(
        call.caller.identity.clone(),
        reader,
        wanted,
        page_queue,
        0,
        slot.budget(),
        head,
    );
    sender.skip_before(bounds.from_ms.unwrap_or(0));
    if matches!(start, Start::FromOffset(_)) {
        sender.resume(&request.passed_freezes);
    }
    let followed = partition.clone();
    let send = async move { sender.follow(&followed).await };
    slot.spawn(call, Some(partition), watch, send);
    Ok(stream)
}

/// Refuses a filter that names a hunt of another partition, whose events would be missing.
fn check_hunts_here(
    context: &NodeContext,
    filter: &Filter,
    partition: &Partition,
) -> Result<(), ApiError> {
    let layout = context.partitions().layout();
    match filter
        .hunts
        .iter()
        .find(|hunt| layout.partition_of(hunt) != partition.id())
    {
        Some(hunt) => Err(ApiError::NotHere {
            hunt: hunt.clone(),
            partition: layout.partition_of(hunt),
            partitions: layout.original,
        }),
        _ => Ok(()),
    }
}

/// Looks up the filter's ids in this node's state. For each id that is not found, adds its
/// Unicode composed form (NFC) to the filter.
fn look_up_ids(filter: Filter, partition: &Partition) -> Result<Filter, ApiError> {
    // Clone the view and unlock the machine: apply must not wait for a large filter.
    let view = partition.replica().machine().view().clone();
    filter
        .hunts
        .iter()
        .try_for_each(|hunt| check_not_pooled(&view, hunt))?;
    Ok(settle_filter(filter, &view))
}

/// Refuses a hunt of a pool that `view` knows of, although this node has routed the request to an
/// original partition. Otherwise the hunt would seem not to exist (I6).
pub(super) fn check_not_pooled(view: &View, hunt: &str) -> Result<(), ApiError> {
    let Some(pool) = huntlog_ids::pool_named_by(hunt) else {
        return Ok(());
    };
    let is_listed = view.partition() == PartitionId(0) && view.layout().pool(pool).is_some();
    match is_listed || view.reservation_of(hunt).is_some() {
        true => Err(ApiError::PoolPending(pool.to_owned())),
        false => Ok(()),
    }
}

fn missing_start() -> InvalidRequest {
    InvalidRequest::of_field(
        "start",
        "one of `from_offset`, `from_end` and `from_time` is needed",
    )
}

/// Returns the first offset of a subscription. If the offset is ahead of this node, waits until
/// the node has caught up. Fails if the offset is beyond the end of the cluster's log.
async fn first_offset(partition: &Partition, start: Start, call: &Call) -> Result<u64, ApiError> {
    let here = partition.replica().tail().mark().end_offset;
    match start {
        Start::FromOffset(offset) if offset <= here => Ok(offset),
        Start::FromOffset(offset) => {
            let end = read_mark(partition, ReadLevel::Linearizable, call)
                .await?
                .end_offset;
            if offset > end {
                return Err(ApiError::BeyondEnd { asked: offset, end });
            }
            Ok(offset)
        }
        Start::FromEnd(()) => Ok(read_mark(partition, ReadLevel::Linearizable, call)
            .await?
            .end_offset),
    }
}
