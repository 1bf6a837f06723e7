//! Records the writes that are no appends, so that the history checker judges their errors (I10).

use std::sync::Arc;

use huntlog_client::{CallError, Disposition};
use huntlog_proto::v1;
use prost::Message as _;
use tonic::Status;
use tonic_types::StatusExt as _;

use crate::history::{Change, Op, Recorder};

/// What a write brings about. Its text is the key of the history's operations.
pub(crate) enum Effect {
    MaxInFlight(u32),
    Added(u64),
    Removed(u64),
    Placed,
}

impl Effect {
    /// Returns the effect of a gRPC request, if the history has such changes.
    pub(crate) fn of_request(path: &str, message: &[u8]) -> Option<Self> {
        Some(match path.rsplit('/').next()? {
            "UpdateGroup" => {
                let request = v1::UpdateGroupRequest::decode(message).ok()?;
                Self::MaxInFlight(request.policy?.max_in_flight)
            }
            "AddMember" => Self::Added(v1::AddMemberRequest::decode(message).ok()?.node?.node_id),
            "RemoveMember" => Self::Removed(v1::RemoveMemberRequest::decode(message).ok()?.node_id),
            "SetPlacement" => Self::Placed,
            _ => return None,
        })
    }

    pub(crate) fn key(&self) -> String {
        match self {
            Self::MaxInFlight(count) => format!("the group's max_in_flight is {count}"),
            Self::Added(node) => format!("node {node} is added"),
            Self::Removed(node) => format!("node {node} is removed"),
            Self::Placed => "placement is on".to_owned(),
        }
    }
}

/// Returns whether the caller was told that its write was not applied.
pub(crate) fn is_not_applied(error: &CallError) -> bool {
    matches!(error, CallError::Refused(refusal) | CallError::Unavailable { last: refusal, .. }
        if refusal.disposition == Disposition::NotApplied)
}

/// Returns whether a node has said that it did not apply the request that ended with `status`.
pub(crate) fn says_not_applied(status: &Status) -> bool {
    let info = status.get_details_error_info();
    let disposition = info.and_then(|mut info| info.metadata.remove("disposition"));
    disposition.as_deref() == Some("NOT_APPLIED")
}

/// Makes a write whose effect is named `key`, and records what the caller is told.
pub(crate) async fn record_change<T>(
    recorder: &Arc<Recorder>,
    key: &str,
    write: impl Future<Output = Result<T, CallError>>,
) -> Result<T, CallError> {
    let op = Op::Change(Change {
        key: key.to_owned(),
    });
    let mut recording = recorder.client();
    let invoked = recording.invoke(op.clone());
    let result = write.await;
    match &result {
        Ok(_) => invoked.ok(op),
        Err(error) if is_not_applied(error) => invoked.fail(error),
        Err(error) => invoked.info(error),
    }
    result
}

/// Records that a read has just shown the effect `key`.
pub(crate) fn record_sighting(recorder: &Arc<Recorder>, key: &str) {
    let op = Op::Saw(Change {
        key: key.to_owned(),
    });
    recorder.client().invoke(op.clone()).ok(op);
}
