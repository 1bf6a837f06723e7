//! Transfer of leadership at an operator's request. The leader first asks the other voters
//! whether they can lead. Without this check it could step down in favour of a node that is
//! down, leaving the cluster without a leader until the next election.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_proto::peer;
use huntlog_raft::{NodeId, Peers};

use crate::cluster::probe::{probe_member, runs_partition};
use crate::limits;
use crate::partition::{AdminError, Partition, Partitions};

/// The other voters, grouped by their responses.
#[derive(Debug, Default)]
struct Others {
    in_service: BTreeSet<NodeId>,
    drained: BTreeSet<NodeId>,
    /// The voters that have failed, or whose disks hang.
    impaired: BTreeSet<NodeId>,
    silent: BTreeSet<NodeId>,
}

/// Sends a hello to the other voters of `partitions`, and returns the responses that arrive.
async fn ask_voters(partitions: &[&Partition], peers: &Peers) -> Vec<peer::HelloResponse> {
    let own = peers.identity();
    let mut voters = BTreeMap::new();
    for members in partitions.iter().map(|it| it.raft().state().members()) {
        let votes = |(id, _): &(NodeId, _)| *id != own.node_id && members.voters.contains(id);
        voters.extend(members.nodes.clone().into_iter().filter(votes));
    }
    let questions = voters
        .iter()
        .map(|(id, node)| probe_member(&own, peers, *id, node));
    futures::future::join_all(questions)
        .await
        .into_iter()
        .flatten()
        .collect()
}

impl Others {
    /// Groups the other voters by their `responses`, and records their fitness in `partition`.
    fn group_voters(partition: &Partition, responses: &[peer::HelloResponse]) -> Self {
        let mut others = Self {
            silent: partition.raft().state().voters(),
            ..Self::default()
        };
        others.silent.remove(&partition.raft().node_id());
        for response in responses {
            let id = NodeId(response.node_id);
            if runs_partition(response, partition.id()) && others.silent.remove(&id) {
                partition.lead().note_fitness(response);
                let fitness = partition.lead().fitness_of(id);
                let group = match (fitness.is_in_service, fitness.can_lead) {
                    (false, _) => &mut others.drained,
                    (true, false) => &mut others.impaired,
                    (true, true) => &mut others.in_service,
                };
                group.insert(id);
            }
        }
        others
    }

    /// Checks that the responding voters, this node included, can elect a leader.
    fn check_quorum(&self) -> Result<(), AdminError> {
        let answering = 1 + self.in_service.len() + self.drained.len();
        let voters = answering + self.impaired.len() + self.silent.len();
        match 2 * answering > voters {
            true => Ok(()),
            false => Err(AdminError::NoQuorum { answering, voters }),
        }
    }

    /// Lists why none of the other voters can lead.
    fn unfit(&self) -> Vec<String> {
        let drained = self
            .drained
            .iter()
            .map(|id| format!("node {id} is drained"));
        let silent = self.silent.iter();
        let silent = silent.map(|id| format!("node {id} is not reachable"));
        let impaired = self.impaired.iter().copied().map(describe_impaired);
        drained.chain(impaired).chain(silent).collect()
    }
}

fn describe_impaired(id: NodeId) -> String {
    format!("node {id} has failed, or its disk hangs")
}

/// Hands leadership to `to`, or to the best successor in service. Only voters that have
/// just responded are considered.
///
/// # Errors
/// When this node does not lead, no suitable successor or no quorum responds, or the chosen
/// successor does not take over.
pub(crate) async fn transfer_leader(
    partition: &Partition,
    peers: &Peers,
    to: Option<NodeId>,
) -> Result<NodeId, AdminError> {
    if !partition.raft().state().leads() {
        return Err(AdminError::NotLeader(partition.id()));
    }
    if let Some(to) = to {
        if to == peers.identity().node_id {
            return Ok(to);
        }
        if !partition.raft().state().voters().contains(&to) {
            return Err(AdminError::NoVoter(to));
        }
    }
    let others = Others::group_voters(partition, &ask_voters(&[partition], peers).await);
    let successors = match to {
        Some(to) if others.drained.contains(&to) => return Err(AdminError::Drained(to)),
        Some(to) if others.in_service.contains(&to) => BTreeSet::from([to]),
        Some(to) if others.impaired.contains(&to) => {
            return Err(AdminError::NoSuccessor(vec![describe_impaired(to)]));
        }
        Some(to) => return Err(AdminError::Silent(to)),
        None => others.in_service.clone(),
    };
    if successors.is_empty() {
        return Err(match others.unfit() {
            unfit if unfit.is_empty() => AdminError::NoOtherVoter,
            unfit => AdminError::NoSuccessor(unfit),
        });
    }
    others.check_quorum()?;
    partition.lead().transfer(&successors).await
}

/// Drains this node in all its partitions, see [`crate::partition::LeaderState::drain`].
///
/// # Errors
/// When this node is a voter and no other voter is in service, or when no node takes over one of
/// its leaderships. The node then stays in service in all partitions.
pub(crate) async fn drain_partitions(
    partitions: &Partitions,
    peers: &Peers,
) -> Result<(), AdminError> {
    let all: Vec<_> = partitions.all().values().cloned().collect();
    if all.iter().all(|partition| partition.lead().is_drained()) {
        return Ok(());
    }
    let serving = all.iter().filter(|it| !it.is_dormant()).map(|it| &**it);
    let responses = ask_voters(&Vec::from_iter(serving), peers).await;
    let mut successors = Vec::new();
    for partition in &all {
        let others = Others::group_voters(partition, &responses);
        let votes = partition
            .raft()
            .state()
            .voters()
            .contains(&peers.identity().node_id);
        if votes && !partition.is_dormant() && others.in_service.is_empty() {
            return Err(AdminError::LastInService(others.unfit()));
        }
        successors.push((partition.lead(), others.in_service));
    }
    for some in successors.chunks(limits::TRANSFERS_MAX) {
        let drained = some.iter().map(|(lead, others)| lead.drain(others));
        if let Some(error) = futures::future::join_all(drained)
            .await
            .into_iter()
            .find_map(Result::err)
        {
            all.iter().for_each(|partition| partition.lead().undrain());
            return Err(error);
        }
    }
    Ok(())
}
