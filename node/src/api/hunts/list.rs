//! `ListHunts`, which merges the hunts of several partitions.

use futures::future::try_join_all;
use huntlog_machine::View;
use huntlog_proto::v1::{self, hunt_service_client::HuntServiceClient};
use huntlog_raft::PartitionId;
use tonic::transport::Channel;

use crate::api::read::read_view;
use crate::errors::ApiError;
use crate::limits;
use crate::routing::{Call, NodeContext};
use crate::wire::{
    InvalidRequest, ReadLevel, consistency_from_proto, encode_token, fill_page, merge_by_id, page,
    summary_to_proto,
};

pub(super) fn client(channel: Channel) -> HuntServiceClient<Channel> {
    HuntServiceClient::new(channel).max_decoding_message_size(limits::CLIENT_MESSAGE_BYTES_MAX)
}

/// One partition's part of the list: its state here, or another node's page.
struct Part {
    view: Option<View>,
    page: v1::ListHuntsResponse,
}

pub(super) async fn list_hunts(
    context: &NodeContext,
    request: v1::ListHuntsRequest,
    call: Call,
) -> Result<v1::ListHuntsResponse, ApiError> {
    let page = page(request.page_size, &request.page_token)?;
    let partitions = match request.every_partition {
        true => (0..context.partitions().total()).collect(),
        false => vec![request.partition],
    };
    let several = partitions.len() > 1;
    let level = consistency_from_proto(request.consistency);
    if several && matches!(level, ReadLevel::Stale { min_offset: 1.. }) {
        let message =
            "an offset belongs to one partition, so it cannot be combined with `every_partition`";
        return Err(InvalidRequest::of_field("consistency.stale.min_offset", message).into());
    }
    let read = |partition| read_part(context, &request, partition, &call);
    let mut parts = try_join_all(partitions.iter().copied().map(read)).await?;
    if request.every_partition {
        // Partition 0 has been read by now, and may list a pool that this node did not know.
        let added = (0..context.partitions().refresh_layout().total()).skip(partitions.len());
        parts.extend(try_join_all(added.map(read)).await?);
    }

    let identity = &call.caller.identity;
    let lists = parts.iter().map(|part| {
        let own = part.view.iter().flat_map(|view| {
            let hunts = identity.hunts.select_rows(
                page.after.as_deref(),
                |id| view.hunt(id),
                |id| view.hunts(Some(id), usize::MAX),
                |hunt| hunt.id(),
            );
            hunts
                .filter(|hunt| identity.reaches_hunt(hunt.id()))
                .map(|hunt| summary_to_proto(view.partition(), hunt))
        });
        own.chain(part.page.hunts.iter().cloned())
    });
    // Beyond the end of another node's full page, the merged list would have gaps.
    let full = parts
        .iter()
        .filter(|part| !part.page.next_page_token.is_empty());
    let end = full
        .filter_map(|part| Some(&part.page.hunts.last()?.id))
        .min();
    let hunts = merge_by_id(lists, |hunt| &hunt.id)
        .take_while(|hunt| end.is_none_or(|end| hunt.id <= *end));
    let (hunts, mut next_page_token) = fill_page(hunts, page.size, |hunt| &hunt.id);
    if let Some(end) = end.filter(|_| next_page_token.is_empty()) {
        next_page_token = encode_token(end);
    }
    let mut as_of_partitions = Vec::from_iter(parts.iter().filter_map(|part| part.page.as_of));
    Ok(v1::ListHuntsResponse {
        hunts,
        next_page_token,
        as_of: as_of_partitions.pop_if(|_| parts.len() == 1),
        as_of_partitions,
    })
}

async fn read_part(
    context: &NodeContext,
    request: &v1::ListHuntsRequest,
    partition: u32,
    call: &Call,
) -> Result<Part, ApiError> {
    let mut view = None;
    let read = read_view(context, PartitionId(partition), request.consistency, call).await;
    let own = read.map(|(state, as_of)| {
        view = Some(state);
        v1::ListHuntsResponse {
            as_of: Some(as_of),
            ..Default::default()
        }
    });
    let request = v1::ListHuntsRequest {
        partition,
        every_partition: false,
        ..request.clone()
    };
    let ask = async |channel, request| client(channel).list_hunts(request).await;
    let page = context.or_relay(own, call, request, ask).await?;
    Ok(Part { view, page })
}
