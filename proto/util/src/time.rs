//! Times and durations in text.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::civil::Weekday;
use jiff::fmt::temporal::{Pieces, PiecesOffset};
use jiff::tz::{AmbiguousOffset, Offset};
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp, Zoned};
use serde::{Serialize, Serializer};

/// 0001-01-01T00:00:00Z in seconds since 1970, the earliest time that
/// `google.protobuf.Timestamp` allows.
const SECOND_MIN: i128 = -62_135_596_800;

/// Text that is not a point in time, or not a duration.
#[derive(Debug, thiserror::Error)]
pub enum TimeError {
    /// A time without an offset from UTC: it means a different moment in each time zone.
    #[error("{0:?} has no UTC offset; write {0}Z for UTC, or an offset as in {0}+02:00")]
    NoOffset(String),
    /// A local time that its zone skips, with the times that may be meant.
    #[error(
        "{0:?} does not exist, because the clocks are put forward then; give the UTC offset instead of the zone: {1} or {2}"
    )]
    Skipped(String, String, String),
    /// A local time that its zone has twice, with both of them.
    #[error(
        "{0:?} occurs twice, because the clocks are put back then; give the UTC offset instead of the zone: {1} or {2}"
    )]
    Repeated(String, String, String),
    /// A date with the weekday of another one.
    #[error("{0:?} contradicts itself: that date is a {1:?}")]
    WrongWeekday(String, Weekday),
    /// Before the year 1.
    #[error("{0:?} is before the year 1")]
    TooEarly(String),
    /// Text that is not a time at all.
    #[error(
        r#"{text:?} is not a valid time; write it like 2026-03-01T14:05:00Z, "2026-03-01 14:05:00 UTC" or "2026-03-01 15:05:00 +0100""#
    )]
    Invalid {
        /// The text given.
        text: String,
        /// The fault.
        source: jiff::Error,
    },
    /// Text that is not a duration at all.
    #[error(r#"{0:?} is not a duration such as "250ms", "1h 30m" or "2d""#)]
    InvalidDuration(String),
    /// A duration below zero.
    #[error("it is negative")]
    Negative,
    /// A duration of zero.
    #[error("it is zero")]
    Zero,
}

/// Parses a duration with a sign. A day has 24 hours.
pub fn parse_signed_duration(text: &str) -> Result<SignedDuration, TimeError> {
    let of_days = |_| (text.parse::<Span>()?).to_duration(SpanRelativeTo::days_are_24_hours());
    (text.parse().or_else(of_days)).map_err(|_| TimeError::InvalidDuration(text.to_owned()))
}

/// Parses a duration above zero, such as "30s", "250ms" or "2d".
pub fn parse_duration(text: &str) -> Result<Duration, TimeError> {
    let duration = parse_signed_duration(text)?;
    let duration = Duration::try_from(duration).map_err(|_| TimeError::Negative)?;
    if duration.is_zero() {
        return Err(TimeError::Zero);
    }
    Ok(duration)
}

/// Parses an RFC 3339 time, such as 2018-03-16T19:18:19Z. Also takes the forms of git, systemd and
/// databases: a weekday before the date, and a space before the offset or `UTC`.
/// A time such as `2027-07-01T10:00[Europe/Berlin]` has to occur exactly once in its zone.
pub fn parse_time(text: &str) -> Result<prost_types::Timestamp, TimeError> {
    match clock_change_error(text) {
        Some(error) => Err(error),
        None => parse_recorded_time(text),
    }
}

/// Parses a time as [`parse_time`] does, or a date, which stands for its midnight in UTC.
///
/// # Errors
/// Those of the text as a time.
pub fn parse_time_or_date(text: &str) -> Result<prost_types::Timestamp, TimeError> {
    parse_time(&format!("{text}T00:00Z")).or_else(|_| parse_time(text))
}

/// Returns the error for a time that a change of its zone's clocks skips or repeats.
fn clock_change_error(text: &str) -> Option<TimeError> {
    // Most times name no zone, and need not be parsed twice.
    if !text.contains('[') {
        return None;
    }
    let joined = in_rfc_3339(text);
    let pieces = Pieces::parse(&joined).ok()?;
    let zone = pieces.to_time_zone().ok().flatten()?;
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let with = |offset: Offset| {
        let time = offset.to_timestamp(local).ok()?;
        Some(time.display_with_offset(offset).to_string())
    };
    let text = text.to_owned();
    // No offset agrees with the zone at a time that it skips, but a time in UTC is not local.
    match (zone.to_ambiguous_timestamp(local).offset(), pieces.offset()) {
        (_, Some(PiecesOffset::Zulu)) => None,
        (AmbiguousOffset::Gap { before, after }, _) => {
            Some(TimeError::Skipped(text, with(before)?, with(after)?))
        }
        (AmbiguousOffset::Fold { before, after }, None) => {
            Some(TimeError::Repeated(text, with(before)?, with(after)?))
        }
        _ => None,
    }
}

/// Returns what follows the weekday, if `text` begins with one.
fn after_weekday(text: &str) -> Option<&str> {
    let weekdays = ["Mon ", "Tue ", "Wed ", "Thu ", "Fri ", "Sat ", "Sun "];
    weekdays.iter().find_map(|day| text.strip_prefix(day))
}

/// Removes a weekday, and joins the offset to the time.
fn in_rfc_3339(text: &str) -> String {
    let dated = after_weekday(text).unwrap_or(text);
    dated
        .replace(" UTC", "Z")
        .replace(" +", "+")
        .replace(" -", "-")
}

/// Parses a time as [`parse_time`] does, for a record that nobody can correct. A time that its zone
/// skips or repeats gets the offset from before the change of the clocks.
pub fn parse_recorded_time(text: &str) -> Result<prost_types::Timestamp, TimeError> {
    let joined = in_rfc_3339(text);
    // An offset and a time zone can contradict each other.
    let parsed = match joined.contains('[') {
        true => joined.parse::<Zoned>().map(|time| time.timestamp()),
        false => joined.parse::<Timestamp>(),
    };
    let time = parsed.map_err(|source| {
        let text = text.to_owned();
        match format!("{joined}Z").parse::<Timestamp>() {
            Ok(_) => TimeError::NoOffset(text),
            Err(_) => TimeError::Invalid { text, source },
        }
    })?;
    // The weekday is that of the date as it is written, whatever the offset.
    if let Some(Ok(date)) = after_weekday(text).map(|_| Pieces::parse(&joined).map(|it| it.date()))
        && !text.starts_with(&date.strftime("%a ").to_string())
    {
        return Err(TimeError::WrongWeekday(text.to_owned(), date.weekday()));
    }
    timestamp_of_ns(time.as_nanosecond()).ok_or_else(|| TimeError::TooEarly(text.to_owned()))
}

/// Converts nanoseconds since 1970; `None` before the year 1.
pub fn timestamp_of_ns(nanos: i128) -> Option<prost_types::Timestamp> {
    // Before 1970, protobuf's fraction of a second is still positive.
    let second = Some(nanos.div_euclid(1_000_000_000)).filter(|it| *it >= SECOND_MIN)?;
    Some(prost_types::Timestamp {
        seconds: i64::try_from(second).ok()?,
        nanos: i32::try_from(nanos.rem_euclid(1_000_000_000)).expect("below one billion"),
    })
}

/// Returns a time in nanoseconds since 1970.
pub fn ns_of(time: prost_types::Timestamp) -> i128 {
    i128::from(time.seconds) * 1_000_000_000 + i128::from(time.nanos)
}

/// Formats a time in RFC 3339, or as seconds since 1970 if jiff cannot represent it.
pub fn format_time(time: &prost_types::Timestamp) -> String {
    Time(*time).to_string()
}

/// A time that is formatted straight into the output.
pub struct Time(pub prost_types::Timestamp);

impl fmt::Display for Time {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match Timestamp::new(self.0.seconds, self.0.nanos) {
            Ok(time) => time.fmt(formatter),
            Err(_) => write!(formatter, "{}s since 1970", self.0.seconds),
        }
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Formats a time that may be absent.
pub fn format_time_if(time: Option<&prost_types::Timestamp>) -> Option<String> {
    time.map(format_time)
}

/// Returns the wall time in nanoseconds since 1970.
pub fn wall_ns() -> u64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// Says that the log's time is ahead of the clocks by `lead`, to the second.
#[must_use]
pub fn describe_lead(lead: Duration) -> String {
    let lead = SignedDuration::from_secs(lead.as_secs().try_into().unwrap_or(i64::MAX));
    format!("the log's time is {lead:#} ahead of the nodes' clocks")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_round_trip() {
        for text in ["2018-03-16T19:18:19Z", "1969-12-31T23:59:59.25Z"] {
            assert_eq!(format_time(&parse_time(text).expect(text)), text);
        }
        assert!(parse_time("2018-03-16 7pm").is_err());
        assert!(parse_time("2018-02-30T00:00:00Z").is_err());
        assert!(parse_time("-000001-01-01T00:00:00Z").is_err());
        let local = parse_time("2018-03-16T19:18:19").expect_err("it has no offset");
        assert!(local.to_string().contains("write 2018-03-16T19:18:19Z"));
        assert!(parse_time("2027-07-01T10:00+01:00[Europe/Berlin]").is_err());
        assert!(parse_time("2027-07-01T10:00[Europe/Berlin]").is_ok());
        let offset = parse_time("2018-03-16T21:18:19+02:00").expect("valid");
        assert_eq!(format_time(&offset), "2018-03-16T19:18:19Z");
    }

    #[test]
    fn a_time_that_a_clock_change_skips_or_repeats_needs_its_offset() {
        let skipped = "2027-03-28T02:30:00+01:00 or 2027-03-28T02:30:00+02:00";
        let repeated = "2027-10-31T02:30:00+02:00 or 2027-10-31T02:30:00+01:00";
        for (local, cause, remedy) in [
            ("2027-03-28T02:30", "does not exist", skipped),
            ("2027-03-28T02:30+01:00", "does not exist", skipped),
            ("2027-10-31T02:30", "occurs twice", repeated),
            ("Sun 2027-10-31 02:30", "occurs twice", repeated),
        ] {
            let text = format!("{local}[Europe/Berlin]");
            let error = parse_time(&text).expect_err(&text).to_string();
            assert!(error.contains(cause) && error.ends_with(remedy), "{error}");
        }
        for (text, utc) in [
            ("2027-03-28T01:59[Europe/Berlin]", "2027-03-28T00:59:00Z"),
            ("2027-03-28T03:00[Europe/Berlin]", "2027-03-28T01:00:00Z"),
            ("2027-03-28T02:30Z[Europe/Berlin]", "2027-03-28T02:30:00Z"),
            ("2027-03-28T02:30:00+01:00", "2027-03-28T01:30:00Z"),
            ("2027-10-31T01:59[Europe/Berlin]", "2027-10-30T23:59:00Z"),
            ("2027-10-31T03:00[Europe/Berlin]", "2027-10-31T02:00:00Z"),
            (
                "2027-10-31T02:30+01:00[Europe/Berlin]",
                "2027-10-31T01:30:00Z",
            ),
            ("2027-10-31T02:30[Asia/Tokyo]", "2027-10-30T17:30:00Z"),
        ] {
            assert_eq!(format_time(&parse_time(text).expect(text)), utc);
        }
    }

    #[test]
    fn times_of_git_and_systemd_are_parsed() {
        for text in [
            "2026-03-01 15:05:00 +0100",
            "2026-03-01 09:05:00 -0500",
            "2026-03-01 14:05:00 UTC",
            "Sun 2026-03-01 14:05:00 UTC",
        ] {
            let time = parse_time(text).expect(text);
            assert_eq!(format_time(&time), "2026-03-01T14:05:00Z");
        }
        assert!(parse_time("Sun 2026-03-01 23:30:00 -0500").is_ok());
        assert!(parse_time("Sat 20300303T140500Z").is_err());
        let wrong = parse_time("Sat 2030-03-03 14:05:00 UTC").expect_err("a contradiction");
        assert!(wrong.to_string().ends_with("is a Sunday"), "{wrong}");
        // An abbreviation such as CST stands for several zones.
        let named = parse_time("Sun 2026-03-01 14:05:00 CST").expect_err("it has no offset");
        assert!(named.to_string().ends_with("15:05:00 +0100\""), "{named}");
    }

    #[test]
    fn durations_are_positive() {
        assert_eq!(
            parse_duration("250ms").ok(),
            Some(Duration::from_millis(250))
        );
        assert_eq!(parse_duration("2m").ok(), Some(Duration::from_mins(2)));
        assert_eq!(parse_duration("2d 1h").ok(), Some(Duration::from_hours(49)));
        assert!(parse_duration("1 month").is_err());
        assert!(parse_duration("-1s").is_err());
        assert!(parse_duration("0s").is_err());
        assert!(parse_duration("soon").is_err());
    }
}
