//! Times and verdicts as guess logs write them.

use huntlog_util::time::{TimeError, parse_recorded_time, timestamp_of_ns};
use jiff::civil::DateTime;
use jiff::fmt::strtime;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use prost_types::Timestamp;

/// Parses a time zone: a name such as Europe/Berlin or UTC, or an offset such as +02:00.
pub(crate) fn parse_zone(text: &str) -> Result<TimeZone, String> {
    let zone = jiff::fmt::temporal::DateTimeParser::new().parse_time_zone(text);
    let zone = zone
        .ok()
        .or((text == "Z").then(|| TimeZone::fixed(Offset::UTC)));
    zone.ok_or_else(|| {
        "give a zone such as Europe/Berlin or UTC, or an offset such as +02:00".to_owned()
    })
}

/// Returns the nanoseconds of a Unix time of this century, in seconds or milliseconds.
fn unix_ns(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = match whole.len() {
        10 => 9,
        13 => 6,
        _ => return None,
    };
    let ns = format!("{whole}{fraction:0<digits$.digits$}").parse::<u64>();
    ns.ok().map(i128::from)
}

/// Whether a field is a time in any notation, and so no name of a column.
pub(super) fn looks_like_time(text: &str) -> bool {
    let digits = text.chars().filter(char::is_ascii_digit).count();
    unix_ns(text).is_some()
        || (text.starts_with(|c: char| c.is_ascii_digit())
            && !text.contains([';', '\t', '|'])
            && text.contains(':')
            && digits >= 6)
}

/// Converts a time in a `format` of strptime to ISO 8601.
pub(super) fn to_iso(text: &str, format: &str) -> Result<String, String> {
    // The parser would take these, and misread or drop a part of the time.
    let has = |field| format.matches(field).count();
    if has("%m") > 1 || has("%I") > has("%p") + has("%P") {
        return Err("in --time-format, minutes are %M, and %I needs %p".to_owned());
    }
    let iso = strtime::parse(format, text).and_then(|time| {
        match time.offset().is_some() || time.iana_time_zone().is_some() {
            true => time.to_zoned().map(|it| it.timestamp().to_string()),
            false => time.to_datetime().map(|it| it.to_string()),
        }
    });
    match iso {
        Ok(iso) if iso.starts_with("00") => Err(format!("{text:?} needs %y for its short year")),
        iso => iso.map_err(|error| format!("{text:?} does not fit --time-format: {error}")),
    }
}

/// Parses a time, in `zone` if it has no offset. Also returns whether that zone has the time twice.
pub(super) fn read_time(text: &str, zone: Option<&TimeZone>) -> Result<(Timestamp, bool), String> {
    if let Some(time) = unix_ns(text).and_then(timestamp_of_ns) {
        return Ok((time, false));
    }
    let mut padded = text.to_owned();
    // Spreadsheets leave out the leading zero of the hour.
    if padded.get(10..11) == Some(" ") && padded.get(12..13) == Some(":") {
        padded.insert(11, '0');
    }
    match (
        parse_recorded_time(&padded),
        zone,
        padded.parse::<DateTime>(),
    ) {
        (Ok(time), ..) => Ok((time, false)),
        (Err(TimeError::NoOffset(_)), Some(zone), Ok(local)) => {
            let ambiguous = zone.to_ambiguous_timestamp(local);
            let is_twice = matches!(ambiguous.offset(), AmbiguousOffset::Fold { .. });
            let is_skipped = matches!(ambiguous.offset(), AmbiguousOffset::Gap { .. });
            let time = ambiguous.earlier().ok().filter(|_| !is_skipped);
            let time = time.and_then(|it| timestamp_of_ns(it.as_nanosecond()));
            Ok((
                time.ok_or_else(|| format!("{text:?} does not exist in that --timezone"))?,
                is_twice,
            ))
        }
        (Err(TimeError::NoOffset(_)), None, _) => Err(format!(
            "{text:?} has no UTC offset; give --timezone, such as UTC or Europe/Berlin"
        )),
        (Err(error @ TimeError::WrongWeekday(..)), ..) => Err(error.to_string()),
        (Err(error), ..) => Err(format!("{error}, or give --time-format")),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Meaning {
    Right,
    Wrong,
    Skip,
}

/// Returns a verdict without differences of case, spacing and Unicode form.
pub(super) fn comparable(verdict: &str) -> String {
    let words: Vec<_> = verdict.split_whitespace().collect();
    huntlog_ids::composed(&words.join(" ")).to_lowercase()
}

/// Parses the value of `--verdict`.
pub(super) fn parse_meaning(pair: &str) -> Result<(String, Meaning), String> {
    let (text, meaning) = pair.rsplit_once('=').unwrap_or_default();
    match clap::ValueEnum::from_str(meaning.trim(), true) {
        Ok(meaning) if !text.trim().is_empty() => Ok((comparable(text), meaning)),
        _ => Err("give a verdict of the file, then `=`, then right, wrong or skip".to_owned()),
    }
}

/// The spellings of verdicts, in lower case.
#[rustfmt::skip]
const RIGHT: [&str; 13] = ["y", "yes", "t", "true", "1", "1.0", "correct", "right", "solved", "accepted", "ok", "✓", "✔"];
#[rustfmt::skip]
const WRONG: [&str; 10] = ["n", "no", "false", "0", "0.0", "incorrect", "wrong", "rejected", "✗", "✘"];

/// Returns whether a verdict means a right answer. The meaning of F depends on the file: beside T it
/// is false, and beside Y or N it is a free answer, which solves the puzzle.
pub(super) fn read_verdict(text: &str, has: impl Fn(&str) -> bool) -> Result<bool, String> {
    let has_true = has("t") || has("true");
    match &*text.to_lowercase() {
        "f" if has_true != (has("y") || has("n")) => Ok(!has_true),
        "f" => Err("\"F\" may be false or a free answer; write Y or N".to_owned()),
        word if RIGHT.contains(&word) || WRONG.contains(&word) => Ok(RIGHT.contains(&word)),
        _ => Err(format!(
            "{text:?} is none of Y, N, true, false, correct, wrong, 1 and 0; give its meaning with --verdict"
        )),
    }
}
