//! An open `Read` or `Subscribe` stream, local or relayed: its permit, its task, and its end.

use std::sync::Arc;

use futures::future::{OptionFuture, pending};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, sleep_until};

use super::page_sender::Interruption;
use crate::admission::{MessageBudget, PageQueueWatch, Stopped};
use crate::errors::{ApiError, Operation};
use crate::limits;
use crate::partition::Partition;
use crate::routing::{Call, NodeContext};

/// A stream that counts against the node's limit for its kind.
pub(in crate::api) struct OpenStream {
    context: Arc<NodeContext>,
    is_subscription: bool,
    is_lookup: bool,
    _permit: OwnedSemaphorePermit,
}

impl OpenStream {
    /// Waits for a permit. A lookup is a read that the index of players' events serves.
    pub(in crate::api) async fn read(
        context: &Arc<NodeContext>,
        is_lookup: bool,
        call: &Call,
    ) -> Result<Self, ApiError> {
        let _permit = context
            .budgets()
            .reserve_read(is_lookup, call.deadline)
            .await?;
        context.metrics().node.reads.inc();
        Ok(Self {
            context: context.clone(),
            is_subscription: false,
            is_lookup,
            _permit,
        })
    }

    pub(super) fn subscription(context: &Arc<NodeContext>) -> Result<Self, ApiError> {
        let _permit = context.budgets().reserve_subscriber()?;
        context.metrics().node.subscribers.inc();
        Ok(Self {
            context: context.clone(),
            is_subscription: true,
            is_lookup: false,
            _permit,
        })
    }

    pub(super) fn budget(&self) -> MessageBudget {
        match self.is_subscription {
            true => self.context.budgets().subscriber_budget().clone(),
            false => self.context.budgets().read_budget().clone(),
        }
    }

    /// Runs `send` in a task, and then gives the client the final status. The stream ends early if
    /// this node stops serving the `replica` that it needs.
    pub(in crate::api) fn spawn(
        mut self,
        call: &Call,
        replica: Option<Arc<Partition>>,
        watch: PageQueueWatch,
        send: impl Future<Output = Result<(), Interruption>> + Send + 'static,
    ) {
        let overdue = OptionFuture::from(call.named_deadline.map(sleep_until));
        tokio::spawn(async move {
            let context = &self.context;
            let gone = OptionFuture::from(replica.as_ref().map(|it| context.until_gone(it)));
            let become_scan = async {
                sleep(limits::LOOKUP_TIME_MAX).await;
                self._permit = context.budgets().wait_for_scan_permit().await;
                pending().await
            };
            let ended = tokio::select! {
                ended = send => ended,
                never = become_scan, if self.is_lookup => never,
                () = watch.abandoned() => return,
                Some(error) = gone => Err(error.into()),
                () = context.drained(), if self.is_subscription => Err(context.why_draining().into()),
                Some(()) = overdue => Err(ApiError::Deadline.into()),
            };
            match ended {
                Ok(()) => watch.finish(Ok(())),
                Err(Interruption::Failed(error)) => {
                    watch.finish(Err(error.into_status(Operation::Read)));
                }
                Err(Interruption::Stopped(Stopped::Gone)) => {}
                Err(Interruption::Stopped(Stopped::Stalled)) => {
                    context.metrics().node.subscribers_dropped.inc();
                }
            }
        });
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        match self.is_subscription {
            true => self.context.metrics().node.subscribers.dec(),
            false => self.context.metrics().node.reads.dec(),
        };
    }
}
