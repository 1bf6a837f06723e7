//! The scoreboard, and players' names in tables.

use crate::scoreboard::fetch;
use huntlog_client::{Client, proto};
use huntlog_json::points;
use huntlog_util::csv::Text;
use huntlog_util::text::fitted;
use huntlog_util::time::{format_time, format_time_if};

use super::export::ExportFile;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::past::moment::{AtArgument, Clock, resolve};

/// The widest id or name in a table, in columns.
const NAME_WIDTH: usize = 28;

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
            let fitted = fitted(cell, NAME_WIDTH);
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
    is_csv: bool,
    at: AtArgument,
) -> Result<(), Failure> {
    if is_csv && format == Format::Json {
        return Err(Failure::Usage("give --csv or -o json, not both".to_owned()));
    }
    let board = fetch(client, hunt, limit, resolve(client, hunt, at).await?).await?;
    if (board.rows.len() as u64) < board.total {
        let (shown, total) = (board.rows.len(), board.total);
        output::print_message(&format!("{shown} of {total} rows; show all with --limit 0"));
    }
    if format == Format::Json {
        return output::json(&huntlog_json::scoreboard(hunt, &board));
    }
    note_moment(board.as_of);
    if is_csv {
        return print_csv(&board.rows);
    }
    let rows = board.rows.into_iter().map(|row| {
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

fn print_csv(rows: &[proto::ScoreboardRow]) -> Result<(), Failure> {
    if rows.iter().any(|row| row.display_name_cut) {
        output::print_message("some names are too long, and are cut; `player get` has them whole");
    }
    let mut file = ExportFile::new();
    file.line("rank,player,name,points,solved,last_solve_at,last_solve_occurred_at")?;
    for row in rows {
        file.row(&[
            &row.rank,
            &Text(&row.player),
            &Text(&row.display_name),
            &points(row.points, row.signed_points),
            &row.solved,
            &format_time_if(row.last_solve_at.as_ref()).unwrap_or_default(),
            &format_time_if(row.last_solve_occurred_at.as_ref()).unwrap_or_default(),
        ])?;
    }
    file.finish()
}

/// Says on standard error if a table shows a past moment, or a hunt that is frozen or half amended.
pub(super) fn note_moment(as_of: Option<proto::AsOf>) {
    let as_of = as_of.unwrap_or_default();
    if as_of.fold.is_some() {
        let (time, offset, revision) = (
            format_time(&as_of.time.unwrap_or_default()),
            as_of.offset,
            as_of.revision,
        );
        output::print_message(&format!("as of {time}, offset:{offset}, rev:{revision}"));
    }
    if as_of.amendment_unfinished {
        let text = "an amendment of this hunt has not ended yet; the public sees the hunt as it was before";
        output::print_message(text);
    } else if as_of.frozen {
        output::print_message("the public's view of this hunt is frozen");
    }
}
