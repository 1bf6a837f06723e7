//! The events of a group's partition. A node that was sent a snapshot lacks the history before it,
//! and reads that from a node that has it (D22).

use std::ops::Range;
use std::sync::Arc;

use huntlog_machine::committed::Filter;
use huntlog_machine::groups::{Key, Policy};
use huntlog_proto::encoded::Events;
use huntlog_proto::v1::event_service_client::EventServiceClient;
use huntlog_proto::v1::{self};
use huntlog_raft::Purpose;
use prost::Message as _;

use crate::errors::ApiError;
use crate::limits;
use crate::partition::{
    EventReader, Flow, HistoryElsewhere, Partition, ReadEventsError, Step, TimeLookup,
    offset_of_time,
};
use crate::routing::{GROUPS_READER, NodeContext, RemoteNode};
use crate::wire::{encode_committed, filter_of_partition, filter_to_proto};

/// An event that was read.
#[derive(Debug)]
pub(super) struct Fetched {
    pub(super) offset: u64,
    pub(super) time_ms: u64,
    pub(super) key: Key,
    /// The encoded event; empty if the source only counts.
    pub(super) event: Events,
}

/// The matching events of a range of offsets.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    pub(super) events: Vec<Fetched>,
    /// The end of the range that was read.
    pub(super) end_offset: u64,
    /// About the number of bytes that were read.
    pub(super) read_bytes: usize,
}

/// The reason why a range cannot be read.
#[derive(Debug)]
pub(super) enum SourceError {
    /// No node keeps the events below this offset.
    Deleted { earliest: u64 },
    /// The events may be read later.
    Failed(ApiError),
}

/// A reader that can start anywhere, and is cheap where it goes on.
pub(super) struct Source {
    context: Arc<NodeContext>,
    partition: Arc<Partition>,
    /// Whether events are wanted whole, and not only counted.
    encodes: bool,
    reader: Option<(Filter, EventReader, Step)>,
}

impl Source {
    pub(super) fn new(context: Arc<NodeContext>, partition: Arc<Partition>, encodes: bool) -> Self {
        Self {
            context,
            partition,
            encodes,
            reader: None,
        }
    }

    /// Reads the events that match `filter` from the start of `offsets`: at most one chunk, which
    /// can be empty although the range goes on.
    pub(super) async fn fetch(
        &mut self,
        policy: &Policy,
        filter: &Filter,
        offsets: Range<u64>,
    ) -> Result<Chunk, SourceError> {
        // The task in the read pool needs a source of its own (I45).
        let mut source = Self::new(self.context.clone(), self.partition.clone(), self.encodes);
        source.reader = self.reader.take();
        let (policy, filter) = (policy.clone(), filter.clone());
        let read = self.context.read_pool().threads.spawn(async move {
            let chunk = source.fetch_anywhere(&policy, &filter, offsets).await;
            (chunk, source.reader)
        });
        let (chunk, reader) = read
            .await
            .map_err(|_| SourceError::Failed(ApiError::Dropped))?;
        self.reader = reader;
        chunk
    }

    async fn fetch_anywhere(
        &mut self,
        policy: &Policy,
        filter: &Filter,
        offsets: Range<u64>,
    ) -> Result<Chunk, SourceError> {
        let (asked, earliest) = match self.fetch_here(policy, filter, offsets.clone()).await {
            Err(ReadEventsError::BeforeHistory { asked, earliest }) => (asked, earliest),
            read => return read.map_err(|error| SourceError::Failed(error.into())),
        };
        match self.partition.history_elsewhere(asked) {
            HistoryElsewhere::At { id, node } => {
                let holder = RemoteNode { id, node };
                let read = self.fetch_there(&holder, policy, filter, offsets);
                let read = tokio::time::timeout(limits::REQUEST_DEADLINE_MAX, read).await;
                read.unwrap_or(Err(ApiError::Deadline))
                    .map_err(SourceError::Failed)
            }
            HistoryElsewhere::Nowhere { earliest: others } => Err(SourceError::Deleted {
                earliest: others.map_or(earliest, |others| others.min(earliest)),
            }),
            HistoryElsewhere::Unreachable { earliest: others } => {
                let readable = others.map_or(earliest, |others| others.min(earliest));
                Err(SourceError::Failed(ApiError::OlderElsewhere {
                    asked,
                    readable,
                }))
            }
            HistoryElsewhere::Unknown => Err(SourceError::Failed(ApiError::KeptElsewhere {
                asked,
                earliest,
            })),
        }
    }

    async fn fetch_here(
        &mut self,
        policy: &Policy,
        filter: &Filter,
        Range { start, end }: Range<u64>,
    ) -> Result<Chunk, ReadEventsError> {
        let replica = self.partition.replica();
        let (filter, mut reader, step) = match self.reader.take() {
            Some((known, reader, step)) if reader.next_offset() == start && known == *filter => {
                (known, reader, step)
            }
            _ => (
                filter.clone(),
                EventReader::new(replica.clone(), start, filter.clone()).await?,
                Step::Long,
            ),
        };
        let (mut chunk, mut bytes, mut damage) = (Chunk::default(), 0, None);
        let (mark, read_before) = (replica.tail().mark(), reader.read_bytes());
        let read = reader.next_chunk(mark, step, |index, committed| {
            if committed.offset >= end {
                return Flow::Full;
            }
            let mut event = Events::default();
            if self.encodes
                && let Err(source) =
                    encode_committed(self.partition.id(), index, committed, &mut event)
            {
                damage = Some(ReadEventsError::Decode { index, source });
                return Flow::Full;
            }
            // Neighbouring events often have one key, which is then allocated once.
            let ids = (
                committed.event.hunt,
                policy.player_of_key(committed.event.player),
            );
            let same = chunk.events.last().filter(|last| last.key.ids() == ids);
            let key = same.map_or_else(|| Key::new(ids.0, ids.1), |last| last.key.clone());
            bytes += event.size_bytes();
            chunk.events.push(Fetched {
                offset: committed.offset,
                time_ms: committed.time_ms,
                key,
                event: event.take(),
            });
            match bytes < threshold!(READ_MESSAGE_BYTES_TARGET)
                && chunk.events.len() < limits::BATCH_EVENTS_MAX
            {
                true => Flow::More,
                false => Flow::Full,
            }
        });
        // A group that keeps up does not wait behind scans.
        let next_step = if read.await? { Step::Short } else { Step::Long };
        damage.map_or(Ok(()), Err)?;
        chunk.end_offset = reader.next_offset().min(end);
        chunk.read_bytes = reader.read_bytes() - read_before;
        self.reader = Some((filter, reader, next_step));
        Ok(chunk)
    }

    /// Reads the first page of a stale read from `holder`.
    async fn fetch_there(
        &self,
        holder: &RemoteNode,
        policy: &Policy,
        filter: &Filter,
        Range { start, end }: Range<u64>,
    ) -> Result<Chunk, ApiError> {
        let (peers, id) = (self.context.peers(), self.partition.id());
        // A node refuses a filter that names the hunts of other partitions.
        let layout = self.context.partitions().layout();
        let Some(narrow) = filter_of_partition(&filter_to_proto(filter), &layout, id) else {
            return Ok(Chunk {
                end_offset: end,
                ..Chunk::default()
            });
        };
        // A holder that lags behind an erasure would still send its texts.
        let erased_end = self
            .partition
            .replica()
            .machine()
            .view()
            .erasure_end_offset();
        let stale = v1::consistency::Level::Stale(v1::Stale {
            min_offset: erased_end.max(start + 1),
        });
        let read = v1::ReadRequest {
            partition: id.0,
            from_offset: start,
            max_events: limits::PAGE_ITEMS_MAX as u64,
            filter: Some(narrow),
            consistency: Some(v1::Consistency { level: Some(stale) }),
            ..v1::ReadRequest::default()
        };
        let lost = |status| {
            holder.note_failure(peers, &status);
            holder.holder_lost(holder.describe(&status))
        };
        let mut client = EventServiceClient::new(holder.channel(peers, Purpose::Read)?);
        let request = holder.request(peers, GROUPS_READER, read);
        let mut pages = client.read(request).await.map_err(lost)?;
        let page = pages.get_mut().message().await.map_err(lost)?;
        let page = page.ok_or(ApiError::Dropped)?;
        let fetched = |committed: &v1::CommittedEvent| {
            let (ids, time) = (committed.event.as_ref()?, committed.committed_at?);
            let mut event = Events::default();
            event.add(|out| committed.encode_raw(out));
            let time_ms = u64::try_from(time.seconds * 1_000 + i64::from(time.nanos) / 1_000_000);
            let key = policy.key_of(&ids.hunt, &ids.player);
            Some(Fetched {
                offset: committed.offset,
                time_ms: time_ms.ok()?,
                key,
                event,
            })
        };
        // An old group can name a hunt whose id ends in `*`, which the holder takes for a prefix.
        let has_hunt = |committed: &&v1::CommittedEvent| {
            let event = committed.event.as_ref();
            event.is_none_or(|event| filter.wants_hunt(&event.hunt))
        };
        let wanted = page.events.iter().take_while(|event| event.offset < end);
        let wanted = wanted.filter(has_hunt);
        Ok(Chunk {
            events: wanted
                .map(fetched)
                .collect::<Option<_>>()
                .ok_or(ApiError::Dropped)?,
            end_offset: page.next_offset.clamp(start, end),
            read_bytes: threshold!(READ_MESSAGE_BYTES_TARGET),
        })
    }
}

/// Returns the first offset that any node may keep.
pub(crate) async fn earliest_anywhere(partition: &Partition) -> Result<u64, ApiError> {
    let earliest = partition.earliest_offset().await?;
    match partition.history_elsewhere(0) {
        _ if earliest == 0 => Ok(0),
        HistoryElsewhere::At { .. } | HistoryElsewhere::Unreachable { .. } => Ok(0),
        HistoryElsewhere::Nowhere { earliest: others } => {
            Ok(earliest.min(others.unwrap_or(earliest)))
        }
        HistoryElsewhere::Unknown => Err(ApiError::KeptElsewhere { asked: 0, earliest }),
    }
}

/// Returns the offsets that only unreachable nodes may keep. Its end is the first readable offset.
pub(crate) async fn unreachable_offsets(partition: &Partition) -> Result<Range<u64>, ApiError> {
    let first = earliest_anywhere(partition).await?;
    let HistoryElsewhere::Unreachable { earliest: others } = partition.history_elsewhere(first)
    else {
        return Ok(first..first);
    };
    let own = partition.earliest_offset().await?;
    Ok(first..others.map_or(own, |others| others.min(own)))
}

/// Returns the offset of the first event that was committed at log time `time_ms` or later. Fails if
/// that event may be deleted.
pub(crate) async fn offset_at_time(
    context: &Arc<NodeContext>,
    partition: &Arc<Partition>,
    time_ms: u64,
) -> Result<u64, ApiError> {
    let (mut high, mut earliest_ms) = match offset_of_time(partition.replica(), time_ms).await? {
        TimeLookup::Offset(offset) => return Ok(offset),
        TimeLookup::NotAfterStart { offset, time_ms } => (offset, time_ms),
    };
    // An idle partition's first kept event can be much later than its last deleted one.
    if let Some(deleted_ms) = partition.time_before_history().await {
        if time_ms > deleted_ms {
            return Ok(high);
        }
        earliest_ms = deleted_ms + 1;
    }

    // Other nodes may have older events.
    let (mut source, all) = (
        Source::new(context.clone(), partition.clone(), false),
        Policy::default(),
    );
    let Range {
        start: asked,
        end: readable,
    } = unreachable_offsets(partition).await?;
    let (mut low, mut earliest_offset) = (readable, readable);
    while low < high {
        let middle = low + (high - low) / 2;
        match source.fetch(&all, &all.filter, middle..middle + 1).await {
            Ok(chunk) => match chunk.events.first() {
                Some(event) if event.time_ms < time_ms => low = middle + 1,
                Some(event) => (high, earliest_ms) = (middle, event.time_ms),
                // The reader has passed entries without events, and goes on in the next round.
                None => {}
            },
            Err(SourceError::Deleted { earliest }) => {
                low = earliest.max(middle + 1);
                earliest_offset = low;
            }
            Err(SourceError::Failed(error)) => return Err(error),
        }
    }
    if low == readable && asked < readable {
        return Err(ApiError::OlderElsewhere { asked, readable });
    }
    if low == earliest_offset && low > 0 && time_ms < earliest_ms {
        return Err(ApiError::BeforeEarliestTime {
            partition: partition.id(),
            asked_ms: time_ms,
            earliest_ms,
            earliest_offset,
        });
    }
    Ok(low)
}

/// Returns false if the log below `end` is known to have no event that matches `filter`. The search
/// is bounded, like the count of a lag.
pub(crate) async fn may_have_events(
    context: &Arc<NodeContext>,
    partition: &Arc<Partition>,
    filter: &Filter,
    end: u64,
) -> bool {
    let mut source = Source::new(context.clone(), partition.clone(), false);
    let (policy, mut next, mut read_bytes) = (Policy::default(), 0, 0);
    while next < end && read_bytes < limits::LAG_READ_BYTES_MAX {
        match source.fetch(&policy, filter, next..end).await {
            Ok(chunk) if chunk.events.is_empty() => {
                (next, read_bytes) = (chunk.end_offset, read_bytes + chunk.read_bytes);
            }
            Err(SourceError::Deleted { earliest }) => next = earliest,
            Ok(_) | Err(SourceError::Failed(_)) => return true,
        }
    }
    next < end
}
