//! `Append`: one batch, which this node proposes or forwards.

use std::sync::Arc;

use huntlog_proto::encoded::EncodedAppend;
use huntlog_proto::v1;
use tonic::{Response, Status};

use super::definitions::DefinitionOrder;
use super::{
    DecodedBatch, Routed, admit_append, batch_response, batch_to_propose, committed, count_overload,
};
use crate::api::read::relay::client;
use crate::errors::{ApiError, is_not_applied, refused};
use crate::partition::Partition;
use crate::routing::{Call, FailoverWait, Hop, NodeContext, Route, is_failover};
use crate::telemetry::{AppendTrace, Method};
use crate::transport::ConnectionInfo;

pub(in crate::api) async fn append(
    context: &NodeContext,
    call: &Call,
    connection: Option<&ConnectionInfo>,
    request: EncodedAppend,
) -> Result<Response<v1::AppendResponse>, Status> {
    let routed = Routed::new(context, &request, call.forwarded)?;
    let trace = routed.begin_trace(context, Method::APPEND, call.forwarded);
    let id = routed.partition;
    let refused = |error: ApiError| {
        count_overload(context, id, &error);
        refused(error)
    };
    let admitted =
        admit_append(context, &call.caller, connection, routed, true).map_err(refused)?;
    let (partition, decoded) = (&admitted.partition, admitted.decoded);
    let appended = match Route::of(partition, call.forwarded) {
        Ok(Route::Local) if call.forwarded || !partition.lead().is_term_new() => {
            drop(request);
            append_here(context, partition, call, decoded, Some(trace)).await
        }
        // Only the node that the client has called repeats a batch.
        Err(error) if call.forwarded => Err(error),
        _ => {
            drop(decoded);
            return append_at_leader(context, partition, call, request, trace).await;
        }
    };
    appended.map(Response::new).map_err(refused)
}

/// Forwards a batch, and repeats it during a failover. Its key or sequence number makes that safe.
async fn append_at_leader(
    context: &NodeContext,
    partition: &Arc<Partition>,
    call: &Call,
    request: EncodedAppend,
    mut trace: Box<AppendTrace>,
) -> Result<Response<v1::AppendResponse>, Status> {
    let bytes = request.size_bytes();
    let mut room = Some(partition.reserve_append(bytes).map_err(refused)?);
    let (mut wait, mut unknown) = (FailoverWait::default(), None);
    loop {
        let result = match Route::of(partition, false) {
            Ok(Route::Forward(leader)) => {
                trace.forward_to(leader.id);
                let hop = Hop::to_leader(context.peers(), partition, leader);
                let send = async |channel, request| client(channel).append(request).await;
                hop.forward(call, request.clone(), send).await
            }
            Ok(Route::Local) => {
                // The proposer makes its own reservation.
                room = None;
                decode_and_append(context, partition, call, &request).await
            }
            Err(error) => Err(refused(error)),
        };
        trace.note_answer(result.is_ok());
        let Err(status) = result else { return result };
        // A refusal says nothing about an earlier attempt, which may still be applied (I10).
        if !is_not_applied(&status) && !planted!(RefusalHidesUnknown) {
            unknown = Some(status.clone());
        }
        room = room.or_else(|| partition.reserve_append(bytes).ok());
        if room.is_none() || !is_failover(&status) || !wait.pause(partition, call).await {
            return Err(unknown.unwrap_or(status));
        }
    }
}

/// Proposes a request that was admitted while this node did not lead.
async fn decode_and_append(
    context: &NodeContext,
    partition: &Partition,
    call: &Call,
    request: &EncodedAppend,
) -> Result<Response<v1::AppendResponse>, Status> {
    // The caller has counted the request, as a node that forwards it would have.
    let decoded = Routed::new(context, request, true)?.into_batch();
    let decoded = decoded.expect("an admitted request has a batch");
    let appended = append_here(context, partition, call, decoded, None).await;
    appended.map(Response::new).map_err(refused)
}

async fn append_here(
    context: &NodeContext,
    partition: &Partition,
    call: &Call,
    decoded: DecodedBatch,
    trace: Option<Box<AppendTrace>>,
) -> Result<v1::AppendResponse, ApiError> {
    let order = DefinitionOrder::of(partition, &decoded.batch)?;
    let named = batch_to_propose(context, partition, &call.caller, decoded)?;
    let receiver = order.submitted(partition.submit_traced(named.command, trace)?);
    let committed = committed(receiver, call.deadline).await?;
    batch_response(
        context,
        partition.id(),
        named.session,
        named.sequence,
        committed,
    )
}
