//! `Append`: one batch, which this node proposes or forwards.

use std::sync::Arc;

use huntlog_proto::v1;
use prost::Message as _;
use tonic::{Response, Status};

use super::definitions::DefinitionOrder;
use super::{Routed, admit_append, batch_response, batch_to_propose, committed, count_overload};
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
    request: v1::AppendRequest,
) -> Result<Response<v1::AppendResponse>, Status> {
    let routed = Routed::new(context, request);
    let trace = routed.begin_trace(context, Method::APPEND, call.forwarded);
    let (id, bytes) = (routed.partition, routed.bytes);
    let refused = |error: ApiError| {
        count_overload(context, id, &error);
        refused(error)
    };
    let admitted =
        admit_append(context, &call.caller, connection, routed, true).map_err(refused)?;
    let (partition, batch) = (&admitted.partition, admitted.batch);
    let appended = match Route::of(partition, call.forwarded) {
        Ok(Route::Local) if call.forwarded || !partition.lead().is_term_new() => {
            append_here(context, partition, call, batch, bytes, Some(trace)).await
        }
        // Only the node that the client has called repeats a batch.
        Err(error) if call.forwarded => Err(error),
        _ => return append_at_leader(context, partition, call, batch, bytes, trace).await,
    };
    appended.map(Response::new).map_err(refused)
}

/// Forwards a batch, and repeats it during a failover. Its key or sequence number makes that safe.
async fn append_at_leader(
    context: &NodeContext,
    partition: &Arc<Partition>,
    call: &Call,
    mut batch: v1::Batch,
    bytes: usize,
    mut trace: Box<AppendTrace>,
) -> Result<Response<v1::AppendResponse>, Status> {
    // The reservation covers only the encoded size, so the batch is kept in that form.
    let mut room = Some(partition.reserve_append(bytes).map_err(refused)?);
    let encoded = bytes::Bytes::from(batch.encode_to_vec());
    let (mut wait, mut unknown) = (FailoverWait::default(), None);
    loop {
        let result = match Route::of(partition, false) {
            Ok(Route::Forward(leader)) => {
                trace.forward_to(leader.id);
                let hop = Hop::to_leader(context.peers(), partition, leader);
                let (partition, batch) = (partition.id().0, Some(batch));
                let request = v1::AppendRequest { partition, batch };
                let send = async |channel, request| client(channel).append(request).await;
                hop.forward(call, request, send).await
            }
            Ok(Route::Local) => {
                // The proposer makes its own reservation.
                room = None;
                let appended = append_here(context, partition, call, batch, bytes, None).await;
                appended.map(Response::new).map_err(refused)
            }
            Err(error) => {
                drop(batch);
                Err(refused(error))
            }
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
        batch = v1::Batch::decode(encoded.clone()).expect("it was encoded here");
    }
}

async fn append_here(
    context: &NodeContext,
    partition: &Partition,
    call: &Call,
    batch: v1::Batch,
    bytes: usize,
    trace: Option<Box<AppendTrace>>,
) -> Result<v1::AppendResponse, ApiError> {
    let order = DefinitionOrder::of(partition, &batch)?;
    let named = batch_to_propose(context, partition, &call.caller, batch, bytes)?;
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
