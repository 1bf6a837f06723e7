//! Records the writes that are no appends, so that the history checker judges their errors (I10).

use std::sync::Arc;

use huntlog_client::{CallError, Disposition};

use crate::history::{Change, Op, Recorder};

/// Returns whether the caller was told that its write was not applied.
pub(crate) fn is_not_applied(error: &CallError) -> bool {
    matches!(error, CallError::Refused(refusal) | CallError::Unavailable { last: refusal, .. }
        if refusal.disposition == Disposition::NotApplied)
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
