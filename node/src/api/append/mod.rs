//! The steps of an append, which [`unary`] and [`stream`] share: a batch is routed, admitted and
//! converted to a command, and the command's result is converted to the response.

mod decoding;
mod definitions;
pub(super) mod stream;
pub(super) mod unary;

use std::sync::Arc;
use std::time::Duration;

use huntlog_ids::pool_named_by;
use huntlog_machine::{BatchOutcome, BatchResult, CommandResult, LEVEL_CONDITIONS, Refusal};
use huntlog_proto::encoded::EncodedAppend;
use huntlog_proto::v1;
use huntlog_raft::{PartitionId, blocking};
use prost::Message as _;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::admission::CountedAppend;
use crate::auth::Caller;
use crate::errors::{ApiError, Resource};
use crate::limits;
use crate::partition::{Committed, Expansion, Partition, WriteError, WriteResult, wall_clock_ms};
use crate::routing::NodeContext;
use crate::telemetry::{AppendTrace, Method, ProposalResult};
use crate::transport::ConnectionInfo;
use crate::wire::{
    InvalidRequest, NamedCommand, Terms, append_response, batch_command, bytes_to_normalise,
    check_keyed, is_settled, settled_batch_command,
};

/// A request's batch, with the partition that it goes to.
struct Routed {
    partition: PartitionId,
    batch: Option<v1::Batch>,
    /// The batch's encoded size.
    bytes: usize,
    expansion: Option<Expansion>,
}

impl Routed {
    /// A keyed batch goes to the partition of its first hunt, and any other to the one that is named.
    fn new(
        context: &NodeContext,
        encoded: &EncodedAppend,
        forwarded: bool,
    ) -> Result<Self, Status> {
        let (request, expansion) = decoding::decode(context, encoded, forwarded)?;
        let v1::AppendRequest { partition, batch } = request;
        let partition = match &batch {
            Some(batch) if !batch.idempotency_key.is_empty() => {
                let hunt = batch.events.first().map_or("", |it| &it.hunt);
                context.partitions().layout().partition_of(cut_to_id(hunt))
            }
            _ => PartitionId(partition),
        };
        Ok(Self {
            partition,
            bytes: batch.as_ref().map_or(0, v1::Batch::encoded_len),
            batch,
            expansion,
        })
    }

    fn into_batch(self) -> Result<DecodedBatch, InvalidRequest> {
        let missing = || InvalidRequest::of_field("batch", "a batch is needed");
        Ok(DecodedBatch {
            batch: self.batch.ok_or_else(missing)?,
            bytes: self.bytes,
            expansion: self.expansion,
        })
    }

    /// Returns the batch's session and sequence, for its response and for log messages.
    fn identity(&self) -> (&str, u64) {
        let batch = self.batch.as_ref();
        batch.map_or(("", 0), |it| (cut_to_id(&it.session), it.sequence))
    }

    fn begin_trace(
        &self,
        context: &NodeContext,
        method: Method,
        forwarded: bool,
    ) -> Box<AppendTrace> {
        let mut trace = context.metrics().slow.trace_append(method);
        let (session, sequence) = self.identity();
        session.clone_into(&mut trace.session);
        (trace.partition, trace.sequence) = (self.partition, sequence);
        (trace.bytes, trace.forwarded) = (self.bytes, forwarded);
        trace
    }
}

/// Truncates an overlong id. Its batch is refused later.
fn cut_to_id(id: &str) -> &str {
    &id[..id.floor_char_boundary(limits::ID_BYTES_MAX)]
}

/// A batch with its encoded size, and with the turn that it needs, if any.
struct DecodedBatch {
    batch: v1::Batch,
    bytes: usize,
    expansion: Option<Expansion>,
}

/// A batch that may be proposed or forwarded.
struct Admitted {
    partition: Arc<Partition>,
    decoded: DecodedBatch,
    /// A guard that counts the batch against the connection's in-flight limit.
    counted: Option<CountedAppend>,
}

/// Checks the caller's rights and the limits for a batch. `has_share` is false
/// if the partition has used up its share of the append stream.
fn admit_append(
    context: &NodeContext,
    caller: &Caller,
    connection: Option<&ConnectionInfo>,
    routed: Routed,
    has_share: bool,
) -> Result<Admitted, ApiError> {
    if let Some(batch) = &routed.batch {
        caller.admit_batch(batch)?;
    }
    let counted = match connection {
        Some(connection) => connection.count_append(context, routed.partition, routed.bytes)?,
        None => None,
    };
    let partition = context.to_write(routed.partition)?;
    let decoded = routed.into_batch()?;
    let batch = &decoded.batch;
    if !batch.idempotency_key.is_empty() || batch.idempotency_window != 0 {
        check_keyed(batch, &context.partitions().layout())?;
    }
    if batch.atomic() {
        // A leader of the release before would ignore the field, and apply the batch in part.
        partition.check_level(LEVEL_CONDITIONS)?;
    }
    if !has_share {
        let resource = Resource::PartitionAppends;
        return Err(ApiError::TooMuch { resource });
    }
    Ok(Admitted {
        partition,
        decoded,
        counted,
    })
}

/// Increments the overload metric if `error` says that a resource is exhausted. The proposer
/// cannot count these batches, because they never reach it.
fn count_overload(context: &NodeContext, partition: PartitionId, error: &ApiError) {
    if matches!(error, ApiError::TooMuch { .. })
        && let Ok(partition) = context.partitions().get(partition)
    {
        partition
            .metrics()
            .proposal(ProposalResult::Overloaded)
            .inc();
    }
}

/// Builds the command that this node will propose for a batch.
fn batch_to_propose(
    context: &NodeContext,
    partition: &Partition,
    caller: &Caller,
    decoded: DecodedBatch,
) -> Result<NamedCommand, ApiError> {
    let DecodedBatch {
        expansion,
        bytes,
        mut batch,
    } = decoded;
    if let Some(expansion) = &expansion {
        partition.check_room_to_convert(expansion)?;
    }
    // Charge the quota first, so that a caller over its quota costs the leader little work.
    caller.charge_write(
        context.partitions(),
        batch.events.len().min(limits::BATCH_EVENTS_MAX),
        bytes,
    )?;
    let has_conditions = Terms::depend_on_level(&batch) && has_conditions(partition)?;
    let terms = Terms::of(&batch, &caller.identity.name, has_conditions);
    // A keyed batch has no session, so that field carries a name derived from the caller and the key.
    if let Some(session) = terms.key_session() {
        session.clone_into(&mut batch.session);
    }
    let is_settled = is_settled(&batch);
    let text_bytes = if is_settled {
        bytes_to_normalise(&batch)
    } else {
        bytes
    };
    let convert = || match is_settled {
        true => batch_command(batch),
        // Some ids, texts or definitions have to be normalised, or checked against the state.
        false => {
            // Clone the view and unlock the machine: apply must not wait while a large
            // batch is checked.
            let machine = partition.replica().machine();
            let is_key_used = terms.is_key_used(&machine);
            let view = machine.view().clone();
            drop(machine);
            // Either of the two can be ahead of the true time.
            let now_ms = partition
                .replica()
                .log_time_ms()
                .min(wall_clock_ms().unsigned_abs());
            settled_batch_command(batch, &view, is_key_used, now_ms)
        }
    };
    // Normalising can take longer than an election timeout.
    let command = if text_bytes > limits::CONVERSION_SHORT_BYTES_MAX {
        let _place = context.budgets().reserve_long_conversion()?;
        blocking::in_place(convert)
    } else {
        convert()
    }?;
    Ok(terms.add_to(command)?)
}

/// Returns whether the feature level of conditions is active. Fails while a new leader cannot tell: it
/// would give a retry other terms than its predecessor gave the first try.
fn has_conditions(partition: &Partition) -> Result<bool, WriteError> {
    match partition.check_level(LEVEL_CONDITIONS) {
        Err(WriteError::FeatureLevel { .. }) => Ok(false),
        checked => checked.map(|()| true),
    }
}

/// Waits for a command's result until the deadline. After the deadline the command's
/// outcome is unknown here.
pub(super) async fn committed(
    receiver: oneshot::Receiver<WriteResult>,
    deadline: Instant,
) -> Result<Committed, ApiError> {
    match timeout_at(deadline, receiver).await {
        Ok(received) => received_result(received),
        Err(_) => Err(ApiError::Deadline),
    }
}

/// Converts the proposer's response. If the proposer ended without responding, the outcome is
/// unknown.
fn received_result(
    received: Result<WriteResult, oneshot::error::RecvError>,
) -> Result<Committed, ApiError> {
    received
        .unwrap_or(Err(WriteError::NodeFailed))
        .map_err(ApiError::from)
}

/// Builds the response to a batch that the state machine has applied or refused.
fn batch_response(
    context: &NodeContext,
    partition: PartitionId,
    session: String,
    sequence: u64,
    committed: Committed,
) -> Result<v1::AppendResponse, ApiError> {
    let CommandResult::Batch(result) = committed.result else {
        unreachable!("a batch is answered as a batch");
    };
    let (duplicate, outcome) = match result {
        BatchResult::Applied(outcome) => (false, Some(outcome)),
        BatchResult::Duplicate(outcome) => (true, Some(outcome)),
        BatchResult::DuplicateDropped { .. } => (true, None),
        BatchResult::Refused(Refusal::NotHere { hunt, .. }) => {
            // This node has routed a keyed batch (sequence 0) itself, before it knew of the hunt's pool.
            let pool = pool_named_by(&hunt).filter(|_| sequence == 0);
            let pending = pool.map(|it| ApiError::PoolPending(it.to_owned()));
            let misplaced = misplaced(context, partition, hunt);
            return Err(pending.unwrap_or(misplaced));
        }
        BatchResult::Refused(refusal) => {
            return Err(match (refusal, committed.key_shortage) {
                (Refusal::KeysFull { limit }, Some(shortage)) => ApiError::KeysFull {
                    limit,
                    window: shortage.window,
                    wait: Duration::from_secs(shortage.wait_ms.div_ceil(1_000).max(1)),
                },
                (refusal, _) => refusal.into(),
            });
        }
    };
    let mut response = append_response(partition, session, sequence, duplicate, outcome.as_ref());
    // This is no failure of the call, since a client that does not know its reason would lose count
    // of its sequence.
    if let Some((event, hunt)) = outcome.as_ref().and_then(BatchOutcome::rejected_event) {
        let hunt = hunt.to_owned();
        let rejection = ApiError::BatchRejected { event, hunt };
        response.rejection = Some(rejection.into_failure().into());
    }
    Ok(response)
}

/// Returns the refusal of a batch whose `hunt` is not in `asked`. The state machine cannot name the
/// right partition, since it knows only some pools.
fn misplaced(context: &NodeContext, asked: PartitionId, hunt: String) -> ApiError {
    let layout = context.partitions().refresh_layout();
    let (partition, partitions) = (layout.partition_of(&hunt), layout.original);
    match partition == asked {
        true => ApiError::PoolReserved {
            hunt,
            partition,
            partitions,
        },
        false => Refusal::NotHere {
            hunt,
            partition,
            partitions,
        }
        .into(),
    }
}

#[cfg(test)]
mod tests {
    use tonic::metadata::MetadataMap;

    use super::*;
    use crate::routing::Call;

    /// I10: a command that was proposed and got no response in time may still be applied.
    #[tokio::test(start_paused = true)]
    async fn an_unanswered_proposal_fails_with_a_deadline_error() {
        let call = Call::new(&MetadataMap::new(), Caller::local());
        let started = Instant::now();
        let (_sender, receiver) = oneshot::channel();
        let error = committed(receiver, call.deadline)
            .await
            .expect_err("no answer");
        assert!(matches!(error, ApiError::Deadline), "{error:?}");
        assert_eq!(started.elapsed(), limits::REQUEST_DEADLINE_DEFAULT);
    }

    #[tokio::test]
    async fn a_dropped_proposer_gives_a_node_failed_error() {
        let call = Call::new(&MetadataMap::new(), Caller::local());
        let (sender, receiver) = oneshot::channel();
        drop(sender);
        let error = committed(receiver, call.deadline)
            .await
            .expect_err("no answer");
        assert!(matches!(error, ApiError::Write(WriteError::NodeFailed)));
    }
}
