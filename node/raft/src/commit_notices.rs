//! Omits replication requests that carry only the commit index, if an entry follows at once.
//!
//! openraft sends such a request after every commit, and the follower responds to it. That is half
//! of all peer messages, although the next entry carries the commit index too.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures::{Stream, StreamExt as _};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::limits::COMMIT_NOTICE_DELAY_MAX;
use crate::types::TypeConfig;

type Request = AppendEntriesRequest<TypeConfig>;

/// The requests of one replication stream, without the superseded commit notices. A notice is
/// delayed only if an entry followed the previous one closely, so sparse appends never wait.
pub(crate) struct WithoutSupersededNotices<S> {
    requests: futures::stream::Fuse<S>,
    held: Option<Request>,
    /// The arrival of the first notice since the last entry.
    noticed: Option<Instant>,
    expects_entry: bool,
    /// One timer for all notices: postponing it is cheap, while a new one wakes the timer's thread.
    timer: Pin<Box<Sleep>>,
}

impl<S: Stream> WithoutSupersededNotices<S> {
    pub(crate) fn new(requests: S) -> Self {
        Self {
            requests: requests.fuse(),
            held: None,
            noticed: None,
            expects_entry: false,
            timer: Box::pin(sleep_until(Instant::now())),
        }
    }
}

impl<S: Stream<Item = Request> + Unpin> Stream for WithoutSupersededNotices<S> {
    type Item = Request;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Request>> {
        let this = self.get_mut();
        while let Poll::Ready(next) = this.requests.poll_next_unpin(context) {
            let Some(request) = next else {
                return Poll::Ready(this.held.take());
            };
            let now = Instant::now();
            if !request.entries.is_empty() {
                if let Some(noticed) = this.noticed.take() {
                    this.expects_entry = now - noticed < COMMIT_NOTICE_DELAY_MAX;
                }
                this.held = None;
                return Poll::Ready(Some(request));
            }
            let due = *this.noticed.get_or_insert(now) + COMMIT_NOTICE_DELAY_MAX;
            if !this.expects_entry || due <= now {
                this.held = None;
                return Poll::Ready(Some(request));
            }
            this.timer.as_mut().reset(due);
            this.held = Some(request);
        }
        if this.held.is_some() && this.timer.as_mut().poll(context).is_ready() {
            return Poll::Ready(this.held.take());
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use huntlog_ids::NodeId;
    use tokio::time::sleep;

    use super::*;
    use crate::types::{Entry, LeaderId, LogId, Payload, Vote};

    /// Sends entries (`E`) and notices (`n`) at the given milliseconds, and ends the stream at
    /// `end_ms`. Returns the requests that pass, with their times.
    async fn passed(script: &[(char, u64)], end_ms: u64) -> Vec<(char, u128)> {
        let start = Instant::now();
        let leader_id = LeaderId {
            term: 1,
            node_id: NodeId(1),
        };
        let script = script.iter().copied().chain([('.', end_ms)]);
        let requests = futures::stream::iter(script).filter_map(async |(kind, ms)| {
            sleep(Duration::from_millis(ms).saturating_sub(start.elapsed())).await;
            let entry = (kind == 'E').then(|| Entry {
                log_id: LogId::new(leader_id, ms),
                payload: Payload::Blank,
            });
            (kind != '.').then(|| Request {
                vote: Vote {
                    leader_id,
                    committed: true,
                },
                prev_log_id: None,
                entries: entry.into_iter().collect(),
                leader_commit: None,
            })
        });
        let kind = |request: Request| if request.entries.is_empty() { 'n' } else { 'E' };
        WithoutSupersededNotices::new(Box::pin(requests))
            .map(|request| (kind(request), start.elapsed().as_millis()))
            .collect()
            .await
    }

    #[tokio::test(start_paused = true)]
    async fn sparse_appends_are_announced_at_once() {
        let script = [('n', 0), ('E', 10), ('n', 11), ('E', 20), ('n', 21)];
        let expected = script.map(|(kind, ms)| (kind, u128::from(ms)));
        assert_eq!(passed(&script, 100).await, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn in_a_run_of_appends_only_the_last_notice_is_sent() {
        let run = [('n', 0), ('E', 1), ('n', 2), ('E', 3), ('n', 4)];
        let begun = [('n', 0), ('E', 1), ('E', 3)];
        assert_eq!(passed(&run, 100).await, [&begun[..], &[('n', 7)]].concat());
        assert_eq!(passed(&run, 5).await, [&begun[..], &[('n', 5)]].concat());
        // A newer notice replaces the held one, and does not extend the delay.
        let two = [&run[..], &[('n', 6)]].concat();
        assert_eq!(passed(&two, 100).await, [&begun[..], &[('n', 7)]].concat());
    }
}
