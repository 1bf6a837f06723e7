//! A frozen program: what v0.11.0 added.

use std::error::Error;
use std::time::Duration;

use huntlog_client::{AppendError, Appended, CallError, Client, ErasureError};
use huntlog_client::{event, limits, proto};

pub const LIMITS: (usize, [Duration; 2]) = (
    limits::KEY_BYTES,
    [limits::PING_INTERVAL, limits::CONNECTION_SILENCE],
);

pub async fn append(c: &Client) -> Result<Appended, AppendError> {
    let events: Vec<proto::Event> = vec![event::hunt_deleted("h")];
    let _: Appended = c.append_keyed("key", events.clone()).await?;
    let expected = vec![proto::ExpectedRevision::default()];
    c.append_keyed_expecting("key", events, expected).await
}

pub async fn replace(c: &Client) -> Result<(), CallError> {
    let node = proto::NodeAddress::default();
    let _: proto::AddMemberResponse = c.replace_member(1_u64, node, false).await?;
    let _: proto::CancelRemovalResponse = c.cancel_removal(1_u64).await?;
    Ok(())
}

pub async fn erase(c: &Client) -> Result<Vec<String>, ErasureError> {
    let _: Vec<String> = c.shards_of("h").await?;
    let _: Vec<String> = c.erase_player("h", "ada").await?;
    c.delete_hunt("h").await
}

pub fn explain(error: ErasureError) -> Option<(Vec<String>, CallError)> {
    fn compared(_: impl Error + Clone + Eq) {}
    compared(error.clone());
    match error {
        ErasureError::NotBegun(cause) => Some((Vec::new(), cause)),
        ErasureError::Unfinished { left, cause } => Some((left, cause)),
        _ => None,
    }
}
