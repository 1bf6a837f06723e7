//! The scoreboard of one hunt. One task reads it and encodes it, and all browsers share the result.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures::Stream;
use huntlog_client::proto::{self, ErrorReason};
use huntlog_client::{CallError, Client};
use huntlog_json::time::format_time_if;
use huntlog_json::{hunt_state, player_name, points};
use hyper::body::Frame;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{info, warn};

use crate::limits;

#[derive(Default)]
pub(super) struct Board {
    /// The latest document as a server-sent event; empty until the hunt has been read.
    event: watch::Sender<Bytes>,
    /// Whether the last read has succeeded, or has found that there is no such hunt yet.
    is_current: AtomicBool,
}

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the hunt is frozen, and this node cannot confirm the public view; upgrade the nodes")]
    NotPublic,
}

impl Board {
    pub(super) fn is_current(&self) -> bool {
        self.is_current.load(Relaxed)
    }

    pub(super) fn json(&self) -> Option<Bytes> {
        let event = self.event.borrow();
        let json = event.strip_prefix(b"data: ")?.strip_suffix(b"\n")?;
        Some(event.slice_ref(json))
    }

    /// Returns the present document and each later one. A client that reads slowly skips some.
    pub(super) fn events(&self) -> impl Stream<Item = Result<Frame<Bytes>, Infallible>> + use<> {
        const HEARTBEAT: Bytes = Bytes::from_static(b"event: heartbeat\ndata: {}\n\n");
        let mut changes = self.event.subscribe();
        changes.mark_changed();
        futures::stream::unfold(changes, async |mut changes| {
            let event = match timeout(limits::HEARTBEAT_INTERVAL, changes.changed()).await {
                Ok(changed) => changed.ok().map(|()| changes.borrow_and_update().clone())?,
                Err(_) => Bytes::new(),
            };
            let event = if event.is_empty() { HEARTBEAT } else { event };
            Some((Ok(Frame::data(event)), changes))
        })
    }

    /// Keeps the board current. While the hunt cannot be read, the last document stays, as `stale`.
    pub(super) async fn follow(self: Arc<Self>, client: Client, hunt: String, rows: u32) {
        let mut ticks = interval(limits::SCOREBOARD_POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Only a change of the outcome is logged.
        let mut last = None;
        loop {
            ticks.tick().await;
            let read = read(&client, &hunt, rows).await;
            let is_missing = matches!(&read, Err(ReadError::Call(CallError::Refused(it))) if it.reason == ErrorReason::NotFound);
            let is_missing = is_missing && self.json().is_none();
            self.is_current.store(read.is_ok() || is_missing, Relaxed);
            let outcome = Some((read.is_ok(), is_missing));
            match &read {
                _ if std::mem::replace(&mut last, outcome) == outcome => {}
                Ok(_) => info!(hunt, "the scoreboard is current"),
                Err(error) => warn!(hunt, %error, "the scoreboard cannot be read"),
            }
            let Some(document) = read.ok().or_else(|| self.as_stale()) else {
                continue;
            };
            let new = Bytes::from(format!("data: {document}\n\n"));
            (self.event).send_if_modified(|event| std::mem::replace(event, new.clone()) != new);
        }
    }

    fn as_stale(&self) -> Option<Value> {
        let mut document: Value = serde_json::from_slice(&self.json()?).ok()?;
        document["stale"] = true.into();
        Some(document)
    }
}

/// Reads the public view, which a node gives on request even if the identity has more rights.
async fn read(client: &Client, hunt: &str, rows: u32) -> Result<Value, ReadError> {
    let (state, board) = tokio::try_join!(
        client.hunt(proto::GetHuntRequest {
            hunt: hunt.to_owned(),
            public_view: true,
            ..Default::default()
        }),
        client.scoreboard(proto::GetScoreboardRequest {
            hunt: hunt.to_owned(),
            page_size: rows,
            public_view: true,
            ..Default::default()
        })
    )?;
    to_json(hunt, state, &board)
}

fn to_json(
    id: &str,
    state: proto::GetHuntResponse,
    board: &proto::GetScoreboardResponse,
) -> Result<Value, ReadError> {
    // Hidden players have no rows in any view, so only a freeze makes a difference here.
    let points_in_log = [state.as_of, board.as_of].map(Option::unwrap_or_default);
    if points_in_log.iter().any(|it| it.frozen && !it.public_view) {
        return Err(ReadError::NotPublic);
    }
    let hunt = state.hunt.unwrap_or_default();
    let title = hunt
        .definition
        .map(|it| it.title)
        .filter(|it| !it.is_empty());
    let rows = board.rows.iter().map(|row| {
        json!({
            "rank": row.rank,
            "player": row.player,
            "name": player_name(row).to_owned() + if row.display_name_cut { "…" } else { "" },
            "points": points(row.points, row.signed_points),
            "solved": row.solved,
            "last_solve_at": format_time_if(row.last_solve_at.as_ref()),
        })
    });
    Ok(json!({
        "hunt": id,
        "title": title.as_deref().unwrap_or(id),
        "state": hunt_state(hunt.state),
        "frozen": points_in_log[1].frozen,
        "stale": false,
        "total": board.total,
        "rows": Vec::from_iter(rows),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frozen_hunt_is_not_shown_from_a_node_that_ignores_the_request_for_the_public_view() {
        let is_shown = |frozen, public_view| {
            let mut board = proto::GetScoreboardResponse::default();
            let as_of = board.as_of.insert(Default::default());
            (as_of.frozen, as_of.public_view) = (frozen, public_view);
            to_json("h", Default::default(), &board).is_ok()
        };
        assert!(is_shown(false, false) && is_shown(true, true) && !is_shown(true, false));
    }
}
