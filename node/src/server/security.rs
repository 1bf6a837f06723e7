//! The tasks that keep a node's certificates and access rules up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use huntlog_access::Access;
use huntlog_proto::peer;
use huntlog_raft::blocking::spawn_blocking;
use huntlog_raft::{MemberNode, NodeId, Peers, Purpose};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::tasks::Tasks;
use crate::auth::{AuditJob, Security};
use crate::config::{Member, is_set};
use crate::limits;
use crate::routing::NodeContext;
use crate::telemetry::Condition;

/// Spawns the audit log's writer. If the node has an access file, also spawns the tasks that reload
/// and enforce its certificates and access rules.
pub(super) fn spawn_tasks(
    tasks: &mut Tasks,
    security: &Arc<Security>,
    audit_queue: mpsc::Receiver<AuditJob>,
    context: &Arc<NodeContext>,
) {
    let (writer, health) = (security.clone(), context.health().clone());
    tasks.spawn(async move { writer.audit.write_queue(audit_queue, &health).await });
    // A node with TLS always has an access file.
    if is_set(&security.config.security.access_file) {
        tasks.spawn(reload_files(security.clone()));
        tasks.spawn(review_connections(security.clone(), context.clone()));
        tasks.spawn(compare_access(security.clone(), context.clone()));
    }
}

/// Reads the files periodically. Notifications would miss a swap of a symbolic link, which is
/// how orchestrators replace secrets.
async fn reload_files(security: Arc<Security>) {
    loop {
        sleep(limits::RELOAD_INTERVAL).await;
        security.reload_files(false).await;
    }
}

/// Closes the connections whose certificate, identity or membership is no longer valid.
async fn review_connections(security: Arc<Security>, context: Arc<NodeContext>) {
    loop {
        sleep(limits::REVIEW_INTERVAL).await;
        let (security, members) = (security.clone(), context.partitions().members());
        let review = move || security.review_connections(|id| members.contains_key(&id));
        let reviewed = spawn_blocking(review).await;
        if let Err(error) = reviewed {
            tracing::error!(%error, "the open connections could not be checked against the current rules");
        }
    }
}

/// Warns while another member's access rules differ from this node's. Also updates `security` with
/// this node's addresses from the member list.
async fn compare_access(security: Arc<Security>, context: Arc<NodeContext>) {
    loop {
        sleep(limits::REVIEW_INTERVAL).await;
        let (mut members, id) = (context.partitions().members(), security.config.node.id);
        if let Some(own) = members.remove(&NodeId(id))
            && let (Ok(peer_address), Ok(client_address)) =
                (own.peer_address.parse(), own.client_address.parse())
        {
            security.set_member(Member {
                id,
                peer_address,
                client_address,
            });
        }
        let access = security.policy().access;
        let asked = members
            .iter()
            .map(|(id, node)| difference_to(context.peers(), *id, node, &access));
        let differences =
            Vec::from_iter(futures::future::join_all(asked).await.into_iter().flatten());
        let message = || {
            format!(
                "this node's rules have the hash {}; {}",
                access.hash(),
                differences.join("; ")
            )
        };
        context.health().set_warning(
            Condition::AccessDiffers,
            (!differences.is_empty()).then(message),
        );
    }
}

/// Describes how a member's rules differ from `own`; `None` if they are equal or unknown.
async fn difference_to(
    peers: &Peers,
    id: NodeId,
    node: &MemberNode,
    own: &Access,
) -> Option<String> {
    // The answer can be large, so it does not use the connection that carries heartbeats.
    let mut client = peers
        .client(id, &node.peer_address, Purpose::Forward)
        .ok()?;
    let request = peer::CompareAccessRequest {
        header: Some(peers.header(id, node)),
        hash: own.hash().to_owned(),
    };
    let answer = timeout(limits::HELLO_TIMEOUT, client.compare_access(request)).await;
    let peer::CompareAccessResponse { hash, identities } = answer.ok()?.ok()?.into_inner();
    if hash == own.hash() {
        return None;
    }
    let theirs: BTreeMap<_, _> = identities
        .into_iter()
        .map(|it| (it.name, it.digest))
        .collect();
    let names = theirs
        .keys()
        .chain(own.digests().keys())
        .map(String::as_str);
    let differing: BTreeSet<_> = names
        .filter(|name| theirs.get(*name) != own.digests().get(*name))
        .collect();
    let named = Vec::from_iter(differing.iter().copied().take(limits::DIFFERING_NAMES_MAX));
    let rest = match differing.len() - named.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    Some(format!(
        "those of node {id} have {hash}, and differ in {}{rest}",
        named.join(", ")
    ))
}
