//! `GroupService`: its handlers, and the changes of groups in all partitions.

mod queries;
mod work_stream;

use std::sync::Arc;

use futures::future::join_all;
use huntlog_ids::Layout;
use huntlog_machine::committed::Filter;
use huntlog_machine::groups::{Control, GroupChange, GroupCommand, Key, KeyOrder, Policy};
use huntlog_machine::{CommandResult, LEVEL_PREFIXES, encode_group_command};
use huntlog_proto::encoded::group_service_server::GroupService;
use huntlog_proto::v1::{self, group_service_client::GroupServiceClient};
use huntlog_raft::PartitionId;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use super::append::committed;
use super::read::{check_not_joined, read_view, respond};
use crate::consumer::{
    Coordinators, earliest_anywhere, may_have_events, measure_stats, offset_at_time,
    unreachable_offsets,
};
use crate::errors::{ApiError, partly_done, refused};
use crate::limits;
use crate::partition::{Partition, has_whole_history};
use crate::routing::{Call, Hop, NodeContext, Rights, Route};
use crate::transport::{RequestStream, handlers};
use crate::wire::{
    self, GroupOrder, GroupRequest, InvalidRequest, Position, RequestedPolicy, written_hunts,
};
use queries::{client, group_at};
use work_stream::{WorkStream, start_work};

pub(crate) struct GroupApi {
    context: Arc<NodeContext>,
    coordinators: Arc<Coordinators>,
}

type Changes = Vec<v1::PartitionChange>;

impl GroupApi {
    pub(crate) fn new(context: Arc<NodeContext>, coordinators: Arc<Coordinators>) -> Self {
        Self {
            context,
            coordinators,
        }
    }

    /// Audits a change, and makes it in each of its partitions. `forward` sends the request to the
    /// leader of one partition.
    async fn change<Q, F>(
        &self,
        request: Request<Q>,
        check: fn(Q, &Layout) -> Result<GroupOrder, InvalidRequest>,
        forward: impl Fn(GroupServiceClient<Channel>, Request<Q>, Vec<u32>) -> F,
    ) -> Result<Changes, Status>
    where
        Q: Clone + std::fmt::Debug,
        F: Future<Output = Result<Changes, Status>>,
    {
        let (call, asked) = (Call::of(&request), request.into_inner());
        let work = async {
            self.context.check_started().map_err(refused)?;
            let order = check(asked.clone(), &self.context.partitions().layout());
            let order = order.map_err(refused)?;
            let unchecked = self.check_scope(&order, &call).await.map_err(refused)?;
            let one = async |id: u32| {
                let partition = self.context.to_write(PartitionId(id)).map_err(refused)?;
                let Route::Forward(leader) =
                    Route::of(&partition, call.forwarded).map_err(refused)?
                else {
                    let changed = self.change_here(&partition, &order, &call).await;
                    return Ok(vec![changed.map_err(refused)?]);
                };
                // A leader of the release before would take a prefix for an id.
                if let GroupRequest::Create(asked, _) = &order.request
                    && !asked.policy.filter.hunt_prefixes.is_empty()
                {
                    partition.check_level(LEVEL_PREFIXES).map_err(refused)?;
                }
                let mut hop = Hop::to_leader(self.context.peers(), &partition, leader);
                if unchecked.contains(&id) {
                    hop.rights = Rights::There;
                }
                let send = async |channel, request| {
                    forward(GroupServiceClient::new(channel), request, vec![id])
                        .await
                        .map(Response::new)
                };
                let response = hop.forward(&call, asked.clone(), send).await;
                response.map(Response::into_inner)
            };
            let mut ids = order.partitions.clone();
            let mut results = join_all(ids.iter().map(|id| one(*id))).await;
            if order.is_for_all && results[0].is_ok() {
                // A pool that was added just before the change in partition 0 may have copied the old group.
                let total = self.confirmed_total(&call).await.map_err(refused)?;
                let added = Vec::from_iter((0..total).skip(ids.len()));
                results.extend(join_all(added.iter().map(|id| one(*id))).await);
                ids.extend(added);
            }
            partly_done(ids.into_iter().zip(results)).map(|changes| changes.concat())
        };
        call.caller.audit_call(format!("{asked:?}"), work).await
    }

    /// Returns the number of partitions, as of the changes that partition 0 has acknowledged.
    async fn confirmed_total(&self, call: &Call) -> Result<u32, ApiError> {
        let first = self
            .context
            .partitions()
            .get(PartitionId(0))
            .map_err(|_| ApiError::Dropped)?;
        while first.linearizable(call.deadline.into_std()).await.is_err() {
            if call.time_left().is_zero() {
                return Err(ApiError::Deadline);
            }
            tokio::time::sleep(limits::RETRY_DELAY_NO_LEADER.min(call.time_left())).await;
        }
        Ok(self.context.partitions().refresh_layout().total())
    }

    /// Checks that the caller's hunts include those of the group, as it is and as it is to be.
    /// Returns the partitions that are not here, whose leaders have to check that.
    async fn check_scope(&self, order: &GroupOrder, call: &Call) -> Result<Vec<u32>, ApiError> {
        let (caller, mut unchecked) = (&call.caller, Vec::new());
        if caller.identity.hunts.is_everything() {
            return Ok(unchecked);
        }
        if let GroupRequest::Create(asked, _) | GroupRequest::Update(asked) = &order.request {
            caller.check_group(&asked.policy, "policy.filter")?;
        }
        if let Some((hunt, _)) = order.request.target() {
            caller.check_hunt(hunt, "hunt")?;
        }
        let views = order
            .partitions
            .iter()
            .map(|id| read_view(&self.context, PartitionId(*id), None, call));
        for read in join_all(views).await {
            if let Err(ApiError::NotHosted { partition, .. }) = read
                && !call.forwarded
            {
                unchecked.push(partition.0);
                continue;
            }
            if let Some(group) = read?.0.group(&order.group) {
                caller.check_group(&group.policy, "group")?;
            }
        }
        Ok(unchecked)
    }

    /// Refuses a control whose hunt, player or offsets do not exist. Otherwise a misspelt one could
    /// not be told from a repeated one.
    async fn check_target(
        &self,
        partition: &Arc<Partition>,
        order: &GroupOrder,
        call: &Call,
    ) -> Result<(), ApiError> {
        let (view, group) =
            group_at(&self.context, partition.id(), &order.group, None, call).await?;
        let end = view.end_offset();
        if let GroupRequest::Control {
            control: Control::Replay(chosen) | Control::Discard(chosen),
            ..
        } = &order.request
            && let Some(&asked) = chosen.offsets.iter().find(|offset| **offset >= end)
        {
            return Err(ApiError::BeyondEnd { asked, end });
        }
        let layout = self.context.partitions().layout();
        let is_here = |(hunt, _): &(&str, &str)| layout.partition_of(hunt) == partition.id();
        let Some((hunt, player)) = order.request.target().filter(is_here) else {
            return Ok(());
        };
        if group.policy.order == KeyOrder::Hunt && !player.is_empty() {
            let fault = "the group's keys are hunts: leave it empty";
            return Err(InvalidRequest::of_field("player", fault).into());
        }
        if group.key(&Key::new(hunt, player)).is_some() || view.is_deleted(hunt) {
            return Ok(());
        }
        let known = view.hunt(hunt);
        let known = known.ok_or_else(|| ApiError::HuntUnknown(hunt.to_owned()))?;
        // A custom event can name a player who is not registered.
        let own = Filter {
            hunts: vec![hunt.to_owned()],
            players: vec![player.to_owned()],
            ..Filter::default()
        };
        let exists = player.is_empty()
            || known.player(player).is_some()
            || may_have_events(&self.context, partition, &own, end).await;
        exists.then_some(()).ok_or_else(|| ApiError::PlayerUnknown {
            hunt: hunt.to_owned(),
            player: player.to_owned(),
        })
    }

    /// Completes the settings of a request by those that `group` has in the partition.
    async fn policy_of(
        &self,
        asked: RequestedPolicy,
        partition: PartitionId,
        group: &str,
        call: &Call,
    ) -> Result<Policy, ApiError> {
        let (view, _) = read_view(&self.context, partition, None, call).await?;
        let mut policy = asked.policy;
        if let Some(existing) = view.group(group).filter(|_| asked.keeps_on_rejected) {
            policy.on_rejected = existing.policy.on_rejected;
        }
        // In a group from before prefixes, a `*` is part of an id, and stays so.
        let mut written = written_hunts(&policy.filter);
        written.sort();
        let literal = policy.filter.for_hunts(written);
        if view
            .group(group)
            .is_some_and(|it| it.policy.filter == literal)
        {
            policy.filter = literal;
        } else if view.group(group).is_none() {
            check_not_joined(&self.context, &view, &policy.filter, "policy.filter", call)?;
        }
        Ok(policy)
    }

    async fn change_here(
        &self,
        partition: &Arc<Partition>,
        order: &GroupOrder,
        call: &Call,
    ) -> Result<v1::PartitionChange, ApiError> {
        self.context.check_serves(partition)?;
        let (id, group) = (partition.id(), order.group.clone());
        let mut estimated = false;
        let change = match order.request.clone() {
            // A reset must not do this, because it could pass events that the group still needs.
            GroupRequest::Create(asked, Position::Beginning) => {
                let policy = self.policy_of(asked, id, &group, call).await?;
                let skipped = unreachable_offsets(partition).await?;
                estimated = !skipped.is_empty();
                let start = Some(skipped.end);
                GroupChange::Create { policy, start }
            }
            GroupRequest::Create(asked, start) => {
                let policy = self.policy_of(asked, id, &group, call).await?;
                // A program may create its group at every start, and the position then has no effect.
                let exists = partition.replica().machine().view().group(&group).is_some();
                let start = match self.look_up(partition, start, &policy.filter, call).await {
                    Err(ApiError::BeforeEarliestTime {
                        earliest_offset, ..
                    }) if exists => Some(earliest_offset),
                    found => found?,
                };
                GroupChange::Create { policy, start }
            }
            GroupRequest::Update(asked) => {
                GroupChange::Update(self.policy_of(asked, id, &group, call).await?)
            }
            GroupRequest::Delete => GroupChange::Delete,
            GroupRequest::Control { request, control } => {
                self.check_target(partition, order, call).await?;
                GroupChange::Control { request, control }
            }
            GroupRequest::AcknowledgeLoss { request } => GroupChange::Control {
                request,
                control: Control::AcknowledgeLoss(earliest_anywhere(partition).await?),
            },
            GroupRequest::Reset {
                request,
                to,
                dry_run,
            } => {
                let (view, state) = group_at(&self.context, id, &group, None, call).await?;
                let offset = self
                    .look_up(partition, to, &state.policy.filter, call)
                    .await?;
                if dry_run {
                    let state = state.rewound(offset.unwrap_or(u64::MAX).min(view.end_offset()));
                    let stats = measure_stats(&self.context, partition, &view, &state).await?;
                    return Ok(v1::PartitionChange {
                        partition: id.0,
                        changed: stats.lag_events,
                        estimated: stats.estimated,
                    });
                }
                GroupChange::Control {
                    request,
                    control: Control::Reset(offset),
                }
            }
        };
        let command = encode_group_command(&GroupCommand {
            group: group.clone(),
            change,
        });
        match committed(partition.submit(command)?, call.deadline)
            .await?
            .result
        {
            CommandResult::Group(Ok(changed)) => Ok(v1::PartitionChange {
                partition: id.0,
                changed,
                estimated,
            }),
            CommandResult::Group(Err(refusal)) => Err(ApiError::Group { group, refusal }),
            _ => unreachable!("a group's command is answered as such"),
        }
    }

    /// Returns the offset of a position; `None` for the end, which apply knows best.
    async fn look_up(
        &self,
        partition: &Arc<Partition>,
        position: Position,
        filter: &Filter,
        call: &Call,
    ) -> Result<Option<u64>, ApiError> {
        if position == Position::End {
            return Ok(None);
        }
        let end = read_view(&self.context, partition.id(), None, call)
            .await?
            .0
            .end_offset();
        Ok(Some(match position {
            Position::Offset(asked) if asked > end => {
                return Err(ApiError::BeyondEnd { asked, end });
            }
            Position::Offset(offset) => offset,
            Position::Time(time_ms) => {
                match offset_at_time(&self.context, partition, time_ms).await {
                    Err(ApiError::BeforeEarliestTime {
                        earliest_offset, ..
                    }) if has_whole_history(partition.replica(), filter) => earliest_offset,
                    found => found?,
                }
            }
            Position::Beginning | Position::End => {
                let skipped = unreachable_offsets(partition).await?;
                let (asked, readable) = (skipped.start, skipped.end);
                if asked < readable {
                    return Err(ApiError::OlderElsewhere { asked, readable });
                }
                readable
            }
        }))
    }
}

/// Declares the handlers. Those that change a group differ only in their messages.
macro_rules! group_service {
    (
        changes { $($change:ident($asked:ident, $check:ident) -> $changed:ident;)* }
        queries { $($query:ident($question:ident) -> $response:ident;)* }
    ) => {
        impl GroupService for GroupApi {
            type WorkStream = WorkStream;

            handlers! { GroupApi:
                $($change(v1::$asked) -> v1::$changed;)*
                $($query(v1::$question) -> v1::$response;)*
                work(Streaming<v1::WorkRequest>) -> WorkStream;
            }
        }

        impl GroupApi {
            $(async fn $change(&self, request: Request<v1::$asked>) -> Result<Response<v1::$changed>, Status> {
                let changes = self.change(request, wire::$check, |mut client, mut request, partitions| async move {
                    request.get_mut().partitions = partitions;
                    Ok(client.$change(request).await?.into_inner().partitions)
                });
                Ok(Response::new(v1::$changed { partitions: changes.await? }))
            })*

            $(async fn $query(&self, request: Request<v1::$question>) -> Result<Response<v1::$response>, Status> {
                let call = Call::of(&request);
                let served = queries::$query(&self.context, request.get_ref().clone(), call.clone()).await;
                let ask = async |channel, request| client(channel).$query(request).await;
                respond(self.context.or_relay(served, &call, request.into_inner(), ask).await)
            })*

            async fn work(
                &self,
                request: Request<Streaming<v1::WorkRequest>>,
            ) -> Result<Response<WorkStream>, Status> {
                let call = Call::of(&request);
                let requests = RequestStream::new(request, crate::limits::WORK_MESSAGE_BYTES_MAX);
                start_work(&self.context, &self.coordinators, call, requests).await
            }
        }
    };
}

group_service! {
    changes {
        create_group(CreateGroupRequest, create_order) -> CreateGroupResponse;
        update_group(UpdateGroupRequest, update_order) -> UpdateGroupResponse;
        delete_group(DeleteGroupRequest, delete_order) -> DeleteGroupResponse;
        control_group(ControlGroupRequest, control_order) -> ControlGroupResponse;
    }
    queries {
        get_group(GetGroupRequest) -> GetGroupResponse;
        list_groups(ListGroupsRequest) -> ListGroupsResponse;
        list_keys(ListKeysRequest) -> ListKeysResponse;
        list_parked(ListParkedRequest) -> ListParkedResponse;
    }
}
