//! Players.

use huntlog_client::proto::event::Kind;
use huntlog_client::{CallError, Client, event, proto};
use huntlog_json::{as_of, lockouts, player_points, player_status};

use super::args::PlayerCommand;
use super::erasure;
use super::scoreboard::{note_moment, table_of_players};
use crate::append::append_one;
use crate::destination::Destination;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::scoreboard::read_players;
use crate::{lookup, past};

pub(crate) async fn run(
    destination: &Destination,
    format: Format,
    command: PlayerCommand,
    yes: bool,
) -> Result<(), Failure> {
    let (client, session) = (&destination.client()?, &destination.throwaway_session());
    let submitted = match command {
        PlayerCommand::Get { hunt, player, at } => {
            let at = past::resolve(client, &hunt, at).await?;
            return get(client, format, &hunt, &player, at).await;
        }
        PlayerCommand::List { hunt, at } => {
            let at = past::resolve(client, &hunt, at).await?;
            return list(client, format, hunt, at).await;
        }
        PlayerCommand::Register {
            hunt,
            player,
            name,
            hidden,
            visible,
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
                visible,
            };
            event::of_kind(&hunt, &player, Kind::PlayerRegistered(registered))
        }
        PlayerCommand::Hide { hunt, player } => {
            event::player_visibility_changed(&hunt, &player, true)
        }
        PlayerCommand::Unhide { hunt, player } => {
            event::player_visibility_changed(&hunt, &player, false)
        }
        PlayerCommand::Rename { hunt, player, name } => {
            let renamed = proto::PlayerRenamed { display_name: name };
            event::of_kind(&hunt, &player, Kind::PlayerRenamed(renamed))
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
            let attempted = match attempt {
                Some(offset) => read_attempt(client, &hunt, &player, offset).await?,
                None => proto::CommittedEvent::default(),
            };
            let credited = proto::ClueCredited {
                clue,
                attempt_offset: attempt,
                solved_at: attempted.committed_at,
                without_points,
                reason,
                ..Default::default()
            };
            proto::Event {
                occurred_at: attempted.event.and_then(|it| it.occurred_at),
                ..event::of_kind(&hunt, &player, Kind::ClueCredited(credited))
            }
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
        PlayerCommand::Erase { hunt, player } => {
            return erasure::run(client, format, &hunt, Some(&player), yes).await;
        }
        PlayerCommand::Withdraw { hunt, player } => event::player_withdrawn(&hunt, &player),
        PlayerCommand::Disqualify {
            hunt,
            player,
            reason,
        } => event::player_disqualified(&hunt, &player, &reason),
        PlayerCommand::Reinstate {
            hunt,
            player,
            reason,
        } => event::of_kind(
            &hunt,
            &player,
            Kind::PlayerReinstated(proto::PlayerReinstated { reason }),
        ),
    };
    append_one(client, format, session, vec![submitted], Vec::new()).await
}

async fn get(
    client: &Client,
    format: Format,
    hunt: &str,
    player: &str,
    at: Option<proto::Moment>,
) -> Result<(), Failure> {
    let response = lookup::player(client, hunt, player, at).await?;
    let player = response.player.unwrap_or_default();
    if player.display_name_cut {
        output::print_message("the player's name is too long, and is cut");
    }
    if format == Format::Json {
        let mut document = huntlog_json::player(&player);
        document["as_of"] = as_of(response.as_of.as_ref());
        return output::json(&document);
    }
    note_moment(response.as_of);
    let lockouts = lockouts(&player).into_iter();
    let lockouts = Vec::from_iter(lockouts.map(|(clue, until)| format!("{clue} until {until}")));
    let progress = player.progress.iter();
    let left = progress
        .clone()
        .filter_map(|it| Some(format!("{}: {}", it.clue, it.attempts_left?)));
    let hints = progress.flat_map(|it| it.hints.iter().map(|hint| format!("{}/{hint}", it.clue)));
    let rows = [
        ("player", player.id.clone()),
        ("name", player.display_name.clone()),
        ("status", describe_status(&player)),
        ("rank", rank(&player)),
        ("points", player_points(&player).to_string()),
        ("solved", player.solved_clues.join(", ")),
        ("open", player.open_clues.join(", ")),
        ("attempts left", Vec::from_iter(left).join(", ")),
        ("hints taken", Vec::from_iter(hints).join(", ")),
        ("treasures", player.treasures.join(", ")),
        ("locked out", lockouts.join(", ")),
    ];
    let rows = rows.map(|(name, value)| vec![name.to_owned(), value]);
    output::table(&["FIELD", "VALUE"], rows)
}

async fn list(
    client: &Client,
    format: Format,
    hunt: String,
    at: Option<proto::Moment>,
) -> Result<(), Failure> {
    if format == Format::Json {
        let mut array = output::JsonArray::default();
        let print = |page: &[_]| array.extend(page.iter().map(huntlog_json::player));
        read_players(client, &hunt, at, print).await?;
        return array.finish();
    }
    let cells = |player: &proto::Player| {
        vec![
            rank(player),
            player.id.clone(),
            player.display_name.clone(),
            describe_status(player),
            player_points(player).to_string(),
            player.solved_clues.len().to_string(),
        ]
    };
    let mut rows = Vec::new();
    let add = |page: &[_]| {
        rows.extend(page.iter().map(cells));
        Ok(())
    };
    note_moment(read_players(client, &hunt, at, add).await?);
    let columns = ["RANK#", "PLAYER", "NAME", "STATUS", "POINTS#", "SOLVED#"];
    table_of_players(&columns, rows)
}

/// Reads the player's attempt at `offset`. Any other offset would break ties at random.
async fn read_attempt(
    client: &Client,
    hunt: &str,
    player: &str,
    offset: u64,
) -> Result<proto::CommittedEvent, Failure> {
    let filter = proto::Filter {
        hunts: vec![hunt.to_owned()],
        players: vec![player.to_owned()],
        types: vec![proto::EventType::ClueAttempted.into()],
        ..Default::default()
    };
    match lookup::first_event(client, offset, Some(filter)).await {
        Ok(Some(attempt)) if attempt.offset == offset => Ok(attempt),
        // An organiser need not have the right to read, and the history need not be kept.
        Err(CallError::Refused(refusal))
            if refusal.reason != proto::ErrorReason::OutOfRange
                || refusal.number("earliest") > Some(offset) =>
        {
            output::warn(&[format!("--attempt cannot be checked: {refusal}")]);
            Ok(proto::CommittedEvent::default())
        }
        Err(error) => Err(error.into()),
        Ok(_) => Err(Failure::Usage(format!(
            "offset {offset} is not an attempt of {player} in {hunt}; `event read --hunt {hunt} --player {player}` lists them"
        ))),
    }
}

pub(crate) fn describe_status(player: &proto::Player) -> String {
    player_status(player) + if player.hidden { ", hidden" } else { "" }
}

fn rank(player: &proto::Player) -> String {
    (player.row.as_ref()).map_or_else(|| "-".to_owned(), |row| row.rank.to_string())
}
