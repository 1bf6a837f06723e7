//! The end of a proposed entry: each submitter gets its result or its error.

use std::sync::Arc;

use huntlog_machine::{BatchResult, CommandResult, Refusal};
use huntlog_raft::{EntryResults, Proposal, ProposalError};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::{Committed, Proposed, Shared, Submission};
use crate::partition::WriteError;
use crate::partition::read::fill_outcomes_from_log;
use crate::partition::replica::Replica;
use crate::telemetry::{PartitionMetrics, ProposalResult, Stage};

/// A proposed entry, which passes Raft's response on to the callers of its commands.
pub(super) struct ProposedEntry {
    pub(super) number: u64,
    pub(super) since: Instant,
    pub(super) shared: Arc<Shared>,
    pub(super) replica: Arc<Replica>,
    pub(super) _permit: OwnedSemaphorePermit,
}

impl Proposal for ProposedEntry {
    fn committed(&mut self) {
        let now = Instant::now();
        let metrics = &self.shared.metrics.proposer;
        metrics.commit_seconds.observe(now - self.since);
        self.shared.commits.lock().note(now - self.since);
        if let Some(proposed) = self.shared.proposed.lock().get_mut(&self.number) {
            for submission in &mut proposed.submissions {
                submission.enter_stage(Stage::Apply, now);
            }
        }
    }

    fn ended(self, response: Result<EntryResults, ProposalError>) {
        let proposed = self.shared.proposed.lock().remove(&self.number);
        // If the entry is no longer listed, its callers have already received an error.
        if let Some(Proposed { submissions, .. }) = proposed {
            match response {
                Ok(response) => respond(submissions, response, &self.replica, &self.shared.metrics),
                Err(error) => refuse(submissions, &error.into(), &self.shared.metrics),
            }
        }
    }
}

pub(super) fn respond(
    submissions: Vec<Submission>,
    EntryResults { log_index, applied }: EntryResults,
    replica: &Arc<Replica>,
    metrics: &PartitionMetrics,
) {
    debug_assert_eq!(submissions.len(), applied.results.len());
    let committed = |result| Committed {
        result,
        key_shortage: None,
        trace: None,
    };
    let mut to_look_up = Vec::new();
    for (mut submission, result) in submissions.into_iter().zip(applied.results) {
        submission.count_result(kind_of(&result), Some(log_index), metrics);
        match result {
            CommandResult::Batch(dropped @ BatchResult::DuplicateDropped { .. }) => {
                to_look_up.push((submission, dropped));
            }
            CommandResult::Batch(BatchResult::Refused(Refusal::KeysFull { .. })) => {
                let mut refused = committed(result);
                refused.key_shortage = replica.machine().key_shortage(&submission.command);
                submission.respond(refused, metrics);
            }
            result => submission.respond(committed(result), metrics),
        }
    }
    if to_look_up.is_empty() {
        return;
    }
    // These duplicates' outcomes are only on disk. A task reads them, so that no other response waits.
    let (replica, metrics) = (replica.clone(), metrics.clone());
    tokio::spawn(async move {
        for (submission, mut dropped) in to_look_up {
            fill_outcomes_from_log(&mut dropped, &submission.command, &replica).await;
            submission.respond(committed(CommandResult::Batch(dropped)), &metrics);
        }
    });
}

fn kind_of(result: &CommandResult) -> ProposalResult {
    match result {
        CommandResult::Batch(BatchResult::Applied(outcome))
            if outcome.rejected_event().is_some() =>
        {
            ProposalResult::Refused
        }
        CommandResult::Batch(BatchResult::Applied(_))
        | CommandResult::SessionOpened { .. }
        | CommandResult::Level(_)
        | CommandResult::Recorded
        | CommandResult::Group(Ok(_))
        | CommandResult::Pool(Ok(()))
        | CommandResult::Partitions(_) => ProposalResult::Applied,
        CommandResult::Batch(BatchResult::Duplicate(_) | BatchResult::DuplicateDropped { .. }) => {
            ProposalResult::Duplicate
        }
        CommandResult::Batch(BatchResult::Refused(_))
        | CommandResult::SessionRefused(_)
        | CommandResult::Pool(Err(_))
        | CommandResult::Group(Err(_)) => ProposalResult::Refused,
    }
}

pub(super) fn refuse(
    submissions: impl IntoIterator<Item = Submission>,
    error: &WriteError,
    metrics: &PartitionMetrics,
) {
    let result = if error.not_applied() {
        ProposalResult::NotLeader
    } else {
        ProposalResult::Unknown
    };
    for mut submission in submissions {
        submission.count_result(result, None, metrics);
        let _ = submission.response.send(Err(error.clone()));
    }
}
