//! Formation of a cluster at an operator's request, from nodes whose configurations name no
//! initial members.

use std::collections::BTreeMap;

use huntlog_machine::FIRST_LEVEL;
use huntlog_raft::{MemberNode, NodeId};

use super::error::FormationError;
use super::formation::{Round, ask_around};
use crate::cluster::client_port::{ClientPort, ask_client_port, nobody_at};
use crate::cluster::identity::new_uuid;
use crate::cluster::state::ClusterState;

/// Error of a request to form a cluster. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InitError {
    #[error("this is node {0}, which is not among the members")]
    NotListed(NodeId),
    /// Another node has to form the cluster. Only the node with the lowest id does, so that
    /// two requests at once do not form two clusters.
    #[error("node {id} forms the cluster, since its id is the lowest")]
    NotCoordinator { id: NodeId, client_address: String },
    /// Some of the listed members do not respond.
    #[error("these members are not reachable: {}", .0.join(", "))]
    Silent(Vec<String>),
    #[error("clients would reach the wrong node at these addresses: {}", .0.join("; "))]
    ClientAddresses(Vec<String>),
    #[error(transparent)]
    Formation(#[from] FormationError),
}

/// Outcome of a request to form a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Initialized {
    /// The cluster is being formed now; its first membership has yet to be written to the log.
    /// Carries warnings for the operator.
    Now(Vec<String>),
    /// This node already belonged to a cluster.
    Before,
}

impl ClusterState {
    /// Begins to form a cluster of the `listed` members, this node included, by storing the
    /// cluster in this node's directory. The remaining steps (`finish_forming`) run again at
    /// every start, so a restart completes a formation that a crash has interrupted.
    ///
    /// # Errors
    /// When a member does not respond, or the members do not fit together.
    pub(crate) async fn init(
        &self,
        listed: &BTreeMap<NodeId, MemberNode>,
    ) -> Result<Initialized, InitError> {
        let _one = self.forming().lock().await;
        let own = self.identity().local();
        if self.identity().formed() {
            return Ok(Initialized::Before);
        }
        if !listed.contains_key(&own.node_id) {
            return Err(InitError::NotListed(own.node_id));
        }
        if let Some((id, node)) = listed.first_key_value()
            && *id != own.node_id
        {
            return Err(InitError::NotCoordinator {
                id: *id,
                client_address: node.client_address.clone(),
            });
        }
        let round = ask_around(&own, self.peers(), listed).await?;
        if let Some((cluster_id, members)) = round.cluster {
            if self.identity().is_restored() {
                return Err(FormationError::Restored.into());
            }
            self.adopt_cluster(&cluster_id, members, true, FIRST_LEVEL)?;
            return Ok(Initialized::Before);
        }
        if !round.missing.is_empty() {
            return Err(InitError::Silent(round.missing));
        }
        let warnings = self.check_client_ports(&round).await?;
        let members = round.members.into_values().collect();
        self.adopt_cluster(&new_uuid(), members, false, round.level)?;
        Ok(Initialized::Now(warnings))
    }

    /// Checks that clients reach every member, as far as this node can tell. Returns a warning
    /// for each address at which no node responds.
    async fn check_client_ports(&self, round: &Round) -> Result<Vec<String>, InitError> {
        let asked = round.members.values().map(async |member| {
            let address = &member.client_address;
            let port = ask_client_port(self.peers(), address, &member.node_uuid).await;
            (member.node_id, address, port)
        });
        let mut others = Vec::new();
        let mut warnings = Vec::new();
        for (id, address, port) in futures::future::join_all(asked).await {
            match port {
                ClientPort::Itself => {}
                ClientPort::Another(who) => {
                    others.push(format!("{address}, given for node {id}, belongs to {who}"));
                }
                ClientPort::Silent(why) => warnings.push(nobody_at(NodeId(id), address, &why)),
            }
        }
        match others.is_empty() {
            true => Ok(warnings),
            false => Err(InitError::ClientAddresses(others)),
        }
    }

    fn adopt_cluster(
        &self,
        cluster_id: &str,
        members: Vec<huntlog_proto::peer::MemberNode>,
        exists: bool,
        founding_level: u32,
    ) -> Result<(), FormationError> {
        self.identity()
            .join(cluster_id, members, exists, founding_level)?;
        self.peers().set_cluster_id(cluster_id);
        self.announce_adoption();
        Ok(())
    }
}
