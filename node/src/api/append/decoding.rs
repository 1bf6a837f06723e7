//! The decoding of an append's request. A request is decoded only from its arrival to its conversion,
//! and nothing waits meanwhile. Whatever waits holds the encoded form, which the budgets count.

use huntlog_proto::encoded::EncodedAppend;
use huntlog_proto::v1;
use huntlog_raft::blocking;
use tonic::Status;

use crate::errors::{ApiError, refused};
use crate::limits;
use crate::partition::Expansion;
use crate::routing::NodeContext;
use crate::transport::named_fault;

/// Decodes a request. One that expands much comes with its turn, which has to outlive it.
pub(super) fn decode(
    context: &NodeContext,
    encoded: &EncodedAppend,
    forwarded: bool,
) -> Result<(v1::AppendRequest, Option<Expansion>), Status> {
    let expansion = wait_for_turn(context, encoded, forwarded).map_err(refused)?;
    let request = encoded.decode().map_err(named_fault)?;
    Ok((request, expansion))
}

fn wait_for_turn(
    context: &NodeContext,
    encoded: &EncodedAppend,
    forwarded: bool,
) -> Result<Option<Expansion>, ApiError> {
    if encoded.decoded_bytes() <= limits::DECODED_SMALL_BYTES_MAX {
        return Ok(None);
    }
    let budgets = context.budgets();
    // A forwarded request counts in its follower's budget. A refusal would break the link under it.
    let waiting_bytes = if forwarded { 0 } else { encoded.size_bytes() };
    let _waiting = budgets.reserve_arriving(waiting_bytes)?;
    // The conversion keeps the batch as it was sent beside a normalised copy.
    let turn = budgets
        .room()
        .reserve_expansion(2 * encoded.decoded_bytes());
    // This waits on the thread, since a stream is not polled while its client reads no responses. It
    // would keep a turn that came in the meantime.
    Ok(Some(blocking::wait_in_place(turn)))
}
