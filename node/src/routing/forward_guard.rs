//! The check that a forwarded request is meant for this node.
//!
//! The peer port serves the public services to nodes that forward requests. A leader's
//! address can later belong to another node, even to one of another cluster. That node
//! would acknowledge a forwarded write, and the write would be lost.

use std::sync::Arc;

use huntlog_proto::CLUSTER_ID_HEADER;
use huntlog_raft::Peers;
use tonic::service::Interceptor;
use tonic::{Request, Status};

use super::call::FORWARDED_TO;
use crate::errors::{ApiError, Operation};

/// An interceptor of the peer port that refuses requests meant for another node.
#[derive(Clone)]
pub(crate) struct ForwardGuard {
    peers: Arc<Peers>,
}

impl ForwardGuard {
    /// Creates a guard that passes only requests meant for the node of `peers`.
    pub(crate) fn new(peers: Arc<Peers>) -> Self {
        Self { peers }
    }
}

impl Interceptor for ForwardGuard {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let identity = self.peers.identity();
        let header = |name| request.metadata().get(name).map(|value| value.as_bytes());
        let meant = header(CLUSTER_ID_HEADER) == Some(identity.cluster_id.as_bytes())
            && header(FORWARDED_TO) == Some(identity.node_uuid.as_bytes());
        if meant {
            return Ok(request);
        }
        let elsewhere = ApiError::ForwardedElsewhere {
            node: identity.node_id,
            cluster: identity.cluster_id,
        };
        Err(elsewhere.into_status(Operation::Write))
    }
}

#[cfg(test)]
mod tests {
    use huntlog_raft::{LocalIdentity, NodeId};
    use tonic_types::StatusExt as _;

    use super::*;

    #[test]
    fn the_guard_accepts_only_requests_addressed_to_this_node() {
        let identity = LocalIdentity {
            partitions: 1,
            cluster_name: "c".into(),
            cluster_id: "1234".into(),
            node_id: NodeId(2),
            node_uuid: "abcd".into(),
            levels: huntlog_machine::LevelRange::SUPPORTED,
        };
        let mut guard =
            ForwardGuard::new(Arc::new(Peers::new(identity, Arc::new(huntlog_raft::Tcp))));
        for (cluster, uuid, connections) in [
            ("1234", "abcd", true),
            ("1234", "other", false),
            ("9999", "abcd", false),
        ] {
            let mut request = Request::new(());
            let headers = request.metadata_mut();
            headers.insert(CLUSTER_ID_HEADER, cluster.parse().expect("ASCII"));
            headers.insert(FORWARDED_TO, uuid.parse().expect("ASCII"));
            let response = guard.call(request);
            assert_eq!(response.is_ok(), connections, "{cluster} {uuid}");
        }
        let refused = guard.call(Request::new(())).expect_err("no headers");
        let info = refused.get_details_error_info().expect("details");
        assert_eq!(info.metadata["disposition"], "NOT_APPLIED");
    }
}
