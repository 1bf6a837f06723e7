//! Scoreboards as JSON.

use huntlog_proto::v1 as proto;
use serde_json::{Value, json};

use crate::names::short_name;
use crate::time::format_time_if;

/// Converts the scoreboard of `hunt` to JSON.
pub fn scoreboard(hunt: &str, scoreboard: &proto::GetScoreboardResponse) -> Value {
    json!({
        "hunt": hunt,
        "total": scoreboard.total,
        "rows": Vec::from_iter(scoreboard.rows.iter().map(scoreboard_row)),
        "clues": clue_stats(&scoreboard.clues),
        "as_of": as_of(scoreboard.as_of.as_ref()),
    })
}

/// Converts one row of a scoreboard to JSON.
pub fn scoreboard_row(row: &proto::ScoreboardRow) -> Value {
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

/// Returns the points with their sign. A release before 0.8.0 sends only the unsigned ones.
pub fn points(unsigned: u64, signed: i64) -> i128 {
    i128::from(unsigned) + i128::from(signed.min(0))
}

/// Converts the attempts and solves of each clue to JSON.
pub fn clue_stats(clues: &[proto::ClueStats]) -> Vec<Value> {
    let clues = clues.iter();
    clues
        .map(|clue| json!({"clue": clue.clue, "attempts": clue.attempts, "solves": clue.solves}))
        .collect()
}

/// Returns, as JSON, the log position that a response reflects.
pub fn as_of(as_of: Option<&proto::AsOf>) -> Value {
    let fold = |fold: proto::Fold| {
        json!({
            "origin": short_name(fold.origin().as_str_name(), "FOLD_ORIGIN_"),
            "first_log_index": fold.first_log_index,
            "changes": fold.changes,
        })
    };
    as_of.map_or(Value::Null, |as_of| {
        json!({
            "partition": as_of.partition,
            "offset": as_of.offset,
            "time": format_time_if(as_of.time.as_ref()),
            "revision": as_of.revision,
            "provisional": as_of.provisional,
            "frozen": as_of.frozen,
            "fold": as_of.fold.map(fold),
        })
    })
}

/// Returns the name that people know a player by.
pub fn player_name(row: &proto::ScoreboardRow) -> &str {
    match row.display_name.trim() {
        "" => &row.player,
        name => name,
    }
}
