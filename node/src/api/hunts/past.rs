//! Questions about one hunt at a moment, and what-ifs.
//!
//! The folds run on threads of low priority, so appends do not wait for them. A node that lacks the
//! history passes the question on to one that keeps more, in one hop.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use huntlog_machine::past::{
    self, Comparison, Fold, Form, Moment, Past, PastError, Point, replay_bytes,
};
use huntlog_machine::{Hunt, View};
use huntlog_proto::v1::{self, what_if_request::Change};
use huntlog_raft::{PartitionId, Peers};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::DropGuard;

use crate::api::read::{check_not_pooled, read_view};
use crate::consumer::unreachable_offsets;
use crate::errors::{ApiError, Resource};
use crate::partition::{
    HistoryElsewhere, LogArchive, Partition, Reservation, Work, on_fold_thread,
};
use crate::routing::{Call, Hop, NodeContext, QueryError, RemoteNode};
use crate::wire::{
    At, InvalidRequest, ReadLevel, Visibility, as_of_point, at_from_proto, changed_definition,
    consistency_from_proto, find_hunt, listed_outcomes, timestamp_of_ms, what_if_to_proto,
};

pub(super) type Queried<T> = Result<T, QueryError>;

/// A hunt as a caller may see it.
#[derive(Clone)]
pub(super) struct Seen {
    pub(super) hunt: Hunt,
    pub(super) present: Hunt,
    pub(super) as_of: v1::AsOf,
    /// The time at which lockouts and timed clues are judged, milliseconds since 1970.
    pub(super) time_ms: u64,
    /// The memory of a past moment.
    _reservation: Option<Arc<Reservation>>,
}

/// Returns a hunt at the moment `at`, or its present.
pub(super) async fn see(
    context: &NodeContext,
    partition: PartitionId,
    id: &str,
    at: Option<v1::Moment>,
    consistency: Option<v1::Consistency>,
    public_view: bool,
    call: &Call,
) -> Queried<Seen> {
    if let Some(at) = at_from_proto(at)? {
        if public_view {
            let message = "the public view has no past, so it cannot be combined with `at`";
            return Err(InvalidRequest::of_field("public_view", message).into());
        }
        let (question, past) =
            Question::open(context, partition, id, &[at], consistency, call).await?;
        let (as_of, reservation) = (question.as_of, question.reservation.clone());
        let see = move |past: &mut Past<LogArchive>| {
            let point = past.locate(at.moment)?;
            let fold = past.fold_to(point)?;
            let as_of = as_of_fold(as_of, past, &fold, point, Some(at.moment));
            Ok(Seen {
                hunt: fold.hunt().clone(),
                present: past.hunt().clone(),
                as_of,
                time_ms: match at.moment {
                    Moment::TimeMs(time_ms) => time_ms,
                    _ => point.time_ms,
                },
                _reservation: Some(reservation),
            })
        };
        return question
            .run_for_call(Work::Fold, past, call, see)
            .await
            .map(|(_, seen)| seen);
    }

    let (view, mut as_of) = read_view(context, partition, consistency, call).await?;
    check_not_pooled(&view, id)?;
    let present = find_hunt(&view, id).ok_or_else(|| ApiError::HuntUnknown(id.to_owned()))?;
    let mut hunt = present;
    as_of.frozen = hunt.frozen().is_some();
    as_of.amendment_unfinished = hunt.amending().is_some();
    let visibility = Visibility::of(&call.caller.identity).or_public(public_view);
    as_of.public_view = visibility.is_public();
    if let Some(frozen) = visibility.frozen(hunt) {
        (hunt, as_of.offset) = (&frozen.hunt, frozen.end_offset);
        as_of.time = Some(timestamp_of_ms(frozen.time_ms));
    }
    as_of.revision = hunt.revision();
    // The log's time stands still between entries, but lockouts end and clues unlock meanwhile.
    let now_ms = time_of_read(&*context.to_read(partition)?, consistency).await?;
    Ok(Seen {
        hunt: hunt.clone(),
        present: present.clone(),
        as_of,
        time_ms: now_ms.max(view.time_ms()),
        _reservation: None,
    })
}

/// Returns the log's time as it is now. Only a stale read does without the other nodes' clocks.
async fn time_of_read(
    partition: &Partition,
    consistency: Option<v1::Consistency>,
) -> Result<u64, ApiError> {
    match consistency_from_proto(consistency) {
        ReadLevel::Linearizable => Ok(partition.current_time_ms().await?),
        _ => Ok(partition.replica().log_time_ms()),
    }
}

/// Describes the point that `fold` has reached. `present` describes the view behind `past`.
pub(super) fn as_of_fold(
    present: v1::AsOf,
    past: &Past<LogArchive>,
    fold: &Fold,
    point: Point,
    asked: Option<Moment>,
) -> v1::AsOf {
    v1::AsOf {
        provisional: matches!(asked, Some(Moment::TimeMs(time_ms)) if time_ms >= past.present().time_ms),
        frozen: fold.hunt().frozen().is_some(),
        amendment_unfinished: fold.hunt().amending().is_some(),
        ..as_of_point(present, point, fold, past.changes_read())
    }
}

/// Responds to a `WhatIf`.
pub(super) async fn what_if(
    context: &NodeContext,
    partition: PartitionId,
    request: v1::WhatIfRequest,
    call: &Call,
) -> Queried<v1::WhatIfResponse> {
    let at = at_from_proto(request.at)?;
    listed_outcomes(&request)?;
    let (mut question, past) = Question::open(
        context,
        partition,
        &request.hunt,
        at.as_slice(),
        request.consistency,
        call,
    )
    .await?;

    let (partition, present) = (question.partition.clone(), question.as_of);
    question.states = u64::from(at.is_some()) + worlds_of(&request, past.hunt(), &partition);
    let judge = move |past: &mut Past<LogArchive>| {
        let (comparison, response) = compare(past, &partition, present, &request)?;
        partition.folds().memory.keep_what_if(comparison);
        Ok(response)
    };
    question
        .run_for_call(Work::WhatIf, past, call, judge)
        .await
        .map(|(_, response)| response)
}

/// Returns the number of hunts that a what-if replays. Its errors are left to the what-if itself.
pub(super) fn worlds_of(request: &v1::WhatIfRequest, hunt: &Hunt, partition: &Partition) -> u64 {
    match question_of(request, hunt, partition) {
        Ok(question) if !question.needs_replay(hunt, partition.replica().log_time_ms()) => 0,
        _ => 2,
    }
}

/// Computes a what-if, or continues one that the node has kept. Keeps a what-if that is interrupted.
pub(super) fn compare(
    past: &mut Past<LogArchive>,
    partition: &Partition,
    present: v1::AsOf,
    request: &v1::WhatIfRequest,
) -> Result<(Comparison, v1::WhatIfResponse), ApiError> {
    let moment = at_from_proto(request.at)?.map(|at| at.moment);
    let point = moment.map_or(Ok(past.present()), |moment| past.locate(moment))?;
    let fold = past.fold_to(point)?;
    let asked = question_of(request, fold.hunt(), partition)?;
    let end = if moment.is_some() {
        point
    } else {
        now(past, partition)
    };

    let memory = &partition.folds().memory;
    let needs_replay = asked.needs_replay(fold.hunt(), end.time_ms);
    let mut kept = needs_replay
        .then(|| memory.take_what_if(&request.hunt, &asked))
        .flatten();
    loop {
        // A new comparison is never outdated, so there are two rounds at most.
        let mut comparison = match kept.take() {
            Some(comparison) => comparison,
            None => past.begin_comparison(end, fold.hunt(), &asked)?,
        };
        let is_current = past.advance_comparison(&mut comparison, end, fold.hunt());
        if let Err(error @ (PastError::Abandoned | PastError::MemoryInUse { .. })) = is_current {
            memory.keep_what_if(comparison);
            return Err(error.into());
        }
        if is_current? {
            let as_of = as_of_fold(present, past, &fold, point, moment);
            let response = what_if_to_proto(&comparison, as_of);
            return Ok((comparison, response));
        }
    }
}

fn question_of(
    request: &v1::WhatIfRequest,
    hunt: &Hunt,
    partition: &Partition,
) -> Result<past::Question, ApiError> {
    let (definition, named) = changed_definition(hunt, request.change.clone())?;
    let form = match &request.change {
        Some(Change::Definition(_)) => Form::File,
        Some(Change::Changes(changes)) if *changes != v1::Changes::default() => Form::Options,
        _ => Form::Repair,
    };
    Ok(past::Question {
        definition,
        form,
        named,
        overrules: request.overrule,
        listed: listed_outcomes(request)?,
        level: partition.level(),
    })
}

/// Returns the present at the clock's time. The log's time stands still between entries, but a new
/// start or end may have passed.
pub(super) fn now(past: &Past<LogArchive>, partition: &Partition) -> Point {
    let mut point = past.present();
    point.time_ms = point.time_ms.max(partition.replica().log_time_ms());
    point
}

/// Waits until all entries of `view` can be read: apply changes the view before it stores the record.
pub(super) async fn await_records(
    partition: &Partition,
    view: &View,
    deadline: Instant,
) -> Result<(), ApiError> {
    if let Some(last) = view.last_applied() {
        let stored = partition
            .replica()
            .wait_applied(last.index, deadline.into_std());
        stored.await.map_err(|_| ApiError::Deadline)?;
    }
    Ok(())
}

/// A question about the past that this node has admitted.
pub(super) struct Question {
    peers: Arc<Peers>,
    partition: Arc<Partition>,
    /// The description of the view that the past was taken from.
    pub(super) as_of: v1::AsOf,
    /// Whether the caller has asked for this node's own copy.
    is_stale: bool,
    /// The number of folded hunts that the question is expected to hold, and the size of each.
    pub(super) states: u64,
    hunt_bytes: u64,
    pub(super) reservation: Arc<Reservation>,
    progress_ppm: Arc<AtomicU64>,
    wants_checkpoint: Arc<AtomicBool>,
    /// Stops the fold when the request is dropped.
    _abandon: DropGuard,
}

impl Question {
    /// Checks the `moments` and the caller's right to them, and takes the hunt's past.
    pub(super) async fn open(
        context: &NodeContext,
        id: PartitionId,
        hunt: &str,
        moments: &[At],
        consistency: Option<v1::Consistency>,
        call: &Call,
    ) -> Result<(Self, Past<LogArchive>), ApiError> {
        if !moments.is_empty() {
            call.caller.check_past()?;
        }
        let partition = context.to_read(id)?;
        if moments
            .iter()
            .any(|at| at.partition.is_some_and(|named| named != id))
        {
            return Err(ApiError::MomentNotHere {
                hunt: hunt.to_owned(),
                partition: id,
                partitions: partition.count(),
            });
        }
        let (view, as_of) = read_view(context, id, consistency, call).await?;
        await_records(&partition, &view, call.deadline).await?;
        check_not_pooled(&view, hunt)?;
        let hunt = find_hunt(&view, hunt).ok_or_else(|| ApiError::HuntUnknown(hunt.to_owned()))?;

        // The log's time stands still between entries, so the clock tells what is in the future.
        let now_ms = time_of_read(&partition, consistency)
            .await?
            .max(view.time_ms());
        if moments
            .iter()
            .any(|at| matches!(at.moment, Moment::TimeMs(time_ms) if time_ms > now_ms))
        {
            return Err(PastError::Future {
                present: Point::present(&view, hunt),
            }
            .into());
        }
        let archive = partition.archive(hunt.id(), !moments.iter().any(|at| at.without_cache));
        let question = Self {
            peers: context.peers().clone(),
            states: 1,
            hunt_bytes: partition.folds().memory.size_of(hunt),
            reservation: archive.reservation.clone(),
            partition,
            as_of,
            is_stale: consistency_from_proto(consistency) != ReadLevel::Linearizable,
            progress_ppm: archive.progress_ppm.clone(),
            wants_checkpoint: archive.wants_checkpoint.clone(),
            _abandon: archive.abandoned.clone().drop_guard(),
        };
        Ok((question, archive.into_past(&view, hunt)))
    }

    pub(super) fn progress_ppm(&self) -> u64 {
        self.progress_ppm.load(Ordering::Relaxed)
    }

    /// Runs `fold` within the call's deadline. Finds another node if this one lacks the history.
    pub(super) async fn run_for_call<T: Send + 'static>(
        &self,
        work: Work,
        past: Past<LogArchive>,
        call: &Call,
        fold: impl FnOnce(&mut Past<LogArchive>) -> Result<T, ApiError> + Send + 'static,
    ) -> Queried<(Past<LogArchive>, T)> {
        // The report of progress has to reach the caller in time, also over a slow link.
        // Before that, the fold gets as much time again to save its work.
        let margin = call.time_left() / 5;
        let mut running = pin!(self.run(work, past, fold));
        let mut folded = timeout_at(call.deadline - 2 * margin, &mut running).await;
        if folded.is_err() {
            self.wants_checkpoint.store(true, Ordering::Relaxed);
            folded = timeout_at(call.deadline - margin, running).await;
            self.wants_checkpoint
                .store(folded.is_err(), Ordering::Relaxed);
        }
        let too_late = || match (self.progress_ppm(), self.reservation.lacking()) {
            (0, Some(bytes)) => PastError::MemoryInUse { bytes }.into(),
            (0, None) => ApiError::Deadline,
            (progress_ppm, _) => ApiError::ReplayUnfinished { progress_ppm },
        };
        match folded.unwrap_or(Err(PastError::Abandoned.into())) {
            Err(ApiError::Past(PastError::Abandoned)) => Err(too_late().into()),
            Err(error @ ApiError::Past(PastError::NotKept { .. })) if call.may_seek_history() => {
                Err(self
                    .find_holder()
                    .await?
                    .map_or(error.into(), QueryError::Elsewhere))
            }
            // The sender has chosen this node only among those that respond.
            Err(error @ ApiError::Past(PastError::NotKept { .. })) => {
                let is_final = unreachable_offsets(&self.partition).await?.is_empty();
                Err(if is_final {
                    error
                } else {
                    ApiError::PastElsewhere
                }
                .into())
            }
            folded => Ok(folded?),
        }
    }

    /// Waits for a turn, and runs `fold` in the background.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: Work,
        mut past: Past<LogArchive>,
        fold: impl FnOnce(&mut Past<LogArchive>) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<(Past<LogArchive>, T), ApiError> {
        let metrics = self.partition.metrics().replica.clone();
        let bytes = replay_bytes(self.states, self.hunt_bytes) * u64::from(self.states > 0);
        let memory = self.reservation.wait_for(bytes);
        let Some(turn) = self.partition.folds().take_turn(work, memory).await else {
            metrics.folds_refused.inc();
            return Err(ApiError::TooMuch {
                resource: Resource::Folds,
            });
        };
        let run = move || {
            let (_turn, began, before) = (turn, Instant::now(), past.changes_read());
            let folded = fold(&mut past);
            metrics.fold_seconds.observe(began.elapsed());
            metrics.changes_folded.inc_by(past.changes_read() - before);
            if let Err(ApiError::Past(PastError::TooLarge { .. })) = folded {
                metrics.folds_refused.inc();
            }
            folded.map(|value| (past, value))
        };
        on_fold_thread(run).await.map_err(|_| ApiError::Dropped)?
    }

    /// Chooses the responding member with the longest history, if this node has less.
    /// `None` if no member has more.
    pub(super) async fn find_holder(&self) -> Result<Option<Hop>, ApiError> {
        let own = self.partition.earliest_offset().await?;
        let skipped = unreachable_offsets(&self.partition).await;
        let readable = skipped.map_or(own, |skipped| skipped.end);
        match self
            .partition
            .history_elsewhere(readable.min(own.saturating_sub(1)))
        {
            HistoryElsewhere::At { id, node } if !self.is_stale => {
                let holder = RemoteNode { id, node };
                Ok(Some(Hop::to_history(&self.peers, &self.partition, holder)))
            }
            HistoryElsewhere::Nowhere { .. } => Ok(None),
            _ => Err(ApiError::PastElsewhere),
        }
    }
}
