//! `ReadAll`: one partition after the other, each up to its end.

use std::sync::Arc;

use futures::future::try_join_all;
use huntlog_proto::encoded::PageHead;
use huntlog_proto::v1;

use super::super::page_sender::Interruption;
use super::last::Merge;
use super::outlet::{Outlet, Sender};
use super::selection::{Opened, Selection, Start};
use crate::admission::PageStream;
use crate::errors::ApiError;
use crate::routing::{Call, NodeContext};
use crate::wire::{Bounds, InvalidRequest, ReadLevel, consistency_from_proto, prefix_of};

pub(in crate::api) async fn start_read_all(
    context: &Arc<NodeContext>,
    request: v1::ReadAllRequest,
    call: &Call,
) -> Result<PageStream, ApiError> {
    let shared = v1::ReadRequest {
        max_events: request.max_events,
        until_time: request.until_time,
        last: request.last,
        from_revision: request.from_revision,
        ..v1::ReadRequest::default()
    };
    Bounds::of_read(&shared)?;
    let level = consistency_from_proto(request.consistency);
    let selected = v1::SubscribeAllRequest {
        start: request.start,
        filter: request.filter,
        consistency: request.consistency,
        from_time: request.from_time,
        public_view: request.public_view,
        partition: request.partition,
    };
    let (selection, mut cursor) = Selection::of(context, call, selected)?;
    let is_single = selection.partitions().len() == 1;
    if shared.from_revision > 0 && !has_one_hunt(&selection) {
        let fault = "it needs a filter with exactly one hunt";
        return Err(InvalidRequest::of_field("from_revision", fault).into());
    }
    if !is_single && matches!(level, ReadLevel::Stale { min_offset: 1.. }) {
        let fault = "it is an offset of one partition, so select only one";
        return Err(InvalidRequest::of_field("consistency.stale.min_offset", fault).into());
    }

    match (request.before.as_str(), shared.last) {
        ("", 0) => cursor.forget_ends(),
        ("", _) => {}
        (_, 0) => return Err(InvalidRequest::of_field("before", "it needs `last`").into()),
        (before, _) => selection.end_before(before, &mut cursor)?,
    }

    let (mut outlet, stream) = Outlet::new(&selection, cursor);
    if selection.start == Start::Latest {
        find_ends(&selection, &mut outlet).await?;
        outlet.spawn(selection, Nothing);
    } else if shared.last > 0 && !is_single {
        let merge = Merge::find(&selection, &mut outlet, shared).await;
        let merge = merge.map_err(|error| outlet.explain(&selection, error))?;
        outlet.spawn(selection, merge);
    } else {
        let sequence = Sequence::open(&selection, &mut outlet, shared).await;
        let sequence = sequence.map_err(|error| outlet.explain(&selection, error))?;
        outlet.spawn(selection, sequence);
    }
    Ok(stream)
}

fn has_one_hunt(selection: &Selection) -> bool {
    matches!(&selection.filter.hunts[..], [hunt] if prefix_of(hunt).is_none())
}

/// Moves the cursor to where a subscription to new events would begin.
async fn find_ends(selection: &Selection, outlet: &mut Outlet) -> Result<(), ApiError> {
    let find = async |partition| {
        let opening = selection.subscribe(partition, Default::default(), String::new());
        let position = opening.await?.first_position().await?;
        Ok::<_, ApiError>((partition, position))
    };
    let ends = try_join_all(selection.partitions().into_iter().map(find)).await?;
    outlet.cursor.positions.extend(ends);
    Ok(())
}

/// A read that starts at the end.
struct Nothing;

impl Sender for Nothing {
    async fn send_all(&mut self, _: &Selection, outlet: &mut Outlet) -> Result<(), Interruption> {
        outlet.report(end_of_read()).await
    }
}

pub(super) fn end_of_read() -> PageHead {
    PageHead {
        at_end: true,
        ..PageHead::default()
    }
}

/// A read of the partitions in the order of their numbers.
struct Sequence {
    /// The fields that the requests for all partitions share. `max_events` counts down.
    shared: v1::ReadRequest,
    current: Opened,
    /// Whether the later partitions have yet to show that they can be read. A client that resumes the
    /// read must not get a page at each attempt then, or it would never give up on one that cannot.
    is_untried: bool,
    gives_revision: bool,
}

impl Sequence {
    async fn open(
        selection: &Selection,
        outlet: &mut Outlet,
        mut shared: v1::ReadRequest,
    ) -> Result<Self, ApiError> {
        // A short page from a cursor would mostly try partitions that it does not reach.
        let partitions = selection.partitions();
        let is_next_page = selection.start == Start::Position
            && shared.max_events > 0
            && outlet.cursor.cluster_id == selection.own_id;
        let is_several = partitions.len() > 1;
        if is_several && !is_next_page {
            try_partitions(selection, outlet, &shared).await?;
        }

        let first = partitions[0];
        shared.until_offset = outlet.cursor.position(first).end;
        let mut current = selection
            .read(first, &outlet.cursor, shared.clone())
            .await?;
        let gives_revision = has_one_hunt(selection) && current.skipped.is_none();
        outlet.skip(current.skipped.take());
        if shared.last > 0 {
            let offset = current.first_position().await?.offset;
            outlet.cursor.position(first).offset = offset;
        }
        Ok(Self {
            shared,
            current,
            is_untried: is_several && is_next_page,
            gives_revision,
        })
    }

    /// Passes on the pages of the current partition. Returns whether the read is over.
    async fn send_current(
        &mut self,
        is_last: impl Fn() -> bool,
        outlet: &mut Outlet,
    ) -> Result<bool, Interruption> {
        while let Some((mut page, budget)) = self.current.next().await? {
            let head = &mut page.head;
            head.at_end = head.next_offset >= head.end_offset && is_last();
            head.revision = head.revision.filter(|_| self.gives_revision);
            // Another node has to continue with these events, not with those that are the newest by then.
            outlet.cursor.position(head.partition).end =
                (self.shared.last > 0).then_some(head.end_offset);

            let count = page.events.count();
            let is_over = head.at_end || (1..=count).contains(&self.shared.max_events);
            self.shared.max_events = self.shared.max_events.saturating_sub(count);
            if count == 0 && !is_over && self.is_untried && !outlet.is_progress_due() {
                outlet.pass(head)?;
                continue;
            }
            outlet.send((page, budget)).await?;
            if is_over {
                return Ok(true);
            }
            outlet.emptied().await?;
        }
        outlet.cursor.position(self.current.partition).end = None;
        Ok(false)
    }
}

impl Sender for Sequence {
    async fn send_all(
        &mut self,
        selection: &Selection,
        outlet: &mut Outlet,
    ) -> Result<(), Interruption> {
        if !self.is_untried {
            outlet.report(PageHead::default()).await?;
        }
        loop {
            // Reading partition 0 can reveal a pool, so the partitions are listed anew each time.
            let partition = self.current.partition;
            let next = || {
                selection
                    .partitions()
                    .into_iter()
                    .find(|id| *id > partition)
            };
            if self.send_current(|| next().is_none(), outlet).await? {
                return Ok(());
            }
            let Some(next) = next() else {
                return outlet.report(end_of_read()).await;
            };
            if self.shared.last > 0 {
                return Err(ApiError::PoolAdded.into());
            }
            self.current = selection
                .read(next, &outlet.cursor, self.shared.clone())
                .await?;
            outlet.skip(self.current.skipped.take());
        }
    }
}

/// Reads no event of each partition, so that a refusal comes before the first event. That also moves the
/// cursor to the earliest offsets, or to those of a time.
async fn try_partitions(
    selection: &Selection,
    outlet: &mut Outlet,
    shared: &v1::ReadRequest,
) -> Result<(), ApiError> {
    let cursor = &outlet.cursor;
    let try_one = async |partition| {
        let empty = v1::ReadRequest {
            until_offset: Some(0),
            ..shared.clone()
        };
        let mut opened = selection.read(partition, cursor, empty).await?;
        let (page, _) = opened.next().await?.ok_or(ApiError::Dropped)?;
        Ok::<_, ApiError>((opened.skipped, page.head))
    };
    let tried = try_join_all(selection.partitions().into_iter().map(try_one)).await?;
    outlet.cursor.cluster_id.clone_from(&selection.own_id);
    for (skipped, head) in tried {
        outlet.skip(skipped);
        outlet.pass(&head)?;
    }
    Ok(())
}
