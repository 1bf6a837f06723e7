//! Questions to Raft's core about its state.

use std::sync::Arc;

use openraft::RaftState;
use tokio::sync::RwLock;

use super::state_machine::Raft;
use super::types::TypeConfig;
use crate::limits;

/// A handle for asking the core. openraft logs an error if a question loses its caller or its core,
/// so each one runs to its end, and a shutdown waits for those in flight.
#[derive(Clone)]
pub(crate) struct CoreQueries {
    raft: Raft,
    is_open: Arc<RwLock<bool>>,
}

impl CoreQueries {
    pub(crate) fn new(raft: Raft) -> Self {
        let is_open = Arc::new(RwLock::new(true));
        Self { raft, is_open }
    }

    /// Returns the result of `query`; `None` once Raft has stopped.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        query: impl FnOnce(&RaftState<TypeConfig>) -> T + Send + 'static,
    ) -> Option<T> {
        let is_open = self.is_open.clone().read_owned().await;
        let raft = is_open.then(|| self.raft.clone())?;
        let asked = tokio::spawn(async move {
            let _in_flight = is_open;
            raft.with_raft_state(query).await
        });
        asked.await.ok()?.ok()
    }

    /// Refuses further questions, unless the core hangs on one.
    pub(crate) async fn close(&self) {
        let closing = tokio::time::timeout(limits::APPLY_REST_TIMEOUT, self.is_open.write());
        if let Ok(mut is_open) = closing.await {
            *is_open = false;
        }
    }
}
