//! Information about a connection, attached to each of its requests.

use std::sync::Arc;

use http::Extensions;
use huntlog_ids::PartitionId;
use huntlog_proto::keepalive::Activity;
use tokio::sync::watch;

use crate::admission::{ConnectionAppends, CountedAppend, OpenRequest, Subscribed, Usage};
use crate::auth::ConnectionAuth;
use crate::errors::{ApiError, Resource};
use crate::routing::NodeContext;
use crate::telemetry::Metrics;

/// The connection of a request. It is in the extensions of every request on the client and
/// peer ports.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionInfo {
    pub(crate) auth: Arc<ConnectionAuth>,
    pub(crate) activity: Arc<Activity>,
    pub(crate) share: Option<ConnectionAppends>,
    pub(crate) usage: Arc<Usage>,
    /// A channel that closes when the connection ends.
    pub(crate) end: watch::Receiver<()>,
}

impl ConnectionInfo {
    /// Counts an append of `bytes` as in flight. Refuses it as not applied if the connection
    /// has too much in flight or too many unread responses. Appends that other nodes forward to
    /// the peer port are not counted.
    pub(crate) fn count_append(
        &self,
        context: &NodeContext,
        partition: PartitionId,
        bytes: usize,
    ) -> Result<Option<CountedAppend>, ApiError> {
        let Some(share) = &self.share else {
            return Ok(None);
        };
        if !context.budgets().unsent().may_append(&self.usage) {
            let resource = Resource::Responses;
            return Err(ApiError::TooMuch { resource });
        }
        let several = context.partitions().total() > 1;
        share.count(several.then_some(partition), bytes).map(Some)
    }

    /// Counts a subscription on the request's connection, as [`Usage::count_subscription`].
    pub(crate) fn count_subscription_in(
        extensions: &Extensions,
        metrics: &Arc<Metrics>,
    ) -> Result<Option<Arc<Subscribed>>, ApiError> {
        let resource = Resource::SubscribingConnections;
        // A connection has a `share` only on the client port, so this skips the peer port.
        let client = extensions.get::<Self>().filter(|it| it.share.is_some());
        let counted = client.map(|it| it.usage.count_subscription(metrics));
        counted
            .map(|permit| permit.ok_or(ApiError::TooMuch { resource }))
            .transpose()
    }

    /// Counts a request as open on its connection.
    pub(crate) fn open_in(extensions: &Extensions) -> Option<OpenRequest> {
        Some(extensions.get::<Self>()?.usage.open())
    }

    pub(crate) fn usage_in(extensions: &Extensions) -> Option<Arc<Usage>> {
        Some(extensions.get::<Self>()?.usage.clone())
    }

    /// Returns the receiver that closes with the request's connection.
    pub(crate) fn end_in(extensions: &Extensions) -> Option<watch::Receiver<()>> {
        Some(extensions.get::<Self>()?.end.clone())
    }
}
