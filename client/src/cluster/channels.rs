//! The connections to the nodes, and single attempts of calls over them.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use huntlog_proto::keepalive::Activity;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_proto::v1::amendment_service_client::AmendmentServiceClient;
use huntlog_proto::v1::debug_service_client::DebugServiceClient;
use huntlog_proto::v1::event_service_client::EventServiceClient;
use huntlog_proto::v1::group_service_client::GroupServiceClient;
use huntlog_proto::v1::hunt_service_client::HuntServiceClient;
use huntlog_proto::{CLUSTER_ID_HEADER, POOLS_HEADER, RECEIPTS_HEADER, keepalive, resolver};
use tonic::Request;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::transport::{Channel, Endpoint};

use super::Cluster;
use crate::dialer::{Dialer, NodeEndpoint};
use crate::limits;

/// One channel for each node, with the activity of its connection and the node's generation.
pub(crate) type Channels = Mutex<HashMap<Arc<str>, (Channel, Arc<Activity>, u64)>>;

/// One attempt of a call.
#[derive(Debug, Clone)]
pub(crate) struct Attempt {
    pub(crate) address: Arc<str>,
    channel: Channel,
    pub(crate) activity: Arc<Activity>,
    timeout: Duration,
    headers: MetadataMap,
}

impl Attempt {
    /// Wraps `message` in a request with the attempt's deadline.
    pub(crate) fn request<M>(&self, message: M) -> Request<M> {
        let mut request = self.request_without_deadline(message);
        request.set_timeout(self.timeout);
        request
    }

    pub(crate) fn request_without_deadline<M>(&self, message: M) -> Request<M> {
        Request::from_parts(self.headers.clone(), Default::default(), message)
    }

    /// Announces that the caller misses no pool by mistake.
    pub(crate) fn cover_pools(&mut self) {
        self.headers
            .insert(POOLS_HEADER, MetadataValue::from_static("1"));
    }

    pub(crate) fn events(&self) -> EventServiceClient<Channel> {
        EventServiceClient::new(self.channel.clone())
            .max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub(crate) fn hunts(&self) -> HuntServiceClient<Channel> {
        HuntServiceClient::new(self.channel.clone())
            .max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub(crate) fn amendments(&self) -> AmendmentServiceClient<Channel> {
        AmendmentServiceClient::new(self.channel.clone())
            .max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub(crate) fn groups(&self) -> GroupServiceClient<Channel> {
        GroupServiceClient::new(self.channel.clone())
            .max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub(crate) fn admin(&self) -> AdminServiceClient<Channel> {
        AdminServiceClient::new(self.channel.clone())
            .max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub(crate) fn debug(&self) -> DebugServiceClient<Channel> {
        DebugServiceClient::new(self.channel.clone())
    }
}

impl Cluster {
    pub(crate) fn way(&self, address: &str) -> NodeEndpoint {
        // When all clients reconnect at once, handshakes queue up at the node. Giving up early
        // would waste its work on them, and lengthen the queue.
        let connect_timeout = self.options.connect_timeout;
        let handshake_timeout = self
            .options
            .tls
            .as_ref()
            .map(|_| self.options.answer_timeout);
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .expect("addresses are checked when they are taken in")
            .connect_timeout(connect_timeout + handshake_timeout.unwrap_or_default())
            .tcp_nodelay(true)
            .http2_keep_alive_interval(limits::PING_INTERVAL)
            .keep_alive_timeout(keepalive::PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
            .initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES);
        let dialer = self.options.dialer.clone();
        let dialer = dialer.unwrap_or_else(|| Dialer::tcp(connect_timeout));
        let dialer = match (self.options.check_address(address), &self.options.tls) {
            // The address may be that of a discovered member, which was not checked with the
            // endpoints.
            (Err(error), _) => Dialer::new(move |_| {
                Box::pin(std::future::ready(Err(io::Error::other(error.clone()))))
            }),
            (Ok(()), Some(tls)) => Dialer::secured(dialer, tls.clone(), connect_timeout),
            (Ok(()), None) => dialer,
        };
        NodeEndpoint { endpoint, dialer }
    }

    /// Looks up the names of all nodes in the background, so that a failover does not wait for DNS.
    pub(super) fn prefetch_names(&self) {
        // A custom dialer resolves names in its own way.
        if self.options.dialer.is_none() {
            for address in self.addresses() {
                resolver::prefetch(&address);
            }
        }
    }

    /// Looks `address` up, see [`resolver::refresh`].
    pub(crate) async fn refresh_name(&self, address: &str, timeout: Duration) {
        if self.options.dialer.is_none() {
            resolver::refresh(address, timeout).await;
        }
    }

    /// Returns the headers of every request: the token and, once it is known, the cluster's id,
    /// so that no other cluster accepts the request.
    pub(crate) fn request_headers(&self) -> MetadataMap {
        let mut headers = MetadataMap::new();
        headers.insert(RECEIPTS_HEADER, MetadataValue::from_static("1"));
        if let Some(id) = self.id.get().and_then(|id| id.parse().ok()) {
            headers.insert(CLUSTER_ID_HEADER, id);
        }
        if let Some(token) = &self.options.token {
            headers.insert("authorization", token.0.clone());
        }
        headers
    }

    pub(crate) fn attempt(&self, address: &Arc<str>, timeout: Duration) -> Attempt {
        self.attempt_over(&self.channels, address, timeout)
    }

    /// Moves `attempt` to a connection of its own, so that no other call queues behind its response.
    pub(crate) fn apart(&self, attempt: &Attempt) -> Attempt {
        self.attempt_over(&Channels::default(), &attempt.address, attempt.timeout)
    }

    fn attempt_over(&self, channels: &Channels, address: &Arc<str>, timeout: Duration) -> Attempt {
        let mut channels = channels.lock().unwrap_or_else(PoisonError::into_inner);
        let generation = self.generation(address);
        if channels
            .get(address)
            .is_none_or(|(.., made_in)| *made_in != generation)
        {
            channels.remove(address);
            let directory = self.directory();
            channels.retain(|address, _| directory.knows(address));
        }
        let (channel, activity, _) = channels
            .entry(Arc::clone(address))
            .or_insert_with(|| {
                let way = self.way(address);
                let activity = Arc::default();
                (
                    way.connect_lazy(Arc::clone(&activity)),
                    activity,
                    generation,
                )
            })
            .clone();
        Attempt {
            address: Arc::clone(address),
            channel,
            activity,
            timeout,
            headers: self.request_headers(),
        }
    }
}
