//! An amendment on the leader, while play goes on (D110).
//!
//! The leader replays the hunt once, in the background. If the caller has confirmed the resulting
//! what-if, the leader appends all corrections in one [entry]. A hunt in which nobody plays can take more
//! entries, and is [unfinished] until the last.

mod entry;
mod service;
mod unfinished;

pub(crate) use service::AmendmentApi;
pub(crate) use unfinished::finish_amendments;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use huntlog_machine::past::Caveat;
use huntlog_machine::{Event, EventKind, Hunt, RulingKind};
use huntlog_proto::v1;
use huntlog_raft::blocking::DropAside;
use prost::Message as _;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;
use xxhash_rust::xxh3::xxh3_128;

use super::past::{Question, compare, worlds_of};
use crate::errors::{ApiError, Operation, Resource, after_unknown_attempt};
use crate::limits;
use crate::partition::{Partition, Work};
use crate::routing::{Call, NodeContext};
use crate::wire::{correction_to_proto, definition_to_proto, find_hunt};
use entry::{Appended, Appender, Replayed, step_deadline};
use unfinished::{finish, or_move_leadership};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The tries of one call. An event of the clock can come before the entry.
const TRIES_MAX: usize = 3;
/// More corrections than a line of the audit log has room for.
const AUDITED_EVENTS_MAX: usize = 256;

pub(in crate::api) struct Amendment {
    pub(in crate::api) context: Arc<NodeContext>,
    pub(in crate::api) partition: Arc<Partition>,
    pub(in crate::api) call: Call,
    pub(in crate::api) request: v1::AmendRequest,
    pub(in crate::api) what_if: v1::WhatIfRequest,
    /// The longest time for which the computing of the entry holds other appends.
    pub(in crate::api) hold_max: Duration,
    /// Whether an entry may be in the log.
    pub(in crate::api) has_proposed: AtomicBool,
    pub(in crate::api) reports: watch::Sender<Result<v1::AmendResponse, Status>>,
}

impl Amendment {
    pub(in crate::api) async fn run(self: Arc<Self>) {
        let ended = tokio::select! {
            biased;
            ended = self.preview_and_append() => ended,
            gone = self.context.until_gone(&self.partition) => Err(gone),
        };
        if let Err(error) = ended {
            let _ = self.reports.send(Err(self.status_of(error)));
        }
    }

    /// Converts an error, which concerns one step, to the outcome of the whole amendment (I10).
    fn status_of(&self, error: ApiError) -> Status {
        if self.request.confirmation.is_empty() {
            return error.into_status(Operation::Read);
        }
        let status = error.into_status(Operation::Write);
        if self.has_proposed.load(Relaxed) {
            return after_unknown_attempt(&status).unwrap_or(status);
        }
        status
    }

    fn report(&self, change: impl FnOnce(&mut v1::AmendResponse)) {
        self.reports
            .send_modify(|report| _ = report.as_mut().map(change));
    }

    fn report_appended(&self, count: u64) {
        self.report(|report| {
            (report.progress_ppm, report.appended) = (1_000_000, report.appended + count)
        });
    }

    async fn preview_and_append(self: &Arc<Self>) -> Result<(), ApiError> {
        let first = async {
            let turn = self
                .partition
                .folds()
                .wait_to_amend(self.needs_replay())
                .await;
            let turn = turn.ok_or(ApiError::TooMuch {
                resource: Resource::Folds,
            })?;
            Ok::<_, ApiError>((turn, self.preview().await?))
        };
        let (_turn, (confirmed, what_if)) = tokio::select! {
            biased;
            () = self.reports.closed() => return Ok(()),
            previewed = first => previewed?,
        };
        let complete = match confirmed {
            Some(replayed) => self.append(replayed).await?,
            None => what_if.event_count == 0 && what_if.refusals.is_empty(),
        };
        self.report(|report| (report.what_if, report.complete) = (Some(what_if), complete));
        Ok(())
    }

    /// Appends a confirmed amendment. Returns `false` if it has to be computed again.
    async fn append(self: &Arc<Self>, replayed: DropAside<Replayed>) -> Result<bool, ApiError> {
        let (hunt, session) = (
            replayed.comparison.hunt().id().to_owned(),
            &self.request.session,
        );
        // The entry overtakes the queue. The session's opening does not, so it follows all plain answers.
        let in_flight = self.partition.definitions_in_flight.lock().add([&*hunt]);
        let mut appender = Appender::open(self.partition.clone(), replayed, session).await?;
        for _ in 0..TRIES_MAX {
            let this = self.clone();
            let prepare = Arc::new(move |events: &mut [Event]| this.prepare(events));
            match appender
                .append(prepare, self.hold_max, &self.has_proposed)
                .await?
            {
                Appended::Events { count, is_last } => {
                    self.report_appended(count);
                    drop((in_flight, appender));
                    if self.present(|hunt| hunt.amending().is_some()) != Some(true) {
                        return Ok(is_last);
                    }
                    finish(&self.partition, &hunt, session, |count| {
                        self.report_appended(count)
                    })
                    .await?;
                    return Ok(true);
                }
                Appended::Conflict => {}
                Appended::Outdated => break,
            }
        }
        Ok(false)
    }

    /// Gives the first entry's events their reason, and treats them as if the caller had sent them.
    fn prepare(&self, events: &mut [Event]) -> Result<(), ApiError> {
        let (reason, hunt) = (&self.request.reason, self.present(Hunt::clone));
        // Nobody could read an erased player's reason, and it would call for another compaction.
        let is_erased = |player: &str| hunt.as_ref().is_some_and(|hunt| hunt.is_erased(player));
        let rulings = events.iter_mut().filter_map(|event| match &mut event.kind {
            EventKind::Ruling(ruling) if !is_erased(&event.player) => Some(ruling),
            _ => None,
        });
        let with_reason = rulings.filter(|ruling| takes_reason(&ruling.kind));
        for ruling in with_reason.take(limits::AMENDMENT_REASONS_BYTES_MAX / reason.len().max(1)) {
            ruling.reason.clone_from(reason);
        }

        // The audit log has room for the first events only, and the change itself can come last.
        let (changes, corrections): (Vec<_>, Vec<_>) =
            events.iter().partition(|it| it.player.is_empty());
        let audited = changes
            .into_iter()
            .chain(corrections)
            .take(AUDITED_EVENTS_MAX);
        let batch = v1::Batch {
            session: self.request.session.clone(),
            events: audited.map(correction_to_proto).collect(),
            ..Default::default()
        };
        self.call.caller.admit_batch(&batch)?;
        // An entry can exceed any quota, so it is charged, but not refused.
        let bytes = batch.encoded_len() * events.len() / batch.events.len();
        match (self.call.caller).charge_write(self.context.partitions(), events.len(), bytes) {
            Ok(()) | Err(ApiError::Quota { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Looks at the hunt as this node has applied it.
    fn present<T>(&self, look: impl FnOnce(&Hunt) -> T) -> Option<T> {
        let view = self.partition.replica().machine().view().clone();
        find_hunt(&view, &self.what_if.hunt).map(look)
    }

    fn needs_replay(&self) -> bool {
        // A new leader's view can be behind, so an unknown hunt is left to the what-if.
        self.present(|hunt| worlds_of(&self.what_if, hunt, &self.partition)) != Some(0)
    }

    /// Returns the what-if, and its comparison if there are confirmed events to append.
    async fn preview(
        self: &Arc<Self>,
    ) -> Result<(Option<DropAside<Replayed>>, v1::WhatIfResponse), ApiError> {
        let (id, hunt) = (self.partition.id(), &self.what_if.hunt);
        let (mut question, past) = loop {
            let step = Call {
                deadline: step_deadline(),
                ..self.call.clone()
            };
            let (question, past) =
                Question::open(&self.context, id, hunt, &[], None, &step).await?;
            if past.hunt().amending().is_none() {
                break (question, past);
            }
            // It may be this amendment, repeated after a failover.
            let report = |count| self.report_appended(count);
            finish(
                &self.partition,
                past.hunt().id(),
                &self.request.session,
                report,
            )
            .await?;
        };
        question.states = worlds_of(&self.what_if, past.hunt(), &self.partition);
        let (this, present, reservation) =
            (self.clone(), question.as_of, question.reservation.clone());
        let mut replay = pin!(question.run(Work::Amendment, past, move |past| {
            let (comparison, what_if) = compare(past, &this.partition, present, &this.what_if)?;
            // The what-if of a large amendment advises a pause, which does not help if memory is short.
            let events_max = threshold!(AMENDMENT_ENTRY_EVENTS_MAX);
            comparison.check_memory_to_amend(events_max, reservation.bytes_max())?;
            let needed = confirmation_of(past.hunt(), &what_if);
            let is_confirmed = this.request.confirmation == needed;
            this.report(|report| report.confirmation = needed);
            if what_if.event_count > 0 && is_confirmed {
                let replayed = Replayed {
                    comparison,
                    reservation,
                };
                return Ok((Some(DropAside::new(replayed)), what_if));
            }
            this.partition.folds().memory.keep_what_if(comparison);
            Ok((None, what_if))
        }));
        loop {
            match timeout(REPORT_INTERVAL, &mut replay).await {
                Ok(replayed) => return Ok(or_move_leadership(&self.partition, replayed).await?.1),
                Err(_) => self.report(|report| report.progress_ppm = question.progress_ppm()),
            }
        }
    }
}

/// Returns whether the API shows the reason of such a ruling.
fn takes_reason(kind: &RulingKind) -> bool {
    !matches!(
        kind,
        RulingKind::AnswersChanged { .. }
            | RulingKind::ClueChanged { .. }
            | RulingKind::PlayerReassessed { .. }
            | RulingKind::AmendmentBegun { .. }
            | RulingKind::AmendmentEnded
    )
}

/// Returns a hash of what a caller agrees to. The corrections are no part of it, since play adds to them.
fn confirmation_of(hunt: &Hunt, what_if: &v1::WhatIfResponse) -> Bytes {
    let mut agreed = definition_to_proto(&hunt.definition()).encode_to_vec();
    for caveat in [Caveat::StartsHunt, Caveat::FinishesHunt] {
        agreed.push(what_if.caveats.contains(&caveat.to_string()).into());
    }
    xxh3_128(&agreed).to_be_bytes().to_vec().into()
}
