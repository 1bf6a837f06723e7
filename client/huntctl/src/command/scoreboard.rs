//! The scoreboard, and players' names in tables.

use huntlog_client::{Client, proto};
use serde_json::{Value, json};

use super::hunt::{as_of, clue_stats, note_moment};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::past::args::{AtArgument, Clock};
use crate::past::resolve;
use crate::time::format_time_if;

/// The maximum number of rows to request at once.
const PAGE: u32 = 10_000;
/// The widest id or name in a table, in columns.
const NAME_WIDTH: usize = 28;

/// Returns the points with their sign. A release before 0.8.0 sends only the unsigned ones.
pub(crate) fn points(unsigned: u64, signed: i64) -> i128 {
    i128::from(unsigned) + i128::from(signed.min(0))
}

/// Returns the name that people know a player by.
pub(crate) fn name_of(row: &proto::ScoreboardRow) -> &str {
    match row.display_name.trim() {
        "" => &row.player,
        name => name,
    }
}

/// Prints a table whose second and third columns are the id and the name of a player. Long ones are
/// cut, and names that would only repeat the ids are left out.
pub(super) fn table_of_players(
    columns: &[&str],
    mut rows: Vec<Vec<String>>,
) -> Result<(), Failure> {
    let mut columns = columns.to_vec();
    let has_names = rows
        .iter()
        .any(|row| !row[2].is_empty() && row[2] != row[1]);
    let mut is_cut = false;
    for row in &mut rows {
        for cell in &mut row[1..2 + usize::from(has_names)] {
            let fitted = output::fitted(cell, NAME_WIDTH);
            is_cut |= fitted.contains('…') && fitted != *cell;
            *cell = fitted;
        }
        if !has_names {
            row.remove(2);
        }
    }
    if !has_names {
        columns.remove(2);
    }
    if is_cut {
        output::print_message("long names are cut; -o json has them whole");
    }
    output::table(&columns, rows)
}

pub(super) async fn show(
    client: &Client,
    format: Format,
    hunt: &str,
    limit: u64,
    at: AtArgument,
) -> Result<(), Failure> {
    let (rows, last) = fetch(client, hunt, limit, resolve(client, hunt, at).await?).await?;
    if (rows.len() as u64) < last.total {
        let (shown, total) = (rows.len(), last.total);
        output::print_message(&format!("{shown} of {total} rows; show all with --limit 0"));
    }
    if format == Format::Json {
        return output::json(&json!({
            "hunt": hunt,
            "total": last.total,
            "rows": Vec::from_iter(rows.iter().map(row_to_json)),
            "clues": clue_stats(&last.clues),
            "as_of": as_of(last.as_of.as_ref()),
        }));
    }
    note_moment(last.as_of);
    let rows = rows.into_iter().map(|row| {
        let time = match at.clock {
            Clock::Log => row.last_solve_at,
            Clock::Occurred => row.last_solve_occurred_at,
        };
        let offset = row.tie_break_offset.or(row.last_solve_offset);
        vec![
            row.rank.to_string(),
            row.player,
            row.display_name,
            points(row.points, row.signed_points).to_string(),
            row.solved.to_string(),
            offset.map_or_else(|| "-".to_owned(), |it| it.to_string()),
            format_time_if(time.as_ref()).unwrap_or_else(|| "-".to_owned()),
        ]
    });
    let time = match at.clock {
        Clock::Log => "LAST SOLVE (LOGGED)",
        Clock::Occurred => "LAST SOLVE (OCCURRED)",
    };
    let columns = [
        "RANK#",
        "PLAYER",
        "NAME",
        "POINTS#",
        "SOLVED#",
        "TIE OFFSET#",
        time,
    ];
    table_of_players(&columns, rows.collect())
}

/// Fetches the best `limit` rows (all when 0). Returns them and the last page.
pub(crate) async fn fetch(
    client: &Client,
    hunt: &str,
    limit: u64,
    at: Option<proto::Moment>,
) -> Result<(Vec<proto::ScoreboardRow>, proto::GetScoreboardResponse), Failure> {
    let wanted = if limit == 0 { u64::MAX } else { limit };
    let mut rows = Vec::new();
    loop {
        let left = wanted - rows.len() as u64;
        let request = proto::GetScoreboardRequest {
            partition: client.partition(),
            hunt: hunt.to_owned(),
            page_size: u32::try_from(left).unwrap_or(PAGE).min(PAGE),
            skip: rows.len() as u64,
            consistency: None,
            at,
        };
        let mut page = client.scoreboard(request).await?;
        let got = page.rows.len();
        rows.append(&mut page.rows);
        if got == 0 || rows.len() as u64 >= wanted.min(page.total) {
            return Ok((rows, page));
        }
    }
}

pub(crate) fn row_to_json(row: &proto::ScoreboardRow) -> Value {
    json!({
        "rank": row.rank,
        "player": row.player,
        "display_name": row.display_name,
        "display_name_cut": row.display_name_cut,
        "points": row.points,
        "signed_points": points(row.points, row.signed_points),
        "tie_break_offset": row.tie_break_offset,
        "solved": row.solved,
        "last_solve_offset": row.last_solve_offset,
        "last_solve_at": format_time_if(row.last_solve_at.as_ref()),
        "last_solve_occurred_at": format_time_if(row.last_solve_occurred_at.as_ref()),
    })
}
