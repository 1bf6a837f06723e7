//! `player erase` and `hunt delete`.

use huntlog_client::{CallError, Client, proto};
use serde_json::json;

use crate::failure::Failure;
use crate::output::{self, Format};
use crate::{confirm, lookup};

const FILES: &str = "the nodes' files keep the texts until `huntlog-node compact` has run on every node; `huntctl doctor` names those that need it";

/// Erases `player`, or without one deletes the hunt.
pub(super) async fn run(
    client: &Client,
    format: Format,
    hunt: &str,
    player: Option<&str>,
    yes: bool,
) -> Result<(), Failure> {
    confirm::check_possible(yes, format, "give --yes")?;
    output::print_message(&describe(client, hunt, player, yes).await?);
    confirm::ask(yes, "Go on?").await?;
    let (shards, done) = match player {
        Some(player) => (client.erase_player(hunt, player).await?, "player erased"),
        None => (client.delete_hunt(hunt).await?, "deleted"),
    };
    match format {
        Format::Json => output::json(&json!({"hunt": hunt, "player": player, "shards": shards}))?,
        Format::Table => {
            let hunts = [vec![hunt.to_owned()], shards].concat();
            output::line(&format!("{}: {done}", hunts.join(", ")))?;
        }
    }
    output::print_message(FILES);
    Ok(())
}

/// Says what the command will do, with enough detail to show a misspelt id.
async fn describe(
    client: &Client,
    hunt: &str,
    player: Option<&str>,
    yes: bool,
) -> Result<String, Failure> {
    let state = match found(lookup::hunt(client, hunt).await)? {
        Some(it) => format!(
            "{:?}, {}, {}",
            it.definition.unwrap_or_default().title,
            huntlog_json::hunt_state(it.state),
            output::counted(it.players, "player")
        ),
        None => "unknown, or deleted already".to_owned(),
    };
    let searching = |error| Failure::from(error).during("looking for tracks in every pool");
    let shards = client.shards_of(hunt).await.map_err(searching)?;
    let tracks = match shards.is_empty() {
        true => "none".to_owned(),
        false => shards.join(", "),
    };
    let scope = format!("and cannot be undone\nhunt {hunt}: {state}\ntracks: {tracks}");
    let Some(player) = player else {
        return Ok(format!("this deletes a hunt and its tracks, {scope}"));
    };
    let response = found(lookup::player(client, hunt, player, None).await)?;
    let name = match response.and_then(|it| it.player) {
        Some(it) if it.display_name.is_empty() => "has no name, or is erased already".to_owned(),
        // The name would stay in the log of a job.
        Some(_) if yes => "registered".to_owned(),
        Some(it) => format!("named {:?}", it.display_name),
        None => "not registered".to_owned(),
    };
    Ok(format!(
        "this erases a player's names, wrong answers and payloads, {scope}\nplayer {player}: {name}"
    ))
}

fn found<T>(result: Result<T, CallError>) -> Result<Option<T>, CallError> {
    match result {
        Err(CallError::Refused(it)) if it.reason == proto::ErrorReason::NotFound => Ok(None),
        other => other.map(Some),
    }
}
