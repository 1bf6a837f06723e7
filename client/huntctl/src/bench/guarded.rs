//! Keyed appends that expect the revision of the caller's own hunt.

use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::{AppendError, Appended, Cause, Client, event, proto};

/// A caller that keeps its hunt's revision from one append to the next, as a writer with a cache does.
pub(super) struct GuardedCaller {
    client: Client,
    hunt: String,
    revision: u64,
}

impl GuardedCaller {
    /// Creates a caller that does not know the revision yet. Its first refusal tells it.
    pub(super) fn new(client: Client, hunt: String) -> Self {
        Self {
            client,
            hunt,
            revision: 0,
        }
    }

    /// Appends `events` to the caller's hunt. After a lost race it tries again with the same key.
    pub(super) async fn append(
        &mut self,
        key: &str,
        mut events: Vec<proto::Event>,
    ) -> Result<Appended, AppendError> {
        for event in &mut events {
            event.hunt.clone_from(&self.hunt);
        }
        loop {
            let expected = vec![event::expect_revision(&self.hunt, self.revision)];
            let attempt = self
                .client
                .append_keyed_expecting(key, events.clone(), expected);
            match attempt.await {
                Ok(appended) => {
                    self.revision = last_revision(&appended).unwrap_or(self.revision);
                    return Ok(appended);
                }
                Err(error) => self.revision = actual_revision(&error).ok_or(error)?,
            }
        }
    }
}

fn last_revision(appended: &Appended) -> Option<u64> {
    let last = appended.outcomes.as_ref()?.last()?;
    match last.outcome.as_ref()? {
        Outcome::Accepted(accepted) => Some(accepted.revision),
        Outcome::Rejected(_) => None,
    }
}

/// Returns the revision that a REVISION_MISMATCH reports, or `None` for any other error.
fn actual_revision(error: &AppendError) -> Option<u64> {
    match error.cause() {
        Cause::Refused(refusal) if refusal.reason == proto::ErrorReason::RevisionMismatch => {
            refusal.number("actual")
        }
        _ => None,
    }
}
