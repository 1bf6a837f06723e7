//! Scoreboards as JSON.

use huntlog_proto::v1 as proto;
use huntlog_util::time::Time;
use serde::Serialize;
use serde_json::{Value, json};

use crate::names::short_name;
use crate::shape::{Array, object};

/// Converts the scoreboard of `hunt` to JSON.
pub fn scoreboard(hunt: &str, scoreboard: &proto::GetScoreboardResponse) -> Value {
    json!(scoreboard_response(hunt, scoreboard, None))
}

/// Returns a page of a scoreboard as the HTTP API sends it.
pub fn scoreboard_response(
    hunt: &str,
    scoreboard: &proto::GetScoreboardResponse,
    cursor: Option<&str>,
) -> impl Serialize {
    object! {
        as_of: scoreboard.as_of.as_ref().map(as_of_shape),
        clues: Array(scoreboard.clues.iter().map(clue_shape)),
        cursor if (cursor.is_some()): cursor,
        hunt: hunt,
        rows: Array(scoreboard.rows.iter().map(row_shape)),
        total: scoreboard.total,
    }
}

/// Converts one row of a scoreboard to JSON.
pub fn scoreboard_row(row: &proto::ScoreboardRow) -> Value {
    json!(row_shape(row))
}

fn row_shape(row: &proto::ScoreboardRow) -> impl Serialize {
    object! {
        display_name: &row.display_name,
        display_name_cut: row.display_name_cut,
        last_solve_at: row.last_solve_at.map(Time),
        last_solve_occurred_at: row.last_solve_occurred_at.map(Time),
        last_solve_offset: row.last_solve_offset,
        player: &row.player,
        points: row.points,
        rank: row.rank,
        signed_points: points(row.points, row.signed_points),
        solved: row.solved,
        tie_break_offset: row.tie_break_offset,
    }
}

/// Returns the points with their sign. The unsigned points stop at 0, but reach higher.
pub fn points(unsigned: u64, signed: i64) -> i128 {
    i128::from(unsigned) + i128::from(signed.min(0))
}

/// Converts the attempts and solves of each clue to JSON.
pub fn clue_stats(clues: &[proto::ClueStats]) -> Vec<Value> {
    clues.iter().map(|clue| json!(clue_shape(clue))).collect()
}

fn clue_shape(clue: &proto::ClueStats) -> impl Serialize {
    object! { attempts: clue.attempts, clue: &clue.clue, solves: clue.solves }
}

/// Returns, as JSON, the log position that a response reflects.
pub fn as_of(as_of: Option<&proto::AsOf>) -> Value {
    json!(as_of.map(as_of_shape))
}

pub(crate) fn as_of_shape(as_of: &proto::AsOf) -> impl Serialize {
    object! {
        amendment_unfinished: as_of.amendment_unfinished,
        fold: as_of.fold.map(|fold| object! {
            changes: fold.changes,
            first_log_index: fold.first_log_index,
            origin: short_name(fold.origin().as_str_name(), "FOLD_ORIGIN_"),
        }),
        frozen: as_of.frozen,
        offset: as_of.offset,
        partition: as_of.partition,
        provisional: as_of.provisional,
        revision: as_of.revision,
        time: as_of.time.map(Time),
    }
}

/// Returns the name that people know a player by.
pub fn player_name(row: &proto::ScoreboardRow) -> &str {
    match row.display_name.trim() {
        "" => &row.player,
        name => name,
    }
}
