//! A frozen program: what v0.8.0 added.

use std::error::Error;
use std::fmt::Debug;

use huntlog_client::{CallError, Client, Timeline, TimelineError, limits, proto};
use prost_types::Timestamp;

pub async fn players(c: &Client) -> Result<proto::ListPlayersResponse, CallError> {
    c.players(proto::ListPlayersRequest::default()).await
}

pub async fn moment(c: &Client) -> Result<proto::Moment, TimelineError> {
    fn kept(_: impl Debug + Clone) {}
    let timeline: Timeline = c.timeline("h").await?;
    kept(timeline.clone());
    let _: Timestamp = timeline.time(1_u64);
    Ok(timeline.moment(timeline.first()))
}

pub fn size(error: TimelineError) -> usize {
    fn reported(_: impl Error + Clone) {}
    reported(error.clone());
    match error {
        TimelineError::Call(CallError::Closed) | TimelineError::Empty => 0,
        TimelineError::Untimed(0_u64) | TimelineError::OutOfOrder(0_u64) => 1,
        TimelineError::TooLarge => limits::TIMELINE_TIMES,
        _ => 2,
    }
}
