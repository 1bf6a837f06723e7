//! The frames of a history, made whole, and spaced by the events' own times.

use std::collections::BTreeMap;

use huntlog_client::Timeline;
use huntlog_client::proto::get_scoreboard_history_request::Frames;
use huntlog_client::proto::{ScoreboardFrame, ScoreboardRow};
use huntlog_util::time::{ns_of, timestamp_of_ns};
use prost_types::Timestamp;

use crate::failure::Failure;

/// The most frames that an interval may make, as on a node.
const FRAMES_MAX: i128 = 1_000;

/// The rows of the frames so far, by player.
#[derive(Default)]
pub(super) struct Rows(BTreeMap<String, ScoreboardRow>);

impl Rows {
    fn apply(&mut self, frame: &mut ScoreboardFrame) {
        for player in &frame.gone {
            self.0.remove(player);
        }
        let changed = frame.rows.drain(..);
        self.0.extend(changed.map(|row| (row.player.clone(), row)));
    }

    /// Gives the next frame all its rows, by rank, in place of those that have changed.
    pub(super) fn make_whole(&mut self, frame: &mut ScoreboardFrame) {
        if frame.whole {
            self.0.clear();
        }
        self.apply(frame);
        frame.rows = self.by_rank();
    }

    fn by_rank(&self) -> Vec<ScoreboardRow> {
        let mut rows = Vec::from_iter(self.0.values().cloned());
        rows.sort_unstable_by_key(|row| row.rank);
        rows
    }
}

pub(crate) fn make_whole(mut frames: Vec<ScoreboardFrame>) -> Vec<ScoreboardFrame> {
    let mut rows = Rows::default();
    for frame in &mut frames {
        rows.make_whole(frame);
    }
    frames
}

/// Gives the frame of a change, and its marks, the events' own times.
pub(super) fn use_occurred_times(frame: &mut ScoreboardFrame, timeline: &Timeline) {
    frame.time = Some(timeline.time(frame.as_of.unwrap_or_default().offset));
    for mark in &mut frame.marks {
        mark.time = Some(timeline.time(mark.offset + 1));
    }
}

/// Turns the frames of all `changes` into whole frames by the events' own times. They reach from
/// the first to the last of `ends`, or else of the changes.
pub(crate) fn by_occurred_times(
    mut changes: Vec<ScoreboardFrame>,
    timeline: &Timeline,
    ends: [Option<Timestamp>; 2],
    spacing: Frames,
) -> Result<Vec<ScoreboardFrame>, Failure> {
    for frame in &mut changes {
        use_occurred_times(frame, timeline);
    }
    let time = |end: Option<Timestamp>, frame: Option<&ScoreboardFrame>| {
        end.or(frame.and_then(|it| it.time)).map_or(0, ns_of)
    };
    let first = time(ends[0], changes.first());
    let span = (time(ends[1], changes.last()) - first).max(0);
    let after: Vec<i128> = match spacing {
        Frames::Changes(()) => return Ok(make_whole(changes)),
        Frames::Count(count) => (0..count - 1)
            .map(|frame| span / 1_000_000 * i128::from(frame) / i128::from(count - 1) * 1_000_000)
            .collect(),
        Frames::Every(every) => {
            let every = i128::from(every.seconds) * 1_000_000_000 + i128::from(every.nanos);
            let count = (span + every - 1) / every;
            if count >= FRAMES_MAX {
                let count = count + 1;
                let why = format!("--every makes {count} frames, the limit is {FRAMES_MAX}");
                return Err(Failure::Usage(why));
            }
            (0..count).map(|frame| frame * every).collect()
        }
    };

    let (mut rows, mut shown) = (Rows::default(), ScoreboardFrame::default());
    let mut changes = changes.into_iter().peekable();
    let frame_at = |time_ns| {
        // The first change is the state at the start, whichever time that is.
        let is_due = |it: &ScoreboardFrame| it.whole || it.time.map(ns_of) <= Some(time_ns);
        while let Some(mut change) = changes.next_if(is_due) {
            rows.apply(&mut change);
            (shown.as_of, shown.total) = (change.as_of, change.total);
            shown.marks.append(&mut change.marks);
        }
        ScoreboardFrame {
            time: timestamp_of_ns(time_ns),
            rows: rows.by_rank(),
            marks: std::mem::take(&mut shown.marks),
            ..shown.clone()
        }
    };
    let times = after.into_iter().chain([span]).map(|after| first + after);
    Ok(times.map(frame_at).collect())
}
