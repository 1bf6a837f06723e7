//! `hunt history`: the scoreboard over time.

use std::collections::BTreeMap;

use huntlog_client::proto::get_scoreboard_history_request::Frames;
use huntlog_client::{Client, proto};
use serde_json::json;

use super::args::HistoryArguments;
use super::{plot, resolve};
use crate::command::hunt::{as_of, row_to_json, scoreboard};
use crate::document::event_type;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::time::format_time_if;

pub(crate) async fn history(
    client: &Client,
    format: Format,
    arguments: HistoryArguments,
) -> Result<(), Failure> {
    let HistoryArguments { hunt, top, .. } = &arguments;
    let frames = match arguments.every {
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
    let mut request = proto::GetScoreboardHistoryRequest {
        hunt: hunt.clone(),
        first: resolve(client, hunt, arguments.from).await?,
        last: resolve(client, hunt, arguments.to).await?,
        frames: Some(frames),
        top: *top,
        players: arguments.player.clone(),
        consistency: None,
    };

    let Some(file) = &arguments.plot else {
        return print_frames(
            format,
            &whole_frames(client.scoreboard_history(request).await?),
        );
    };
    // Those who end at the top are followed from the start, wherever they stand.
    let room = 100_usize
        .saturating_sub(request.players.len())
        .clamp(1, *top as usize);
    let (winners, _) = scoreboard(client, hunt, room as u64, request.last).await?;
    request
        .players
        .retain(|player| winners.iter().all(|row| row.player != *player));
    request
        .players
        .splice(0..0, winners.into_iter().map(|row| row.player));
    request.top = 1;
    let players = request.players.clone();
    let frames = whole_frames(client.scoreboard_history(request).await?);
    let svg = plot::draw_ranks(hunt, &players, &frames)
        .map_err(|error| Failure::Other(format!("drawing the plot: {error}")))?;
    std::fs::write(file, svg).map_err(Failure::io(format!("writing {}", file.display())))?;
    match format {
        Format::Json => {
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

/// Gives each frame all its rows, by rank, in place of those that have changed.
fn whole_frames(mut frames: Vec<proto::ScoreboardFrame>) -> Vec<proto::ScoreboardFrame> {
    let mut rows = BTreeMap::new();
    for frame in &mut frames {
        for player in &frame.gone {
            rows.remove(player);
        }
        rows.extend(frame.rows.drain(..).map(|row| (row.player.clone(), row)));
        frame.rows.extend(rows.values().cloned());
        frame.rows.sort_unstable_by_key(|row| row.rank);
    }
    frames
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
                "rows": Vec::from_iter(frame.rows.iter().map(row_to_json)),
                "marks": Vec::from_iter(frame.marks.iter().map(mark)),
                "marks_left_out": frame.marks_left_out,
            }))
        });
    }
    let rows = frames.iter().map(|frame| {
        let places = frame
            .rows
            .iter()
            .map(|row| format!("{}. {} ({})", row.rank, row.player, row.points));
        vec![
            format_time_if(frame.time.as_ref()).unwrap_or_default(),
            frame.as_of.unwrap_or_default().revision.to_string(),
            (frame.marks.len() as u64 + frame.marks_left_out).to_string(),
            Vec::from_iter(places).join("  "),
        ]
    });
    output::table(
        &["TIME", "REVISION#", "MARKS#", "RANK. PLAYER (POINTS)"],
        rows,
    )
}
