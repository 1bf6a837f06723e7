//! The end of a dormant replica's log, which it never learns to be committed.
//!
//! No snapshot covers those entries, so they would keep their segment, and all later ones, for ever
//! (I29). Truncating them is not safe, since a quorum may have counted them. So they are copied to
//! the open segment.

use std::sync::Arc;

use huntlog_machine::{LEVEL_PLACEMENT, release_of};
use huntlog_storage::{ClosedSegment, Storage};
use tokio::sync::oneshot;

use crate::partition::replica::Replica;

/// Copies the unapplied entries once a whole segment of other partitions follows them, which bounds
/// the extra writes. After a failure, the next round of retention tries again.
pub(super) async fn copy_dormant_tail(
    storage: &Storage,
    replica: &Arc<Replica>,
    segments: &[ClosedSegment],
) {
    let log = replica.log().clone();
    let first = replica.tail().mark().next_index;
    let Some(last) = log.last().filter(|last| last.index >= first) else {
        return;
    };
    let mut from_tail = segments.iter().skip_while(|it| it.last_index < Some(first));
    if !from_tail.any(|segment| segment.last_index.is_none()) {
        return;
    }
    let (storage, (done, copied)) = (storage.clone(), oneshot::channel());
    let queued = huntlog_raft::blocking::spawn_blocking(move || {
        let release = release_of(LEVEL_PLACEMENT)?;
        storage.raise_data_version(LEVEL_PLACEMENT, release).ok()?;
        let entries = log.read(first..last.index + 1, usize::MAX).ok()?;
        log.copy_forward(entries, Box::new(|result| drop(done.send(result))));
        Some(())
    });
    drop(queued.await);
    let is_copied = matches!(copied.await, Ok(Ok(())));
    let partition = replica.log().id().0;
    tracing::debug!(
        partition,
        first,
        is_copied,
        "a dormant replica copies its unapplied entries"
    );
}
