//! `--clean-up`: deleting the hunts that a run has made.

use std::sync::{Arc, Mutex, OnceLock};

use huntlog_client::proto::{RejectReason, event_outcome::Outcome};
use huntlog_client::{Client, event};

use crate::failure::Failure;
use crate::interrupt::interruptible;
use crate::output;
use crate::run::lock::lock;

/// The hunts of a run. The list outlives the run, which a signal drops.
#[derive(Clone, Default)]
pub(crate) struct CleanUp {
    /// Unset if the hunts are to stay.
    client: Arc<OnceLock<Client>>,
    hunts: Arc<Mutex<Vec<String>>>,
}

impl CleanUp {
    pub(super) fn enable(&self, client: Client) {
        self.client.get_or_init(|| client);
    }

    /// Notes hunts before they are created, since an append that fails may still be applied.
    pub(super) fn note(&self, hunts: impl IntoIterator<Item = String>) {
        lock(&self.hunts).extend(hunts);
    }

    /// Runs `work` until it ends or is interrupted, and then deletes its hunts.
    pub(crate) async fn after(
        &self,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let result = interruptible(work).await;
        let hunts = std::mem::take(&mut *lock(&self.hunts));
        let (Some(client), Some(first)) = (self.client.get(), hunts.first()) else {
            return result;
        };
        let context = format!("--clean-up may have left hunts such as {first}");
        let deleted = interruptible(delete(client, &hunts)).await;
        let deleted = deleted.map_err(|failure| failure.during(&context));
        if let (Err(_), Err(failure)) = (&result, &deleted) {
            output::warn(&[failure.to_string()]);
        }
        result.and(deleted)
    }
}

/// Uses a session, since the run may have used up the identity's idempotency keys.
async fn delete(client: &Client, hunts: &[String]) -> Result<(), Failure> {
    let session = format!("bench-{:08x}-clean-up", rand::random::<u32>());
    let (producer, mut tickets) = (client.session(&session).await?, Vec::new());
    for hunt in hunts {
        drop(producer.append(event::hunt_cancelled(hunt, "")).await?);
        tickets.push(producer.append(event::hunt_deleted(hunt)).await?);
    }
    let absent = [RejectReason::HuntUnknown, RejectReason::HuntDeleted];
    for (hunt, ticket) in hunts.iter().zip(tickets) {
        match ticket.await?.outcome.and_then(|it| it.outcome) {
            Some(Outcome::Accepted(_)) => {}
            Some(Outcome::Rejected(it)) if absent.contains(&it.reason()) => {}
            _ => return Err(Failure::Refused(format!("{hunt} was not deleted"))),
        }
    }
    Ok(())
}
