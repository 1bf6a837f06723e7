//! The wait for the end of a period of time (I60).
//!
//! A job reads up to 13:00 when its own clock shows 13:00. The nodes' clocks may be behind, and an entry
//! with the stamp 12:59:59 may still wait for a disk. The log's time never goes back, though. So once an
//! entry with a stamp of 13:00 or later is applied, no earlier event can follow. If no such entry comes
//! by itself, the leader proposes a tick.

use std::sync::Arc;
use std::time::{Duration, Instant};

use huntlog_proto::peer;
use huntlog_raft::{Leadership, Peers, Purpose};
use tokio::time::timeout;

use super::tail::AppliedMark;
use crate::limits;
use crate::partition::{Partition, WriteError, time_in_words};

/// The reason why the log has not reached a time.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UntilTimeError {
    #[error(
        "events before {} can still come after the call's deadline: the log's time is {}",
        time_in_words(*until_ms),
        time_in_words(*present_ms)
    )]
    TooLate { until_ms: u64, present_ms: u64 },
    /// The time is unknown, or in doubt.
    #[error(transparent)]
    Clocks(#[from] WriteError),
    #[error("events before {} can still come, since this node has applied no later entry", time_in_words(*until_ms))]
    NoTick { until_ms: u64 },
}

impl Partition {
    /// Waits until this node has applied every event that will ever have a time before `until_ms`.
    pub(crate) async fn wait_for_time(
        &self,
        peers: &Arc<Peers>,
        until_ms: u64,
        deadline: Instant,
    ) -> Result<AppliedMark, UntilTimeError> {
        let is_reached =
            |mark: &AppliedMark| mark.time_ms >= until_ms || planted!(UntilTimeEndsEarly);
        let mut pause = Duration::ZERO;
        let mut has_asked = false;
        loop {
            let end_of_pause = deadline.min(Instant::now() + pause);
            if let Ok(mark) = self.replica.wait_mark(end_of_pause, is_reached).await {
                return Ok(mark);
            }
            if has_asked && Instant::now() >= deadline {
                return Err(UntilTimeError::NoTick { until_ms });
            }

            pause = self.time_left_until(until_ms, deadline).await?;
            if pause.is_zero() {
                // A leader of the release before does not tick on request. Its end has to do.
                if self.ask_for_tick(peers, until_ms).await == Some(false)
                    && let Ok(mark) = self.linearizable(deadline).await
                {
                    return Ok(mark);
                }
                has_asked = true;
                pause = limits::TICK_REQUEST_INTERVAL;
            }
        }
    }

    /// Returns the time that has to pass before an entry can get the stamp `until_ms`.
    async fn time_left_until(
        &self,
        until_ms: u64,
        deadline: Instant,
    ) -> Result<Duration, UntilTimeError> {
        let stamp = self.replica.await_stamp(&self.raft).await?;
        let left = Duration::from_millis(until_ms.saturating_sub(stamp.time_ms));
        if left <= deadline.saturating_duration_since(Instant::now()) {
            return Ok(left);
        }
        Err(match stamp.doubt() {
            Some(doubt) if until_ms <= doubt.clock_ms => WriteError::TimeJump(doubt).into(),
            _ => UntilTimeError::TooLate {
                until_ms,
                present_ms: stamp.time_ms,
            },
        })
    }

    /// Returns whether the leader will tick; `None` if it was not reached. The caller repeats the
    /// request until the tick arrives.
    async fn ask_for_tick(&self, peers: &Peers, time_ms: u64) -> Option<bool> {
        let (id, node) = match self.raft.leadership() {
            Leadership::Remote { id, node } => (id, node),
            Leadership::Unknown => return None,
            Leadership::Local => {
                self.replica.note_awaited_time(time_ms);
                return Some(true);
            }
        };
        let request = peer::ReadIndexRequest {
            header: Some(peers.header(id, &node)),
            partition: self.id.0,
            awaited_time_ms: time_ms,
        };
        let mut client = peers
            .client(id, &node.peer_address, Purpose::Control)
            .ok()?;
        let response = timeout(limits::READ_INDEX_TIMEOUT, client.read_index(request)).await;
        Some(response.ok()?.ok()?.into_inner().will_tick)
    }
}
