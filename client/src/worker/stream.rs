//! One stream of a worker, and the lease that its messages renew.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use huntlog_proto::keepalive::Activity;
use huntlog_proto::v1;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;

use crate::cluster::Cluster;
use crate::error::Refusal;
use crate::limits;

/// A stream to one node, from the moment that it is asked for.
pub(super) struct WorkerStream {
    pub(super) address: Arc<str>,
    /// The credit bounds the settlements in this queue, and the time limit bounds the renewals.
    requests: mpsc::UnboundedSender<v1::WorkRequest>,
    responses: BoxStream<'static, Result<v1::WorkResponse, Refusal>>,
    pub(super) opened: Instant,
    pub(super) is_attached: bool,
    /// Whether this stream has said that the worker stops.
    pub(super) is_stopping: bool,
    /// The number of this stream's settlements that are confirmed.
    pub(super) confirmed: u64,
    /// The numbers of the renewals that are not granted yet, with the time of each request.
    renewals: VecDeque<(u64, Instant)>,
    last_renewal: Instant,
    last_heard: Instant,
    activity: Arc<Activity>,
}

impl WorkerStream {
    /// Opens a stream to the node that is most likely to lead `partition`.
    pub(super) fn open(cluster: &Arc<Cluster>, partition: u32, first: v1::WorkRequest) -> Self {
        let (address, now) = (cluster.target(partition), Instant::now());
        let (requests, queued) = mpsc::unbounded_channel();
        let (cluster, node) = (cluster.clone(), address.clone());
        let mut attempt = cluster.attempt(&node, cluster.options.answer_timeout);
        let activity = Arc::clone(&attempt.activity);
        let opening = async move {
            if cluster.covers_pools(partition) {
                attempt.cover_pools();
            }
            let request = attempt.request_without_deadline(UnboundedReceiverStream::new(queued));
            let response = attempt.groups().work(request).await;
            let response = response.map_err(|status| cluster.refusal_of(&node, &status))?;
            cluster
                .check_headers(&node, response.metadata())
                .map_err(|foreign| *foreign)?;
            cluster.succeeded(&node);
            cluster.note_headers(partition, response.metadata());
            Ok::<_, Refusal>(
                response
                    .into_inner()
                    .map_err(move |status| cluster.refusal_of(&node, &status)),
            )
        };
        let mut stream = Self {
            address,
            requests,
            responses: stream::once(opening).try_flatten().boxed(),
            opened: now,
            is_attached: false,
            is_stopping: false,
            confirmed: 0,
            renewals: VecDeque::new(),
            last_renewal: now,
            last_heard: now,
            activity,
        };
        stream.send(first);
        stream
    }

    /// Returns the next response; `None` at the end of the stream. Cancel safe.
    pub(super) async fn next(
        &mut self,
        cluster: &Cluster,
        partition: u32,
    ) -> Result<Option<v1::WorkResponse>, Refusal> {
        let response = self.responses.try_next();
        let Some((_, asked)) = self.renewals.front() else {
            return response.await;
        };
        let due = self.last_heard.max(*asked);
        let response = cluster.unless_replaced(partition, &self.address, due, response);
        response.await
    }

    pub(super) fn send(&mut self, request: v1::WorkRequest) {
        self.is_stopping |= request.stopping;
        if request.alive != 0 {
            self.last_renewal = Instant::now();
            self.renewals.push_back((request.alive, self.last_renewal));
        }
        // If the stream has ended, its responses say why.
        let _ = self.requests.send(request);
    }

    /// Notes a response. If it renews the lease, returns the renewal's number, and the moment from
    /// which the lease counts.
    pub(super) fn note_response(&mut self, response: &v1::WorkResponse) -> Option<(u64, Instant)> {
        self.last_heard = Instant::now();
        let mut granted = self.renewals.pop_front_if(|_| response.attached.is_some());
        while let Some(renewal) = self
            .renewals
            .pop_front_if(|(number, _)| *number <= response.alive)
        {
            granted = Some(renewal);
        }
        granted
    }

    /// Returns the time of the next renewal.
    pub(super) fn renewal_due(&self, lease: Duration, is_probing: bool) -> Instant {
        let interval = match is_probing {
            true => limits::RENEWAL_INTERVAL,
            false => limits::RENEWAL_INTERVAL_MAX,
        };
        self.last_renewal + (lease / 5).min(interval)
    }

    /// Returns the time at which the node is given up, while it owes a response. A node that hangs
    /// keeps its connections, and another has to be found well before the lease ends.
    pub(super) fn given_up_at(&self, lease: Duration) -> Option<Instant> {
        let (_, asked) = self.renewals.front()?;
        // The response can queue behind large deliveries.
        let since = self.activity.progress_since(*asked);
        Some(match self.is_attached {
            true => self.last_heard.max(since) + (lease / 4).min(limits::RENEWAL_INTERVAL_MAX),
            false => since + (lease / 2).min(limits::STREAM_SILENCE_MIN),
        })
    }
}
