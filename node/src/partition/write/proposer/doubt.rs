//! The commands that a leader proposes while the time is in doubt (I59).
//!
//! It judges them by the applied state. That has to include every earlier command, which may have
//! created a hunt or moved its end.

use huntlog_machine::{CommandRef, InDoubt};

use super::completion::refuse;
use super::{Proposer, ProposerParts, Submission};
use crate::partition::{TimeJump, WriteError};

impl Proposer {
    /// Returns the `submissions` for the next entry. Refuses those whose outcome depends on the time,
    /// and queues those again that cannot be judged yet.
    pub(super) fn keep_those_that_proceed(
        &self,
        parts: &ProposerParts,
        submissions: Vec<Submission>,
        doubt: TimeJump,
    ) -> Vec<Submission> {
        if planted!(PlayIgnoresDoubt) {
            return submissions;
        }
        let term = parts.raft.state().vote.term;
        if !parts.replica.has_applied_term(term) {
            refuse(submissions, &WriteError::NoLeader, &self.shared.metrics);
            return Vec::new();
        }

        let times_ms = doubt.log_ms..=doubt.clock_ms;
        let mut rest = submissions.into_iter();
        let mut kept = Vec::new();
        let mut can_judge = self.shared.proposed.lock().is_empty();
        while can_judge && let Some(submission) = rest.next() {
            let bytes = submission.command.bytes();
            let command = CommandRef::decode(bytes).expect("it was encoded on this node");
            let verdict = parts.replica.machine().judge_in_doubt(&command, &times_ms);
            can_judge = verdict != InDoubt::ProceedLast;
            match verdict {
                InDoubt::Proceed | InDoubt::ProceedLast => kept.push(submission),
                InDoubt::Wait { hunt } => {
                    let error = WriteError::TimeMatters { hunt, doubt };
                    refuse([submission], &error, &self.shared.metrics);
                }
            }
        }

        let mut queue = self.shared.queue.lock();
        for submission in rest.rev() {
            queue.waiting.push_front(submission);
        }
        kept
    }
}
