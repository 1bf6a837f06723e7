//! The filter of a request for events.

use huntlog_json::{parse_effect_type, parse_event_type};
use huntlog_proto::v1;

use super::problem::Problem;
use super::query::Query;

pub(super) fn filter(query: &Query) -> Result<v1::Filter, Problem> {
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
    Ok(v1::Filter {
        hunts: query.list("hunt").map(str::to_owned).collect(),
        players: query.list("player").map(str::to_owned).collect(),
        types: numbers("type", |it| parse_event_type(it).map(Into::into))?,
        effects: numbers("effect", |it| parse_effect_type(it).map(Into::into))?,
        custom_types: query.list("custom_type").map(str::to_owned).collect(),
    })
}
