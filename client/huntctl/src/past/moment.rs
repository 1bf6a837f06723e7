//! Moments as people write them.

use std::str::FromStr;
use std::time::{Duration, SystemTime};

use huntlog_client::proto::moment::Moment;
use huntlog_client::{Client, Timeline, proto};
use huntlog_json::parse_moment;
use huntlog_util::time::{ns_of, parse_signed_duration, timestamp_of_ns};
use prost_types::Timestamp;

use crate::failure::Failure;
use crate::lookup;

/// The clock that times refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Clock {
    /// The time at which the cluster logged an event.
    Log,
    /// The events' own `occurred_at`, such as the times of a replayed file. They must be in order.
    Occurred,
}

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct AtArgument {
    /// A past moment: a time such as 2026-11-20T10:00Z, a time after the hunt's start such as
    /// +90m (pauses count), offset:N (just before event N), or rev:N.
    #[arg(long, value_name = "MOMENT")]
    pub at: Option<At>,
    /// The clock that times refer to.
    #[arg(long, value_enum, default_value_t = Clock::Log)]
    pub clock: Clock,
}

/// A moment of a hunt.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum At {
    Exactly(proto::Moment),
    /// So much log time after the hunt's start.
    AfterStart(Duration),
}

impl From<Moment> for At {
    fn from(moment: Moment) -> Self {
        Self::Exactly(proto::Moment {
            moment: Some(moment),
            ..Default::default()
        })
    }
}

impl FromStr for At {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.starts_with(['+', '-']) {
            return parse_signed_duration(text)
                .map_err(|error| error.to_string())?
                .try_into()
                .map(Self::AfterStart)
                .map_err(|_| "it is before the hunt's start".to_owned());
        }
        parse_moment(text, "+90m, offset:N and rev:N").map(Self::Exactly)
    }
}

impl At {
    /// Returns the time that this names by the events' own clock, which starts with the first one.
    pub(crate) fn occurred_time(self, timeline: &Timeline) -> Option<Timestamp> {
        match self {
            Self::Exactly(moment) => match moment.moment? {
                Moment::Time(time) => Some(time),
                Moment::Offset(_) | Moment::Revision(_) => None,
            },
            Self::AfterStart(after) => {
                timestamp_of_ns(ns_of(timeline.first()) + after.as_nanos().cast_signed())
            }
        }
    }
}

/// Converts a moment for a request.
pub(crate) async fn resolve(
    client: &Client,
    hunt: &str,
    AtArgument { at, clock }: AtArgument,
) -> Result<Option<proto::Moment>, Failure> {
    let timeline = match (at, clock) {
        (Some(_), Clock::Occurred) => Some(client.timeline(hunt).await?),
        _ => None,
    };
    resolve_by(client, hunt, at, timeline.as_ref()).await
}

/// Converts a moment by `timeline`, or else by the log's time.
pub(crate) async fn resolve_by(
    client: &Client,
    hunt: &str,
    at: Option<At>,
    timeline: Option<&Timeline>,
) -> Result<Option<proto::Moment>, Failure> {
    if let Some(timeline) = timeline
        && let Some(time) = at.and_then(|at| at.occurred_time(timeline))
    {
        return Ok(Some(timeline.moment(time)));
    }
    let after = match at {
        None => return Ok(None),
        Some(At::Exactly(moment)) => return Ok(Some(moment)),
        Some(At::AfterStart(after)) => after,
    };
    let refused =
        |why: &str| Failure::Refused(format!("hunt {hunt} {why}; name a time, offset:N or rev:N"));
    let start = started_at(client, hunt)
        .await?
        .ok_or_else(|| refused("has not started"))?;
    let time = SystemTime::try_from(start)
        .ok()
        .and_then(|start| start.checked_add(after));
    let time = time.ok_or_else(|| refused("does not last that long"))?;
    Ok(Some(proto::Moment {
        moment: Some(Moment::Time(time.into())),
        ..Default::default()
    }))
}

async fn started_at(client: &Client, hunt: &str) -> Result<Option<Timestamp>, Failure> {
    let state = lookup::hunt(client, hunt).await?;
    if state.started_at.is_some() || state.state() < proto::HuntState::Running {
        return Ok(state.started_at);
    }
    // A start below feature level 6 is only in the log.
    let filter = proto::Filter {
        hunts: vec![state.id],
        types: vec![proto::EventType::HuntStarted.into()],
        ..Default::default()
    };
    let client = client.at(client.locate(hunt).await?);
    let started = lookup::first_event(&client, 0, Some(filter)).await?;
    Ok(started.and_then(|event| event.committed_at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_moment_parses() {
        let time = Timestamp {
            seconds: 1_795_168_800,
            nanos: 0,
        };
        assert_eq!(
            "2026-11-20T10:00Z".parse(),
            Ok(At::from(Moment::Time(time)))
        );
        assert_eq!("+90m".parse(), Ok(At::AfterStart(Duration::from_mins(90))));
        assert_eq!("+2d".parse(), Ok(At::AfterStart(Duration::from_hours(48))));
        assert_eq!("+0s".parse(), Ok(At::AfterStart(Duration::ZERO)));
        assert_eq!("offset:7".parse(), Ok(At::from(Moment::Offset(7))));
        assert_eq!("rev:7".parse(), Ok(At::from(Moment::Revision(7))));
        assert!(matches!(
            "offset:2:7".parse(),
            Ok(At::Exactly(proto::Moment {
                partition: Some(2),
                ..
            }))
        ));
        for (wrong, told) in [
            ("-5m", "before the hunt's start"),
            ("rev:x", "whole number"),
            ("7", "offset:N"),
            ("2026-11-20T10:00", "UTC"),
        ] {
            assert!(
                wrong.parse::<At>().is_err_and(|error| error.contains(told)),
                "{wrong}"
            );
        }
    }
}
