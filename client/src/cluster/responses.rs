//! Conclusions from a node's response: which cluster the node belongs to, where the leader
//! is, and whether to ask the node again.

use std::sync::Arc;

use huntlog_proto::CLUSTER_ID_HEADER;
use huntlog_proto::v1::ErrorReason;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::Cluster;
use super::releases::UPGRADE_ADVICE;
use crate::error::{Reason, Refusal};
use crate::status::{is_transient, refusal_of_status, transport_refusal};

/// The response header in which a node that forwards to the leader gives the leader's
/// address.
pub(crate) const LEADER_HEADER: &str = "huntlog-leader";

/// The key of the leader's address in a refusal's metadata.
pub(crate) const LEADER_KEY: &str = "leader_address";

impl Cluster {
    /// Refuses a response from a node that belongs to another cluster.
    pub(super) fn check_id(&self, address: &str, named: &str) -> Result<(), Box<Refusal>> {
        if named.is_empty() {
            return Ok(());
        }
        let own = self.id.get_or_init(|| named.to_owned());
        if own == named {
            return Ok(());
        }
        let now = self.now();
        self.directory().note_foreign(address, now);
        tracing::warn!(
            node = address,
            theirs = named,
            ours = own,
            "a node of another cluster is among the endpoints; it is not used"
        );
        Err(Box::new(Refusal {
            code: Code::FailedPrecondition,
            reason: ErrorReason::WrongCluster.into(),
            message: format!(
                "{address} belongs to cluster {named}, but this client uses cluster {own}; \
                 correct the endpoints"
            ),
            ..transport_refusal("")
        }))
    }

    /// Refuses a response whose headers name another cluster.
    pub(crate) fn check_headers(
        &self,
        address: &str,
        headers: &MetadataMap,
    ) -> Result<(), Box<Refusal>> {
        let named = headers
            .get(CLUSTER_ID_HEADER)
            .and_then(|id| id.to_str().ok());
        self.check_id(address, named.unwrap_or_default())
    }

    /// Converts a failed call's status to a refusal. If the node belongs to another cluster,
    /// returns a WRONG_CLUSTER refusal instead.
    pub(crate) fn refusal_of(&self, address: &str, status: &Status) -> Refusal {
        let mut refusal = self.retry_if_lagging(refusal_of_status(status));
        if refusal.code == Code::Unimplemented {
            refusal.message = format!("{address} lacks this call: {UPGRADE_ADVICE}");
        }
        // The node's cluster has replaced this client's.
        if refusal.reason == ErrorReason::HistoryForked {
            return refusal;
        }
        match self.check_headers(address, status.metadata()) {
            Ok(()) => refusal,
            Err(foreign) => Refusal {
                disposition: refusal.disposition,
                ..*foreign
            },
        }
    }

    /// Returns whether this refusal is final: all known nodes belong to another cluster, or TLS has
    /// never worked and has failed after as many `attempts` as there are nodes. A client that has
    /// had a response before keeps retrying, because its certificate may be renewed.
    pub(crate) fn is_final(&self, refusal: &Refusal, attempts: u32) -> bool {
        if refusal.reason == Reason::TlsRefused {
            return !self.is_introduced() && attempts as usize >= self.addresses().len();
        }
        // The first attempt may have used an outdated address.
        attempts > 1
            && refusal.reason == ErrorReason::WrongCluster
            && self.directory().foreigners().1
    }

    /// Returns the refusal to report when a call times out. Adds to its message the nodes that
    /// were skipped because they belong to another cluster.
    pub(crate) fn last_word(&self, mut refusal: Refusal) -> Arc<Refusal> {
        let (foreign, _) = self.directory().foreigners();
        if refusal.reason != ErrorReason::WrongCluster && !foreign.is_empty() {
            let foreign = foreign.join(", ");
            let left = format!("; not used, since they belong to another cluster: {foreign}");
            refusal.message.push_str(&left);
        }
        Arc::new(refusal)
    }

    /// Records what a failed attempt says about the node.
    pub(crate) fn judge_failure(&self, partition: u32, address: &str, refusal: &Refusal) {
        if refusal.reason == ErrorReason::WrongCluster {
            // Nothing to do: the node is already marked as belonging to another cluster.
        } else if refusal.reason == Reason::TlsRefused
            // tonic reports a connection that breaks or falls silent as UNKNOWN.
            || !refusal.has_reason() && matches!(refusal.code, Code::Unavailable | Code::Unknown)
        {
            self.failed(address);
        } else if is_transient(refusal) {
            self.note_refusal(partition, address, refusal);
        } else {
            self.succeeded(address);
        }
    }

    pub(crate) fn note_headers(&self, partition: u32, headers: &MetadataMap) {
        if let Some(leader) = headers.get(LEADER_HEADER).and_then(|v| v.to_str().ok()) {
            self.note_leader(partition, leader);
        }
    }

    /// Learns from a refusal where the leader is, or that this node cannot reach one.
    pub(crate) fn note_refusal(&self, partition: u32, address: &str, refusal: &Refusal) {
        if refusal.number("state_bytes").is_some() {
            // Stay with this node: a replay that waits for memory here would take it on every other too.
            return;
        }
        if refusal.reason == ErrorReason::TimeJump {
            // Stay with this node: the time is in doubt, so any other node would refuse as well.
            return;
        }
        self.directory().refused(partition, address);
        if refusal.reason == ErrorReason::Draining || refusal.reason == ErrorReason::Starting {
            self.directory().redial(address, self.now());
        }
        // Ignore the leader hint if the node itself cannot reach that leader.
        let reachable = refusal.reason != ErrorReason::Unreachable;
        if let Some(leader) = refusal.metadata.get(LEADER_KEY).filter(|_| reachable) {
            self.note_leader(partition, leader);
        }
    }
}
