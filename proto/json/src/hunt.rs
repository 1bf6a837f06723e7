//! Hunts and players as JSON.

use std::collections::BTreeMap;

use huntlog_proto::v1 as proto;
use huntlog_util::time::{Time, format_time_if};
use serde::Serialize;
use serde_json::{Value, json};

use crate::definition::Definition;
use crate::names::{hunt_state, short_name};
use crate::scoreboard::{as_of, as_of_shape, clue_stats, points};
use crate::shape::{Array, object};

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
    points(player.points, player.signed_points)
}

/// Returns the end of each of a player's lockouts, by clue.
pub fn lockouts(player: &proto::Player) -> BTreeMap<&str, String> {
    let until = |it: &proto::ClueLockout| format_time_if(it.until.as_ref()).unwrap_or_default();
    (player.lockouts.iter().map(|it| (&*it.clue, until(it)))).collect()
}

/// Converts a player to JSON.
pub fn player(player: &proto::Player) -> Value {
    json!(player_shape(player, false, None))
}

/// Returns a player as the HTTP API sends it.
pub fn player_response(
    player: &proto::Player,
    as_of: Option<&proto::AsOf>,
    cursor: &str,
) -> impl Serialize {
    player_shape(player, true, Some((as_of, cursor)))
}

/// Returns a page of players as the HTTP API sends it.
pub fn players_response(page: &proto::ListPlayersResponse, cursor: &str) -> impl Serialize {
    object! {
        as_of: page.as_of.as_ref().map(as_of_shape),
        cursor: cursor,
        next_page_token: &page.next_page_token,
        players: Array(page.players.iter().map(|player| player_shape(player, true, None))),
        total: page.total,
    }
}

fn player_shape(
    player: &proto::Player,
    with_flags: bool,
    position: Option<(Option<&proto::AsOf>, &str)>,
) -> impl Serialize {
    let row = player.row.as_ref();
    let (as_of, cursor) = position.unwrap_or_default();
    object! {
        as_of if (position.is_some()): as_of.map(as_of_shape),
        cursor if (position.is_some()): cursor,
        display_name: &player.display_name,
        display_name_cut if (with_flags && player.display_name_cut): true,
        hidden: player.hidden,
        last_solve_at: row.and_then(|row| row.last_solve_at).map(Time),
        last_solve_offset: row.and_then(|row| row.last_solve_offset),
        lockouts: lockouts(player),
        open_clues: &player.open_clues,
        player: &player.id,
        points: player_points(player).max(0),
        progress: Array(player.progress.iter().map(|progress| object! {
            attempts: progress.attempts,
            attempts_left: progress.attempts_left,
            clue: &progress.clue,
            hints: &progress.hints,
        })),
        public_id if (!player.public_id.is_empty()): &player.public_id,
        rank: row.map_or(0, |row| row.rank),
        signed_points: player_points(player),
        solved: row.map_or(0, |row| row.solved),
        solved_clues: &player.solved_clues,
        status: player_status(player),
        treasures: &player.treasures,
    }
}
