//! Raising the feature level, at the request of an operator who ends an upgrade.
//!
//! The leader asks every member, learners included, which levels its release supports. It
//! proposes a level only if all members respond and support it, because a node stops at an entry
//! with an unsupported level.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use huntlog_machine::{CommandResult, FIRST_LEVEL, LevelRange, encode_raise_level};
use huntlog_raft::{Members, NodeId, PartitionId};

use super::membership::changer::{Change, MemberChanger};
use super::membership::checks::active_level;
use super::membership::error::MemberError;
use super::probe::reported_levels;
use super::state::ClusterState;
use crate::limits;
use crate::partition::Partition;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Raised {
    pub level: u32,
    /// Whether the level was raised now or before.
    pub change: Change,
    /// Members that have not applied the level yet.
    pub behind: Vec<NodeId>,
}

/// Members that do not respond, with the cause.
type Silent = Vec<(NodeId, String)>;

/// A member's release, and the levels it reads.
struct ReportedLevels {
    release: String,
    levels: LevelRange,
}

impl MemberChanger {
    /// Raises the feature level. The target is the highest level that at least one member
    /// supports. It is put in force only if all the other members support it too.
    ///
    /// # Errors
    /// When a member does not respond, or does not support the level; then nothing was changed.
    /// [`MemberError::Unfinished`] when the outcome is unknown.
    pub(crate) async fn finalize(&self, partition: &Arc<Partition>) -> Result<Raised, MemberError> {
        // Hold the permit for membership changes, so that no node joins after the members'
        // levels are checked.
        let begun = self.begin(partition).await.map_err(|error| match error {
            MemberError::InProgress => MemberError::LevelInProgress {
                have: partition.level(),
                need: self.state().identity().local().levels.max,
            },
            other => other,
        });
        let (permit, members) = begun?;
        let (told, silent) = self.ask_levels(&members).await;
        let highest = told.values().map(|told| told.levels.max).max();
        let need = highest.unwrap_or(FIRST_LEVEL).max(partition.level());
        let have = active_level(partition, need).await?;
        let change = match need > have {
            true => {
                check_levels(have, need, told, silent)?;
                // Refuse if the members have changed since they were asked.
                if partition.raft().state().members().log_id != members.log_id {
                    return Err(MemberError::LevelInProgress { have, need });
                }
                raise(partition, need, Some(permit)).await?;
                Change::Made
            }
            // Members that do not respond are no error here: they are reported in `behind`.
            false => Change::AlreadyMade,
        };
        Ok(Raised {
            level: partition.level(),
            change,
            behind: self.wait_for_level(partition, &members, need).await,
        })
    }

    /// Asks every member for its release and levels, this node included. Also returns the
    /// members that do not respond.
    async fn ask_levels(&self, members: &Members) -> (BTreeMap<NodeId, ReportedLevels>, Silent) {
        let own = self.state().identity().local();
        let mut told = BTreeMap::from([(
            own.node_id,
            ReportedLevels {
                release: env!("CARGO_PKG_VERSION").to_owned(),
                levels: own.levels,
            },
        )]);
        let mut silent = Vec::new();
        for (id, response) in self.state().greet_all(members).await {
            match response {
                Ok(response) => {
                    let levels = reported_levels(&response);
                    let release = response.release;
                    told.insert(id, ReportedLevels { release, levels });
                }
                Err(why) => silent.push((id, why)),
            }
        }
        (told, silent)
    }

    /// Waits briefly for every member to apply `level` in every partition, so that clients can use
    /// it on every node. Returns the members that have not applied it in time.
    async fn wait_for_level(
        &self,
        partition: &Partition,
        members: &Members,
        level: u32,
    ) -> Vec<NodeId> {
        let started = Instant::now();
        loop {
            let responses = self.state().greet_all(members).await.into_iter();
            let mut behind: Vec<NodeId> = responses
                .filter(|(_, response)| {
                    let response = response.as_ref().ok();
                    response.is_none_or(|response| {
                        response.levels.is_empty()
                            || response
                                .levels
                                .iter()
                                .any(|told| told.feature_level < level)
                    })
                })
                .map(|(id, _)| id)
                .collect();
            if self
                .state()
                .partitions()
                .serving()
                .values()
                .any(|own| own.level() < level)
            {
                behind.push(partition.raft().node_id());
            }
            if behind.is_empty() || started.elapsed() > limits::HELLO_TIMEOUT {
                return behind;
            }
            tokio::time::sleep(limits::RETRY_DELAY_NO_LEADER).await;
        }
    }
}

fn check_levels(
    have: u32,
    need: u32,
    told: BTreeMap<NodeId, ReportedLevels>,
    silent: Silent,
) -> Result<(), MemberError> {
    if !silent.is_empty() {
        return Err(MemberError::LevelSilent { have, need, silent });
    }
    let unable: Vec<_> = told
        .into_iter()
        .filter(|(_, told)| !told.levels.contains(need))
        .map(|(id, told)| (id, told.release, told.levels))
        .collect();
    match unable.is_empty() {
        true => Ok(()),
        false => Err(MemberError::LevelsDiffer { have, need, unable }),
    }
}

/// Proposes `level`, and returns once this node has applied it. Keeps the guard `held` (such as
/// the permit for membership changes) until the outcome is known.
async fn raise<T: Send + 'static>(
    partition: &Partition,
    level: u32,
    held: T,
) -> Result<(), MemberError> {
    let started = Instant::now();
    let have = partition.level();
    let receiver = partition
        .submit(encode_raise_level(level))
        .map_err(|_| MemberError::NotLeader(partition.id()))?;
    let unfinished = |cause: String| MemberError::Unfinished {
        after: started.elapsed(),
        cause: format!("feature level {level} is to replace {have}, and {cause}"),
    };
    let raising = tokio::spawn(async move {
        let raised = receiver.await;
        drop(held);
        raised
    });
    match tokio::time::timeout(limits::MEMBER_CHANGE_TIMEOUT, raising).await {
        Ok(Ok(Ok(Ok(committed)))) => match committed.result {
            CommandResult::Level(_) => Ok(()),
            _ => unreachable!("the raising of a level is answered as such"),
        },
        Ok(Ok(Ok(Err(error)))) if error.not_applied() => {
            Err(MemberError::NotLeader(partition.id()))
        }
        Ok(Ok(Ok(Err(error)))) => Err(unfinished(error.to_string())),
        Ok(Ok(Err(_))) => Err(unfinished("this node's proposer has ended".to_owned())),
        Ok(Err(panic)) => Err(unfinished(panic.to_string())),
        Err(_) => Err(unfinished("too few voters have acknowledged it".to_owned())),
    }
}

/// Brings `partition` to the level of partition 0, whenever this node leads it. An operator
/// finalizes partition 0, which proves that every member reads the level.
pub(super) async fn follow_first_partition(cluster: &ClusterState, partition: &Partition) {
    let Ok(first) = cluster.partitions().get(PartitionId(0)) else {
        return;
    };
    while partition.id() != first.id() && partition.level() < cluster.identity().local().levels.max
    {
        let deadline = Instant::now() + limits::MEMBER_CHANGE_TIMEOUT;
        if !first
            .replica()
            .wait_level(partition.level() + 1, deadline)
            .await
        {
            continue;
        }
        if partition.raft().watch().wait_to_lead().await.is_err() {
            return;
        }
        if partition.level() < first.level() && raise(partition, first.level(), ()).await.is_err() {
            tokio::time::sleep(limits::RETRY_DELAY_NO_LEADER).await;
        }
    }
}
