//! The stream of entries to one follower.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::AbortHandle;
use futures::{Stream, StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use huntlog_proto::peer;
use openraft::base::BoxStream;
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendError};
use parking_lot::Mutex;
use tonic::{Code, Status};

use super::{Appended, PeerLink, malformed, unreachable};
use crate::commit_notices::WithoutSupersededNotices;
use crate::contacts::Stamp;
use crate::limits;
use crate::peer_wire::{PeerWireError, append_to_proto};
use crate::slow_transfers::from_sender;
use crate::types::{TypeConfig, data_bytes};

/// The interval at which a stream without responses is checked for progress.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl PeerLink {
    /// Opens one bidirectional stream, and returns its responses up to the first failure or
    /// conflict. They come in the order of the requests.
    pub(super) async fn replicate(
        &self,
        mut input: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    ) -> Result<BoxStream<'_, Appended>, RPCError<TypeConfig>> {
        let Some(first) = input.next().await else {
            return Ok(stream::empty().boxed());
        };
        if let Some(refusal) = self.probe(&first).await? {
            return Ok(stream::iter([Ok(Err(refusal))]).boxed());
        }
        let opened_at = Stamp::now(first.vote.leader_id);
        let input = stream::iter([first]).chain(input);
        let mut client = self.client(self.purpose)?;
        let (partition, header) = (self.network.partition, self.header());
        let sender = huntlog_ids::NodeId(header.from_node_id);
        // Only the first request has the header.
        let mut header = Some(header);
        let in_flight = Arc::<Mutex<VecDeque<Stamp>>>::default();
        let (input, abort) = stream::abortable(WithoutSupersededNotices::new(input));
        let sent = in_flight.clone();
        let outgoing = input.map(move |request| {
            sent.lock().push_back(Stamp::now(request.vote.leader_id));
            append_to_proto(&request, header.take(), partition)
        });
        let outgoing = from_sender(sender, outgoing);
        // The call can queue behind another Raft group's transfer, so it has no deadline of its
        // own.
        let opened = async move { Ok(client.append_stream(outgoing).await?.into_inner()) };
        let responses = Responses {
            link: self,
            incoming: opened.try_flatten_stream().boxed(),
            _requests: EndRequests(abort),
            in_flight,
            unanswered_call: Some(opened_at),
        };
        Ok(Box::pin(stream::unfold(Some(responses), |state| async {
            let mut responses = state?;
            let response = responses.next().await?;
            let go_on = matches!(response, Ok(Ok(_))).then_some(responses);
            Some((response, go_on))
        })))
    }

    /// Returns the peer's refusal of a large `request`, without sending its entries. openraft looks
    /// for the end of a follower's log with whole requests, which would cross a slow link in vain.
    async fn probe(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<Option<AppendError<TypeConfig>>, RPCError<TypeConfig>> {
        let intake = self.network.contacts.intake(self.target);
        let is_known = intake.matched >= request.prev_log_id;
        if is_known || data_bytes(&request.entries) <= threshold!(PROBE_BYTES_MAX) {
            return Ok(None);
        }
        crossed!(PROBE_BYTES_MAX);
        let probe = AppendEntriesRequest {
            entries: Vec::new(),
            ..*request
        };
        match self.send_beat(&probe, false).await {
            Ok(result) => Ok(result.err()),
            // A peer that responds to heartbeats may be slow, or may have declined the probe.
            Err(_) if intake.responded_within(self.network.timings.stall_timeout()) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Ends a stream of requests when it is dropped. The transport polls the requests on a task of its
/// own, also after the call has failed.
struct EndRequests(AbortHandle);

impl Drop for EndRequests {
    fn drop(&mut self) {
        self.0.abort();
    }
}

struct Responses<'s> {
    link: &'s PeerLink,
    incoming: BoxStream<'static, Result<peer::AppendEntriesResponse, Status>>,
    _requests: EndRequests,
    /// The requests that were handed to the transport and have no response yet, oldest first.
    in_flight: Arc<Mutex<VecDeque<Stamp>>>,
    /// The opening of the call, until its first response. The transport may never take a request.
    unanswered_call: Option<Stamp>,
}

impl Responses<'_> {
    /// Returns the next response; `None` at the end of a stream that has responded to every
    /// request.
    async fn next(&mut self) -> Option<Appended> {
        let status = loop {
            match tokio::time::timeout(CHECK_INTERVAL, self.incoming.try_next()).await {
                Ok(Ok(Some(response))) => return Some(self.take(response)),
                Ok(Ok(None)) if self.in_flight.lock().is_empty() => return None,
                // A peer that stops, or refuses a request, can end the stream without a status.
                Ok(Ok(None)) => break Status::unavailable("the stream has ended"),
                Ok(Err(status)) => {
                    self.link.note_response(Some(&status));
                    if status.code() == Code::Aborted {
                        tokio::time::sleep(limits::STOPPED_REPLICA_BACKOFF).await;
                    }
                    break status;
                }
                Err(_) if self.is_stalled() => break Status::unavailable("the stream has stalled"),
                Err(_) => {}
            }
        };
        Some(Err(unreachable(&status).into()))
    }

    fn take(&mut self, response: peer::AppendEntriesResponse) -> Appended {
        let link = self.link;
        if self.unanswered_call.take().is_some() {
            link.note_response(None);
        }
        let surplus = || PeerWireError::Impossible("the response matches no request".to_owned());
        let sent = self.in_flight.lock().pop_front();
        let result = link.take_response(sent.ok_or_else(|| malformed(&surplus()))?, response)?;
        if let Ok(matched) = result {
            link.network.contacts.note_matched(link.target, matched);
        }
        Ok(result)
    }

    /// Whether a request has waited long, and the peer reports neither that bytes arrive nor that
    /// its disk is busy. Such a request is lost, and replication continues on a new stream (I32).
    fn is_stalled(&self) -> bool {
        let oldest = self
            .in_flight
            .lock()
            .front()
            .copied()
            .or(self.unanswered_call);
        let waited = oldest.as_ref().map(Stamp::age);
        if planted!(SlowStreamDropped) {
            return waited > Some(2 * CHECK_INTERVAL);
        }
        let timeout = self.link.network.timings.stall_timeout();
        let intake = self.link.network.contacts.intake(self.link.target);
        waited > Some(timeout)
            && !intake.advanced_within(timeout)
            && !intake.syncing_within(timeout)
    }
}

#[cfg(test)]
#[path = "replication_tests.rs"]
mod tests;
