//! The refusals of a filter or a position with which a reader would miss events unawares.

use huntlog_machine::View;
use huntlog_machine::committed::Filter;
use huntlog_raft::PartitionId;

use crate::errors::ApiError;
use crate::routing::{Call, NodeContext};
use crate::wire::{InvalidRequest, Visibility, find_hunt, find_player, prefix_of, written_hunts};

/// Refuses a filter that names a hunt of another partition, whose events would be missing.
pub(super) fn check_hunts_here(
    context: &NodeContext,
    filter: &Filter,
    partition: PartitionId,
) -> Result<(), ApiError> {
    let layout = context.partitions().layout();
    let mut hunts = filter.hunts.iter();
    match hunts.find(|hunt| layout.partition_of(hunt) != partition) {
        Some(hunt) => Err(ApiError::NotHere {
            hunt: hunt.clone(),
            partition: layout.partition_of(hunt),
            partitions: layout.original,
        }),
        None => Ok(()),
    }
}

/// Refuses a hunt of a pool that `view` knows of, although this node has routed the request to an
/// original partition. Otherwise the hunt would seem not to exist (I6).
pub(in crate::api) fn check_not_pooled(view: &View, hunt: &str) -> Result<(), ApiError> {
    let Some(pool) = huntlog_ids::pool_named_by(hunt) else {
        return Ok(());
    };
    let is_listed = view.partition() == PartitionId(0) && view.layout().pool(pool).is_some();
    match is_listed || view.reservation_of(hunt).is_some() {
        true => Err(ApiError::PoolPending(pool.to_owned())),
        false => Ok(()),
    }
}

/// Refuses a value such as `a,b`, which would match nothing. An id can have a comma, so a value is taken
/// for a list only if it does not exist and its first part does.
pub(in crate::api) fn check_not_joined(
    context: &NodeContext,
    view: &View,
    filter: &Filter,
    path: &str,
    call: &Call,
) -> Result<(), ApiError> {
    let check = |field: &str, value: &str, exists: &dyn Fn(&str) -> Option<bool>| {
        let first = value.split_once(',').map(|(first, _)| first);
        if first.and_then(exists) != Some(true) || exists(value) != Some(false) {
            return Ok(());
        }
        let advice =
            format!("there is no {value:?}; to select several, give each as a value of its own");
        Err(InvalidRequest::of_field(&format!("{path}.{field}"), advice))
    };

    // The first part can belong to another partition. Without its replica, this node cannot tell.
    let identity = &call.caller.identity;
    let is_hunt = |id: &str| {
        let home = context.partitions().layout().partition_of(id);
        let home = context
            .to_read(home)
            .ok()
            .filter(|_| identity.reaches_hunt(id))?;
        let machine = home.replica().machine();
        Some(find_hunt(machine.view(), id).is_some() || machine.view().is_deleted(id))
    };
    // A prefix is plausible without a hunt, unless it has a comma.
    let is_meant = |value: &str| match prefix_of(value) {
        Some(prefix) => Some(!prefix.contains(',')),
        None => is_hunt(value),
    };
    for hunt in written_hunts(filter) {
        check("hunts", &hunt, &is_meant)?;
    }
    if Visibility::of(identity).is_public() {
        return Ok(());
    }

    let is_player = |id: &str| {
        let mut hunts = filter.hunts.iter().filter_map(|hunt| find_hunt(view, hunt));
        Some(hunts.any(|hunt| find_player(hunt, id).is_some()))
    };
    for player in &filter.players {
        check("players", player, &is_player)?;
    }
    let is_type = |name: &str| {
        let of_type = Filter {
            hunts: filter.hunts.clone(),
            hunt_prefixes: filter.hunt_prefixes.clone(),
            custom_types: [name.to_owned()].into(),
            ..Filter::default()
        };
        Some(view.has_indexed_match(&of_type))
    };
    for name in &filter.custom_types {
        check("custom_types", name, &is_type)?;
    }
    Ok(())
}

/// Refuses an offset that was read from another cluster, unless this one was restored from it and has
/// kept every event before the offset (I25). An empty id is not checked.
pub(super) fn check_not_forked(
    context: &NodeContext,
    cluster_id: &str,
    partition: PartitionId,
    offset: u64,
) -> Result<(), ApiError> {
    if cluster_id.is_empty() || planted!(CursorIdIgnored) {
        return Ok(());
    }
    let own = context.peers().identity().cluster_id;
    if cluster_id == own {
        return Ok(());
    }
    let cuts = context
        .partitions()
        .cuts_of(cluster_id)
        .ok_or(ApiError::Starting)?;
    let wanted = cluster_id[..cluster_id.floor_char_boundary(own.len())].to_owned();
    if cuts.is_empty() {
        return Err(ApiError::ForeignPosition { wanted, own });
    }
    // A pool that the restore has left out has no cut.
    let cut = cuts.iter().find(|(id, _)| *id == partition);
    match offset <= cut.map_or(0, |(_, cut)| cut.offset) {
        true => Ok(()),
        false => Err(ApiError::Restored { wanted, own, cuts }),
    }
}
