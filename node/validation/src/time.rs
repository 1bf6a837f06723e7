//! Conversions between protobuf timestamps and the internal types for client time and log time.

use std::fmt;

use huntlog_machine::Timestamp;

use super::faults::{Faults, InvalidRequest};

/// The first second that `google.protobuf.Timestamp` allows, 0001-01-01T00:00:00Z.
const SECONDS_MIN: i64 = -62_135_596_800;
/// The last second that `google.protobuf.Timestamp` allows, 9999-12-31T23:59:59Z.
const SECONDS_MAX: i64 = 253_402_300_799;
/// The longest time that `google.protobuf.Duration` allows.
pub(crate) const DURATION_MS_MAX: u64 = 315_576_000_000_000;
const NANOS_PER_SECOND: u32 = 1_000_000_000;

/// Converts a client's time. For a time out of range, adds a fault and returns `None`.
pub fn timestamp_from_proto(
    time: prost_types::Timestamp,
    path: impl fmt::Display,
    faults: &mut Faults,
) -> Option<Timestamp> {
    let nanos = u32::try_from(time.nanos)
        .ok()
        .filter(|nanos| *nanos < NANOS_PER_SECOND);
    if nanos.is_none() {
        faults.add(
            format_args!("{path}.nanos"),
            "nanoseconds must be 0 to 999,999,999",
        );
    }
    if !(SECONDS_MIN..=SECONDS_MAX).contains(&time.seconds) {
        faults.add(
            format_args!("{path}.seconds"),
            "the time must be between the years 1 and 9999",
        );
        return None;
    }
    Some(Timestamp {
        seconds: time.seconds,
        nanos: nanos?,
    })
}

/// Converts a client's time back to the contract's type.
pub fn timestamp_to_proto(time: Timestamp) -> prost_types::Timestamp {
    prost_types::Timestamp {
        seconds: time.seconds,
        nanos: i32::try_from(time.nanos).expect("nanoseconds are below 10^9"),
    }
}

/// Converts the `until` of an `AcceptTime` request to milliseconds since 1970.
///
/// # Errors
/// When it is missing or out of range.
pub fn time_to_accept(until: Option<prost_types::Timestamp>) -> Result<u64, InvalidRequest> {
    let mut faults = Faults::default();
    if until.is_none() {
        faults.add("until", "a time is needed");
    }
    let until = until.and_then(|until| timestamp_from_proto(until, "until", &mut faults));
    faults.finish(until.map_or(0, Timestamp::due_ms))
}

/// Converts the log's time, in milliseconds since 1970.
pub fn timestamp_of_ms(time_ms: u64) -> prost_types::Timestamp {
    let nanos = u32::try_from(time_ms % 1_000).expect("below 1,000") * 1_000_000;
    prost_types::Timestamp {
        seconds: i64::try_from(time_ms / 1_000).expect("below 2^63 after the division"),
        nanos: i32::try_from(nanos).expect("nanoseconds are below 10^9"),
    }
}

/// Converts a duration to whole milliseconds. For one out of range, adds a fault and returns 0.
pub fn duration_from_proto(
    duration: prost_types::Duration,
    path: impl fmt::Display,
    faults: &mut Faults,
) -> u64 {
    let millis = std::time::Duration::try_from(duration)
        .ok()
        .and_then(|it| u64::try_from(it.as_millis()).ok());
    millis
        .filter(|millis| *millis <= DURATION_MS_MAX)
        .unwrap_or_else(|| {
            faults.add(path, "the duration must be between 0 and 10,000 years");
            0
        })
}

/// Converts a duration in milliseconds, unless it is 0.
pub fn duration_if_any(duration_ms: u64) -> Option<prost_types::Duration> {
    (duration_ms > 0).then(|| duration_to_proto(duration_ms))
}

pub fn duration_to_proto(duration_ms: u64) -> prost_types::Duration {
    let prost_types::Timestamp { seconds, nanos } = timestamp_of_ms(duration_ms);
    prost_types::Duration { seconds, nanos }
}

/// Converts a log time that may be beyond the year 9999, such as the end of a lockout.
pub fn deadline_of_ms(time_ms: u64) -> prost_types::Timestamp {
    timestamp_of_ms(time_ms.min(SECONDS_MAX.unsigned_abs() * 1_000))
}

/// Converts a client's time to the log's time, rounding down.
pub fn floor_ms(time: Timestamp) -> u64 {
    Timestamp {
        nanos: time.nanos - time.nanos % 1_000_000,
        ..time
    }
    .due_ms()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(seconds: i64, nanos: i32) -> Result<Option<Timestamp>, Vec<String>> {
        let mut faults = Faults::default();
        let time = timestamp_from_proto(
            prost_types::Timestamp { seconds, nanos },
            "occurred_at",
            &mut faults,
        );
        faults
            .finish(time)
            .map_err(|error| error.0.into_iter().map(|fault| fault.path).collect())
    }

    #[test]
    fn times_round_trip() {
        for (seconds, nanos) in [
            (0, 0),
            (SECONDS_MIN, 0),
            (SECONDS_MAX, 999_999_999),
            (-1, 500_000_000),
        ] {
            let time = read(seconds, nanos).expect("valid").expect("valid");
            assert_eq!(
                timestamp_to_proto(time),
                prost_types::Timestamp { seconds, nanos }
            );
        }
    }

    #[test]
    fn times_out_of_range_are_named() {
        assert_eq!(
            read(SECONDS_MIN - 1, 0),
            Err(vec!["occurred_at.seconds".to_owned()])
        );
        assert_eq!(
            read(SECONDS_MAX + 1, 0),
            Err(vec!["occurred_at.seconds".to_owned()])
        );
        assert_eq!(read(0, -1), Err(vec!["occurred_at.nanos".to_owned()]));
        assert_eq!(
            read(i64::MAX, 1_000_000_000),
            Err(vec![
                "occurred_at.nanos".to_owned(),
                "occurred_at.seconds".to_owned()
            ])
        );
    }

    #[test]
    fn the_logs_time_keeps_its_milliseconds() {
        assert_eq!(
            timestamp_of_ms(1_700_000_000_123),
            prost_types::Timestamp {
                seconds: 1_700_000_000,
                nanos: 123_000_000
            }
        );
        assert_eq!(timestamp_of_ms(u64::MAX).nanos, 615_000_000);
    }
}
