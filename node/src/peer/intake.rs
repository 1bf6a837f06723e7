//! A leader's stream of entries, cut into the parts that this follower has room for.
//!
//! Usually each request passes whole. Near a limit, Raft gets a request as several smaller ones,
//! each after the last has been applied. The leader gets only the response to the last of them.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::{Stream, TryStreamExt as _, future, stream};
use huntlog_proto::peer::append_entries_response::Result::Matched;
use huntlog_proto::peer::{AppendEntriesRequest, AppendEntriesResponse};
use parking_lot::Mutex;
use tonic::Status;

use crate::limits;
use crate::partition::{Offer, Replica};

/// Whether each part that awaits its response is the last of its request, oldest first.
#[derive(Clone, Default)]
pub(super) struct Parts(Arc<Mutex<VecDeque<bool>>>);

struct Cutter<S> {
    replica: Arc<Replica>,
    parts: Parts,
    requests: S,
    /// What is left of the current request.
    rest: Option<AppendEntriesRequest>,
    /// Whether the current request is the first of the stream.
    is_first: bool,
}

impl Parts {
    /// Returns the parts of `requests`. They end with an error when a resource is exhausted.
    pub(super) fn cut<S>(
        &self,
        replica: Arc<Replica>,
        requests: S,
    ) -> impl Stream<Item = Result<AppendEntriesRequest, Status>> + use<S>
    where
        S: Stream<Item = Result<AppendEntriesRequest, Status>> + Unpin,
    {
        let cutter = Cutter {
            replica,
            parts: self.clone(),
            requests,
            rest: None,
            is_first: true,
        };
        stream::try_unfold(cutter, |mut cutter| async move {
            let part = cutter.next_part().await?;
            Ok(part.map(|part| (part, cutter)))
        })
    }

    /// Leaves out the responses that the leader has not asked for. A refusal ends the stream, and
    /// holds for the whole request.
    pub(super) fn join(
        self,
        responses: impl Stream<Item = Result<AppendEntriesResponse, Status>>,
    ) -> impl Stream<Item = Result<AppendEntriesResponse, Status>> {
        responses.try_filter(move |response| {
            let is_last = self.0.lock().pop_front().unwrap_or(true);
            future::ready(is_last || !matches!(response.result, Some(Matched(_))))
        })
    }
}

impl<S: Stream<Item = Result<AppendEntriesRequest, Status>> + Unpin> Cutter<S> {
    async fn next_part(&mut self) -> Result<Option<AppendEntriesRequest>, Status> {
        let is_rest = self.rest.is_some();
        let request = match self.rest.take() {
            Some(rest) => Some(rest),
            None => self.requests.try_next().await?,
        };
        let Some(mut part) = request else {
            return Ok(None);
        };
        let count = self.count_to_take(&part, is_rest).await?;
        let entries = part.entries.split_off(count);
        if entries.is_empty() {
            self.is_first = false;
        } else {
            measured!(MESSAGES_SPLIT, 1);
            self.rest = Some(AppendEntriesRequest {
                prev_log_id: part.entries[count - 1].log_id,
                entries,
                header: None,
                ..part
            });
        }
        self.parts.0.lock().push_back(self.rest.is_none());
        Ok(Some(part))
    }

    async fn count_to_take(
        &self,
        request: &AppendEntriesRequest,
        is_rest: bool,
    ) -> Result<usize, Status> {
        let committed = request.leader_commit.map(|id| id.index);
        let previous = request.prev_log_id.map(|id| id.index);
        let offer = Offer {
            // After a refusal and a pause, the leader opens a new stream. If the entries are still not
            // committed then, it needs this node. It has admitted them before it knew of the shortage,
            // and could commit no deletion behind them.
            is_needed: self.is_first && previous >= committed,
            // The leader does not know of the earlier parts, so it tells this node of no further commit.
            can_wait: !is_rest || previous <= committed,
        };
        let taken = self.replica.take_entries(&request.entries, offer);
        let resource = match taken.await {
            Ok(count) => return Ok(count),
            Err(resource) => resource,
        };
        tokio::time::sleep(limits::INTAKE_REFUSAL_PAUSE).await;
        Err(Status::aborted(format!(
            "this node has too little {resource} left for further entries"
        )))
    }
}
