//! An amendment on the leader, while play goes on (D110).
//!
//! The leader replays the hunt once, in the background. If the caller has confirmed the resulting
//! what-if, the leader appends the corrections in [batches].

mod batches;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use huntlog_machine::Hunt;
use huntlog_machine::past::{Caveat, Comparison};
use huntlog_proto::v1;
use huntlog_raft::blocking::DropAside;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tonic::Status;
use xxhash_rust::xxh3::xxh3_128;

use super::past::{Question, compare, question_of};
use crate::errors::{ApiError, Operation, Resource, after_unknown_attempt};
use crate::limits;
use crate::partition::{Partition, Work};
use crate::routing::{Call, NodeContext};
use crate::wire::{definition_to_proto, find_hunt};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The replays of one call. An erasure, or a new time of the start, outdates a replay.
const REPLAYS_MAX: usize = 3;

/// A comparison that blocking threads work on in turn. Freeing one can take long.
type Shared = Arc<Mutex<DropAside<Comparison>>>;

/// The end of the batches that one replay can give.
#[derive(PartialEq)]
enum Ending {
    Complete,
    /// Only a new replay can tell what is left to do.
    Outdated,
}

pub(super) struct Amendment {
    pub(super) context: Arc<NodeContext>,
    pub(super) partition: Arc<Partition>,
    pub(super) call: Call,
    pub(super) request: v1::AmendRequest,
    pub(super) what_if: v1::WhatIfRequest,
    /// The longest time for which a batch holds other appends.
    pub(super) hold_max: Duration,
    /// Whether a batch may be in the log.
    pub(super) has_proposed: AtomicBool,
    pub(super) reports: watch::Sender<Result<v1::AmendResponse, Status>>,
}

impl Amendment {
    pub(super) async fn run(self: Arc<Self>) {
        let ended = tokio::select! {
            biased;
            ended = self.preview_and_append() => ended,
            gone = self.context.until_gone(&self.partition) => Err(gone),
        };
        if self.has_proposed.load(Relaxed) && !matches!(ended, Ok(Ending::Complete)) {
            tracing::warn!(
                hunt = self.what_if.hunt,
                cause = ended
                    .as_ref()
                    .err()
                    .map_or("the hunt has changed".to_owned(), ToString::to_string),
                "an amendment is abandoned, and may be half applied; unless its caller completes it, run `huntctl hunt amend` for this hunt"
            );
        }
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

    /// Returns the call with a new deadline: each step has one, and the amendment has none.
    fn step(&self) -> Call {
        Call {
            deadline: Instant::now() + limits::REQUEST_DEADLINE_DEFAULT,
            ..self.call.clone()
        }
    }

    async fn preview_and_append(self: &Arc<Self>) -> Result<Ending, ApiError> {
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
        let (_turn, (mut confirmed, mut what_if)) = tokio::select! {
            biased;
            () = self.reports.closed() => return Ok(Ending::Outdated),
            previewed = first => previewed?,
        };
        let mut ending = Ending::Outdated;
        for _ in 0..REPLAYS_MAX {
            let Some(comparison) = confirmed else { break };
            ending = self.append_all(comparison, &what_if).await?;
            if ending == Ending::Complete {
                break;
            }
            let (next, latest) = self.preview().await?;
            if is_nothing_left(&latest) {
                ending = Ending::Complete;
                break;
            }
            (confirmed, what_if) = (next, latest);
        }
        let complete = ending == Ending::Complete || is_nothing_left(&what_if);
        self.report(|report| (report.what_if, report.complete) = (Some(what_if), complete));
        Ok(ending)
    }

    fn needs_replay(&self) -> bool {
        let view = self.partition.replica().machine().view().clone();
        // A new leader's view can be behind, so errors are left to the what-if.
        let of_hunt = |hunt| {
            let question = question_of(&self.what_if, hunt).ok()?;
            Some(question.needs_replay(hunt, self.partition.replica().log_time_ms()))
        };
        find_hunt(&view, &self.what_if.hunt)
            .and_then(of_hunt)
            .unwrap_or(true)
    }

    /// Returns the what-if, and its comparison if there are confirmed events to append.
    async fn preview(self: &Arc<Self>) -> Result<(Option<Shared>, v1::WhatIfResponse), ApiError> {
        let (id, hunt) = (self.partition.id(), &self.what_if.hunt);
        let (question, past) =
            Question::open(&self.context, id, hunt, &[], None, &self.step()).await?;
        let (this, present, runtime) = (self.clone(), question.as_of, Handle::current());
        let mut replay = pin!(question.run(Work::Amendment, past, move |past| {
            let (comparison, what_if) =
                compare(past, &this.partition, present, &this.what_if, &runtime)?;
            let (given, needed) = (
                &this.request.confirmation,
                confirmation_of(past.hunt(), &what_if),
            );
            // An earlier batch of this amendment may have changed the definition already.
            let is_confirmed =
                *given == needed || !given.is_empty() && what_if.changed_keys.is_empty();
            this.report(|report| report.confirmation = needed);
            let Some(comparison) = comparison else {
                return Ok((None, what_if));
            };
            if is_nothing_left(&what_if) {
                check_none_differ(&comparison)?;
            }
            if what_if.event_count > 0 && is_confirmed {
                let shared = Arc::new(Mutex::new(DropAside::new(comparison)));
                return Ok((Some(shared), what_if));
            }
            let folds = this.partition.folds();
            folds.keep_what_if(&this.what_if.hunt, comparison, &runtime);
            Ok((None, what_if))
        }));
        loop {
            match timeout(REPORT_INTERVAL, &mut replay).await {
                Ok(replayed) => return Ok(replayed?.1),
                Err(_) => self.report(|report| report.progress_ppm = question.progress_ppm()),
            }
        }
    }
}

fn is_nothing_left(what_if: &v1::WhatIfResponse) -> bool {
    what_if.event_count == 0 && what_if.refusals.is_empty()
}

fn check_none_differ(comparison: &Comparison) -> Result<(), ApiError> {
    let mut first = comparison.differing_players();
    let count = first.len();
    first.truncate(limits::AMENDMENT_PLAYERS_NAMED_MAX);
    match count {
        0 => Ok(()),
        _ => Err(ApiError::AmendmentDiffers { count, first }),
    }
}

/// Returns a hash of what a caller agrees to. The corrections are no part of it, since play adds to them.
fn confirmation_of(hunt: &Hunt, what_if: &v1::WhatIfResponse) -> Bytes {
    let mut agreed = definition_to_proto(&hunt.definition()).encode_to_vec();
    for caveat in [Caveat::StartsHunt, Caveat::FinishesHunt] {
        agreed.push(what_if.caveats.contains(&caveat.to_string()).into());
    }
    xxh3_128(&agreed).to_be_bytes().to_vec().into()
}
