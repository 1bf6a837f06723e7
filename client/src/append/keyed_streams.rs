//! The streams that keyed appends share: one to each leader, with a task of its own.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use huntlog_proto::v1::{self, append_stream_response::Result as InBand};
use prost::Message as _;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::connection::GATHERINGS_MAX;
use super::encoding::EncodedAppendRequest;
use super::stream::{AppendStream, Broken, Responses, StreamEvent};
use crate::cluster::Cluster;
use crate::error::Refusal;
use crate::limits;
use crate::status::{refusal_of_failure, transport_refusal};

/// The result of an attempt; `None` if the batch was not sent.
type Streamed = Option<Result<v1::AppendResponse, Refusal>>;

struct Submission {
    key: String,
    request: EncodedAppendRequest,
    caller: oneshot::Sender<Streamed>,
}

type Queue = mpsc::Sender<Submission>;

/// The queue of each node's stream, by its address and the generation of that address.
#[derive(Debug, Default)]
pub(crate) struct KeyedStreams(Mutex<BTreeMap<(Arc<str>, u64), Queue>>);

impl KeyedStreams {
    /// Makes one attempt, unless the batch is too large to share a stream or the stream is full.
    pub(super) async fn append(
        &self,
        cluster: &Arc<Cluster>,
        partition: u32,
        batch: &v1::Batch,
        attempt_timeout: Duration,
    ) -> Streamed {
        if batch.encoded_len() > limits::STREAMED_KEYED_BATCH_BYTES {
            return None;
        }
        let (caller, response) = oneshot::channel();
        let submission = Submission {
            key: batch.idempotency_key.clone(),
            request: EncodedAppendRequest {
                partition,
                head: batch.encode_to_vec(),
                body: bytes::Bytes::new(),
            },
            caller,
        };
        let address = cluster.target(partition);
        let queue = self.queue_of(cluster, partition, Arc::clone(&address));
        queue.try_send(submission).ok()?;
        let response = async {
            match timeout(attempt_timeout, response).await {
                Ok(Ok(streamed)) => streamed.transpose(),
                _ => Err(transport_refusal("the node did not respond in time")),
            }
        };
        let response = cluster.unless_replaced(partition, &address, Instant::now(), response);
        response.await.transpose()
    }

    /// Returns the queue to a node, and opens a stream if there is none.
    fn queue_of(&self, cluster: &Arc<Cluster>, partition: u32, address: Arc<str>) -> Queue {
        let key = (Arc::clone(&address), cluster.generation(&address));
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        queues.retain(|_, queue| !queue.is_closed());
        let queue = queues.entry(key).or_insert_with(|| {
            let (queue, submissions) = mpsc::channel(threshold!(STREAM_QUEUE_REQUESTS));
            let stream = KeyedStream {
                stream: AppendStream::open(cluster, address, partition),
                cluster: Arc::clone(cluster),
                partition,
                submissions,
                in_flight: BTreeMap::new(),
            };
            tokio::spawn(stream.run());
            queue
        });
        queue.clone()
    }
}

struct KeyedStream {
    stream: AppendStream,
    cluster: Arc<Cluster>,
    /// The partition that the stream was opened for.
    partition: u32,
    submissions: mpsc::Receiver<Submission>,
    /// The callers by key. Order cannot match responses, since the node chooses the partitions.
    in_flight: BTreeMap<String, oneshot::Sender<Streamed>>,
}

impl KeyedStream {
    async fn run(mut self) {
        let ended = self.serve().await;
        self.submissions.close();
        if let Err(refusal) = ended {
            let node = &self.stream.address;
            tracing::info!(%node, %refusal, "stream of keyed appends lost");
            self.cluster.judge_failure(self.partition, node, &refusal);
            for caller in self.in_flight.into_values() {
                drop(caller.send(Some(Err(refusal.clone()))));
            }
        }
        while let Some(unsent) = self.submissions.recv().await {
            drop(unsent.caller.send(None));
        }
    }

    /// Sends batches and hands out their responses, until the stream fails or is idle, or the
    /// client is gone.
    async fn serve(&mut self) -> Result<(), Refusal> {
        let attempt_timeout = self.cluster.options.answer_timeout;
        let (mut silence, mut taken) = (pin!(sleep(attempt_timeout)), Vec::new());
        loop {
            self.gather().await;
            let room = threshold!(STREAM_QUEUE_REQUESTS) - self.in_flight.len();
            let may_send = self.stream.connected && room > 0;
            tokio::select! {
                biased;
                event = self.stream.next() => {
                    match event {
                        Ok(StreamEvent::Responses(responses)) => self.respond(responses)?,
                        Ok(StreamEvent::Leader(partition, leader)) => {
                            self.cluster.note_leader(partition, &leader);
                        }
                        Ok(StreamEvent::Ready) => {}
                        Err(Broken::Refused(refusal)) => return Err(Arc::unwrap_or_clone(refusal)),
                        Err(Broken::Lost(why)) => return Err(transport_refusal(why)),
                    }
                    silence.as_mut().reset(Instant::now() + attempt_timeout);
                }
                count = self.submissions.recv_many(&mut taken, room), if may_send => {
                    if count == 0 {
                        return Ok(());
                    }
                    if self.in_flight.is_empty() {
                        silence.as_mut().reset(Instant::now() + attempt_timeout);
                    }
                    taken.drain(..).for_each(|submission| self.send(submission));
                }
                () = &mut silence => return match may_send && self.in_flight.is_empty() {
                    true => Ok(()),
                    false => Err(transport_refusal("the node did not respond in time")),
                },
            }
        }
    }

    /// Yields while submissions keep arriving: batches that are sent together share a log entry.
    async fn gather(&mut self) {
        for _ in 0..GATHERINGS_MAX {
            let before = self.submissions.len();
            tokio::task::yield_now().await;
            if self.submissions.len() == before {
                break;
            }
        }
    }

    fn send(&mut self, submission: Submission) {
        match self.in_flight.entry(submission.key) {
            // Two responses with one key could not be told apart.
            Entry::Occupied(_) => drop(submission.caller.send(None)),
            Entry::Vacant(place) => {
                place.insert(submission.caller);
                self.stream.send(submission.request);
            }
        }
    }

    fn respond(&mut self, responses: Responses) -> Result<(), Refusal> {
        let (cluster, node) = (&self.cluster, &self.stream.address);
        for response in responses {
            let response = response.map_err(transport_refusal)?;
            let result = match response.result {
                Some(InBand::Appended(appended)) => Ok(appended),
                Some(InBand::Failure(it)) => Err(cluster.retry_if_lagging(refusal_of_failure(it))),
                None => return Err(transport_refusal("a response has no result")),
            };
            let Some(caller) = self.in_flight.remove(&response.idempotency_key) else {
                return Err(transport_refusal("a response matches no request"));
            };
            match &result {
                Ok(_) => cluster.succeeded(node),
                Err(refusal) => cluster.judge_failure(response.partition, node, refusal),
            }
            drop(caller.send(Some(result)));
        }
        Ok(())
    }
}
