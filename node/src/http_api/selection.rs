//! The filter and the position of a request for events.
//!
//! A position is a cursor over all partitions with the cluster's id, so it holds on every node, and
//! a restore cannot make it skip events (I25). In the public view it also lists the freezes that it has
//! passed, each as `~PARTITION.OFFSET`, so that a thaw cannot either.

use huntlog_ids::{PartitionId, VectorCursor};
use huntlog_json::{parse_effect_type, parse_event_type};
use huntlog_proto::v1;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use super::exchange::Exchange;
use super::problem::Problem;
use super::query::Query;
use crate::errors::ApiError;
use crate::routing::{FORWARDED_PUBLIC, add_header};
use crate::wire::filter_from_proto;

pub(super) const LATEST: &str = "latest";
pub(super) const EARLIEST: &str = "earliest";

/// The events that a request asks for.
pub(super) struct Selection {
    pub(super) cursor: VectorCursor,
    /// The partitions that can have such events, each with its part of the filter.
    pub(super) filters: Vec<(u32, v1::Filter)>,
    pub(super) is_public: bool,
}

/// Returns the cursor from which a hunt's events continue a response about that hunt.
pub(super) fn cursor_after(exchange: &Exchange, as_of: Option<v1::AsOf>) -> VectorCursor {
    let (context, as_of) = (exchange.context(), as_of.unwrap_or_default());
    let offset_of = |partition| {
        if partition == as_of.partition {
            as_of.offset
        } else {
            0
        }
    };
    let offsets = (0..context.partitions().layout().total()).map(offset_of);
    VectorCursor::from(Vec::from_iter(offsets))
        .with_cluster_id(&context.peers().identity().cluster_id)
}

impl Selection {
    /// Resolves the filter, and the cursor `from`. Without one, all offsets are 0.
    pub(super) async fn of(
        exchange: &Exchange,
        field: &str,
        from: Option<&str>,
    ) -> Result<Self, Problem> {
        let context = exchange.context();
        context.check_started()?;
        let (filter, layout) = (
            filter(&exchange.query)?,
            context.partitions().refresh_layout(),
        );
        check_not_joined(exchange, &filter).await?;
        let is_public = exchange.query.flag("public_view")?;
        let filters = (0..layout.total()).filter_map(|partition| {
            let mut part = filter.clone();
            part.hunts
                .retain(|hunt| layout.partition_of(hunt).0 == partition);
            (filter.hunts.is_empty() || !part.hunts.is_empty()).then_some((partition, part))
        });
        let filters = Vec::from_iter(filters);
        let total = layout.total() as usize;
        let mut cursor = VectorCursor::from(Vec::new());
        if let Some(from) = from.filter(|it| *it != EARLIEST) {
            cursor = from.parse().map_err(|error| {
                Problem::invalid(
                    field,
                    format!("{error}; or give `{EARLIEST}` or `{LATEST}`"),
                )
            })?;
            check_cluster(exchange, &cursor)?;
            let named = cursor.offsets().len();
            if named > total && cursor.cluster_id().is_some() {
                let why = format!("the cursor has {named} partitions, and it knows {total}");
                return Err(ApiError::Waiting(why).into());
            }
            // A pool that was added since is read from its beginning.
            if named != total && layout.pools.iter().all(|it| it.first as usize != named) {
                let why = format!("it has {named} partitions, and the cluster has {total}");
                return Err(Problem::invalid(field, why));
            }
        }
        cursor.offsets_mut().resize(total, 0);
        Ok(Self {
            cursor: cursor.with_cluster_id(&context.peers().identity().cluster_id),
            filters,
            is_public,
        })
    }
}

fn filter(query: &Query) -> Result<v1::Filter, Problem> {
    let numbers = |name, number_of: fn(&str) -> Option<i32>| {
        let unknown = |value| {
            let advice = "for the type of a custom event, use `custom_type`";
            Problem::invalid(name, format!("there is no {name} {value:?}; {advice}"))
        };
        let numbers = query
            .list(name)
            .map(|it| number_of(it).ok_or_else(|| unknown(it)));
        numbers.collect::<Result<_, _>>()
    };
    let filter = v1::Filter {
        hunts: query.list("hunt").map(str::to_owned).collect(),
        players: query.list("player").map(str::to_owned).collect(),
        types: numbers("type", |it| parse_event_type(it).map(Into::into))?,
        effects: numbers("effect", |it| parse_effect_type(it).map(Into::into))?,
        custom_types: query.list("custom_type").map(str::to_owned).collect(),
    };
    // Its size is checked before it is copied for each partition.
    filter_from_proto(Some(filter.clone())).map_err(ApiError::from)?;
    Ok(filter)
}

/// Refuses `hunt=a,b`, which would match nothing, and likewise the players of a hunt. An id can have
/// a comma, so a value is taken for a list only if it does not exist and its first part does.
async fn check_not_joined(exchange: &Exchange, filter: &v1::Filter) -> Result<(), Problem> {
    for (name, ids) in [("hunt", &filter.hunts), ("player", &filter.players)] {
        let joined = ids.iter().find_map(|id| Some((id, id.split_once(',')?.0)));
        let (Some((whole, first)), Some(hunt)) = (joined, filter.hunts.first()) else {
            continue;
        };
        let find = |id: String| async move {
            let mut hunts = exchange.hunts();
            if name == "hunt" {
                let request = v1::GetHuntRequest {
                    hunt: id,
                    ..Default::default()
                };
                return hunts.get_hunt(exchange.request(request)).await.map(drop);
            }
            let request = v1::GetPlayerRequest {
                hunt: hunt.clone(),
                player: id,
                ..Default::default()
            };
            hunts.get_player(exchange.request(request)).await.map(drop)
        };
        let is_unknown = find(whole.clone())
            .await
            .is_err_and(|status| status.code() == Code::NotFound);
        if is_unknown && find(first.to_owned()).await.is_ok() {
            let advice =
                format!("there is no {name} {whole:?}; for several, write {name}=a&{name}=b");
            return Err(Problem::invalid(name, advice));
        }
    }
    Ok(())
}

/// Returns the gRPC request for a `Read` or a `Subscribe`.
pub(super) fn read_request<Q>(
    exchange: &Exchange,
    is_public: bool,
    message: Q,
) -> tonic::Request<Q> {
    let mut request = exchange.request(message);
    if is_public {
        add_header(request.metadata_mut(), FORWARDED_PUBLIC, "true");
    }
    request
}

/// Refuses the cursor of another cluster, unless this one was restored from it and has kept every
/// event before the cursor.
fn check_cluster(exchange: &Exchange, cursor: &VectorCursor) -> Result<(), ApiError> {
    let context = exchange.context();
    let own = context.peers().identity();
    let Some(wanted) = cursor.cluster_id().filter(|it| *it != own.cluster_id) else {
        return Ok(());
    };
    let cuts = context
        .partitions()
        .cuts_of(wanted)
        .ok_or(ApiError::Starting)?;
    let is_kept = |(partition, offset): (u32, &u64)| {
        let cut = cuts.iter().find(|(id, _)| *id == PartitionId(partition));
        *offset <= cut.map_or(0, |(_, cut)| cut.offset)
    };
    let (wanted, node, own) = (wanted.to_owned(), own.node_id, own.cluster_id);
    if cuts.is_empty() {
        return Err(ApiError::WrongCluster { wanted, node, own });
    }
    match (0..).zip(cursor.offsets()).all(is_kept) {
        true => Ok(()),
        false => Err(ApiError::Restored { wanted, own, cuts }),
    }
}

/// Opens a stream at `offset`. With `may_skip`, first moves `offset` past the events that cannot be
/// read. Also returns whether another node may still have some of them.
pub(super) async fn open<T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
    offset: &mut u64,
    may_skip: bool,
    open_at: impl Fn(u64) -> F,
) -> Result<(T, bool), Status> {
    let mut older_elsewhere = false;
    loop {
        let status = match open_at(*offset).await {
            Ok(opened) => return Ok((opened.into_inner(), older_elsewhere)),
            Err(status) => status,
        };
        let info = status.get_details_error_info().filter(|_| may_skip);
        let number = |key| info.as_ref()?.metadata.get(key)?.parse().ok();
        older_elsewhere |= number("readable").is_some();
        let earliest = number("readable").or(number("earliest"));
        *offset = earliest.filter(|it| *it > *offset).ok_or(status)?;
    }
}
