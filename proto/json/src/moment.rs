//! Moments of a hunt in text.

use huntlog_proto::v1::{self as proto, moment::Moment};
use huntlog_util::time::parse_time_or_date;

/// Parses a time, a date (its start in UTC), `offset:N`, `offset:PARTITION:N` or `rev:N`. The error
/// for any other text suggests `other_forms`.
pub fn parse_moment(text: &str, other_forms: &str) -> Result<proto::Moment, String> {
    let not_a_number = |_| "a whole number has to follow the colon".to_owned();
    let mut partition = None;
    let moment = if let Some(revision) = text.strip_prefix("rev:") {
        Moment::Revision(revision.parse().map_err(not_a_number)?)
    } else if let Some(mut offset) = text.strip_prefix("offset:") {
        // `event read` prints offsets as PARTITION:OFFSET if there are several partitions.
        if let Some((named, rest)) = offset.split_once(':') {
            (partition, offset) = (Some(named.parse().map_err(not_a_number)?), rest);
        }
        Moment::Offset(offset.parse().map_err(not_a_number)?)
    } else {
        let time = parse_time_or_date(text);
        Moment::Time(time.map_err(|it| format!("{it}; other forms are {other_forms}"))?)
    };
    Ok(proto::Moment {
        moment: Some(moment),
        partition,
        without_cache: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_is_its_start_in_utc_but_a_time_needs_an_offset() {
        let parse = |text| parse_moment(text, "");
        let midnight = parse("2018-03-18T00:00:00Z").expect("a time");
        assert_eq!(parse("2018-03-18"), Ok(midnight));
        for wrong in ["2018-02-30", "18-03-18", "2018-03-18T10:00"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
