//! The proposal of an amendment's entries. Each holds one batch, so that it applies whole or not at all.
//!
//! During play, the leader catches up with the new events, holds the partition's appends, catches up with
//! the last few, and proposes its batch first. The batch expects the state revision that it was computed
//! from (I36). Rejected attempts leave that revision alone, but can count too; the hold keeps them out.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use huntlog_machine::past::{Comparison, Past};
use huntlog_machine::{
    Batch, BatchResult, CommandResult, EncodedCommand, Event, EventOutcome, ExpectedRevision, Hunt,
    HuntState, Refusal, encode_batch, encode_open_session,
};
use huntlog_raft::blocking::{DropAside, spawn_blocking};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::api::append::committed;
use crate::api::hunts::past::{await_records, now};
use crate::errors::ApiError;
use crate::limits;
use crate::partition::{LogArchive, Partition, Reservation, in_fold_arena, purge_fold_arena};

/// Appends are held once catching up has read at most so many changes, or has run so many times.
const CAUGHT_UP_CHANGES: u64 = 64;
const CATCH_UPS_MAX: usize = 8;

/// The result of one turn at appending.
pub(super) enum Appended {
    Events {
        count: u64,
        is_last: bool,
    },
    /// Another event has come first. Nothing is appended.
    Conflict,
    /// Only a new replay can tell what to do. Nothing is appended.
    Outdated,
}

/// A step that sees the events of an entry before they are proposed.
pub(super) type Prepare = Arc<dyn Fn(&mut [Event]) -> Result<(), ApiError> + Send + Sync>;

/// A comparison, and the memory that is reserved for it.
pub(super) struct Replayed {
    pub(super) comparison: Comparison,
    pub(super) reservation: Arc<Reservation>,
}

pub(super) struct Appender {
    partition: Arc<Partition>,
    /// Blocking threads work on it in turn. Freeing it can take long.
    replayed: Arc<Mutex<DropAside<Replayed>>>,
    hunt: String,
    /// The session's next batch, without events.
    batch: Batch,
}

struct Entry {
    command: EncodedCommand,
    is_last: bool,
}

/// Returns the deadline of one step. An amendment as a whole has none.
pub(super) fn step_deadline() -> Instant {
    Instant::now() + limits::REQUEST_DEADLINE_DEFAULT
}

/// Returns the past of a hunt, up to the last entry that this node has applied.
pub(super) async fn past_of(
    partition: &Partition,
    id: &str,
    prepare: impl FnOnce(&mut LogArchive),
) -> Result<Past<LogArchive>, ApiError> {
    let view = partition.replica().machine().view().clone();
    await_records(partition, &view, step_deadline()).await?;
    let hunt = view.hunt(id);
    let hunt = hunt.ok_or_else(|| ApiError::HuntUnknown(id.to_owned()))?;
    let mut archive = partition.archive(id, false);
    prepare(&mut archive);
    Ok(archive.into_past(&view, hunt))
}

impl Appender {
    /// Opens `session` for the events of `replayed`.
    pub(super) async fn open(
        partition: Arc<Partition>,
        replayed: DropAside<Replayed>,
        session: &str,
    ) -> Result<Self, ApiError> {
        // Every opening takes a log entry, so this nonce is new each time.
        let nonce = partition.replica().tail().mark().next_index.to_be_bytes();
        let opening = partition.submit(encode_open_session(session, &nonce))?;
        let (epoch, last_sequence) = match committed(opening, step_deadline()).await?.result {
            CommandResult::SessionOpened {
                epoch,
                last_sequence,
                ..
            } => (epoch, last_sequence),
            CommandResult::SessionRefused(refusal) => return Err(refusal.into()),
            _ => unreachable!("an opening is answered as an opening"),
        };
        Ok(Self {
            partition,
            hunt: replayed.comparison.hunt().id().to_owned(),
            replayed: Arc::new(Mutex::new(replayed)),
            batch: Batch {
                session: session.to_owned(),
                epoch,
                sequence: last_sequence + 1,
                expected: Vec::new(),
                events: Vec::new(),
            },
        })
    }

    /// Appends the next entry. Other appends wait for at most `hold_max` before it is proposed.
    /// `has_proposed` tells whether the entry may be in the log, also if this fails or is dropped.
    pub(super) async fn append(
        &mut self,
        prepare: Prepare,
        hold_max: Duration,
        has_proposed: &AtomicBool,
    ) -> Result<Appended, ApiError> {
        if !self.catch_up(CATCH_UPS_MAX).await? {
            return Ok(Appended::Outdated);
        }
        let (is_last, response);
        if is_still(self.replayed.lock().comparison.hunt()) {
            let Some(next) = self.next_entry(prepare).await? else {
                return Ok(Appended::Outdated);
            };
            (is_last, response) = (next.is_last, self.partition.submit(next.command)?);
        } else {
            let held_since = Instant::now();
            let Some(held) = self.partition.lead().hold_appends().await else {
                return Ok(Appended::Conflict);
            };
            let computing = async {
                match self.catch_up(1).await? {
                    true => self.next_entry(prepare).await,
                    false => Ok(None),
                }
            };
            let computed = timeout(hold_max, computing).await;
            let Some(next) = computed.map_err(|_| ApiError::AmendmentTooSlow)?? else {
                return Ok(Appended::Outdated);
            };
            self.partition.check_level(next.command.level())?;
            self.partition.check_room(&next.command)?;
            (is_last, response) = (next.is_last, held.submit_first(next.command)?);
            let metrics = &self.partition.metrics().replica;
            metrics.amendment_hold_seconds.observe(held_since.elapsed());
        }

        has_proposed.store(true, Relaxed);
        self.batch.sequence += 1;
        match committed(response, step_deadline()).await?.result {
            CommandResult::Batch(BatchResult::Applied(outcomes)) => {
                // A new end is rejected if it has passed meanwhile. It is then the only change.
                let is_accepted =
                    |it: &EventOutcome<'_>| matches!(it, EventOutcome::Accepted { .. });
                let count = outcomes.iter().filter(is_accepted).count();
                Ok(Appended::Events {
                    count: count as u64,
                    is_last: is_last && count == outcomes.iter().count(),
                })
            }
            // The clock's events pass the hold.
            CommandResult::Batch(BatchResult::Refused(Refusal::RevisionMismatch { .. })) => {
                has_proposed.store(false, Relaxed);
                Ok(Appended::Conflict)
            }
            CommandResult::Batch(BatchResult::Refused(refusal)) => Err(refusal.into()),
            _ => Ok(Appended::Outdated),
        }
    }

    /// Takes the comparison to the present, up to `times` times. Returns `false` if it is outdated.
    async fn catch_up(&self, times: usize) -> Result<bool, ApiError> {
        for _ in 0..times {
            let urgent = |archive: &mut LogArchive| {
                archive.is_urgent = true;
                archive.reservation = self.replayed.lock().reservation.clone();
            };
            let mut past = past_of(&self.partition, &self.hunt, urgent).await?;
            let (replayed, end) = (self.replayed.clone(), now(&past, &self.partition));
            let advancing = spawn_blocking(move || {
                let hunt = past.hunt().clone();
                let comparison = &mut replayed.lock().comparison;
                let is_current = in_fold_arena(|| past.advance_comparison(comparison, end, &hunt));
                (is_current, past.changes_read())
            });
            let (is_current, changes) = advancing.await.map_err(|_| ApiError::Dropped)?;
            let metrics = &self.partition.metrics().replica;
            metrics.changes_folded.inc_by(changes);
            if !is_current? {
                return Ok(false);
            }
            if changes <= CAUGHT_UP_CHANGES {
                break;
            }
        }
        Ok(true)
    }

    /// Computes the next entry. Returns `None` if the amendment has no events, or is refused now.
    async fn next_entry(&self, prepare: Prepare) -> Result<Option<Entry>, ApiError> {
        let (replayed, hunt) = (self.replayed.clone(), self.hunt.clone());
        let mut batch = self.batch.clone();
        let computing = spawn_blocking(move || {
            let events_max = threshold!(AMENDMENT_ENTRY_EVENTS_MAX);
            let replayed = replayed.lock();
            let next = in_fold_arena(|| replayed.comparison.next_entry(events_max));
            // Applying the entry copies every player that it corrects, since the comparison still has them.
            purge_fold_arena();
            if next.events.is_empty() {
                return Ok(None);
            }
            let is_last = next.event_count == next.events.len() as u64;
            if !is_last {
                (replayed.comparison).check_memory_to_finish(replayed.reservation.bytes_max())?;
            }
            batch.events = next.events;
            batch.expected = vec![(hunt, ExpectedRevision::StateExactly(next.state_revision))];
            prepare(&mut batch.events)?;
            let command = encode_batch(&batch);
            Ok(Some(Entry { command, is_last }))
        });
        computing.await.map_err(|_| ApiError::Dropped)?
    }
}

/// Returns whether play is rejected under any definition, so that an amendment needs no hold.
fn is_still(hunt: &Hunt) -> bool {
    hunt.state() > HuntState::Running || hunt.amending().is_some()
}
