//! The discovery of new pools. A *probe* is a batch for `@name/...` while the client knows no such
//! pool. It is sent alone, so that no batch overtakes it if it has to go to another partition.

use std::sync::Arc;

use huntlog_ids::pool_named_by;
use huntlog_proto::v1;
use tokio::sync::OwnedRwLockWriteGuard;

use super::{Callers, Numbering, Producer, checked_body, hunts_of};
use crate::error::{AppendError, Cause};

/// The right to send the only batch whose partition may be wrong.
type Turn = OwnedRwLockWriteGuard<()>;

impl Producer {
    /// Waits for a probe that a batch for `hunts` must not overtake. Returns the lock if the batch
    /// has to be a probe itself.
    pub(super) async fn turn_to_probe<'a>(
        &self,
        hunts: impl Iterator<Item = &'a String> + Clone,
    ) -> Option<Turn> {
        let (cluster, probing) = (&self.shared.cluster, &self.shared.probing);
        let may_be_in_new_pool = |hunt: &String| cluster.is_undecided(hunt);
        if hunts.clone().all(|hunt| pool_named_by(hunt).is_none()) {
            return None;
        }
        if !hunts.clone().any(may_be_in_new_pool) {
            drop(probing.read().await);
            return None;
        }
        let turn = Arc::clone(probing).write_owned().await;
        hunts.clone().any(may_be_in_new_pool).then_some(turn)
    }

    /// Sends a batch whose hunts may be in a pool that the client does not know. If the original
    /// partition refuses it for that reason, nothing was applied, and a task sends it to the pool.
    pub(super) async fn probe(
        &self,
        turn: Turn,
        batch: v1::Batch,
        callers: Callers,
    ) -> Result<(), AppendError> {
        let hunts = Vec::from_iter(hunts_of(&batch).cloned());
        let (cluster, count) = (Arc::clone(&self.shared.cluster), batch.events.len());
        let body = checked_body(batch)?;
        let mut total = cluster.total();
        let partition = match self.route(hunts.iter().collect()).await {
            Ok(partition) => partition,
            // The hunts may share a partition of their pool.
            Err(spans) => {
                cluster
                    .refresh_layout(cluster.options.timeout)
                    .await
                    .map_err(|_| spans)?;
                self.route(hunts.iter().collect()).await?
            }
        };
        let ticket = self
            .send_batch(partition, body.clone(), count, Numbering::Next)
            .await?;
        let producer = Self {
            shared: Arc::clone(&self.shared),
            ..*self
        };
        tokio::spawn(async move {
            let mut result = ticket.await;
            while let Err(AppendError::NotApplied {
                cause: Cause::Refused(refusal),
            }) = &result
                && cluster.reveals_pool(refusal, total).await
            {
                total = cluster.total();
                let again = async {
                    let partition = producer.route(hunts.iter().collect()).await?;
                    producer
                        .send_batch(partition, body.clone(), count, Numbering::Next)
                        .await?
                        .await
                };
                result = again.await;
            }
            if let Ok(appended) = &result {
                for (hunt, outcome) in hunts.iter().zip(appended.outcomes.iter().flatten()) {
                    if let Some(v1::event_outcome::Outcome::Accepted(_)) = outcome.outcome {
                        cluster.note_hunt(hunt, appended.partition);
                    }
                }
            }
            // Once a flush has returned, the tickets are resolved and the name can be released.
            drop(producer);
            callers.respond(result);
            drop(turn);
        });
        Ok(())
    }
}
