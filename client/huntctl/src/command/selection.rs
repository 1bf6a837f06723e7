//! The events that a command reads: its filter, its partitions and its start.

use std::collections::BTreeSet;

use huntlog_backup::name_partitions;
use huntlog_client::{Client, Reader, VectorCursor, proto};
use huntlog_ids::pool_named_by;
use huntlog_util::time::ns_of;

use super::args::{Position, RangeArguments};
use super::partitions;
use crate::failure::Failure;
use crate::flags::{FilterArguments, parse_filter};
use crate::nodes::choose_partitions;
use crate::output;

/// The events to read or to follow.
pub(super) struct Selection {
    pub(super) filter: proto::Filter,
    pub(super) from: Option<Position>,
    pub(super) range: RangeArguments,
    /// The first revision of the filter's only hunt; 0 for none.
    pub(super) from_revision: u64,
    /// The partitions that can have such events, ascending.
    pub(super) partitions: Vec<u32>,
    pub(super) count: u32,
    /// Whether a pool that is added later can have such events too.
    pub(super) can_grow: bool,
    /// The partition of each of the filter's hunts.
    located: Vec<u32>,
    cluster_id: String,
}

impl Selection {
    /// Checks the arguments against the cluster's partitions.
    pub(super) async fn resolve(
        client: &Client,
        arguments: FilterArguments,
        mut from: Option<Position>,
        range: RangeArguments,
    ) -> Result<Self, Failure> {
        let chosen = arguments.partition;
        let filter = parse_filter(arguments)?;
        let layout = client.layout().await?;
        let count = layout.total();
        if let Some(Position::Cursor(cursor)) = &mut from {
            let extended =
                VectorCursor::from(partitions::extend_to_pools(cursor.offsets(), &layout));
            *cursor = match cursor.cluster_id() {
                Some(id) => extended.with_cluster_id(id),
                None => extended,
            };
        }
        let awaits_pool =
            |hunt: &String| pool_named_by(hunt).is_some_and(|name| layout.pool(name).is_none());
        let can_grow =
            chosen.is_none() && (filter.hunts.is_empty() || filter.hunts.iter().any(awaits_pool));
        let located = partitions::locate_all(client, &filter.hunts).await?;
        let homes = BTreeSet::from_iter(located.iter().copied());
        let mut partitions = Vec::from_iter(choose_partitions(count, chosen)?);
        partitions.retain(|partition| homes.is_empty() || homes.contains(partition));
        let fault = match &from {
            _ if partitions.is_empty() => format!(
                "the events of --hunt are in {}: leave --partition out",
                name_partitions(&Vec::from_iter(homes))
            ),
            Some(Position::Offset(1..)) if partitions.len() > 1 => {
                "each partition has its own offsets: give --partition, one --hunt, or a cursor such as --from 0:123,1:77".to_owned()
            }
            Some(Position::Cursor(cursor)) if cursor.offsets().len() != count as usize => format!(
                "--from needs an offset for each partition: it has {}, the cluster has {count}",
                cursor.offsets().len()
            ),
            _ => String::new(),
        };
        if !fault.is_empty() {
            return Err(Failure::Usage(fault));
        }
        if let Some(Position::Cursor(cursor)) = &from {
            client.check_cursor(cursor).await?;
        }
        Ok(Self {
            filter,
            located,
            from,
            range,
            from_revision: 0,
            partitions,
            count,
            can_grow,
            cluster_id: client.cluster_id().await?,
        })
    }

    /// Returns the filter without the hunts of other partitions, which `partition` would refuse.
    pub(super) fn filter_of(&self, partition: u32) -> proto::Filter {
        let (mut filter, mut located) = (self.filter.clone(), self.located.iter());
        filter.hunts.retain(|_| located.next() == Some(&partition));
        filter
    }

    pub(super) fn first_offsets(&self) -> Vec<u64> {
        let offset = |partition| match (&self.from, self.partitions.contains(&partition)) {
            (Some(Position::Offset(_)), false) => 0,
            _ => self.first_offset(partition).unwrap_or(0),
        };
        (0..self.count).map(offset).collect()
    }

    /// Formats the next offset of each partition for --from. A restore reuses offsets, and the
    /// cluster's id reveals that.
    pub(super) fn position(&self, offsets: Vec<u64>) -> VectorCursor {
        VectorCursor::from(offsets).with_cluster_id(&self.cluster_id)
    }

    pub(super) fn first_offset(&self, partition: u32) -> Option<u64> {
        Some(match self.from.as_ref()? {
            Position::Offset(offset) => *offset,
            Position::Cursor(cursor) => cursor.offsets()[partition as usize],
        })
    }
}

/// Calls `each` with the events of the client's partition, and with the offset of the log's end.
/// Returns their number, and the reader at its end. By default it starts at the
/// earliest offset that can be read, with a notice if that is not 0.
pub(super) async fn read_partition(
    client: &Client,
    selection: &Selection,
    max_events: u64,
    mut each: impl FnMut(proto::CommittedEvent, u64) -> Result<(), Failure>,
) -> Result<(u64, Reader), Failure> {
    let request = proto::ReadRequest {
        from_offset: selection.first_offset(client.partition()).unwrap_or(0),
        filter: Some(selection.filter_of(client.partition())),
        max_events,
        from_time: selection.range.start.from_time,
        until_time: selection.range.until_time,
        from_revision: selection.from_revision,
        last: selection.range.start.last.unwrap_or(0),
        ..Default::default()
    };
    // A cursor has offset 0 for each partition that the earlier read did not reach.
    let from_earliest =
        request.from_offset == 0 && !matches!(selection.from, Some(Position::Offset(_)));
    let mut reader = client.read(request);
    if from_earliest && selection.from_revision == 0 {
        reader = reader.or_earliest();
    }
    let mut next = reader.next().await;
    note_skipped(client, &reader, selection.count);
    let mut events = 0;
    while let Some(event) = next? {
        each(event, reader.end_offset().unwrap_or_default())?;
        events += 1;
        next = reader.next().await;
    }
    Ok((events, reader))
}

/// Returns the events of --last, oldest first, and the position after them.
pub(super) async fn read_last(
    client: &Client,
    selection: &Selection,
    count: u32,
) -> Result<(Vec<proto::CommittedEvent>, VectorCursor), Failure> {
    let (mut events, mut offsets) = (Vec::new(), selection.first_offsets());
    for &partition in &selection.partitions {
        let keep = |event, _| {
            events.push(event);
            Ok(())
        };
        let (_, reader) = read_partition(&client.at(partition), selection, 0, keep).await?;
        offsets[partition as usize] = reader.next_offset();
        events.sort_by_key(|event| event.committed_at.map(ns_of));
        events.drain(..events.len().saturating_sub(count as usize));
    }
    Ok((events, selection.position(offsets)))
}

/// If `reader` has left out old events, prints a notice and returns its first offset.
pub(super) fn note_skipped(client: &Client, reader: &Reader, partitions: u32) -> Option<u64> {
    let skipped = reader.skipped()?;
    let which = match skipped.older_elsewhere {
        true => "can be read now; a node that was not reached may have older events",
        false => "is kept",
    };
    output::print_message(&format!(
        "{}reading from offset {}, the earliest that {which}",
        output::partition_label(client.partition(), partitions),
        skipped.to_offset
    ));
    Some(skipped.to_offset)
}
