//! The answers about hunts, players and sessions.

use std::collections::BTreeMap;

use huntlog_ids::PartitionId;
use huntlog_machine::{
    ClueStats, Hunt, PlayerRef, PlayerStatus, ScoreboardRow, SessionInfo, TreasureStats,
};
use huntlog_proto::v1;

use super::definition::{beginning, definition_to_proto, has_long_title};
use super::faults::{Faults, InvalidRequest};
use super::time::{deadline_of_ms, duration_to_proto, timestamp_of_ms, timestamp_to_proto};
use crate::limits;

pub(crate) fn hunt_id(hunt: &str) -> Result<(), InvalidRequest> {
    let mut faults = Faults::default();
    faults.id(hunt, "hunt");
    faults.finish(())
}

pub(crate) fn player_id(hunt: &str, player: &str) -> Result<(), InvalidRequest> {
    let mut faults = Faults::default();
    faults.id(hunt, "hunt");
    faults.id(player, "player");
    faults.finish(())
}

/// Converts a hunt, with everything known about it.
pub(crate) fn hunt_to_proto(hunt: &Hunt) -> v1::Hunt {
    let definition = hunt.definition();
    v1::Hunt {
        id: hunt.id().to_owned(),
        state: hunt.state().number().into(),
        definition: Some(definition_to_proto(&definition)),
        revision: hunt.revision(),
        players: hunt.player_count(),
        clues: hunt.clue_stats().map(clue_stats_to_proto).collect(),
        treasures: hunt
            .treasure_stats(limits::HUNT_WINNERS_MAX)
            .map(treasure_stats_to_proto)
            .collect(),
        titles_cut: has_long_title(&definition),
        state_revision: hunt.state_revision(),
        started_at: hunt.started_ms().map(timestamp_of_ms),
    }
}

/// Converts a hunt with the statistics of its `frozen` copy. Its state and definition are no secret.
pub(crate) fn frozen_hunt_to_proto(present: &Hunt, frozen: &Hunt) -> v1::Hunt {
    let (mut hunt, then) = (hunt_to_proto(present), hunt_to_proto(frozen));
    let clues = BTreeMap::from_iter(then.clues.iter().map(|it| (&it.clue, it)));
    for stats in &mut hunt.clues {
        let then = clues.get(&stats.clue);
        (stats.attempts, stats.solves) = then.map_or((0, 0), |it| (it.attempts, it.solves));
    }
    let treasures = BTreeMap::from_iter(then.treasures.iter().map(|it| (&it.treasure, it)));
    for stats in &mut hunt.treasures {
        let then = treasures.get(&stats.treasure);
        let winners = then.map(|it| (it.winners.clone(), it.winner_count));
        (stats.winners, stats.winner_count) = winners.unwrap_or_default();
    }
    v1::Hunt {
        revision: then.revision,
        players: then.players,
        state_revision: then.state_revision,
        ..hunt
    }
}

pub(crate) fn summary_to_proto(partition: PartitionId, hunt: &Hunt) -> v1::HuntSummary {
    let title = beginning(hunt.title());
    v1::HuntSummary {
        partition: partition.0,
        id: hunt.id().to_owned(),
        title: title.to_owned(),
        title_cut: title.len() < hunt.title().len(),
        state: hunt.state().number().into(),
        revision: hunt.revision(),
        players: hunt.player_count(),
    }
}

/// Converts a clue's counts of attempts and solves.
pub(crate) fn clue_stats_to_proto(stats: ClueStats<'_>) -> v1::ClueStats {
    v1::ClueStats {
        clue: stats.clue.to_owned(),
        attempts: stats.attempts,
        solves: stats.solves,
    }
}

pub(super) fn treasure_stats_to_proto(stats: TreasureStats<'_>) -> v1::TreasureStats {
    v1::TreasureStats {
        treasure: stats.treasure.to_owned(),
        limit: stats.limit,
        winners: owned(stats.winners.into_iter()),
        winner_count: stats.winner_count,
    }
}

/// Returns what the public view has in place of a player's id.
pub(super) fn public_id(player: &PlayerRef<'_>) -> String {
    format!("#{}", player.number())
}

/// Converts a player of a hunt, at log time `time_ms`. Here and in rows, the name is that in the
/// `present` hunt, so that a new name replaces the old one at every moment.
pub(crate) fn player_to_proto(player: PlayerRef<'_>, present: &Hunt, time_ms: u64) -> v1::Player {
    let status = match player.status() {
        PlayerStatus::Active => v1::PlayerStatus::Active,
        PlayerStatus::Withdrawn => v1::PlayerStatus::Withdrawn,
        PlayerStatus::Disqualified => v1::PlayerStatus::Disqualified,
    };
    let name = present.name_of(player.id());
    let display_name = beginning(name);
    v1::Player {
        id: player.id().to_owned(),
        public_id: public_id(&player),
        display_name: display_name.to_owned(),
        display_name_cut: display_name.len() < name.len(),
        status: status.into(),
        row: player.row().map(|row| row_within(&row, "", 0)),
        solved_clues: owned(player.solved_clues()),
        open_clues: owned(player.open_clues(time_ms)),
        hidden: player.is_hidden(),
        points: player.points(),
        signed_points: player.signed_points(),
        progress: player
            .progress()
            .map(|it| v1::ClueProgress {
                clue: it.clue.to_owned(),
                attempts: it.attempts,
                attempts_left: it.attempts_left,
                hints: owned(it.hints.into_iter()),
            })
            .collect(),
        lockouts: player
            .lockouts(time_ms)
            .map(|(clue, until_ms)| v1::ClueLockout {
                clue: clue.to_owned(),
                until: Some(deadline_of_ms(until_ms)),
            })
            .collect(),
        treasures: owned(player.treasures()),
    }
}

pub(crate) fn row_to_proto(row: &ScoreboardRow<'_>, present: &Hunt) -> v1::ScoreboardRow {
    row_within(row, present.name_of(row.player), limits::TEXT_BYTES_MAX)
}

/// Converts a page of the scoreboard. Long names are cut if the page has very many rows.
pub(crate) fn rows_to_proto(rows: &[ScoreboardRow<'_>], present: &Hunt) -> Vec<v1::ScoreboardRow> {
    let share = limits::SCOREBOARD_NAMES_BYTES_MAX / rows.len().max(1);
    rows.iter()
        .map(|row| row_within(row, present.name_of(row.player), share))
        .collect()
}

fn row_within(
    row: &ScoreboardRow<'_>,
    whole_name: &str,
    name_bytes_max: usize,
) -> v1::ScoreboardRow {
    let name = beginning(whole_name);
    let name = &name[..name.floor_char_boundary(name_bytes_max)];
    v1::ScoreboardRow {
        display_name: name.to_owned(),
        display_name_cut: name.len() < whole_name.len(),
        signed_points: row.signed_points,
        tie_break_offset: row.tie_break_offset,
        rank: row.rank,
        player: row.player.to_owned(),
        points: row.points,
        solved: row.solved,
        last_solve_offset: row.last_solve.map(|solve| solve.offset),
        last_solve_at: row.last_solve.map(|solve| timestamp_of_ms(solve.time_ms)),
        last_solve_occurred_at: row
            .last_solve
            .and_then(|solve| solve.occurred_at)
            .map(timestamp_to_proto),
    }
}

pub(crate) fn session_to_proto(session: &SessionInfo<'_>) -> v1::SessionInfo {
    v1::SessionInfo {
        session: session.name.to_owned(),
        epoch: session.epoch,
        last_sequence: session.last_sequence,
        idle: Some(duration_to_proto(session.idle_ms)),
    }
}

fn owned<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    names.map(str::to_owned).collect()
}
