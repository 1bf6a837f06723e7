//! `hunt history`: the scoreboard over time.

use std::ops::ControlFlow;

use crate::{lookup, scoreboard};
use huntlog_client::proto::get_scoreboard_history_request::Frames;
use huntlog_client::proto::moment::Moment;
use huntlog_client::{Client, Timeline, proto};
use huntlog_json::{as_of, event_type, player_name, points, scoreboard_row};
use huntlog_util::text::fitted;
use huntlog_util::time::{format_time_if, ns_of};
use serde_json::json;
use unicode_width::UnicodeWidthStr as _;

use super::args::HistoryArguments;
use super::frames::{Rows, by_occurred_times, make_whole, use_occurred_times};
use super::moment::{Clock, resolve_by};
use super::plot;
use crate::failure::Failure;
use crate::output::{self, Format};

/// The widths of a name and of a line of places in the table, in columns.
const NAME_WIDTH: usize = 24;
const PLACES_WIDTH: usize = 76;

/// Says so if the `first` frame is after the hunt's start.
async fn note_late_start(client: &Client, hunt: &str, first: proto::AsOf) -> Result<(), Failure> {
    let started = lookup::hunt(client, hunt).await?.started_at.map(ns_of);
    if first.revision > 1 && started < first.time.map(ns_of) {
        output::print_message(
            "the hunt's start is left out: it is deleted, or on a node that was not reached",
        );
    }
    Ok(())
}

pub(crate) async fn history(
    client: &Client,
    format: Format,
    arguments: HistoryArguments,
) -> Result<(), Failure> {
    let HistoryArguments { hunt, top, .. } = &arguments;
    let spacing = match arguments.every {
        Some(every) => Frames::Every(
            every
                .try_into()
                .map_err(|_| Failure::Usage("--every is too long".to_owned()))?,
        ),
        None if arguments.changes => Frames::Changes(()),
        None => Frames::Count(arguments.frames.unwrap_or(if arguments.plot.is_some() {
            200
        } else {
            20
        })),
    };
    for player in &arguments.player {
        lookup::player(client, hunt, player, None).await?;
    }
    let timeline = match arguments.clock {
        Clock::Log => None,
        Clock::Occurred => Some(client.timeline(hunt).await?),
    };
    let timeline = timeline.as_ref();
    let first = arguments
        .from
        .or(timeline.map(|it| Moment::Time(it.first()).into()));
    let mut request = proto::GetScoreboardHistoryRequest {
        public_view: false,
        hunt: hunt.clone(),
        first: resolve_by(client, hunt, first, timeline).await?,
        last: resolve_by(client, hunt, arguments.to, timeline).await?,
        // A node knows only the log's time, so frames by another clock are made here.
        frames: Some(timeline.map_or(spacing, |_| Frames::Changes(()))),
        top: *top,
        players: arguments.player.clone(),
        consistency: None,
    };
    let fetch = async |request| {
        let mut frames = client.scoreboard_history(request).await?;
        if let (None, Some(frame)) = (first, frames.first()) {
            note_late_start(client, hunt, frame.as_of.unwrap_or_default()).await?;
        }
        frames.pop_if(|it| arguments.changes && arguments.to.is_none() && is_empty(it));
        let Some(timeline) = timeline else {
            return Ok(make_whole(frames));
        };
        let ends = [first, arguments.to].map(|at| at?.occurred_time(timeline));
        by_occurred_times(frames, timeline, ends, spacing)
    };

    let Some(file) = &arguments.plot else {
        if !arguments.changes {
            return print_frames(format, &fetch(request).await?);
        }
        let start = print_changes(client, format, request, timeline).await?;
        return match start.filter(|_| first.is_none()) {
            Some(start) => note_late_start(client, hunt, start).await,
            None => Ok(()),
        };
    };
    // Those who end at the top are followed from the start, wherever they stand.
    let room = 100_usize
        .saturating_sub(request.players.len())
        .clamp(1, *top as usize);
    let board = scoreboard::fetch(client, hunt, room as u64, request.last).await?;
    let winners = board.rows;
    request
        .players
        .retain(|player| winners.iter().all(|row| row.player != *player));
    request
        .players
        .splice(0..0, winners.into_iter().map(|row| row.player));
    request.top = 1;
    let players = request.players.clone();
    let frames = fetch(request).await?;
    let svg = plot::draw_ranks(hunt, &players, &frames, arguments.clock)
        .map_err(|error| Failure::Other(format!("drawing the plot: {error}")))?;
    std::fs::write(file, svg).map_err(Failure::io(format!("writing {}", file.display())))?;
    match format {
        Format::Json => {
            let file = file.to_string_lossy();
            output::json(&json!({"plot": file, "frames": frames.len(), "players": players}))
        }
        Format::Table => output::line(&format!(
            "{}: {} players in {} frames",
            file.display(),
            players.len(),
            frames.len()
        )),
    }
}

/// The last frame is at the end of the range, also if that is the last change. It then says nothing.
fn is_empty(frame: &proto::ScoreboardFrame) -> bool {
    !frame.whole && frame.rows.len() + frame.gone.len() + frame.marks.len() == 0
}

/// Prints the frames of all changes as they arrive, and returns the moment of the first.
async fn print_changes(
    client: &Client,
    format: Format,
    request: proto::GetScoreboardHistoryRequest,
    timeline: Option<&Timeline>,
) -> Result<Option<proto::AsOf>, Failure> {
    let (mut rows, mut frames, has_end) = (Rows::default(), Vec::new(), request.last.is_some());
    let (mut start, mut printed) = (None, Ok(()));
    // After a break, the frames begin again. Those up to the last offset are then left out.
    let (mut last_offset, mut repeated_offset) = (None, None);
    let receive = |mut frame: proto::ScoreboardFrame| {
        let (offset, is_wanted) = (
            frame.as_of.map(|it| it.offset),
            has_end || !is_empty(&frame),
        );
        if frame.whole {
            (start, repeated_offset) = (start.or(frame.as_of), last_offset);
        }
        rows.make_whole(&mut frame);
        if is_wanted && offset > repeated_offset {
            if frames.len() * (frame.rows.len() + 1) >= output::TABLE_ROWS_MAX {
                printed = print_frames(format, &std::mem::take(&mut frames));
            }
            if let Some(timeline) = timeline {
                use_occurred_times(&mut frame, timeline);
            }
            last_offset = offset;
            frames.push(frame);
        }
        match printed {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    };
    client.read_scoreboard_history(request, receive).await?;
    printed?;
    print_frames(format, &frames).map(|()| start)
}

fn print_frames(format: Format, frames: &[proto::ScoreboardFrame]) -> Result<(), Failure> {
    if format == Format::Json {
        let mark = |mark: &proto::Mark| {
            json!({
                "offset": mark.offset,
                "time": format_time_if(mark.time.as_ref()),
                "type": event_type(mark.r#type()),
                "player": mark.player,
                "clue": mark.clue,
            })
        };
        return frames.iter().try_for_each(|frame| {
            output::json_line(&json!({
                "time": format_time_if(frame.time.as_ref()),
                "as_of": as_of(frame.as_of.as_ref()),
                "total": frame.total,
                "rows": Vec::from_iter(frame.rows.iter().map(scoreboard_row)),
                "marks": Vec::from_iter(frame.marks.iter().map(mark)),
                "marks_left_out": frame.marks_left_out,
            }))
        });
    }
    let mut rows = Vec::new();
    for frame in frames {
        let mut cells = vec![
            format_time_if(frame.time.as_ref()).unwrap_or_default(),
            frame.as_of.unwrap_or_default().revision.to_string(),
            (frame.marks.len() as u64 + frame.marks_left_out).to_string(),
            String::new(),
        ];
        for row in &frame.rows {
            let name = fitted(player_name(row), NAME_WIDTH);
            let points = points(row.points, row.signed_points);
            let place = format!("{}. {name} ({points})  ", row.rank);
            if cells[3].width() + place.width() > PLACES_WIDTH {
                rows.push(std::mem::replace(&mut cells, vec![String::new(); 4]));
            }
            cells[3] += &place;
        }
        rows.push(cells);
    }
    output::table(
        &["TIME", "REVISION#", "MARKS#", "RANK. PLAYER (POINTS)"],
        rows,
    )
}
