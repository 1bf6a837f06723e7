//! Finds the retries that another harness has recorded as operations of their own.

use std::collections::HashSet;

use super::{Event, History, Kind, Op};

impl History {
    /// Returns the indexes of the events that may describe one request of several, whereas the
    /// checkers take them for a whole operation. The histories of this harness have none.
    pub(crate) fn recorded_retries(&self) -> HashSet<u64> {
        let mut resent = HashSet::new();
        let (mut claimed, mut claimed_again) = (HashSet::new(), HashSet::new());
        for event in &self.events {
            match (&event.op, event.kind) {
                (Op::Resend(op), Kind::Invoke) => {
                    resent.insert((&op.key, op.v));
                }
                (Op::Claim(op), Kind::Invoke) if !claimed.insert((&op.key, &op.player)) => {
                    claimed_again.insert((&op.key, &op.player));
                }
                // The checkers already allow another claim after one that has failed.
                (Op::Claim(op), Kind::Fail) => {
                    claimed.remove(&(&op.key, &op.player));
                }
                _ => {}
            }
        }
        let is_retried = |event: &&Event| match &event.op {
            Op::Append(op) | Op::Resend(op) => {
                self.unmarked_fails.contains(&event.index) && resent.contains(&(&op.key, op.v))
            }
            Op::Claim(op) if event.kind == Kind::Ok => {
                claimed_again.contains(&(&op.key, &op.player))
            }
            _ => false,
        };
        let retried = self.events.iter().filter(is_retried);
        retried.map(|event| event.index).collect()
    }
}
