//! The order between definitions and the plain answers of `answers_changed`.
//!
//! The leader hashes those answers by the applied definition. So it refuses them, for a moment, while
//! another definition may come before them in the log.

use std::sync::Arc;

use huntlog_proto::v1;
use parking_lot::MutexGuard;
use tokio::sync::oneshot;

use crate::errors::{ApiError, Resource};
use crate::partition::{Partition, WriteResult};
use crate::wire::{definition_in, has_plain_answers};

/// A batch's permission to be encoded and submitted.
pub(super) struct DefinitionOrder<'p> {
    /// Keeps definitions back until the batch's answers are in the queue.
    _lock: Option<MutexGuard<'p, Arc<()>>>,
    /// Counts the batch's own definition as in flight.
    definition: Option<Arc<()>>,
}

impl<'p> DefinitionOrder<'p> {
    pub(super) fn of(partition: &'p Partition, batch: &v1::Batch) -> Result<Self, ApiError> {
        let has_answers = batch.events.iter().any(has_plain_answers);
        let has_definition = batch
            .events
            .iter()
            .any(|event| definition_in(event).is_some());
        let lock = (has_answers || has_definition).then(|| partition.definitions_in_flight.lock());
        if let (Some(in_flight), true) = (&lock, has_answers) {
            // A new leader may not have applied its predecessor's last definition.
            let applied = partition.replica().machine().view().last_applied();
            let is_current =
                applied.is_some_and(|id| id.term == partition.raft().state().vote.term);
            if Arc::strong_count(in_flight) > 1 || !is_current {
                let resource = Resource::Definitions;
                return Err(ApiError::TooMuch { resource });
            }
        }
        Ok(Self {
            definition: lock.as_deref().filter(|_| has_definition).cloned(),
            _lock: lock.filter(|_| has_answers),
        })
    }

    /// Notes that the batch is submitted. Its definition is in flight until the result arrives, even
    /// if the caller goes away.
    pub(super) fn submitted(
        self,
        result: oneshot::Receiver<WriteResult>,
    ) -> oneshot::Receiver<WriteResult> {
        let Some(definition) = self.definition else {
            return result;
        };
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            let result = result.await;
            drop(definition);
            result.map(|result| sender.send(result).is_ok())
        });
        receiver
    }
}
