//! Adding a pool, and founding its partitions.
//!
//! The leader of partition 0 reserves the name in the other original partitions, records each new
//! partition's founders in its membership, and lists the pool in its log. Every node then starts the
//! new partitions. Only the founders write a first membership, and all write the same one. A new
//! partition's leader copies the groups before it takes writes, so they miss no event (I13).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use futures::future::join_all;
use huntlog_ids::{PARTITIONS_MAX, Pool};
use huntlog_machine::groups::{Control, GroupChange, GroupCommand};
use huntlog_machine::{
    CommandResult, EncodedCommand, PoolCommand, PoolRefusal, encode_group_command,
    encode_pool_command, encode_raise_level,
};
use huntlog_proto::peer;
use huntlog_raft::{Members, MembersChange, PartitionId, Purpose};

use super::membership::changer::{Change, MemberChanger};
use super::membership::error::MemberError;
use super::placement::planner::Decision;
use super::state::ClusterState;
use crate::limits;
use crate::partition::{Partition, election_priority};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AddedPool {
    pub pool: Pool,
    pub change: Change,
    pub warnings: Vec<String>,
}

/// Proposes `command`, and returns its result. The error is the cause of an unknown result.
async fn change_pools(
    partition: &Partition,
    command: &PoolCommand,
) -> Result<Result<(), PoolRefusal>, String> {
    let receiver = partition.submit(encode_pool_command(command));
    let written = receiver.map_err(|error| error.to_string())?.await;
    match written
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())?
        .result
    {
        CommandResult::Pool(result) => Ok(result),
        _ => unreachable!("a change of the pools is answered as such"),
    }
}

impl MemberChanger {
    /// Adds `count` partitions, and waits until they take writes. Without `force` it refuses while
    /// clients that would miss them are connected.
    ///
    /// # Errors
    /// When the pool is refused. After [`MemberError::PoolPending`], repeat the call.
    pub(crate) async fn add_pool(
        self: Arc<Self>,
        first: Arc<Partition>,
        name: String,
        count: u32,
        force: bool,
    ) -> Result<AddedPool, MemberError> {
        let (permit, members) = self.begin(&first).await?;
        // An earlier attempt's entry may still be in flight. This one changes nothing in partition 0,
        // and is applied after it, so the founders of a listed pool are never chosen again.
        if let Err(cause) = change_pools(&first, &PoolCommand::Release(name.clone())).await {
            return Err(MemberError::PoolPending { pool: name, cause });
        }
        let layout = self.state().partitions().refresh_layout();
        let mut warnings = Vec::new();
        let (pool, change) = match layout.pool(&name) {
            Some(pool) if pool.count == count => {
                // A partition that a restore has given up as lost has lost its reservation too.
                match self.reserve(&name, false).await {
                    Ok(_) => (pool.clone(), Change::AlreadyMade),
                    Err(cause) => return Err(MemberError::PoolPending { pool: name, cause }),
                }
            }
            Some(pool) => return Err(MemberError::PoolExists(pool.clone())),
            None if count > PARTITIONS_MAX - layout.total() => {
                return Err(MemberError::TooManyPartitions {
                    total: layout.total(),
                    count,
                });
            }
            None => {
                warnings = self.check_consumers(&members, &name, force).await?;
                let pool = Pool {
                    name,
                    first: layout.total(),
                    count,
                };
                self.list_pool(&first, &members, &pool).await?;
                let placed = Some(first.raft().state().members()).filter(Members::is_placed);
                warnings.extend(
                    placed
                        .iter()
                        .flat_map(|it| self.state().survey(it).warnings()),
                );
                tracing::info!(pool = pool.name, partitions = ?pool.partitions(), "a pool was added");
                (pool, Change::Made)
            }
        };
        drop(permit);
        let founded = async {
            while !self.is_founded(&members, &pool).await {
                tokio::time::sleep(limits::RETRY_DELAY_NO_LEADER).await;
            }
        };
        match tokio::time::timeout(limits::MEMBER_CHANGE_TIMEOUT, founded).await {
            Ok(()) => Ok(AddedPool {
                pool,
                change,
                warnings,
            }),
            Err(_) => Err(MemberError::PoolPending {
                pool: pool.name,
                cause: "its partitions take no writes yet".to_owned(),
            }),
        }
    }

    /// Checks that no client would miss the events of the new `pool`. Returns the warnings.
    async fn check_consumers(
        &self,
        members: &Members,
        pool: &str,
        force: bool,
    ) -> Result<Vec<String>, MemberError> {
        let liveness = self.state().liveness();
        let responding = self.state().refresh_reports(members).await;
        let found = responding.iter().filter_map(|id| liveness.last_report(*id));
        let found = Vec::from_iter(found.flat_map(|report| {
            let lines = report.old_consumers.iter();
            Vec::from_iter(lines.map(|it| format!("on node {}, {it}", report.node_id)))
        }));
        if !force && !found.is_empty() {
            return Err(MemberError::OldConsumers(found));
        }
        let mut warnings = Vec::from_iter(
            found
                .iter()
                .map(|it| format!("{it}: it may miss the pool's events")),
        );
        for id in members.nodes.keys().filter(|id| !responding.contains(id)) {
            // The clients of a node that has just failed have yet to show up on the others.
            if !force && liveness.silence_of(*id) < Some(limits::PLACEMENT_SILENCE_MAX) {
                return Err(MemberError::PoolPending {
                    pool: pool.to_owned(),
                    cause: format!(
                        "node {id} has just stopped responding, so its clients are unknown"
                    ),
                });
            }
            warnings.push(format!(
                "node {id} does not respond, so its clients were not checked"
            ));
        }
        Ok(warnings)
    }

    /// Takes the steps up to the entry in partition 0. The caller holds the permit.
    async fn list_pool(
        &self,
        first: &Partition,
        members: &Members,
        pool: &Pool,
    ) -> Result<(), MemberError> {
        let pending = |cause| MemberError::PoolPending {
            pool: pool.name.clone(),
            cause,
        };
        let vote = first.raft().state().vote;
        let (after, decisions) = self.choose_founders(members, pool)?;
        let mut result = match first
            .replica()
            .machine()
            .view()
            .has_hunt_starting(&format!("@{}/", pool.name))
        {
            true => Err(PoolRefusal::HasHunts),
            false => Ok(()),
        };
        if result.is_ok() {
            result = self.reserve(&pool.name, false).await.map_err(pending)?;
        }
        if result.is_ok() {
            if first.raft().state().vote != vote {
                return Err(MemberError::NotLeader(first.id()));
            }
            self.state().record_decisions(&decisions);
            let updated = first
                .raft()
                .change_members(MembersChange::Update(after.nodes), members.log_id);
            updated.await.map_err(|error| pending(error.to_string()))?;
            result = change_pools(first, &PoolCommand::Add(pool.clone()))
                .await
                .map_err(pending)?;
        }
        match result {
            Ok(()) => Ok(()),
            Err(PoolRefusal::HasHunts) => {
                // A hunt keeps its id even when deleted, so no other attempt can rely on these
                // reservations. A release is never refused.
                let _ = self.reserve(&pool.name, true).await.map_err(pending)?;
                Err(MemberError::PrefixTaken(pool.name.clone()))
            }
            Err(PoolRefusal::Full) => Err(MemberError::Unfit(
                "too many attempts to add pools were left unfinished; repeat one of them",
            )),
            Err(PoolRefusal::Conflict) => Err(MemberError::InProgress),
        }
    }

    /// Returns the members with the founders of the pool's partitions: the voters, or with
    /// placement the nodes that the planner chooses.
    fn choose_founders(
        &self,
        members: &Members,
        pool: &Pool,
    ) -> Result<(Members, Vec<Decision>), MemberError> {
        let new = BTreeSet::from_iter(pool.partitions().map(PartitionId));
        let (mut survey, mut after) = (self.state().survey(members), members.clone());
        let mut decisions = Vec::new();
        if members.is_placed() {
            decisions = survey.plan_pool(pool);
            let (nodes, replicas) = (
                survey.table.hosts(PartitionId(pool.first)).len(),
                survey.table.replicas,
            );
            if nodes < replicas as usize {
                return Err(MemberError::TooFewNodes { nodes, replicas });
            }
            survey.table.store(&mut after);
        }
        for (id, node) in &mut after.nodes {
            let founds = |partition: &&PartitionId| match &node.assignment {
                Some(row) => row.partitions.contains(partition),
                None => members.voters.contains(id),
            };
            let founded = BTreeSet::from_iter(new.iter().filter(founds).copied());
            node.founded_partitions = &(&node.founded_partitions - &new) | &founded;
        }
        Ok((after, decisions))
    }

    /// Reserves or releases a name in the original partitions other than 0.
    async fn reserve(&self, name: &str, release: bool) -> Result<Result<(), PoolRefusal>, String> {
        let state = self.state();
        let ask = async |id: u32| {
            let partition = state
                .partitions()
                .get(PartitionId(id))
                .map_err(|_| "it does not run here")?;
            let leader = partition.leader_id().ok_or("it has no leader")?;
            let node = state
                .partitions()
                .members()
                .remove(&leader)
                .ok_or("it has no leader")?;
            let request = peer::ReservePoolRequest {
                header: Some(state.peers().header(leader, &node)),
                partition: id,
                name: name.to_owned(),
                release,
            };
            if leader == partition.raft().node_id() {
                return reserve_pool(&partition, request).await;
            }
            let client = state
                .peers()
                .client(leader, &node.peer_address, Purpose::Control);
            let response = client
                .map_err(|error| error.to_string())?
                .reserve_pool(request)
                .await;
            response
                .map(tonic::Response::into_inner)
                .map_err(|status| status.message().to_owned())
        };
        let responses = (1..state.partitions().count()).map(async |id| {
            let response = tokio::time::timeout(2 * limits::HELLO_TIMEOUT, ask(id)).await;
            let response = response.unwrap_or_else(|_| Err("no response".to_owned()));
            response.map_err(|cause| format!("partition {id}: {cause}"))
        });
        let responses = join_all(responses).await;
        let refusal = [PoolRefusal::HasHunts, PoolRefusal::Full]
            .into_iter()
            .find(|refusal| {
                responses
                    .iter()
                    .flatten()
                    .any(|response| response.refusal == *refusal as u32)
            });
        match refusal {
            Some(refusal) => Ok(Err(refusal)),
            None => responses
                .into_iter()
                .find_map(Result::err)
                .map_or(Ok(Ok(())), Err),
        }
    }

    /// Returns whether the pool's partitions take writes, and every node that responds knows them.
    async fn is_founded(&self, members: &Members, pool: &Pool) -> bool {
        let (liveness, partitions) = (self.state().liveness(), self.state().partitions());
        let are_founded = pool
            .partitions()
            .map(PartitionId)
            .all(|id| match members.is_placed() {
                true => liveness.report_of(id).is_some_and(|report| report.settled),
                false => partitions.get(id).is_ok_and(|it| it.serves()),
            });
        let others = self.state().without_silent(members);
        let knows = |response: peer::HelloResponse| {
            response
                .histories
                .iter()
                .any(|it| it.partition == pool.first)
        };
        are_founded
            && self
                .state()
                .greet_all(&others)
                .await
                .into_iter()
                .all(|(_, response)| response.ok().is_none_or(knows))
    }

    /// Forgets the founders of the partitions that have their first membership. Returns whether that
    /// was all of them. Until then no founder may be removed, or the others would write another.
    pub(in crate::cluster) fn forget_founders(&self, members: &mut Members) -> bool {
        let (liveness, partitions) = (self.state().liveness(), self.state().partitions());
        let has_members = |id: PartitionId| {
            let own = partitions
                .get(id)
                .ok()
                .and_then(|it| it.raft().state().committed_members().log_id);
            own.is_some() || liveness.report_of(id).is_some()
        };
        let listed = (partitions.count()..partitions.refresh_layout().total()).map(PartitionId);
        let (done, waiting): (BTreeSet<_>, BTreeSet<_>) = listed.partition(|id| has_members(*id));
        for node in members.nodes.values_mut() {
            node.founded_partitions.retain(|id| !done.contains(id));
        }
        members
            .nodes
            .values()
            .all(|node| node.founded_partitions.is_disjoint(&waiting))
    }
}

/// Responds to a request to reserve a pool's name in `partition`, which this node leads.
///
/// # Errors
/// The cause, in words, if the outcome is unknown.
pub(crate) async fn reserve_pool(
    partition: &Partition,
    request: peer::ReservePoolRequest,
) -> Result<peer::ReservePoolResponse, String> {
    let command = match request.release {
        _ if !huntlog_ids::is_pool_name(&request.name) => {
            return Err("the name is invalid".to_owned());
        }
        true => PoolCommand::Release(request.name),
        false => PoolCommand::Reserve(request.name),
    };
    let refusal = change_pools(partition, &command).await?.err();
    Ok(peer::ReservePoolResponse {
        refusal: refusal.map_or(0, |it| it as u32),
    })
}

/// Tells the node of each pool that partition 0, `first`, applies.
pub(crate) async fn follow_pools(cluster: Arc<ClusterState>, first: Arc<Partition>) {
    let mut changes = first.replica().watch_group_versions();
    loop {
        cluster.partitions().refresh_layout();
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Writes the first membership of a pool's partition, if this node is one of its founders and no
/// other has been quicker.
pub(crate) async fn write_first_members(cluster: Arc<ClusterState>, partition: Arc<Partition>) {
    let (id, own) = (partition.id(), partition.raft().node_id());
    let is_empty = async || matches!(partition.raft().is_initialized().await, Ok(false));
    while is_empty().await {
        let Some(members) = cluster.confirmed_members().await else {
            tokio::time::sleep(limits::RETRY_DELAY_NO_LEADER).await;
            continue;
        };
        let founders = members
            .nodes
            .iter()
            .filter(|(_, node)| node.founded_partitions.contains(&id));
        let founders = BTreeMap::from_iter(founders.map(|(id, node)| (*id, node.bare())));
        if founders.contains_key(&own) {
            let turn = election_priority(id, &founders.keys().copied().collect(), own);
            tokio::time::sleep(limits::FOUNDER_TURN * u32::try_from(turn).expect("few nodes"))
                .await;
            // Raft ignores this if it has heard from another founder, and reports its own failure.
            drop(partition.raft().initialize(founders).await);
        }
        return;
    }
}

/// Returns the commands that give a pool's partition the cluster's level and groups, and then its
/// pool. `None` while partition 0 cannot be read.
pub(super) async fn commands_to_found_pool(
    cluster: &ClusterState,
    partition: &Partition,
) -> Option<Vec<EncodedCommand>> {
    let first = cluster.partitions().get(PartitionId(0)).ok()?;
    first
        .linearizable(Instant::now() + limits::HELLO_TIMEOUT)
        .await
        .ok()?;
    let view = first.replica().machine().view().clone();
    let mut commands = Vec::new();
    if partition.level() < view.level() {
        commands.push(encode_raise_level(view.level()));
    }
    for group in view.groups().filter(|_| !planted!(PoolWithoutGroups)) {
        let create = GroupChange::Create {
            policy: (*group.policy).clone(),
            start: Some(0),
        };
        let pause = group.paused.as_deref().map(|reason| GroupChange::Control {
            request: 0,
            control: Control::Pause(
                reason[..reason.floor_char_boundary(limits::GROUP_REASON_BYTES_MAX)].to_owned(),
            ),
        });
        commands.extend([create].into_iter().chain(pause).map(|change| {
            encode_group_command(&GroupCommand {
                group: group.name.to_string(),
                change,
            })
        }));
    }
    let pool = view.layout().pool_of(partition.id())?.clone();
    commands.push(encode_pool_command(&PoolCommand::Add(pool)));
    Some(commands)
}
