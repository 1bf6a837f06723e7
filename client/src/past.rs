//! The calls about a hunt's past, other than those with a moment.

use huntlog_proto::v1;
use tonic::Response;

use crate::Client;
use crate::cluster::Repeat;
use crate::error::CallError;

/// The highest feature level that has added kinds of events.
const EVENTS_LEVEL: u32 = 12;

impl Client {
    /// Returns all frames of a scoreboard's history. If the stream breaks, it begins again.
    ///
    /// # Errors
    /// NOT_FOUND, OUT_OF_RANGE, or not all frames within
    /// [`answer_timeout`](crate::ClientOptions::answer_timeout).
    pub async fn scoreboard_history(
        &self,
        mut request: v1::GetScoreboardHistoryRequest,
    ) -> Result<Vec<v1::ScoreboardFrame>, CallError> {
        self.fill_consistency(&mut request.consistency);
        self.at(self.likely_partition(&request.hunt).await?)
            .ask(Repeat::Idempotent, request, |attempt, request| async move {
                let (headers, mut messages, extensions) = attempt
                    .hunts()
                    .get_scoreboard_history(request)
                    .await?
                    .into_parts();
                let mut frames = Vec::new();
                while let Some(message) = messages.message().await? {
                    frames.extend(message.frames);
                }
                Ok(Response::from_parts(headers, frames, extensions))
            })
            .await
    }

    /// Judges a hunt's history by another definition. To bring the result about, append its events
    /// as one batch that expects [`expect_state_revision`](crate::event::expect_state_revision).
    ///
    /// # Errors
    /// NOT_FOUND, OUT_OF_RANGE, a change with faults, or no response in time.
    pub async fn what_if(
        &self,
        mut request: v1::WhatIfRequest,
    ) -> Result<v1::WhatIfResponse, CallError> {
        if request.feature_level == 0 {
            request.feature_level = EVENTS_LEVEL;
        }
        self.fill_consistency(&mut request.consistency);
        self.at(self.likely_partition(&request.hunt).await?)
            .ask(Repeat::Idempotent, request, rpc!(hunts.what_if))
            .await
    }
}

/// Refuses the response of a release before 0.6.0 to a request with a moment: it is the present.
pub(crate) fn check_moment_honoured(
    at: Option<v1::Moment>,
    as_of: Option<v1::AsOf>,
) -> Result<(), CallError> {
    match at.is_some() && as_of.is_none_or(|as_of| as_of.fold.is_none()) {
        true => Err(CallError::Protocol {
            node: "a node".to_owned(),
            fault: "it ignored the requested moment; reading the past needs release 0.6.0 or later"
                .to_owned(),
        }),
        false => Ok(()),
    }
}
