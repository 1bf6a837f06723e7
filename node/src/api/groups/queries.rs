//! The questions about groups. A partition that this node does not serve is asked on another.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use huntlog_machine::View;
use huntlog_machine::groups::{ConsumerGroup, Key};
use huntlog_proto::v1::{self, group_service_client::GroupServiceClient};
use huntlog_raft::PartitionId;
use tonic::transport::Channel;

use crate::api::read::read_view;
use crate::consumer::{earliest_for_parked, measure_stats};
use crate::errors::ApiError;
use crate::limits;
use crate::routing::{Call, NodeContext};
use crate::wire::{self, foreign_token, page_size_within};

pub(super) fn client(channel: Channel) -> GroupServiceClient<Channel> {
    GroupServiceClient::new(channel).max_decoding_message_size(limits::CLIENT_MESSAGE_BYTES_MAX)
}

/// Returns the partitions that a question names, or else all.
fn asked_partitions(context: &Arc<NodeContext>, named: &[u32]) -> Result<BTreeSet<u32>, ApiError> {
    named
        .iter()
        .try_for_each(|id| context.check_partition(PartitionId(*id)))?;
    Ok(match named {
        [] => (0..context.partitions().total()).collect(),
        named => named.iter().copied().collect(),
    })
}

/// Reads the group in each partition. Those that fail are listed, unless none has the group.
pub(super) async fn get_group(
    context: &Arc<NodeContext>,
    request: v1::GetGroupRequest,
    call: Call,
) -> Result<v1::GetGroupResponse, ApiError> {
    wire::group_name(&request.group)?;
    let ids = asked_partitions(context, &request.partitions)?;
    let parts = ids.iter().map(async |id| {
        let own = group_part(context, *id, &request, &call).await;
        let request = v1::GetGroupRequest {
            partitions: vec![*id],
            ..request.clone()
        };
        let ask = async |channel, request| client(channel).get_group(request).await;
        context.or_relay(own, &call, request, ask).await
    });
    let (mut response, mut failure) = (v1::GetGroupResponse::default(), None);
    let mut first = None;
    for (id, part) in ids.iter().zip(join_all(parts).await) {
        match part {
            Ok(mut part) => {
                let is_paused = part.partitions.first().map(|it| it.paused.is_some());
                if let Some(policy) = part.policy {
                    let (known, was_paused) = first.get_or_insert((policy.clone(), is_paused));
                    if *known != policy
                        || was_paused
                            .zip(is_paused)
                            .is_some_and(|(one, other)| one != other)
                    {
                        response.differing_partitions.push(*id);
                    }
                }
                response.partitions.append(&mut part.partitions);
                response
                    .missing_partitions
                    .append(&mut part.missing_partitions);
                response.unread_partitions.extend(part.unread_partitions);
            }
            Err(error) if error.is_forbidden() => return Err(error),
            Err(error) => {
                response.unread_partitions.insert(*id, error.to_string());
                failure = Some(error);
            }
        }
    }
    response.policy = first.map(|(policy, _)| policy);
    match failure {
        Some(error) if response.policy.is_none() => Err(error),
        // The node that has relayed the question may find the group in another partition.
        None if response.policy.is_none() && !call.relayed => {
            Err(ApiError::unknown_group(&request.group))
        }
        _ => Ok(response),
    }
}

async fn group_part(
    context: &Arc<NodeContext>,
    id: u32,
    request: &v1::GetGroupRequest,
    call: &Call,
) -> Result<v1::GetGroupResponse, ApiError> {
    let (view, as_of) = read_view(context, PartitionId(id), request.consistency, call).await?;
    let mut part = v1::GetGroupResponse::default();
    let Some(group) = view.group(&request.group) else {
        part.missing_partitions.push(id);
        return Ok(part);
    };
    call.caller.check_group(&group.policy, "group")?;
    part.policy = Some(wire::policy_to_proto(&group.policy));
    match group_in(context, &view, as_of, group).await {
        Ok(state) => part.partitions.push(state),
        Err(error) => part.unread_partitions = [(id, error.to_string())].into(),
    }
    Ok(part)
}

async fn group_in(
    context: &Arc<NodeContext>,
    view: &View,
    as_of: v1::AsOf,
    group: &ConsumerGroup,
) -> Result<v1::GroupPartition, ApiError> {
    let partition = context.to_read(view.partition())?;
    // An operator gets the other partitions at once, rather than waiting for this one.
    let _place = context
        .budgets()
        .reserve_read(false, tokio::time::Instant::now())
        .await?;
    let stats = measure_stats(context, &partition, view, group).await?;
    Ok(v1::GroupPartition {
        as_of: Some(as_of),
        lag: Some(v1::GroupLag {
            events: stats.lag_events,
            age: Some(wire::duration_to_proto(stats.lag_ms)),
            estimated: stats.estimated,
        }),
        settled_offset: group.lowest_offset(),
        paused: group.paused.as_deref().map(str::to_owned),
        workers: wire::workers_to_proto(group),
        retrying_keys: stats.retrying_keys,
        held_keys: stats.held_keys,
        parked_events: u32::try_from(group.parked_count()).unwrap_or(u32::MAX),
        stalled: stats.stalled,
        gap: stats.gap.map(wire::gap_to_proto),
        loss: Some(stats.loss).filter(|loss| *loss != v1::GroupLoss::default()),
        rejected_effects: group.rejected_effects,
    })
}

/// Lists the groups of the partitions that can be read, unless none can.
pub(super) async fn list_groups(
    context: &Arc<NodeContext>,
    request: v1::ListGroupsRequest,
    call: Call,
) -> Result<v1::ListGroupsResponse, ApiError> {
    let ids = asked_partitions(context, &request.partitions)?;
    let parts = ids.iter().map(async |id| {
        let own = read_view(context, PartitionId(*id), request.consistency, &call)
            .await
            .map(|(view, _)| {
                let visible = view
                    .groups()
                    .filter(|it| call.caller.decide_group(&it.policy).is_ok());
                v1::ListGroupsResponse {
                    groups: visible.map(|it| it.name.to_string()).collect(),
                }
            });
        let request = v1::ListGroupsRequest {
            partitions: vec![*id],
            ..request.clone()
        };
        let ask = async |channel, request| client(channel).list_groups(request).await;
        context.or_relay(own, &call, request, ask).await
    });
    let mut parts = join_all(parts).await;
    let have_failed = parts.iter().all(Result::is_err);
    if let Some(Err(error)) = parts.pop_if(|_| have_failed) {
        return Err(error);
    }
    let names = BTreeSet::from_iter(parts.into_iter().flatten().flat_map(|part| part.groups));
    Ok(v1::ListGroupsResponse {
        groups: names.into_iter().collect(),
    })
}

pub(super) async fn list_keys(
    context: &Arc<NodeContext>,
    request: v1::ListKeysRequest,
    call: Call,
) -> Result<v1::ListKeysResponse, ApiError> {
    let size = page_size_within(request.page_size, limits::PAGE_ITEMS_MAX)?;
    let after = match request.page_token.split_once('\n') {
        Some((hunt, player)) => Some(Key::new(hunt, player)),
        None if request.page_token.is_empty() => None,
        None => return Err(foreign_token().into()),
    };
    let (_, group) = group_at(
        context,
        PartitionId(request.partition),
        &request.group,
        request.consistency,
        &call,
    )
    .await?;
    let mut listed = group
        .keys(after)
        .filter(|(_, state)| request.all || state.is_troubled());
    let keys: Vec<_> = listed.by_ref().take(size).collect();
    let last = listed.next().and(keys.last()).map(|(key, _)| key.ids());
    Ok(v1::ListKeysResponse {
        next_page_token: last
            .map_or_else(String::new, |(hunt, player)| format!("{hunt}\n{player}")),
        keys: keys.into_iter().map(wire::key_status_to_proto).collect(),
    })
}

pub(super) async fn list_parked(
    context: &Arc<NodeContext>,
    request: v1::ListParkedRequest,
    call: Call,
) -> Result<v1::ListParkedResponse, ApiError> {
    let size = page_size_within(request.page_size, limits::PAGE_ITEMS_MAX)?;
    let from_offset = match request.page_token.as_str() {
        "" => 0,
        token => token.parse().map_err(|_| foreign_token())?,
    };
    let (_, group) = group_at(
        context,
        PartitionId(request.partition),
        &request.group,
        request.consistency,
        &call,
    )
    .await?;
    let partition = context.to_read(PartitionId(request.partition))?;
    let earliest = earliest_for_parked(&partition, &group).await;
    let mut parked = group.parked_from(from_offset);
    Ok(v1::ListParkedResponse {
        events: parked
            .by_ref()
            .take(size)
            .map(|parked| wire::parked_to_proto(parked, earliest))
            .collect(),
        next_page_token: parked
            .next()
            .map_or_else(String::new, |(offset, _)| offset.to_string()),
    })
}

pub(super) async fn group_at(
    context: &Arc<NodeContext>,
    id: PartitionId,
    name: &str,
    consistency: Option<v1::Consistency>,
    call: &Call,
) -> Result<(View, Arc<ConsumerGroup>), ApiError> {
    wire::group_name(name)?;
    let (view, _) = read_view(context, id, consistency, call).await?;
    let group = view
        .group(name)
        .cloned()
        .ok_or_else(|| ApiError::unknown_group(name))?;
    call.caller.check_group(&group.policy, "group")?;
    Ok((view, group))
}
