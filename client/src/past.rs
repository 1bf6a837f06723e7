//! The calls about a hunt's past, other than those with a moment.

use std::ops::ControlFlow;
use std::sync::Arc;

use futures::TryFutureExt as _;
use huntlog_proto::v1;
use tokio::time::Instant;
use tonic::Streaming;

use crate::cluster::{Attempt, Repeat};
use crate::error::{CallError, Disposition, Refusal};
use crate::status::{is_transient, refusal_of_status, transport_refusal};
use crate::{Client, Written, limits};

/// The number of times that a stream of a replay begins again after it has broken.
const RESTARTS_MAX: u32 = 8;

/// The stream of a replay, and the address of the node that sends it.
type Replay<M> = (Streaming<M>, Arc<str>);

impl Client {
    /// Lets this client and its clones call `observer` with the percentage that a long replay has
    /// reached. Only the first observer is kept.
    pub fn observe_replays(&self, observer: fn(u64)) {
        let _ = self.cluster.replay_observer.set(observer);
    }

    /// Returns all frames of a scoreboard's history. If the stream breaks, it begins again.
    ///
    /// # Errors
    /// NOT_FOUND, OUT_OF_RANGE, or no first frame in time.
    pub async fn scoreboard_history(
        &self,
        request: v1::GetScoreboardHistoryRequest,
    ) -> Result<Vec<v1::ScoreboardFrame>, CallError> {
        let mut frames = Vec::new();
        let collect = |frame: v1::ScoreboardFrame| {
            if frame.whole {
                frames.clear();
            }
            frames.push(frame);
            ControlFlow::Continue(())
        };
        self.read_scoreboard_history(request, collect).await?;
        Ok(frames)
    }

    /// Passes each frame of a history to `receive` as it arrives, until that breaks. If the stream
    /// fails, the frames begin again, with one that is `whole`.
    ///
    /// # Errors
    /// As [`Self::scoreboard_history`].
    pub async fn read_scoreboard_history(
        &self,
        mut request: v1::GetScoreboardHistoryRequest,
        mut receive: impl FnMut(v1::ScoreboardFrame) -> ControlFlow<()>,
    ) -> Result<(), CallError> {
        self.fill_consistency(&mut request.consistency);
        let client = self.at(self.likely_partition(&request.hunt).await?);
        let mut restarts = 0;
        loop {
            let opening = client.ask(Repeat::Read, request.clone(), async |attempt, request| {
                let response = attempt.hunts().get_scoreboard_history(request).await?;
                Ok(response.map(|stream| (stream, attempt.address)))
            });
            let receive = |message: v1::GetScoreboardHistoryResponse| {
                // Even a short history sends its first frame alone.
                if !message.frames.first().is_some_and(|frame| frame.whole) {
                    self.cluster.report_replay(message.progress_ppm);
                }
                message.frames.into_iter().try_for_each(&mut receive)
            };
            let replay = opening.await?;
            match self.read_replay(client.partition(), replay, receive).await {
                Ok(()) => return Ok(()),
                // The caller has paused, for example behind a pager. No node is at fault.
                Err(refusal) if refusal.reason == v1::ErrorReason::Stalled => {}
                Err(refusal) => self.before_restart(refusal, &mut restarts).await?,
            }
        }
    }

    /// Lets the leader compute a what-if, and append its events if the request confirms them. Calls
    /// `observe` with each report, and returns the last. If the leader changes, it asks the next one.
    ///
    /// # Errors
    /// As [`Self::what_if`], and those of an append. An amendment that has begun is finished all the same.
    pub async fn amend(
        &self,
        mut request: v1::AmendRequest,
        mut observe: impl FnMut(&v1::AmendResponse),
    ) -> Result<Written<v1::AmendResponse>, CallError> {
        let what_if = request.what_if.get_or_insert_default();
        let partition = self.likely_partition(&what_if.hunt).await?;
        let (mut last, mut restarts) = (v1::AmendResponse::default(), 0);
        let repeat = if request.confirmation.is_empty() {
            Repeat::Read
        } else {
            Repeat::Idempotent
        };
        let send = |attempt: Attempt| {
            let request = attempt.request(request.clone());
            async move {
                let response = attempt.amendments().amend(request).await?;
                Ok(response.map(|stream| (stream, attempt.address)))
            }
        };
        let mut is_in_doubt = false;
        loop {
            let opening = self.cluster.continue_call(
                partition,
                self.timeout(),
                repeat,
                &mut is_in_doubt,
                &send,
            );
            let replay = opening.await?;
            let appended_before = last.appended;
            let receive = |report| {
                last = report;
                last.appended += appended_before;
                observe(&last);
                ControlFlow::Continue(())
            };
            let refusal = match self.read_replay(partition, replay, receive).await {
                Ok(()) if last.what_if.is_some() => {
                    return Ok(Written {
                        response: last,
                        was_repeated: is_in_doubt,
                    });
                }
                Ok(()) => transport_refusal("the leader has stopped"),
                Err(refusal) => refusal,
            };
            if last.appended > appended_before {
                restarts = 0;
            }
            let is_unknown = refusal.disposition == Disposition::Unknown;
            is_in_doubt |= repeat != Repeat::Read && is_unknown;
            let waited = self.before_restart(refusal, &mut restarts).await;
            waited.map_err(|error| error.with_doubt(is_in_doubt))?;
        }
    }

    /// Reads a replay without a deadline, since it can wait long for its turn. The keepalive alone
    /// would miss a hung or dead node behind a proxy that answers pings.
    async fn read_replay<M>(
        &self,
        partition: u32,
        (mut stream, address): Replay<M>,
        mut receive: impl FnMut(M) -> ControlFlow<()>,
    ) -> Result<(), Refusal> {
        loop {
            let due = Instant::now() + limits::STREAM_SILENCE_MIN;
            let next = stream
                .message()
                .map_err(|status| refusal_of_status(&status));
            let next = self.cluster.unless_replaced(partition, &address, due, next);
            if next.await?.map(&mut receive).is_none_or(|it| it.is_break()) {
                return Ok(());
            }
        }
    }

    /// Waits until a broken stream may begin again, or returns its error.
    async fn before_restart(&self, refusal: Refusal, restarts: &mut u32) -> Result<(), CallError> {
        *restarts += 1;
        if !is_transient(&refusal) {
            return Err(CallError::Refused(Arc::new(refusal)));
        }
        if *restarts > RESTARTS_MAX {
            let (timeout, attempts) = (self.timeout(), *restarts);
            return Err(CallError::Unavailable {
                timeout,
                attempts,
                last: self.cluster.last_word(refusal),
            });
        }
        tokio::time::sleep(self.cluster.backoff().next(refusal.retry_after) * *restarts).await;
        Ok(())
    }

    /// Judges a hunt's history by another definition. To bring the result about, call [`Self::amend`].
    /// Or append its events as one batch that expects [`expect_state_revision`](crate::event::expect_state_revision).
    ///
    /// # Errors
    /// NOT_FOUND, OUT_OF_RANGE, a change with faults, or no response in time.
    pub async fn what_if(
        &self,
        mut request: v1::WhatIfRequest,
    ) -> Result<v1::WhatIfResponse, CallError> {
        self.fill_consistency(&mut request.consistency);
        self.at(self.likely_partition(&request.hunt).await?)
            .ask(Repeat::Read, request, rpc!(hunts.what_if))
            .await
    }
}
