//! The tasks of a node.

use futures::FutureExt as _;
use tokio::task::JoinSet;

use super::error::NodeError;

/// The node's tasks. A task can end without an error. If one fails, the node stops.
#[derive(Default)]
pub(super) struct Tasks(JoinSet<Result<(), NodeError>>);

pub(super) trait Ending {
    /// Discards the task's value, and converts its error to the one that stops the node.
    fn into_result(self) -> Result<(), NodeError>;
}

impl Ending for () {
    fn into_result(self) -> Result<(), NodeError> {
        Ok(())
    }
}

impl<T, E: Into<NodeError>> Ending for Result<T, E> {
    fn into_result(self) -> Result<(), NodeError> {
        self.map(drop).map_err(Into::into)
    }
}

impl Tasks {
    /// Runs `task` until it ends or the node stops.
    pub(super) fn spawn(&mut self, task: impl Future<Output: Ending> + Send + 'static) {
        // Boxed, so that the runtime's code for a task is compiled once, and not for each of them.
        self.0.spawn(task.map(Ending::into_result).boxed());
    }

    /// Waits until a task fails. Never returns otherwise.
    pub(super) async fn failed(&mut self) -> NodeError {
        loop {
            match self.0.join_next().await {
                Some(Ok(Ok(()))) => {}
                Some(Ok(Err(error))) => return error,
                Some(Err(panic)) => return NodeError::Panicked(panic.to_string()),
                None => std::future::pending().await,
            }
        }
    }

    pub(super) async fn shutdown(&mut self) {
        self.0.shutdown().await;
    }
}
