//! `Read` and `Subscribe`: where the stream of one partition begins, which events it has, and when it ends.

use std::sync::Arc;

use huntlog_machine::LEVEL_PREFIXES;
use huntlog_machine::committed::Filter;
use huntlog_proto::encoded::PageHead;
use huntlog_proto::v1::{self, subscribe_request::Start};
use huntlog_raft::PartitionId;

use super::checks::{check_hunts_here, check_not_forked, check_not_joined, check_not_pooled};
use super::open_stream::OpenStream;
use super::page_sender::PageSender;
use super::range::Search;
use super::relay::{holder, relay_read, relay_subscription};
use super::revisions::{HuntAtEnd, check_from_revision};
use super::{read_mark, staleness};
use crate::admission::{PageStream, page_queue};
use crate::errors::ApiError;
use crate::partition::{AppliedMark, EventReader, Partition};
use crate::routing::{Call, NodeContext, not_hosted};
use crate::wire::{
    Bounds, InvalidRequest, ReadLevel, Visibility, consistency_from_proto, filter_from_proto,
    settle_filter,
};

pub(in crate::api) async fn start_read(
    context: &Arc<NodeContext>,
    request: v1::ReadRequest,
    call: &Call,
) -> Result<PageStream, ApiError> {
    // Check the request, or pass it on to a node that has the partition.
    check_from_revision(context, &request, call)?;
    let partition = match context.to_read(PartitionId(request.partition)) {
        Ok(partition) => partition,
        Err(error) => {
            let hop = context.find_holder(error, call)?;
            return relay_read(context, hop, call, request).await;
        }
    };
    let mut bounds = Bounds::of_read(&request)?;
    let filter = checked_filter(context, &partition, request.filter.as_ref(), call)?;
    check_not_forked(
        context,
        &request.cluster_id,
        partition.id(),
        request.from_offset,
    )?;

    // Find the end. The read gets its permit only after the waits and the search, which can be long.
    let waiting = context.budgets().queue_for_turn()?;
    let level = consistency_from_proto(request.consistency);
    let mut end = end_of_read(context, &partition, level, bounds, call).await?;
    let staleness = staleness(&partition, level);
    let wanted = look_up_ids(context, &partition, filter, call)?;
    let hunt = HuntAtEnd::of(context, &partition, &request, &mut end, call).await?;

    // Turn revisions, times and `last` into offsets.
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
    let (bounds, matches) = search.narrow(bounds, end).await?;
    let hunt = hunt.filter(|hunt| hunt.end_offset() == bounds.until_offset);
    let head = PageHead {
        partition: request.partition,
        staleness,
        revision: hunt.map(|hunt| hunt.revision()),
        ..PageHead::default()
    };

    // Open the log, here or on a node that keeps more of it.
    let mut reader = match search.open_reader(bounds.from_offset).await {
        Ok(reader) => reader,
        Err(error) => {
            let own_copy = level != ReadLevel::Linearizable;
            let hop = holder(context, &partition, call, own_copy, error)?;
            drop(waiting);
            return relay_read(context, hop, call, request).await;
        }
    };
    let end = reader.end_at(bounds.until_offset, end).await?;
    let is_indexed = !wanted.players.is_empty()
        && wanted.excludes_custom()
        && !Visibility::of(&call.caller.identity).is_public();
    drop(waiting);
    let slot = OpenStream::read(context, is_indexed || matches.is_some(), call).await?;
    if let Some(matches) = matches {
        reader = reader.with_matches(matches);
    }

    // Send the pages from a task.
    let head = PageHead {
        end_offset: end.end_offset,
        ..head
    };
    let (mut sender, stream) = sender_of(reader, wanted, head, &slot, call);
    sender.limit_to(request.max_events);
    if !request.passed_freezes.is_empty() {
        sender.resume(&request.passed_freezes);
    }
    let watch = sender.watch();
    slot.spawn(call, Some(partition), watch, async move {
        sender.read_to(end).await
    });
    Ok(stream)
}

/// Waits until this node has applied all that a read has to see.
async fn end_of_read(
    context: &NodeContext,
    partition: &Partition,
    level: ReadLevel,
    bounds: Bounds,
    call: &Call,
) -> Result<AppliedMark, ApiError> {
    let end = read_mark(partition, level, call).await?;
    if level == ReadLevel::Linearizable && bounds.from_offset > end.end_offset {
        return Err(ApiError::BeyondEnd {
            asked: bounds.from_offset,
            end: end.end_offset,
        });
    }
    let Some(until_ms) = bounds.until_ms.filter(|until_ms| *until_ms > end.time_ms) else {
        return Ok(end);
    };
    let reached = partition.wait_for_time(context.peers(), until_ms, call.deadline.into_std());
    tokio::select! {
        biased;
        end = reached => Ok(end?),
        () = partition.until_dormant() => Err(not_hosted(partition)),
    }
}

pub(in crate::api) async fn start_subscribe(
    context: &Arc<NodeContext>,
    request: v1::SubscribeRequest,
    call: &Call,
) -> Result<PageStream, ApiError> {
    let counted = call.caller.count_subscription()?;
    let mut stream = open_subscription(context, request, call).await?;
    stream.quota_permit = counted;
    Ok(stream)
}

async fn open_subscription(
    context: &Arc<NodeContext>,
    request: v1::SubscribeRequest,
    call: &Call,
) -> Result<PageStream, ApiError> {
    // Check the request, or pass it on to a node that has the partition.
    let partition = context.running(PartitionId(request.partition))?;
    if context.service().is_draining() {
        return Err(context.why_draining());
    }
    if partition.is_dormant() {
        let hop = context.find_holder(not_hosted(&partition), call)?;
        return relay_subscription(OpenStream::subscription(context)?, hop, call, request).await;
    }
    context.check_serves(&partition)?;
    let mut bounds = Bounds::of_start(request.from_time)?;
    let by_time = bounds.from_ms.map(|_| Start::FromOffset(0));
    let start = request.start.or(by_time).ok_or_else(missing_start)?;
    let filter = checked_filter(context, &partition, request.filter.as_ref(), call)?;
    let slot = OpenStream::subscription(context)?;

    // Find the first offset.
    bounds.from_offset = first_offset(context, &partition, start, &request, call).await?;
    let wanted = look_up_ids(context, &partition, filter, call)?;
    let search = Search {
        context,
        partition: &partition,
        call,
        wanted: &wanted,
    };
    let passed_freezes = match start {
        Start::FromOffset(_) => request.passed_freezes.clone(),
        Start::FromEnd(()) => {
            let (offset, freezes) = search.visible_end(bounds.from_offset).await?;
            bounds.from_offset = offset;
            freezes
        }
    };
    let (bounds, _) = search
        .narrow(bounds, partition.replica().tail().mark())
        .await?;

    // Open the log, here or on a node that keeps more of it.
    let reader = match search.open_reader(bounds.from_offset).await {
        Ok(reader) => reader,
        Err(error) => {
            let hop = holder(context, &partition, call, false, error)?;
            return relay_subscription(slot, hop, call, request).await;
        }
    };

    // Send the pages from a task.
    let head = PageHead {
        partition: request.partition,
        ..PageHead::default()
    };
    let (mut sender, stream) = sender_of(reader, wanted, head, &slot, call);
    sender.skip_before(bounds.from_ms.unwrap_or(0));
    sender.resume(&passed_freezes);
    let watch = sender.watch();
    let followed = partition.clone();
    slot.spawn(call, Some(partition), watch, async move {
        sender.follow(&followed).await
    });
    Ok(stream)
}

fn sender_of(
    reader: EventReader,
    wanted: Filter,
    head: PageHead,
    slot: &OpenStream,
    call: &Call,
) -> (PageSender, PageStream) {
    let (queue, stream) = page_queue(reader.next_offset());
    let identity = call.caller.identity.clone();
    let sender = PageSender::new(identity, reader, wanted, queue, slot.budget(), head);
    (sender, stream)
}

/// Converts a filter that the caller may use, and whose hunts belong to `partition`.
fn checked_filter(
    context: &NodeContext,
    partition: &Partition,
    asked: Option<&v1::Filter>,
    call: &Call,
) -> Result<Filter, ApiError> {
    let filter = filter_from_proto(asked.cloned())?;
    call.caller.check_filter(asked)?;
    check_hunts_here(context, &filter, partition.id())?;
    // The reader may go on at a node of the release before, which would pass over a prefix's events.
    if !filter.hunt_prefixes.is_empty() {
        partition.check_level(LEVEL_PREFIXES)?;
    }
    Ok(filter)
}

/// Looks up the filter's ids in this node's state. For each id that is not found, adds its
/// Unicode composed form (NFC) to the filter.
fn look_up_ids(
    context: &NodeContext,
    partition: &Partition,
    filter: Filter,
    call: &Call,
) -> Result<Filter, ApiError> {
    // Clone the view and unlock the machine: apply must not wait for a large filter.
    let view = partition.replica().machine().view().clone();
    for hunt in filter.hunts.iter().chain(&filter.hunt_prefixes) {
        check_not_pooled(&view, hunt)?;
    }
    check_not_joined(context, &view, &filter, "filter", call)?;
    Ok(settle_filter(filter, &view))
}

fn missing_start() -> InvalidRequest {
    InvalidRequest::of_field(
        "start",
        "one of `from_offset`, `from_end` and `from_time` is needed",
    )
}

/// Returns the first offset of a subscription. If the offset is ahead of this node, waits until
/// the node has caught up. Fails if the offset is beyond the end of the cluster's log.
async fn first_offset(
    context: &NodeContext,
    partition: &Partition,
    start: Start,
    request: &v1::SubscribeRequest,
    call: &Call,
) -> Result<u64, ApiError> {
    let Start::FromOffset(offset) = start else {
        let level = consistency_from_proto(request.consistency);
        return Ok(read_mark(partition, level, call).await?.end_offset);
    };
    check_not_forked(context, &request.cluster_id, partition.id(), offset)?;
    if offset > partition.replica().tail().mark().end_offset {
        let end = read_mark(partition, ReadLevel::Linearizable, call)
            .await?
            .end_offset;
        if offset > end {
            return Err(ApiError::BeyondEnd { asked: offset, end });
        }
    }
    Ok(offset)
}
