//! The order between definitions and the plain answers of `answers_changed`.
//!
//! The leader hashes those answers by the applied definition. So it refuses them, for a moment, while
//! another definition of the same hunt may come before them in the log.

use huntlog_proto::v1;
use parking_lot::MutexGuard;
use tokio::sync::oneshot;

use crate::errors::{ApiError, Resource};
use crate::partition::{DefinitionsInFlight, InFlight, Partition, WriteResult};
use crate::wire::{definition_in, has_plain_answers};

/// A batch's permission to be encoded and submitted.
pub(super) struct DefinitionOrder<'p> {
    /// Keeps definitions back until the batch's answers are in the queue.
    _lock: Option<MutexGuard<'p, DefinitionsInFlight>>,
    /// Counts the batch's own definitions as in flight.
    definition: Option<InFlight>,
}

impl<'p> DefinitionOrder<'p> {
    pub(super) fn of(partition: &'p Partition, batch: &v1::Batch) -> Result<Self, ApiError> {
        let hunts_with = |is_wanted: fn(&v1::Event) -> bool| {
            let events = batch.events.iter().filter(move |event| is_wanted(event));
            events.map(|event| &*event.hunt)
        };
        let (answered, defined) = (has_plain_answers, |it: &_| definition_in(it).is_some());
        let has_answers = hunts_with(answered).next().is_some();
        let has_definition = hunts_with(defined).next().is_some();
        let mut lock =
            (has_answers || has_definition).then(|| partition.definitions_in_flight.lock());
        if let (Some(in_flight), true) = (&lock, has_answers) {
            // A new leader may not have applied its predecessor's last definition.
            let applied = partition.replica().machine().view().last_applied();
            let is_current =
                applied.is_some_and(|id| id.term == partition.raft().state().vote.term);
            if hunts_with(answered).any(|hunt| in_flight.has(hunt)) || !is_current {
                let resource = Resource::Definitions;
                return Err(ApiError::TooMuch { resource });
            }
        }
        Ok(Self {
            definition: (lock.as_mut().filter(|_| has_definition))
                .map(|it| it.add(hunts_with(defined))),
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
