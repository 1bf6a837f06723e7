//! Empty entries, which move the log's time and nothing else.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::partition::error::AdminError;
use crate::partition::replica::Replica;
use crate::partition::time::{Stamp, TimeJump};
use huntlog_raft::{ProposalError, RaftGroup, Stopped};

/// Longest sleep while waiting for a hunt's start or end. The clock is then read again, because
/// it may have been corrected.
const DUE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Proposes an empty entry (a tick) whenever this node leads and a hunt is due to start or end, a
/// reader waits for a time, or idempotency keys have to age. So do sessions while the memory is short,
/// since nothing else may be written then. Entries whose time was in doubt age from the next certain
/// one. No tick is needed if another entry has already advanced the log's time that far. Below
/// `lowest_served_level`, nothing is due (I51).
pub(in crate::partition) async fn propose_ticks(
    raft: RaftGroup,
    replica: Arc<Replica>,
    lowest_served_level: u32,
) {
    let mut state = raft.watch();
    let mut marks = replica.tail().watch();
    let mut shortages = replica.budgets.room.watch();
    let mut awaited = replica.awaited_time_ms.subscribe();
    loop {
        let leads = state.state().leads();
        // A new leader asks for the clocks here, before the first write needs them.
        let stamp = match leads {
            true => replica.await_stamp(&raft).await.ok(),
            false => None,
        };
        let stamp = stamp.filter(|stamp| replica.check_stamp(*stamp).is_ok());
        let is_certain = stamp.is_some_and(|stamp| stamp.latest_ms.is_none());
        let is_short = shortages.borrow_and_update().memory.is_some();
        let awaited_ms = *awaited.borrow_and_update();
        let due_ms = {
            let machine = replica.machine();
            let view = machine.view();
            let end_of_doubt_ms = if is_certain { 0 } else { u64::MAX };
            view.next_due_ms()
                .into_iter()
                .chain(view.keys_due_ms())
                .chain((awaited_ms > view.time_ms()).then_some(awaited_ms))
                .chain(view.sessions_due_ms().filter(|_| is_short))
                .chain(view.is_time_in_doubt().then_some(end_of_doubt_ms))
                .min()
                .filter(|_| view.level() >= lowest_served_level)
        };
        let wait = match (due_ms.filter(|_| leads), stamp) {
            (None, _) => None,
            (Some(_), None) => Some(DUE_CHECK_INTERVAL),
            (Some(due_ms), Some(stamp)) if stamp.time_ms < due_ms => {
                Some(Duration::from_millis(due_ms - stamp.time_ms).min(DUE_CHECK_INTERVAL))
            }
            (Some(_), Some(stamp)) => {
                // Whether the tick was applied or lost, the next iteration looks at the
                // machine again.
                match propose_tick(&raft, &replica, stamp).await {
                    Ok(()) => continue,
                    Err(error) => {
                        tracing::debug!(partition = replica.log().id().0, %error, "a tick was not applied")
                    }
                }
                Some(DUE_CHECK_INTERVAL)
            }
        };
        let wait = async {
            match wait {
                Some(wait) => tokio::time::sleep(wait).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = wait => {}
            _ = shortages.changed() => {}
            _ = awaited.changed() => {}
            changed = state.changed() => if changed.is_err() { return },
            changed = marks.changed(), if leads => if changed.is_err() { return },
        }
    }
}

/// Proposes an entry that only moves time, and waits until it is applied.
async fn propose_tick(raft: &RaftGroup, replica: &Replica, stamp: Stamp) -> Result<(), AdminError> {
    let entry = replica.begin_entry(stamp).finish();
    let (proposal, response) = oneshot::channel();
    raft.propose(entry, proposal).await;
    match response.await.map_err(|_| Stopped::ended())? {
        Ok(_) => Ok(()),
        Err(ProposalError::Stopped(stopped)) => Err(stopped.into()),
        Err(ProposalError::NotLeader(_) | ProposalError::LeadershipLost) => {
            Err(AdminError::NotLeader(replica.log().id()))
        }
    }
}

/// Advances the log's time to the nodes' wall-clock time. See [`Partition::accept_time`].
///
/// [`Partition::accept_time`]: crate::partition::Partition::accept_time
pub(in crate::partition) async fn accept_time(
    raft: &RaftGroup,
    replica: &Replica,
    until_ms: u64,
    others_accept: impl Future<Output = ()>,
) -> Result<(u64, bool), AdminError> {
    let clock = replica.clock();
    let partition = replica.log().id();
    let clocks_past = |clock_ms| {
        let log_ms = replica.log_time_ms();
        AdminError::ClocksPast(TimeJump { log_ms, clock_ms })
    };

    // Every node believes its wall clock from now on.
    let before = clock.await_present(|| raft.state().voters()).await;
    clock.accept_step(until_ms).map_err(clocks_past)?;
    others_accept.await;
    let present = clock.await_present(|| raft.state().voters()).await;
    let present = present.ok_or(AdminError::ClocksUnknown)?;

    // The log follows them, unless it does so already.
    let follows = clock.stamp(partition, present).latest_ms.is_none();
    let is_needed = !(follows && before.is_some_and(|before| present.continues(before)));
    if is_needed {
        let stamp = clock.accepted_stamp(partition, present);
        if present.latest_ms() > until_ms {
            return Err(clocks_past(present.latest_ms()));
        }
        if let Some(doubt) = stamp.doubt() {
            return Err(AdminError::ClocksDiffer(doubt));
        }
        propose_tick(raft, replica, stamp).await?;
    }
    Ok((replica.machine().view().time_ms(), is_needed))
}
