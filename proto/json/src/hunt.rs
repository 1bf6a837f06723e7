//! Hunts and players as JSON.

use std::collections::BTreeMap;

use huntlog_proto::v1 as proto;
use serde_json::{Value, json};

use crate::definition::Definition;
use crate::names::{hunt_state, short_name};
use crate::scoreboard::{as_of, clue_stats, points};
use crate::time::format_time_if;

/// Converts a hunt, and the log position that it reflects, to JSON.
pub fn hunt(hunt: &proto::Hunt, position: Option<&proto::AsOf>) -> Value {
    let treasures = hunt.treasures.iter().map(|it| {
        json!({
            "treasure": it.treasure,
            "limit": it.limit,
            "winners": it.winners,
            "further_winners": further_winners(it),
        })
    });
    json!({
        "hunt": hunt.id,
        "state": hunt_state(hunt.state),
        "revision": hunt.revision,
        "state_revision": hunt.state_revision,
        "started_at": format_time_if(hunt.started_at.as_ref()),
        "players": hunt.players,
        "definition": hunt.definition.as_ref().map(Definition::from),
        "clues": clue_stats(&hunt.clues),
        "treasures": Vec::from_iter(treasures),
        "as_of": as_of(position),
    })
}

/// Returns the number of winners that a node's response counts but does not list.
pub fn further_winners(treasure: &proto::TreasureStats) -> u64 {
    let named = treasure.winners.len() as u64;
    treasure.winner_count.saturating_sub(named)
}

/// Converts a row of the list of hunts to JSON.
pub fn hunt_summary(hunt: &proto::HuntSummary) -> Value {
    json!({
        "hunt": hunt.id,
        "partition": hunt.partition,
        "title": hunt.title,
        "title_cut": hunt.title_cut,
        "state": hunt_state(hunt.state),
        "revision": hunt.revision,
        "players": hunt.players,
    })
}

/// Returns the name of a player's status, in lower case.
pub fn player_status(player: &proto::Player) -> String {
    short_name(player.status().as_str_name(), "PLAYER_STATUS_")
}

/// Returns a player's points with their sign.
pub fn player_points(player: &proto::Player) -> i128 {
    // Releases before 0.6.0 have the points in the row only.
    let of_row = player.row.as_ref().map_or(0, |row| row.points);
    points(player.points.max(of_row), player.signed_points)
}

/// Returns the end of each of a player's lockouts, by clue.
pub fn lockouts(player: &proto::Player) -> BTreeMap<&str, String> {
    let until = |it: &proto::ClueLockout| format_time_if(it.until.as_ref()).unwrap_or_default();
    (player.lockouts.iter().map(|it| (&*it.clue, until(it)))).collect()
}

/// Converts a player to JSON.
pub fn player(player: &proto::Player) -> Value {
    let row = player.row.clone().unwrap_or_default();
    let progress = player.progress.iter().map(|it| {
        json!({"clue": it.clue, "attempts": it.attempts, "attempts_left": it.attempts_left, "hints": it.hints})
    });
    json!({
        "player": player.id,
        "display_name": player.display_name,
        "status": player_status(player),
        "rank": row.rank,
        "points": player_points(player).max(0),
        "signed_points": player_points(player),
        "hidden": player.hidden,
        "lockouts": lockouts(player),
        "solved": row.solved,
        "last_solve_offset": row.last_solve_offset,
        "last_solve_at": format_time_if(row.last_solve_at.as_ref()),
        "solved_clues": player.solved_clues,
        "open_clues": player.open_clues,
        "progress": Vec::from_iter(progress),
        "treasures": player.treasures,
    })
}
