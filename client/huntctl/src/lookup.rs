//! Reading one hunt, one player or one event.

use huntlog_client::{CallError, Client, Reader, proto};

/// Returns a hunt's present state.
pub(crate) async fn hunt(client: &Client, hunt: &str) -> Result<proto::Hunt, CallError> {
    let request = proto::GetHuntRequest {
        hunt: hunt.to_owned(),
        ..Default::default()
    };
    Ok(client.hunt(request).await?.hunt.unwrap_or_default())
}

pub(crate) async fn player(
    client: &Client,
    hunt: &str,
    player: &str,
    at: Option<proto::Moment>,
) -> Result<proto::GetPlayerResponse, CallError> {
    let request = proto::GetPlayerRequest {
        hunt: hunt.to_owned(),
        player: player.to_owned(),
        at,
        ..Default::default()
    };
    client.player(request).await
}

/// Returns a reader of the earliest matching event that can be read.
pub(crate) fn earliest_event(client: &Client, filter: Option<proto::Filter>) -> Reader {
    let request = proto::ReadRequest {
        max_events: 1,
        filter,
        ..Default::default()
    };
    client.read(request).or_earliest()
}

/// Returns the first matching event at `from_offset` or later.
pub(crate) async fn first_event(
    client: &Client,
    from_offset: u64,
    filter: Option<proto::Filter>,
) -> Result<Option<proto::CommittedEvent>, CallError> {
    let request = proto::ReadRequest {
        from_offset,
        max_events: 1,
        filter,
        ..Default::default()
    };
    client.read(request).next().await
}
