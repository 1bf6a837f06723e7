//! The connections to the nodes, and single attempts of calls over them.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use huntlog_proto::CLUSTER_ID_HEADER;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_proto::v1::debug_service_client::DebugServiceClient;
use huntlog_proto::v1::event_service_client::EventServiceClient;
use huntlog_proto::v1::hunt_service_client::HuntServiceClient;
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};

use super::Cluster;
use crate::dialer::NodeEndpoint;
use crate::limits;

/// The interval and the timeout of pings on a silent connection. They detect a dead
/// connection, on which a stream without a deadline would wait for ever.
const KEEPALIVE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(2));

/// One attempt of a call.
#[derive(Debug, Clone)]
pub(crate) struct Attempt {
    channel: Channel,
    timeout: Duration,
    cluster_id: Option<AsciiMetadataValue>,
}

impl Attempt {
    /// Wraps `message` in a request with the attempt's deadline and, once it is known, the
    /// cluster's id, so that no other cluster accepts the request.
    pub(crate) fn request<M>(&self, message: M) -> Request<M> {
        let mut request = Request::new(message);
        request.set_timeout(self.timeout);
        if let Some(id) = &self.cluster_id {
            request.metadata_mut().insert(CLUSTER_ID_HEADER, id.clone());
        }
        request
    }

    pub(crate) fn events(&self) -> EventServiceClient<Channel> {
        EventServiceClient::new(self.channel.clone())
            .max_decoding_message_size(limits::MESSAGE_BYTES)
    }

    pub(crate) fn hunts(&self) -> HuntServiceClient<Channel> {
        HuntServiceClient::new(self.channel.clone())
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
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .expect("addresses are checked when they are taken in")
            .connect_timeout(self.options.connect_timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEPALIVE.0)
            .keep_alive_timeout(KEEPALIVE.1)
            .initial_stream_window_size(4 << 20)
            .initial_connection_window_size(16 << 20);
        NodeEndpoint {
            endpoint,
            dialer: self.options.dialer.clone(),
        }
    }

    pub(crate) fn attempt(&self, address: &Arc<str>, timeout: Duration) -> Attempt {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if !channels.contains_key(address) {
            let directory = self.directory();
            channels.retain(|address, _| directory.knows(address));
        }
        let channel = channels
            .entry(Arc::clone(address))
            .or_insert_with(|| self.way(address).connect_lazy())
            .clone();
        Attempt {
            channel,
            timeout,
            cluster_id: self.id_header(),
        }
    }
}
