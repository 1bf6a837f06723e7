//! The groups of a benchmark, and their workers.

use huntlog_client::proto::log_position::Position;
use huntlog_client::{CallError, Client, Worker, WorkerOptions, proto};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::target::NEIGHBOURS;
use crate::failure::Failure;

/// Creates groups at the end of the log, runs `work`, and deletes the groups even if that fails.
pub(super) async fn with_groups<T>(
    client: &Client,
    groups: &[(String, proto::GroupPolicy)],
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let working = async {
        for (name, policy) in groups {
            let position = Some(Position::End(()));
            let request = proto::CreateGroupRequest {
                group: name.clone(),
                policy: Some(policy.clone()),
                start: Some(proto::LogPosition { position }),
                partitions: Vec::new(),
            };
            client.create_group(request).await?;
        }
        work.await
    };
    let mut result = working.await;
    for (name, _) in groups {
        let request = proto::DeleteGroupRequest {
            group: name.clone(),
            partitions: Vec::new(),
        };
        let deleted = client.delete_group(request).await;
        let is_down = matches!(deleted, Err(CallError::Unavailable { .. }));
        result = result.and_then(|value| Ok(deleted.map(|_| value)?));
        if is_down {
            break;
        }
    }
    result
}

/// Workers that run on [`NEIGHBOURS`], and stop together.
#[derive(Default)]
pub(super) struct Workers {
    /// Dropped when they are to stop.
    pub stop: watch::Sender<()>,
    tasks: JoinSet<Result<(), CallError>>,
}

impl Workers {
    /// Creates a worker that stops with the others.
    pub(super) fn worker(&self, client: &Client, group: &str, options: WorkerOptions) -> Worker {
        let mut stopped = self.stop.subscribe();
        let stop = async move { _ = stopped.changed().await };
        client.worker(group, options).until(stop)
    }

    pub(super) fn spawn(
        &mut self,
        run: impl Future<Output = Result<(), CallError>> + Send + 'static,
    ) {
        self.tasks.spawn_on(run, NEIGHBOURS.handle());
    }

    /// Runs `work` until it ends or a worker fails, and then stops the workers.
    pub(super) async fn beside<T>(
        mut self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let result = tokio::select! {
            result = work => result,
            Some(Ok(Err(error))) = self.tasks.join_next() => Err(error.into()),
        };
        drop(self.stop);
        self.tasks.join_all().await;
        result
    }
}
