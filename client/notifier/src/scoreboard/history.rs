//! The ranks over time. Names and players come from the present standings, so that a renamed or
//! hidden player leaves the chart and the table together.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use huntlog_client::Client;
use huntlog_client::proto::{self, get_scoreboard_history_request::Frames};
use huntlog_util::time::format_time_if;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::error::ReadError;
use super::standings::{Query, Row};
use crate::limits;

#[derive(Default)]
pub(super) struct History {
    times: Vec<Option<String>>,
    /// Each player's rank at each time, while it is among the top ranks.
    ranks: BTreeMap<String, Vec<Option<u64>>>,
}

impl History {
    /// Returns the history, and the time that the node has needed for it.
    pub(super) async fn read(client: &Client, hunt: &str) -> Result<(Self, Duration), ReadError> {
        // A node makes only a few histories at once, and organisers need them too.
        static TURN: Semaphore = Semaphore::const_new(1);
        let _turn = TURN.acquire().await;
        let request = proto::GetScoreboardHistoryRequest {
            hunt: hunt.to_owned(),
            frames: Some(Frames::Count(limits::HISTORY_FRAMES)),
            top: limits::HISTORY_RANKS,
            public_view: true,
            ..Default::default()
        };
        let began = Instant::now();
        let frames = client.scoreboard_history(request).await?;
        Ok((Self::of_frames(&frames)?, began.elapsed()))
    }

    pub(super) fn of_frames(frames: &[proto::ScoreboardFrame]) -> Result<Self, ReadError> {
        let mut history = Self::default();
        for (index, frame) in frames.iter().enumerate() {
            if frame.as_of.is_none_or(|it| !it.public_view) {
                return Err(ReadError::NotPublic);
            }
            history.times.push(format_time_if(frame.time.as_ref()));
            let changed = frame.rows.iter().map(|row| (&row.player, Some(row.rank)));
            for (player, rank) in frame.gone.iter().map(|it| (it, None)).chain(changed) {
                let ranks = history.ranks.entry(player.clone()).or_default();
                ranks.resize(frames.len(), None);
                ranks[index..].fill(rank);
            }
        }
        Ok(history)
    }

    /// Returns the ranks of the present leaders among `rows`, and of the linked row.
    pub(super) fn to_json(&self, rows: &[Row], query: &Query) -> Value {
        let (leaders, others) = rows.split_at(rows.len().min(limits::LEADERS));
        let linked = others.iter().filter(|row| row.is_linked_by(query));
        let rows = (leaders.iter().chain(linked.take(limits::LEADERS))).map(|row| {
            let mut json = row.json.clone();
            json["ranks"] = json!(self.ranks.get(&row.player).unwrap_or(&Vec::new()));
            json
        });
        json!({"times": self.times, "top": limits::HISTORY_RANKS, "rows": Vec::from_iter(rows)})
    }
}
