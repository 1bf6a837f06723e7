//! Tracks a workload's running clients by name, and chooses the number of workers and their
//! time-outs.

use std::collections::HashMap;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use tokio::task::{Id, JoinSet};
use tokio::time::{Instant, timeout_at};

use super::super::finding::{Finding, names};

/// The number of workers that share the rate. Each runs one operation at a time and can block
/// on an unresponsive node, so there are enough workers that some are always free.
pub(super) fn workers(rate: u32) -> u32 {
    (rate / 10).clamp(16, 128)
}

/// A time-out so long that the client library always times out first.
pub(super) const LIBRARYS: Duration = Duration::from_secs(3_600);

/// Picks the time-out for a write: usually `long`, but at most 3 ms for one write in thirty.
/// This imitates a client that crashes just as the answer is due, and often leaves the outcome
/// unknown.
pub(super) fn random_timeout(random: &mut SmallRng, long: Duration) -> Duration {
    match random.random_range(0..30) {
        0 => Duration::from_millis(random.random_range(0..=3)),
        _ => long,
    }
}

/// Clients that run until the run stops.
#[derive(Debug, Default)]
pub(super) struct Clients {
    tasks: JoinSet<()>,
    names: HashMap<Id, String>,
}

impl Clients {
    /// Starts the client `name`.
    pub(super) fn spawn(
        &mut self,
        name: impl Into<String>,
        client: impl Future<Output = ()> + Send + 'static,
    ) {
        let task = self.tasks.spawn(client);
        self.names.insert(task.id(), name.into());
    }

    /// Waits for each client to finish its operations. Clients still running at the deadline
    /// are reported and aborted, and the outcome of their operations is unknown.
    pub(super) async fn finish(&mut self, deadline: Instant) -> Vec<Finding> {
        let mut findings = Vec::new();
        while let Ok(Some(ended)) = timeout_at(deadline, self.tasks.join_next_with_id()).await {
            let id = match &ended {
                Ok((id, ())) => *id,
                Err(error) => error.id(),
            };
            let name = self.names.remove(&id).unwrap_or_default();
            if let Err(error) = ended {
                findings.push(Finding::Harness(format!("{name} ended badly: {error}")));
            }
        }
        if !self.tasks.is_empty() {
            let mut left: Vec<String> = self.names.drain().map(|(_, name)| name).collect();
            left.sort();
            findings.push(Finding::NotLive(format!(
                "after healing, these did not come to the end of what they had begun: {}",
                names(&left)
            )));
            self.tasks.shutdown().await;
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Kind, Op, Read, Recorder};

    #[tokio::test(start_paused = true)]
    async fn a_stuck_client_is_reported_and_cancelled_at_the_deadline() {
        let recorder = Recorder::new(|| 0);
        let mut client = recorder.client();
        let mut clients = Clients::default();
        clients.spawn("quick", async {});
        clients.spawn("stuck", async move {
            let _open = client.invoke(Op::Read(Read::default()));
            std::future::pending().await
        });
        let findings = clients
            .finish(Instant::now() + Duration::from_secs(60))
            .await;
        let [Finding::NotLive(what)] = &findings[..] else {
            panic!("{findings:?}");
        };
        assert!(what.contains("stuck") && !what.contains("quick"), "{what}");
        let history = recorder.history();
        let last = history.events().last().expect("an end");
        assert_eq!(last.kind, Kind::Info, "its operation is of unknown fate");
    }
}
