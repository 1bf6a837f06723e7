//! The check that clients can reach a new member at its client address.
//!
//! The check is made before the node becomes a member, because a member's addresses are
//! permanent: to correct one, the node has to be removed and added under a new id.
//!
//! If another node responds, the address is wrong. If no node responds, the address is probably
//! wrong, but it may be reachable only from the clients' network. An operator can therefore
//! override the check in that case.

use huntlog_proto::resolver;
use huntlog_proto::v1::GetStatusRequest;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;

use crate::limits;
use huntlog_raft::{NodeId, Peers, Purpose, describe_failure};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ClientPort {
    /// The expected node.
    Itself,
    /// Another node, described in words.
    Another(String),
    /// No response, with the cause.
    Silent(String),
}

/// Asks the node at `address` for its status. The node with the data directory `uuid` is
/// expected there.
pub(super) async fn ask_client_port(peers: &Peers, address: &str, uuid: &str) -> ClientPort {
    // An earlier check may have reached another node under this name.
    peers.reconnect(address);
    resolver::refresh(address, limits::NEWCOMER_LOOKUP_TIMEOUT).await;
    let channel = match peers.channel(None, address, Purpose::Control) {
        Ok(channel) => channel,
        Err(error) => return ClientPort::Silent(error.to_string()),
    };
    let mut client = AdminServiceClient::new(channel);
    let asked = client.get_status(GetStatusRequest {});
    match tokio::time::timeout(limits::HELLO_TIMEOUT, asked).await {
        Ok(Ok(response)) => match response.into_inner() {
            status if status.node_uuid == uuid => ClientPort::Itself,
            status => ClientPort::Another(format!(
                "node {} of cluster `{}`, with data directory {}",
                status.node_id, status.cluster_name, status.node_uuid
            )),
        },
        // With separate certificates for peers, this node can lack an identity at client ports.
        // TLS has then at least proved that a node of that host name responds.
        Ok(Err(status)) if status.code() == tonic::Code::Unauthenticated => ClientPort::Itself,
        Ok(Err(status)) => ClientPort::Silent(describe_failure(address, &status)),
        Err(_) => ClientPort::Silent("no response".to_owned()),
    }
}

/// Formats the warning about a client address where no node responds.
pub(super) fn nobody_at(id: NodeId, address: &str, why: &str) -> String {
    format!(
        "no node responds at {address}, the client address of node {id} ({why}): if that address is wrong, clients cannot connect; remove the node and add it with the right one, under an id never used before"
    )
}
