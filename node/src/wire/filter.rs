//! The consistency, the bounds and the filter of a read.

use huntlog_ids::{Layout, PartitionId};
use huntlog_machine::committed::Filter;
use huntlog_machine::{EffectType, EventType, Timestamp};
use huntlog_proto::v1;

use super::faults::{Faults, InvalidRequest};
use super::time::timestamp_from_proto;
use crate::limits;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadLevel {
    /// The read sees everything acknowledged before the call.
    Linearizable,
    /// The read sees this node's events, once everything below the offset is applied here.
    Stale {
        /// The offset below which everything has to be applied.
        min_offset: u64,
    },
}

/// Converts the requested consistency level. The default is linearizable.
pub(crate) fn consistency_from_proto(consistency: Option<v1::Consistency>) -> ReadLevel {
    use v1::consistency::Level;
    match consistency.and_then(|consistency| consistency.level) {
        None | Some(Level::Linearizable(())) => ReadLevel::Linearizable,
        Some(Level::Stale(v1::Stale { min_offset })) => ReadLevel::Stale { min_offset },
    }
}

/// The part of the log that a read or a subscription covers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    pub(crate) from_offset: u64,
    pub(crate) until_offset: u64,
    pub(crate) from_ms: Option<u64>,
    pub(crate) until_ms: Option<u64>,
    /// The number of the newest events that are wanted; 0 for all.
    pub(crate) last: u32,
}

impl Bounds {
    pub(crate) fn of_read(request: &v1::ReadRequest) -> Result<Self, InvalidRequest> {
        let mut faults = Faults::default();
        let mut ms = |time: Option<_>, field: &str| {
            timestamp_from_proto(time?, format_args!("{field}"), &mut faults).map(Timestamp::due_ms)
        };
        let bounds = Self {
            from_offset: request.from_offset,
            until_offset: request.until_offset.unwrap_or(u64::MAX),
            from_ms: ms(request.from_time, "from_time"),
            until_ms: ms(request.until_time, "until_time"),
            last: request.last,
        };
        if bounds.until_ms.is_some() && bounds.until_ms < bounds.from_ms {
            faults.add("until_time", "it is before `from_time`");
        }
        let max = limits::READ_LAST_MAX;
        if request.last > max {
            faults.add(
                "last",
                format!("at most {max} events are allowed; for more, read from a time"),
            );
        }
        faults.finish(bounds)
    }

    /// Returns the bounds of a stream that has no end.
    pub(crate) fn of_start(
        from_time: Option<prost_types::Timestamp>,
    ) -> Result<Self, InvalidRequest> {
        Self::of_read(&v1::ReadRequest {
            from_time,
            ..v1::ReadRequest::default()
        })
    }
}

/// Converts the filter of events. Without a filter, every event passes. The ids stay as
/// given, until [`settle_filter`](super::settle_filter) looks them up.
///
/// # Errors
/// Returns every fault, with the path of its field.
pub(crate) fn filter_from_proto(filter: Option<v1::Filter>) -> Result<Filter, InvalidRequest> {
    let mut faults = Faults::default();
    let filter = check_filter(filter, limits::FILTER_VALUES_MAX, "filter", &mut faults);
    faults.finish(filter)
}

/// Converts the filter at `path`, which may have `values_max` values.
pub(super) fn check_filter(
    filter: Option<v1::Filter>,
    values_max: usize,
    path: &str,
    faults: &mut Faults,
) -> Filter {
    let v1::Filter {
        hunts,
        players,
        types,
        effects,
        custom_types,
    } = filter.unwrap_or_default();
    let count = hunts.len() + players.len() + types.len() + effects.len() + custom_types.len();
    if count > values_max {
        let message = format!(
            "{count} hunts, players and types are too many, at most {values_max} are allowed"
        );
        faults.add(path, message);
        return Filter::default();
    }
    for (field, ids) in [
        ("hunts", &hunts),
        ("players", &players),
        ("custom_types", &custom_types),
    ] {
        for (position, id) in ids.iter().enumerate() {
            faults.id(id, format_args!("{path}.{field}[{position}]"));
        }
    }
    let (prefixed, hunts): (Vec<_>, _) = hunts.into_iter().partition(|id| prefix_of(id).is_some());
    let prefixes = prefixed.iter().filter_map(|id| prefix_of(id));
    Filter {
        hunts,
        hunt_prefixes: prefixes.map(str::to_owned).collect(),
        players,
        custom_types: custom_types.into_iter().collect(),
        types: known(
            types,
            EventType::from_number,
            &format!("{path}.types"),
            "events",
            faults,
        ),
        effects: known(
            effects,
            EffectType::from_number,
            &format!("{path}.effects"),
            "effects",
            faults,
        ),
    }
}

/// Returns the prefix for which one of a filter's hunts stands, if it ends in `*`.
pub(crate) fn prefix_of(hunt: &str) -> Option<&str> {
    hunt.strip_suffix('*')
}

/// Returns the filter's hunts as a caller writes them.
pub(crate) fn written_hunts(filter: &Filter) -> Vec<String> {
    let prefixed = filter
        .hunt_prefixes
        .iter()
        .map(|prefix| format!("{prefix}*"));
    filter.hunts.iter().cloned().chain(prefixed).collect()
}

/// Returns the part of `filter` that concerns `partition`; `None` if no event there can match.
pub(crate) fn filter_of_partition(
    filter: &v1::Filter,
    layout: &Layout,
    partition: PartitionId,
) -> Option<v1::Filter> {
    let mut own = filter.clone();
    own.hunts.retain(|hunt| match prefix_of(hunt) {
        Some(prefix) => layout.may_have_prefix(partition, prefix),
        None => layout.partition_of(hunt) == partition,
    });
    (filter.hunts.is_empty() || !own.hunts.is_empty()).then_some(own)
}

/// Converts the numbers of a list of kinds.
fn known<T>(
    numbers: Vec<i32>,
    kind_of: fn(u8) -> Option<T>,
    path: &str,
    what: &str,
    faults: &mut Faults,
) -> Vec<T> {
    let kind = |(position, number): (usize, i32)| {
        let kind = u8::try_from(number).ok().and_then(kind_of);
        if kind.is_none() {
            let message = format!("this node knows no type of {what} with number {number}");
            faults.add(format_args!("{path}[{position}]"), message);
        }
        kind
    };
    numbers.into_iter().enumerate().filter_map(kind).collect()
}

/// Converts a filter back to the contract's type.
pub(crate) fn filter_to_proto(filter: &Filter) -> v1::Filter {
    v1::Filter {
        hunts: written_hunts(filter),
        players: filter.players.clone(),
        custom_types: filter.custom_types.iter().cloned().collect(),
        types: filter
            .types
            .iter()
            .map(|kind| kind.number().into())
            .collect(),
        effects: filter
            .effects
            .iter()
            .map(|kind| kind.number().into())
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_are_linearizable_unless_asked_otherwise() {
        use v1::consistency::Level;
        let read = |level| consistency_from_proto(Some(v1::Consistency { level }));
        assert_eq!(consistency_from_proto(None), ReadLevel::Linearizable);
        assert_eq!(read(None), ReadLevel::Linearizable);
        assert_eq!(read(Some(Level::Linearizable(()))), ReadLevel::Linearizable);
        assert_eq!(
            read(Some(Level::Stale(v1::Stale { min_offset: 9 }))),
            ReadLevel::Stale { min_offset: 9 }
        );
    }

    #[test]
    fn filters_name_hunts_players_and_types() {
        assert_eq!(filter_from_proto(None), Ok(Filter::default()));
        let filter = filter_from_proto(Some(v1::Filter {
            hunts: vec!["h".to_owned(), "wallet-*".to_owned()],
            players: vec!["p".to_owned()],
            types: vec![
                v1::EventType::ClueAttempted.into(),
                v1::EventType::Custom.into(),
            ],
            effects: vec![1],
            custom_types: vec!["buy".to_owned()],
        }))
        .expect("valid");
        assert_eq!(filter.hunts, ["h"]);
        assert_eq!(filter.hunt_prefixes, ["wallet-"]);
        assert_eq!(filter.players, ["p"]);
        assert_eq!(filter.types, [EventType::ClueAttempted, EventType::Custom]);
    }

    #[test]
    fn every_fault_is_named() {
        let error = filter_from_proto(Some(v1::Filter {
            hunts: vec!["h".to_owned(), String::new()],
            players: vec!["p\n".to_owned()],
            types: vec![0, 1, 47, -1, 257],
            effects: Vec::new(),
            custom_types: vec![String::new()],
        }))
        .expect_err("most of it is wrong");
        let paths: Vec<_> = error.0.iter().map(|fault| fault.path.as_str()).collect();
        assert_eq!(
            paths,
            [
                "filter.hunts[1]",
                "filter.players[0]",
                "filter.custom_types[0]",
                "filter.types[0]",
                "filter.types[2]",
                "filter.types[3]",
                "filter.types[4]",
            ]
        );
    }

    #[test]
    fn a_filter_is_bounded() {
        let filter = |hunts| {
            filter_from_proto(Some(v1::Filter {
                hunts: vec!["h".to_owned(); hunts],
                ..v1::Filter::default()
            }))
        };
        assert!(filter(limits::FILTER_VALUES_MAX).is_ok());
        let error = filter(limits::FILTER_VALUES_MAX + 1).expect_err("one too many");
        assert_eq!(error.0[0].path, "filter");
    }
}
