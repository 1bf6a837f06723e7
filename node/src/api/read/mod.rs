//! The reading of events, and the wait for a state that is recent enough.
//!
//! | module | content |
//! |---|---|
//! | `all` | `ReadAll` and `SubscribeAll`, which join the streams of the partitions under one cursor |
//! | `one` | `Read` and `Subscribe`, the stream of one partition |
//! | `checks` | the refusals of a filter or a position |
//! | `range`, `revisions` | the offsets that times, `last` and revisions stand for |
//! | `page_sender`, `public_cursor` | the pages of a partition that this node has |
//! | `relay` | the pages of a partition that another node has |

mod all;
mod checks;
mod one;
pub(super) mod open_stream;
mod page_sender;
mod public_cursor;
mod range;
pub(super) mod relay;
mod revisions;

use std::time::Duration;

use huntlog_machine::View;
use huntlog_proto::v1;
use huntlog_raft::PartitionId;
use tokio::time::timeout_at;
use tonic::{Response, Status};

use crate::errors::{ApiError, Operation};
use crate::partition::{AppliedMark, Partition, ReadIndexError};
use crate::routing::{Call, FailoverWait, NodeContext, not_hosted};
use crate::wire::{ReadLevel, consistency_from_proto, timestamp_of_ms};
pub(super) use all::{start_read_all, start_subscribe_all};
pub(super) use checks::{check_not_joined, check_not_pooled};
pub(super) use one::{start_read, start_subscribe};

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
