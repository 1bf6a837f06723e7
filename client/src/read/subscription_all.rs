//! Subscriptions to all partitions at once.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use huntlog_ids::Layout;
use huntlog_proto::v1::{CommittedEvent, ErrorReason, Filter};
use prost_types::Timestamp;
use tokio::task::JoinSet;
use tonic::Code;

use super::pages::Pages;
use super::{Start, Subscription, VectorCursor};
use crate::cluster::Cluster;
use crate::error::CallError;
use crate::limits;
use crate::status::own_refusal;

/// The start of a subscription to all partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartAll {
    /// Offset 0 of each partition.
    Beginning,
    /// The end of each partition's log, at the time of the call.
    End,
    /// The position that [`SubscriptionAll::cursor`] has returned.
    Cursor(VectorCursor),
    /// The first event of each partition that was committed at this time of its log or later.
    Time(Timestamp),
}

/// A subscription to all partitions. The events of a partition, and so of a hunt, keep their order.
/// Events of different partitions are interleaved in order of arrival.
#[derive(Debug)]
pub struct SubscriptionAll {
    cluster: Arc<Cluster>,
    filter: Filter,
    from_time: Option<Timestamp>,
    /// One fetch for each partition. Each runs as a task, so that its time-out measures the node's
    /// response time and not the time between the subscriber's calls.
    fetches: JoinSet<Fetched>,
    /// The position after the last page of each partition.
    position: VectorCursor,
    /// The rest of the last page, and its partition.
    buffer: VecDeque<CommittedEvent>,
    buffered: usize,
}

/// A partition, its subscription, and its next page.
type Fetched = (usize, Subscription, Result<Vec<CommittedEvent>, CallError>);

async fn fetch_page(partition: usize, mut subscription: Subscription) -> Fetched {
    let page = subscription.next_page().await;
    (partition, subscription, page)
}

/// Starts a fetch for each partition that can have events for `filter`, at the offset of `position` or
/// at what `start` makes of it.
async fn start_fetches(
    cluster: &Arc<Cluster>,
    position: &VectorCursor,
    start: fn(u64) -> Start,
    from_time: Option<Timestamp>,
    filter: &Filter,
) -> JoinSet<Fetched> {
    // The unread pages of many streams fill a connection's HTTP/2 window. On the client's
    // shared connections, that would block the calls that a subscriber makes between events, so
    // this subscription gets its own connections.
    let channels = Arc::default();
    // Limit each stream's window, so that the unread streams together cannot fill the
    // connection's window and stall the stream that is being read.
    let window_bytes =
        limits::STREAM_WINDOW_BYTES.min(limits::CONNECTION_WINDOW_BYTES / 2 / cluster.total());
    let mut hunts_by_partition: HashMap<u32, Vec<String>> = HashMap::new();
    for hunt in &filter.hunts {
        let partition = cluster.locate(hunt).await;
        hunts_by_partition
            .entry(partition)
            .or_default()
            .push(hunt.clone());
    }
    let mut fetches = JoinSet::new();
    for (partition, offset) in (0..).zip(position.offsets()) {
        let hunts = hunts_by_partition.remove(&partition).unwrap_or_default();
        if hunts.is_empty() && !filter.hunts.is_empty() {
            continue;
        }
        let filter = Filter {
            hunts,
            ..filter.clone()
        };
        let mut pages = Pages::new(Arc::clone(cluster), partition, true);
        pages.channels = Arc::clone(&channels);
        pages.window_bytes = window_bytes;
        let mut subscription = Subscription::new(pages, start(*offset), Some(filter));
        subscription.passed_freezes = position.passed_freezes(partition);
        subscription.from_time = from_time;
        fetches.spawn(fetch_page(partition as usize, subscription));
    }
    fetches
}

/// Returns a cursor with an offset in each partition of `layout`: 0 in those that were added after it.
fn position_in(
    cursor: &VectorCursor,
    layout: &Layout,
    cluster_id: Option<&str>,
) -> Result<VectorCursor, CallError> {
    let mut position = cursor.clone();
    let (offsets, count) = (position.offsets_mut(), layout.total() as usize);
    // A restore can leave out the newest pools. That is harmless if nothing was read there.
    let is_restored = cursor.cluster_id().is_some_and(|id| Some(id) != cluster_id);
    let mut beyond = offsets.iter().skip(count);
    if offsets.len() < layout.original as usize || beyond.any(|offset| *offset > 0 || !is_restored)
    {
        let message = format!(
            "a cursor needs one part for each partition: the cluster has {count}, the cursor {}",
            offsets.len()
        );
        let refusal = own_refusal(Code::InvalidArgument, ErrorReason::Invalid, message);
        return Err(CallError::Refused(refusal.into()));
    }
    offsets.resize(count, 0);
    Ok(position)
}

impl SubscriptionAll {
    pub(crate) async fn start(
        cluster: &Arc<Cluster>,
        from: StartAll,
        filter: Option<Filter>,
    ) -> Result<Self, CallError> {
        let layout = cluster.refresh_layout(cluster.options.timeout).await?;
        cluster.poll_status();
        cluster.note_covers_pools();
        let mut position = match &from {
            StartAll::Cursor(cursor) => position_in(cursor, &layout, cluster.id())?,
            _ => vec![0; layout.total() as usize].into(),
        };
        let start = match from {
            StartAll::End => |_| Start::End,
            _ => Start::Offset,
        };
        let from_time = match from {
            StartAll::Time(time) => Some(time),
            _ => None,
        };
        let filter = filter.unwrap_or_default();
        let mut fetches = start_fetches(cluster, &position, start, from_time, &filter).await;

        // The cursor needs the offsets of the ends or of the time, which the first pages report.
        if from == StartAll::End || from_time.is_some() {
            let mut firsts = std::mem::take(&mut fetches);
            while let Some(fetched) = firsts.join_next().await {
                let (partition, subscription, page) = fetched.map_err(|_| CallError::Closed)?;
                let page = page?;
                let first = page.first().map(|event| event.offset);
                position.offsets_mut()[partition] = first
                    .or(subscription.next_offset())
                    .expect("a page has come");
                fetches.spawn(std::future::ready((partition, subscription, Ok(page))));
            }
        }
        Ok(Self {
            cluster: Arc::clone(cluster),
            filter,
            from_time,
            fetches,
            position,
            buffer: VecDeque::new(),
            buffered: 0,
        })
    }

    /// Returns the next event of any partition. Cancel safe: no event is lost.
    ///
    /// # Errors
    /// As [`Subscription::next`], for one partition. The next call goes on with all of them.
    pub async fn next(&mut self) -> Result<CommittedEvent, CallError> {
        loop {
            if let Some(event) = self.buffer.pop_front() {
                return Ok(event);
            }
            self.buffer = self.next_page().await?.into();
        }
    }

    /// Returns the next page of any partition. It is empty if it only reports progress.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn next_page(&mut self) -> Result<Vec<CommittedEvent>, CallError> {
        if !self.buffer.is_empty() {
            return Ok(std::mem::take(&mut self.buffer).into());
        }
        loop {
            let covered =
                u32::try_from(self.position.offsets().len()).expect("at most PARTITIONS_MAX");
            if self.cluster.total() > covered {
                self.cover_new_partitions().await;
                continue;
            }
            let fetched = tokio::select! {
                biased;
                fetched = self.fetches.join_next() => fetched.and_then(Result::ok),
                () = self.cluster.grown_beyond(covered) => continue,
            };
            match self.take(fetched.ok_or(CallError::Closed)?) {
                Err(CallError::Refused(it)) if self.cluster.reveals_pool(&it, covered).await => {}
                page => return page,
            }
        }
    }

    /// Starts all fetches anew, since hunts of the filter may belong to the new partitions, and each
    /// stream's share of the window shrinks. Cancel safe.
    async fn cover_new_partitions(&mut self) {
        let mut position = self.position.clone();
        (position.offsets_mut()).resize(self.cluster.total() as usize, 0);
        self.fetches = start_fetches(
            &self.cluster,
            &position,
            Start::Offset,
            self.from_time,
            &self.filter,
        )
        .await;
        self.position = position;
    }

    fn take(
        &mut self,
        (partition, subscription, page): Fetched,
    ) -> Result<Vec<CommittedEvent>, CallError> {
        let next_offset = subscription.next_offset().expect("known since the start");
        self.position.offsets_mut()[partition] = next_offset;
        let number = u32::try_from(partition).expect("at most PARTITIONS_MAX");
        (self.position).set_passed_freezes(number, &subscription.passed_freezes);
        if planted!(CursorTakesOtherProgress) {
            self.position.offsets_mut().fill(next_offset);
        }
        self.buffered = partition;
        self.fetches.spawn(fetch_page(partition, subscription));
        page
    }

    /// Returns the position after the events returned so far, from which another subscription
    /// with the same filter continues without a gap or a duplicate. It has the cluster's id, so
    /// that a restore is detected. It gets longer when a pool is added.
    #[must_use]
    pub fn cursor(&self) -> VectorCursor {
        let mut cursor = self.position.clone();
        if let Some(event) = self.buffer.front() {
            cursor.offsets_mut()[self.buffered] = event.offset;
        }
        match self.cluster.id() {
            Some(id) => cursor.with_cluster_id(id),
            None => cursor,
        }
    }
}
