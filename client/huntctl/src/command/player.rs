//! Players.

use huntlog_client::proto::event::Kind;
use huntlog_client::{Client, event, proto};
use serde_json::json;

use super::append_one;
use super::args::PlayerCommand;
use super::hunt::{as_of, note_moment};
use crate::document::short_name;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::past;
use crate::security::Destination;
use crate::time::format_time_if;

pub(crate) async fn run(
    destination: &Destination,
    format: Format,
    command: PlayerCommand,
) -> Result<(), Failure> {
    let (client, session) = (&destination.client()?, &destination.throwaway_session());
    let submitted = match command {
        PlayerCommand::Get { hunt, player, at } => {
            let at = past::resolve(client, &hunt, at.at).await?;
            return get(client, format, hunt, player, at).await;
        }
        PlayerCommand::Register {
            hunt,
            player,
            name,
            hidden,
            early_by,
        } => {
            let early_by = early_by
                .map(TryInto::try_into)
                .transpose()
                .map_err(|_| Failure::Usage("--early-by is too long".to_owned()))?;
            let registered = proto::PlayerRegistered {
                display_name: name,
                hidden,
                early_by,
            };
            event::of_kind(&hunt, &player, Kind::PlayerRegistered(registered))
        }
        PlayerCommand::Hide { hunt, player } => {
            event::player_visibility_changed(&hunt, &player, true)
        }
        PlayerCommand::Unhide { hunt, player } => {
            event::player_visibility_changed(&hunt, &player, false)
        }
        PlayerCommand::Grant {
            hunt,
            player,
            clue,
            attempts,
        } => {
            let granted = proto::AttemptsGranted {
                clue,
                extra: attempts,
            };
            event::of_kind(&hunt, &player, Kind::AttemptsGranted(granted))
        }
        PlayerCommand::Credit {
            hunt,
            player,
            clue,
            attempt,
            without_points,
            reason,
        } => {
            let credited = proto::ClueCredited {
                clue,
                attempt_offset: attempt,
                without_points,
                reason,
                ..Default::default()
            };
            event::of_kind(&hunt, &player, Kind::ClueCredited(credited))
        }
        PlayerCommand::Revoke {
            hunt,
            player,
            clue,
            reason,
        } => {
            let revoked = proto::ClueRevoked {
                clue,
                reason,
                of_amendment: false,
            };
            event::of_kind(&hunt, &player, Kind::ClueRevoked(revoked))
        }
        PlayerCommand::Adjust {
            hunt,
            player,
            points,
            reason,
        } => {
            let adjusted = proto::PointsAdjusted {
                delta: points,
                reason,
                of_amendment: false,
            };
            event::of_kind(&hunt, &player, Kind::PointsAdjusted(adjusted))
        }
        PlayerCommand::Withdraw { hunt, player } => event::player_withdrawn(&hunt, &player),
        PlayerCommand::Disqualify {
            hunt,
            player,
            reason,
        } => event::player_disqualified(&hunt, &player, &reason),
    };
    append_one(client, format, session, vec![submitted], Vec::new()).await
}

async fn get(
    client: &Client,
    format: Format,
    hunt: String,
    player: String,
    at: Option<proto::Moment>,
) -> Result<(), Failure> {
    let request = proto::GetPlayerRequest {
        partition: client.partition(),
        hunt,
        player,
        consistency: None,
        at,
    };
    let answer = client.player(request).await?;
    let player = answer.player.unwrap_or_default();
    if player.display_name_cut {
        output::print_message("the player's name is too long, and is cut");
    }
    let status = short_name(player.status().as_str_name(), "PLAYER_STATUS_");
    let row = player.row.unwrap_or_default();
    // Releases before 0.6.0 have the points in the row only.
    let points = player.points.max(row.points);
    let lockouts = player.lockouts.iter().map(|it| {
        (
            &it.clue,
            format_time_if(it.until.as_ref()).unwrap_or_default(),
        )
    });
    let lockouts = std::collections::BTreeMap::from_iter(lockouts);
    if format == Format::Json {
        return output::json(&json!({
            "player": player.id,
            "display_name": player.display_name,
            "status": status,
            "rank": row.rank,
            "points": points,
            "hidden": player.hidden,
            "lockouts": lockouts,
            "solved": row.solved,
            "last_solve_offset": row.last_solve_offset,
            "last_solve_at": format_time_if(row.last_solve_at.as_ref()),
            "solved_clues": player.solved_clues,
            "open_clues": player.open_clues,
            "treasures": player.treasures,
            "as_of": as_of(answer.as_of.as_ref()),
        }));
    }
    note_moment(answer.as_of);
    let lockouts = Vec::from_iter(
        lockouts
            .iter()
            .map(|(clue, until)| format!("{clue} until {until}")),
    );
    let rows = [
        ("player", player.id),
        ("name", player.display_name),
        (
            "status",
            if player.hidden {
                status + ", hidden"
            } else {
                status
            },
        ),
        ("rank", row.rank.to_string()),
        ("points", points.to_string()),
        ("solved", player.solved_clues.join(", ")),
        ("open", player.open_clues.join(", ")),
        ("treasures", player.treasures.join(", ")),
        ("locked out", lockouts.join(", ")),
    ];
    let rows = rows.map(|(name, value)| vec![name.to_owned(), value]);
    output::table(&["FIELD", "VALUE"], rows)
}
