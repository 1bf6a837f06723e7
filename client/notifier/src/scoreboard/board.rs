//! The scoreboard of one hunt. One task reads it and encodes it, and all browsers share the result.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures::Stream;
use huntlog_client::proto::{self, ErrorReason};
use huntlog_client::{CallError, Client};
use huntlog_util::time::wall_ns;
use hyper::body::Frame;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tracing::{info, warn};

use super::error::ReadError;
use super::history::History;
use super::standings::{Ids, Query, Standings};
use crate::config::View;
use crate::groups::is_refused_as;
use crate::limits;

#[derive(Default)]
pub(super) struct Board {
    standings: watch::Sender<Option<Standings>>,
    history: Mutex<History>,
    /// The first page as a server-sent event; empty until the hunt has been read.
    event: watch::Sender<Bytes>,
    /// Whether the last read has succeeded, or has found that there is no such hunt.
    is_current: AtomicBool,
}

/// A hunt as it was last read. While this stays the same, its standings are not read again.
type Version = (proto::Hunt, Option<u128>);

impl Board {
    pub(super) fn is_current(&self) -> bool {
        self.is_current.load(Relaxed)
    }

    pub(super) fn head(&self) -> Option<Value> {
        Some(self.standings.borrow().as_ref()?.head.clone())
    }

    fn page(&self, query: &Query) -> Option<Value> {
        let mut document = self.standings.borrow().as_ref()?.page(query);
        document["stale"] = (!self.is_current()).into();
        Some(document)
    }

    pub(super) fn json(&self, query: &Query) -> Option<Bytes> {
        if *query != Query::default() {
            return Some(format!("{}\n", self.page(query)?).into());
        }
        let event = self.event.borrow();
        let json = event.strip_prefix(b"data: ")?.strip_suffix(b"\n")?;
        Some(event.slice_ref(json))
    }

    pub(super) fn history_json(&self, query: &Query) -> Option<Bytes> {
        let standings = self.standings.borrow();
        let rows = &standings.as_ref()?.rows;
        let document = self.history.lock().to_json(rows, query);
        Some(format!("{document}\n").into())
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
    pub(super) async fn follow(self: Arc<Self>, client: Client, hunt: String, view: View) {
        let mut ticks = interval(limits::SCOREBOARD_POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Only a change of the outcome is logged.
        let (mut last, mut version) = (None, None);
        loop {
            ticks.tick().await;
            let read = self.read(&client, &hunt, view, version.take()).await;
            let is_missing = matches!(&read, Err(ReadError::Call(CallError::Refused(it))) if it.reason == ErrorReason::NotFound);
            if is_missing && self.head().is_some() {
                // An empty document also replaces the rows on the pages that are open.
                let new = Some(Standings::deleted(&hunt, view));
                (self.standings).send_if_modified(|it| std::mem::replace(it, new) != *it);
                *self.history.lock() = History::default();
            }
            self.is_current.store(read.is_ok() || is_missing, Relaxed);
            let outcome = Some((read.is_ok(), is_missing));
            match &read {
                _ if std::mem::replace(&mut last, outcome) == outcome => {}
                Ok(_) => info!(hunt, "the scoreboard is current"),
                Err(error) => warn!(hunt, %error, "the scoreboard cannot be read"),
            }
            version = read.ok();
            let Some(document) = self.page(&Query::default()) else {
                continue;
            };
            let new = Bytes::from(format!("data: {document}\n\n"));
            (self.event).send_if_modified(|event| std::mem::replace(event, new.clone()) != new);
        }
    }

    /// Reads the public view, which a node gives on request even if the identity has more rights.
    async fn read(
        &self,
        client: &Client,
        hunt: &str,
        view: View,
        known: Option<Version>,
    ) -> Result<Version, ReadError> {
        let request = proto::GetHuntRequest {
            hunt: hunt.to_owned(),
            public_view: true,
            ..Default::default()
        };
        let state = client.hunt(request).await?;
        // A frozen hunt does not show that a player was renamed or hidden, so its version expires.
        let period = u128::from(wall_ns()) / limits::FROZEN_POLL_INTERVAL.as_nanos();
        let period = is_frozen(state.as_of)?.then_some(period);
        let version = (state.hunt.unwrap_or_default(), period);
        if known.as_ref() != Some(&version) {
            let request = proto::GetScoreboardRequest {
                hunt: hunt.to_owned(),
                page_size: limits::LISTED_ROWS_MAX,
                public_view: true,
                ..Default::default()
            };
            let board = client.scoreboard(request).await?;
            is_frozen(board.as_of)?;
            let cluster_id = client.cluster_id().await?;
            let ids = match view.hides_ids {
                true => Ids::new(),
                false => read_ids(client, hunt).await?,
            };
            let new = Some(Standings::new(&cluster_id, &version.0, board, &ids, view));
            (self.standings).send_if_modified(|it| std::mem::replace(it, new) != *it);
        }
        Ok(version)
    }

    /// Reads the history after the standings have changed. If that fails, the last one stays.
    pub(super) async fn follow_history(self: Arc<Self>, client: Client, hunt: String) {
        let mut changes = self.standings.subscribe();
        while changes.wait_for(Option::is_some).await.is_ok() {
            match History::read(&client, &hunt).await {
                Ok((history, took)) => {
                    *self.history.lock() = history;
                    // Each read replays the whole hunt, which may take a tenth of a core at most.
                    let pause = limits::HISTORY_INTERVAL.max(took * 9);
                    let _ = tokio::join!(sleep(pause), changes.changed());
                }
                Err(ReadError::Call(CallError::Refused(it)))
                    if it.reason == ErrorReason::HuntTooLarge =>
                {
                    warn!(hunt, "the hunt is too large for the ranks over time");
                    return;
                }
                Err(error) => {
                    info!(hunt, %error, "the ranks over time cannot be read");
                    sleep(limits::HISTORY_RETRY_INTERVAL).await;
                }
            }
        }
    }
}

/// Returns the ids of a hunt's players. An identity without the role `reader` gets none.
async fn read_ids(client: &Client, hunt: &str) -> Result<Ids, CallError> {
    let mut ids = Ids::new();
    let mut request = proto::ListPlayersRequest {
        hunt: hunt.to_owned(),
        page_size: limits::PLAYERS_PAGE_SIZE,
        ..Default::default()
    };
    loop {
        let page = client.players(request.clone()).await;
        if is_refused_as(&page, ErrorReason::Forbidden) {
            return Ok(ids);
        }
        let page = page?;
        ids.extend(page.players.into_iter().map(|it| (it.public_id, it.id)));
        if page.next_page_token.is_empty() {
            return Ok(ids);
        }
        request.page_token = page.next_page_token;
    }
}

/// Fails if a node has ignored the request for the public view. Hidden players have no rows in any
/// view, so only a freeze makes a difference.
fn is_frozen(as_of: Option<proto::AsOf>) -> Result<bool, ReadError> {
    match as_of.unwrap_or_default() {
        as_of if as_of.frozen && !as_of.public_view => Err(ReadError::NotPublic),
        as_of => Ok(as_of.frozen),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_ignores_the_request_for_the_public_view_gives_no_frozen_hunt_and_no_history() {
        let as_of = |frozen, public_view| {
            Some(proto::AsOf {
                frozen,
                public_view,
                ..Default::default()
            })
        };
        let is_shown = |frozen, public_view| is_frozen(as_of(frozen, public_view)).is_ok();
        assert!(is_shown(false, false) && is_shown(true, true) && !is_shown(true, false));
        for public_view in [false, true] {
            let frame = proto::ScoreboardFrame {
                as_of: as_of(false, public_view),
                ..Default::default()
            };
            assert_eq!(History::of_frames(&[frame]).is_ok(), public_view);
        }
    }
}
