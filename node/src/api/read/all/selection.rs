//! The partitions that a request covers, and the position at which it starts in each.

use std::sync::Arc;

use futures::StreamExt as _;
use huntlog_proto::encoded::Page;
use huntlog_proto::v1::{self, subscribe_request};
use huntlog_proto::{BEGINNING, EARLIEST, LATEST};
use huntlog_raft::PartitionId;
use tokio::sync::OwnedSemaphorePermit;

use super::super::checks::check_not_forked;
use super::super::{start_read, start_subscribe};
use crate::admission::PageStream;
use crate::errors::{ApiError, Operation, number_in};
use crate::routing::{Call, NodeContext};
use crate::wire::cursor::{Cursor, Position};
use crate::wire::{
    Bounds, InvalidRequest, filter_from_proto, filter_of_partition, timestamp_of_ms,
};

/// The kind of a request's `start`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    Beginning,
    Earliest,
    Latest,
    /// A cursor or an offset.
    Position,
}

/// What a reader has asked for.
pub(super) struct Selection {
    pub(super) context: Arc<NodeContext>,
    pub(super) call: Call,
    pub(super) own_id: String,
    pub(super) start: Start,
    pub(super) filter: v1::Filter,
    only_partition: Option<u32>,
    pub(super) from_ms: Option<u64>,
    consistency: Option<v1::Consistency>,
}

impl Selection {
    /// Checks a request. Returns its selection, and the cursor at which it starts.
    pub(super) fn of(
        context: &Arc<NodeContext>,
        call: &Call,
        request: v1::SubscribeAllRequest,
    ) -> Result<(Arc<Self>, Cursor), ApiError> {
        context.check_started()?;
        // The filter is checked before it is copied for each partition.
        filter_from_proto(request.filter.clone())?;
        call.caller.check_filter(request.filter.as_ref())?;
        let start = request.start.trim();
        let mut selection = Self {
            context: context.clone(),
            call: call.clone(),
            own_id: context.peers().identity().cluster_id,
            start: match start {
                "" | BEGINNING => Start::Beginning,
                EARLIEST => Start::Earliest,
                LATEST => Start::Latest,
                _ => Start::Position,
            },
            filter: request.filter.unwrap_or_default(),
            only_partition: request.partition,
            from_ms: None,
            consistency: request.consistency,
        };
        let covered = selection.checked_partitions()?;

        let mut cursor = match selection.start {
            Start::Position => selection.parse("start", start, &covered)?,
            _ => Cursor::default(),
        };
        if cursor.cluster_id.is_empty() {
            cursor.cluster_id.clone_from(&selection.own_id);
        }
        // A pool that was added after the cursor is read from its beginning.
        for partition in 0..context.partitions().total() {
            cursor.position(partition);
        }
        cursor.from_ms = cursor
            .from_ms
            .max(Bounds::of_start(request.from_time)?.from_ms);
        selection.from_ms = cursor.from_ms;
        Ok((Arc::new(selection), cursor))
    }

    /// Returns the partitions that can have matching events, in order. A new pool can add some.
    pub(super) fn partitions(&self) -> Vec<u32> {
        let layout = self.context.partitions().refresh_layout();
        let is_covered = |id: &u32| {
            self.only_partition.is_none_or(|only| only == *id)
                && filter_of_partition(&self.filter, &layout, PartitionId(*id)).is_some()
        };
        (0..layout.total()).filter(is_covered).collect()
    }

    fn checked_partitions(&self) -> Result<Vec<u32>, ApiError> {
        let covered = self.partitions();
        if let Some(only) = self.only_partition {
            self.context.check_partition(PartitionId(only))?;
        }
        if covered.is_empty() {
            let fault = "the filter's hunts are in other partitions; leave it out";
            return Err(InvalidRequest::of_field("partition", fault).into());
        }
        Ok(covered)
    }

    /// Makes `cursor` end at the cursor `before`, unless it continues a read that has ends.
    pub(super) fn end_before(&self, before: &str, cursor: &mut Cursor) -> Result<(), ApiError> {
        let covered = self.partitions();
        let mut before = self.parse("before", before.trim(), &covered)?;
        if !self.foreign_id_of(&before).is_empty() {
            let fault = "the cursor belongs to another cluster, or is from before a restore";
            return Err(InvalidRequest::of_field("before", fault).into());
        }
        if cursor.positions.values().all(|it| it.end.is_none()) {
            for partition in covered {
                cursor.position(partition).end = Some(before.position(partition).offset);
            }
        }
        Ok(())
    }

    /// Parses a cursor or an offset, and checks that it fits this cluster.
    fn parse(&self, field: &str, text: &str, covered: &[u32]) -> Result<Cursor, ApiError> {
        let invalid = |fault: String| Err(InvalidRequest::of_field(field, fault).into());
        let mut cursor = match (text.parse(), covered) {
            (Ok(0), _) => return Ok(Cursor::default()),
            (Ok(offset), [partition]) => Cursor {
                positions: [(*partition, Position::at(offset))].into(),
                ..Cursor::default()
            },
            (Ok(_), _) => {
                return invalid("each partition has its own offsets; give a cursor, or select one partition or hunt".to_owned());
            }
            (Err(_), _) => match text.parse() {
                Ok(cursor) => cursor,
                Err(_) => {
                    return invalid(format!(
                        "give a cursor from an earlier response, `{BEGINNING}`, `{EARLIEST}` or `{LATEST}`"
                    ));
                }
            },
        };

        // A restore can leave out the newest pools. That is harmless if nothing was read there.
        let layout = self.context.partitions().layout();
        let is_own = cursor.cluster_id == self.own_id;
        for (id, position) in cursor.positions.split_off(&layout.total()) {
            let fault = format!(
                "the cursor names partition {id}, and the cluster has {}",
                layout.total()
            );
            match cursor.cluster_id.as_str() {
                "" => return invalid(fault),
                _ if is_own => return Err(ApiError::Waiting(fault)),
                other => check_not_forked(&self.context, other, PartitionId(id), position.offset)?,
            }
        }
        let is_missing = |id: &&u32| **id < layout.original && !cursor.positions.contains_key(id);
        if let Some(id) = covered.iter().find(is_missing) {
            return invalid(format!(
                "the cursor lacks partition {id}; use it with the filter that it was read with"
            ));
        }
        if !self.foreign_id_of(&cursor).is_empty() {
            // Only the covered offsets get checked, so no other may pass for one of this cluster.
            cursor.positions.retain(|id, _| covered.contains(id));
        }
        Ok(cursor)
    }

    /// Returns the id of the cursor's cluster, if that is another one.
    pub(super) fn foreign_id_of(&self, cursor: &Cursor) -> String {
        match cursor.cluster_id == self.own_id {
            true => String::new(),
            false => cursor.cluster_id.clone(),
        }
    }

    fn filter_of(&self, partition: u32) -> Result<v1::Filter, ApiError> {
        let layout = self.context.partitions().layout();
        let own = filter_of_partition(&self.filter, &layout, PartitionId(partition));
        own.ok_or(ApiError::PoolAdded)
    }

    /// Opens the read of `partition` at `cursor`, with the other fields of `request`.
    pub(super) async fn read(
        &self,
        partition: u32,
        cursor: &Cursor,
        request: v1::ReadRequest,
    ) -> Result<Opened, ApiError> {
        // A reader who names a revision is going to decide on the events, and must not miss any.
        let may_skip = self.start == Start::Earliest && request.from_revision == 0;
        self.read_or_skip(partition, cursor, request, may_skip)
            .await
    }

    /// Does the same. If it `may_skip`, the read begins after the events that cannot be read.
    pub(super) async fn read_or_skip(
        &self,
        partition: u32,
        cursor: &Cursor,
        request: v1::ReadRequest,
        may_skip: bool,
    ) -> Result<Opened, ApiError> {
        let position = cursor
            .positions
            .get(&partition)
            .cloned()
            .unwrap_or_default();
        let request = v1::ReadRequest {
            partition,
            filter: Some(self.filter_of(partition)?),
            consistency: self.consistency,
            passed_freezes: position.passed_freezes(),
            from_time: request.from_time.or(self.from_ms.map(timestamp_of_ms)),
            cluster_id: self.foreign_id_of(cursor),
            ..request
        };
        let open = |from_offset| {
            let request = v1::ReadRequest {
                from_offset,
                ..request.clone()
            };
            async move { start_read(&self.context, request, &self.call.renewed()).await }
        };
        Opened::at(partition, position.offset, may_skip, open).await
    }

    /// Opens the subscription of `partition` at `position`, which was read from the cluster `cluster_id`.
    pub(super) async fn subscribe(
        &self,
        partition: u32,
        position: Position,
        cluster_id: String,
    ) -> Result<Opened, ApiError> {
        let request = v1::SubscribeRequest {
            partition,
            start: None,
            filter: Some(self.filter_of(partition)?),
            passed_freezes: position.passed_freezes(),
            from_time: self.from_ms.map(timestamp_of_ms),
            cluster_id,
            consistency: self.consistency,
        };
        let open = |offset| {
            let start = match self.start {
                Start::Latest => subscribe_request::Start::FromEnd(()),
                _ => subscribe_request::Start::FromOffset(offset),
            };
            let request = v1::SubscribeRequest {
                start: Some(start),
                ..request.clone()
            };
            async move { start_subscribe(&self.context, request, &self.call).await }
        };
        Opened::at(
            partition,
            position.offset,
            self.start == Start::Earliest,
            open,
        )
        .await
    }
}

/// A page of a partition, with its part of the budget for messages.
pub(super) type Taken = (Page, Option<OwnedSemaphorePermit>);

/// The open stream of one partition.
pub(super) struct Opened {
    pub(super) partition: u32,
    pub(super) skipped: Option<v1::Skipped>,
    pages: PageStream,
    peeked: Option<Taken>,
}

impl Opened {
    /// Opens a stream at `offset`. If it `may_skip`, first moves past the events that cannot be read.
    async fn at<F: Future<Output = Result<PageStream, ApiError>>>(
        partition: u32,
        mut offset: u64,
        may_skip: bool,
        open: impl Fn(u64) -> F,
    ) -> Result<Self, ApiError> {
        let mut skipped = None;
        loop {
            // The box keeps the large future of an opening out of the stream's task.
            let status = match Box::pin(open(offset)).await {
                Ok(pages) => {
                    return Ok(Self {
                        partition,
                        skipped,
                        pages,
                        peeked: None,
                    });
                }
                Err(error) => error.into_status(Operation::Read),
            };
            let readable = number_in(&status, "readable");
            let later = readable.or(number_in(&status, "earliest"));
            offset = later
                .filter(|later| may_skip && *later > offset)
                .ok_or(ApiError::Relayed(status))?;
            skipped = Some(v1::Skipped {
                partition,
                to_offset: offset,
                older_elsewhere: readable.is_some() || skipped.is_some_and(|it| it.older_elsewhere),
            });
        }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Taken>, ApiError> {
        if let Some(peeked) = self.peeked.take() {
            return Ok(Some(peeked));
        }
        let page = self
            .pages
            .next()
            .await
            .transpose()
            .map_err(ApiError::Relayed)?;
        Ok(page.map(|page| (page, self.pages.in_flight().take_budget())))
    }

    /// Returns the position before the first event, which only the first page tells.
    pub(super) async fn first_position(&mut self) -> Result<Position, ApiError> {
        let first = self.next().await?.ok_or(ApiError::Dropped)?;
        let (page, _) = self.peeked.insert(first);
        let offset = page.events.first_offset().unwrap_or(page.head.next_offset);
        let mut passed = page.head.passed_freezes.clone();
        passed.retain(|freeze| *freeze < offset);
        Ok(Position::passing(offset, passed))
    }
}
