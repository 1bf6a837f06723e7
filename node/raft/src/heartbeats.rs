//! The heartbeats of all Raft groups to one peer, on one stream.
//!
//! Only the transport is shared. Each heartbeat is its group's own AppendEntries, and a response
//! counts for that request alone, so leases and read indexes remain per group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, Stream, StreamExt as _, stream};
use huntlog_proto::peer;
use huntlog_proto::peer::peer_service_client::PeerServiceClient;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use tonic::transport::Channel;

use crate::limits;

type HeartbeatResult = Result<peer::AppendEntriesResponse, Status>;

/// A handle of the stream to one peer. The stream ends with its last handle.
#[derive(Clone)]
pub(crate) struct BeatStream {
    beats: mpsc::Sender<peer::Beat>,
    waiting: Arc<Mutex<Waiting>>,
}

/// The heartbeats that wait for their responses.
#[derive(Default)]
struct Waiting {
    last_sequence: u64,
    /// The newest heartbeat of each partition, with its sequence. A Raft group sends one heartbeat
    /// at a time, so any older one has been abandoned.
    newest: BTreeMap<u32, (u64, oneshot::Sender<HeartbeatResult>)>,
    ended: Option<Status>,
}

impl BeatStream {
    /// Begins to open a stream. Heartbeats can be sent at once.
    pub(crate) fn open(client: PeerServiceClient<Channel>, header: peer::Header) -> Self {
        let (beats, mut queued) = mpsc::channel(limits::BEATS_PER_MESSAGE_MAX);
        let queued = stream::poll_fn(move |context| queued.poll_recv(context));
        let requests = coalesce_heartbeats(queued).map(move |beats| peer::BeatsRequest {
            header: Some(header.clone()),
            beats,
        });
        let waiting = Arc::<Mutex<Waiting>>::default();
        let shared = waiting.clone();
        tokio::spawn(async move {
            let Err(status) = take_responses(client, requests, &shared).await;
            shared.lock().fail_all(status);
        });
        Self { beats, waiting }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.waiting.lock().ended.is_none()
    }

    /// Sends one Raft group's heartbeat, and waits for its response. The group sends no other
    /// meanwhile, so it is repeated at `interval`. The copies renew the lease while a queue delays
    /// the response, and let TCP notice a lost packet without waiting for its retransmission timer.
    pub(crate) async fn send_beat(
        &self,
        mut request: peer::AppendEntriesRequest,
        interval: Duration,
    ) -> HeartbeatResult {
        let (sequence, mut response) = self.waiting.lock().register_beat(request.partition)?;
        loop {
            let beat = peer::Beat {
                sequence,
                request: Some(request.clone()),
            };
            // If the stream has ended, `response` reports why.
            let _ = self.beats.send(beat).await;
            if let Ok(response) = tokio::time::timeout(interval, &mut response).await {
                return response
                    .unwrap_or_else(|_| Err(Status::aborted("a newer heartbeat is in flight")));
            }
            let interval_ms = u32::try_from(interval.as_millis()).unwrap_or(u32::MAX);
            request.quorum_age_ms = request.quorum_age_ms.saturating_add(interval_ms);
        }
    }
}

impl Waiting {
    fn register_beat(
        &mut self,
        partition: u32,
    ) -> Result<(u64, oneshot::Receiver<HeartbeatResult>), Status> {
        if let Some(status) = &self.ended {
            return Err(status.clone());
        }
        let (sender, response) = oneshot::channel();
        self.last_sequence += 1;
        self.newest.insert(partition, (self.last_sequence, sender));
        Ok((self.last_sequence, response))
    }

    fn credit_response(&mut self, answer: peer::BeatAnswer) {
        use peer::append_entries_response::Result::Matched;
        let matched = answer
            .response
            .as_ref()
            .is_some_and(|it| matches!(it.result, Some(Matched(_))));
        let answered = self.newest.extract_if(.., |partition, (sequence, _)| {
            (*partition, *sequence) == (answer.partition, answer.sequence)
                || planted!(BeatAcksEveryGroup) && matched
        });
        for (_, (_, sender)) in answered {
            let refused = || Status::aborted("the partition has not accepted the heartbeat");
            // The Raft group may have stopped waiting.
            let _ = sender.send(answer.response.clone().ok_or_else(refused));
        }
    }

    fn fail_all(&mut self, status: Status) {
        for (_, sender) in std::mem::take(&mut self.newest).into_values() {
            let _ = sender.send(Err(status.clone()));
        }
        self.ended = Some(status);
    }
}

/// Sends `requests` and delivers each response to its waiting sender, until the stream breaks. If
/// the peer dies, the connection's keepalive breaks the stream.
async fn take_responses(
    mut client: PeerServiceClient<Channel>,
    requests: impl Stream<Item = peer::BeatsRequest> + Send + 'static,
    waiting: &Mutex<Waiting>,
) -> Result<std::convert::Infallible, Status> {
    let mut responses = client.beats(requests).await?.into_inner();
    while let Some(response) = responses.message().await? {
        let mut waiting = waiting.lock();
        for answer in response.answers {
            waiting.credit_response(answer);
        }
    }
    Err(Status::unavailable("the stream of heartbeats has ended"))
}

/// Gathers the heartbeats of one round, or their responses, into one message. To let the other Raft
/// groups add theirs, it yields to their tasks. Waiting for a timer instead would delay read
/// indexes, which depend on heartbeats.
pub fn coalesce_heartbeats<T>(items: impl Stream<Item = T>) -> impl Stream<Item = Vec<T>> {
    stream::unfold(Box::pin(items.fuse()), |mut items| async move {
        let mut gathered = vec![items.next().await?];
        tokio::task::yield_now().await;
        let ready = std::iter::from_fn(|| items.next().now_or_never().flatten());
        gathered.extend(ready.take(limits::BEATS_PER_MESSAGE_MAX - 1));
        Some((gathered, items))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_counts_only_for_its_own_heartbeat() {
        let answer = |partition, sequence| peer::BeatAnswer {
            partition,
            sequence,
            response: Some(peer::AppendEntriesResponse::default()),
        };
        let mut waiting = Waiting::default();
        let (old, _) = waiting.register_beat(0).expect("it is open");
        let (new, mut first) = waiting.register_beat(0).expect("it is open");
        let (_, mut second) = waiting.register_beat(1).expect("it is open");
        waiting.credit_response(answer(0, old));
        waiting.credit_response(answer(1, new));
        assert!(first.try_recv().is_err() && second.try_recv().is_err());

        waiting.credit_response(answer(0, new));
        waiting.fail_all(Status::unavailable("broken"));
        assert!(matches!(first.try_recv(), Ok(Ok(_))));
        assert!(matches!(second.try_recv(), Ok(Err(_))));
        assert!(waiting.register_beat(1).is_err());
    }

    #[tokio::test]
    async fn heartbeats_that_are_ready_share_a_message_up_to_its_limit() {
        let sizes = coalesce_heartbeats(stream::iter(0..70)).map(|beats| beats.len());
        assert_eq!(sizes.collect::<Vec<_>>().await, [64, 6]);
    }
}
