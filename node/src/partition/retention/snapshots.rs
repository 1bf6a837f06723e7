//! The schedule of snapshots.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use huntlog_raft::RaftGroup;
use huntlog_storage::SnapshotStore;

use crate::partition::error::AdminError;
use crate::partition::replica::Replica;
use crate::telemetry::Attempts;

/// Interval at which the size of the log is compared with the snapshot policy.
const SNAPSHOT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a purge that openraft has postponed is checked.
const PURGE_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Policy for snapshots. One is taken once either limit is reached, if there are new
/// entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SnapshotEvery {
    /// The payload bytes that no snapshot covers, of all partitions of the node together.
    pub bytes: u64,
    /// The time since the last snapshot.
    pub interval: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SnapshotTaken {
    /// The last log index that the snapshot covers.
    pub log_index: u64,
    pub size_bytes: u64,
}

/// Takes snapshots by the policy `every`. A snapshot that cannot be written is tried again
/// with exponential backoff.
pub(in crate::partition) async fn take_snapshots(
    raft: RaftGroup,
    replica: Arc<Replica>,
    every: SnapshotEvery,
    mut attempts: Attempts,
) {
    let mut last_taken = Instant::now();
    let mut known_requests = 0;
    let mut pause = replica.rounds(SNAPSHOT_CHECK_INTERVAL);
    loop {
        pause.tick().await;
        let bytes = replica.bytes_since_snapshot();
        let failed = replica.snapshot_failure().borrow().is_some();
        if !failed {
            // Clear any earlier failure: an operator may have taken a snapshot since.
            attempts.note_success();
        }
        let by_size = || {
            replica
                .budgets
                .snapshots
                .is_due(replica.log().id(), every.bytes)
        };
        let room = &replica.budgets.room;
        let requests = replica.budgets.snapshots.requests();
        let is_requested = std::mem::replace(&mut known_requests, requests) != requests;
        // A start must not load deleted hunts beside what other partitions have added since.
        let for_room = replica.has_shrunk() || is_requested;
        let is_time = last_taken.elapsed() >= every.interval || by_size() || for_room;
        // The room below the floor is for the snapshots that retention takes.
        let reading = room.reading();
        let is_periodic = (failed || (bytes > 0 && is_time)) && reading.has_disk_for_snapshots();
        if bytes == 0 {
            replica.note_idle(&reading);
        }
        let due = is_periodic || reading.wants_snapshot_measured(replica.state_at_snapshot());
        let Some(applied) = replica.machine().view().last_applied().filter(|_| due) else {
            continue;
        };
        match snapshot_through(&raft, &replica, applied.index).await {
            Ok(()) => last_taken = Instant::now(),
            Err(AdminError::Snapshot(_)) => attempts.back_off().await,
            Err(_) => return,
        }
    }
}

/// Takes a snapshot of the applied state, and returns once it is on disk.
pub(in crate::partition) async fn take_snapshot(
    raft: &RaftGroup,
    replica: &Replica,
    snapshots: SnapshotStore,
    limit: Duration,
) -> Result<SnapshotTaken, AdminError> {
    let applied = replica.machine().view().last_applied();
    let applied = applied.ok_or(AdminError::Empty)?;
    let taken = snapshot_through(raft, replica, applied.index);
    tokio::time::timeout(limit, taken)
        .await
        .map_err(|_| AdminError::Timeout(limit))??;
    let info = snapshots.newest(replica.log().id());
    let info = info.ok_or(AdminError::Empty)?;
    Ok(SnapshotTaken {
        log_index: info.log_id.index,
        size_bytes: info.size_bytes,
    })
}

/// Takes a snapshot, unless the last one has failed: [`take_snapshots`] retries that.
pub(super) async fn try_snapshot(raft: &RaftGroup, replica: &Replica) -> Result<(), AdminError> {
    let failed = replica.snapshot_failure().borrow().is_some();
    let applied = replica.tail().mark().next_index.checked_sub(1);
    let Some(index) = applied.filter(|_| !failed) else {
        return Ok(());
    };
    match snapshot_through(raft, replica, index).await {
        Err(AdminError::Snapshot(_)) => Ok(()),
        result => result,
    }
}

/// Purges the log through `index`, which a snapshot covers.
pub(crate) async fn purge_through(
    raft: &RaftGroup,
    replica: &Replica,
    index: u64,
) -> Result<(), AdminError> {
    let mut purged = pin!(raft.purge(index));
    loop {
        if let Ok(result) = tokio::time::timeout(PURGE_CHECK_INTERVAL, &mut purged).await {
            return Ok(result?);
        }
        // A leader postpones the purge while it sends those entries. If it steps down meanwhile,
        // openraft tries again only after a newer snapshot, which an idle partition may never take.
        let progress = raft.progress();
        let is_leader = progress.members.is_some();
        let applied = replica.tail().mark().next_index.checked_sub(1);
        if !is_leader && applied > progress.snapshot_log_index {
            try_snapshot(raft, replica).await?;
        }
    }
}

/// Takes a snapshot that covers log index `index`, or waits for one that does.
async fn snapshot_through(
    raft: &RaftGroup,
    replica: &Replica,
    index: u64,
) -> Result<(), AdminError> {
    let before = raft.progress().snapshot_log_index;
    let _turn = replica.budgets.snapshots.building.lock().await;
    let newest = raft.progress().snapshot_log_index;
    if newest != before && newest >= Some(index) {
        return Ok(());
    }
    let mut failure = replica.snapshot_failure();
    let mut failed = pin!(async {
        loop {
            if failure.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
            // The watch also changes when a successful snapshot clears the error.
            if let Some(reason) = failure.borrow_and_update().clone() {
                return reason;
            }
        }
    });
    loop {
        // openraft ignores the request while it builds another snapshot. That snapshot may not
        // cover `index`, so ask again.
        raft.take_snapshot().await?;
        tokio::select! {
            biased;
            reason = &mut failed => return Err(AdminError::Snapshot(reason)),
            taken = raft.wait_snapshot(index) => return Ok(taken?),
            () = tokio::time::sleep(SNAPSHOT_CHECK_INTERVAL) => {}
        }
    }
}
