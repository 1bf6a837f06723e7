//! The request for the events that a command's arguments select.

use huntlog_client::proto;

use super::args::RangeArguments;
use crate::failure::Failure;
use crate::flags::{FilterArguments, parse_filter};
use crate::output;

pub(super) fn read_request(
    from: Option<String>,
    range: RangeArguments,
    filter: FilterArguments,
) -> Result<proto::ReadAllRequest, Failure> {
    Ok(proto::ReadAllRequest {
        start: from.unwrap_or_default(),
        partition: filter.partition,
        filter: Some(parse_filter(filter)?),
        from_time: range.start.from_time,
        until_time: range.until_time,
        last: range.start.last.unwrap_or(0),
        ..Default::default()
    })
}

/// Prints a notice for each partition whose old events `--from earliest` has left out.
pub(super) fn note_skipped(skipped: &[proto::Skipped], partition_count: u32) {
    for skipped in skipped {
        let which = match skipped.older_elsewhere {
            true => "can be read now; a node that was not reached may have older events",
            false => "is kept",
        };
        output::print_message(&format!(
            "{}reading from offset {}, the earliest that {which}",
            output::partition_label(skipped.partition, partition_count),
            skipped.to_offset
        ));
    }
}
