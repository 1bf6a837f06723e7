//! The client's buffer, which bounds the size of unresolved events.

use std::sync::Arc;

use huntlog_ids::PARTITIONS_MAX;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The buffer's capacity. With several partitions, each may use at most half, so that a stuck
/// partition cannot block the others.
#[derive(Debug)]
pub(crate) struct Buffer {
    total: Arc<Semaphore>,
    shares: Vec<Arc<Semaphore>>,
    share_bytes: usize,
}

/// The space reserved for some events, both in the buffer and in their partition's share.
#[derive(Debug)]
pub(super) struct BufferPermit {
    total: OwnedSemaphorePermit,
    share: Option<OwnedSemaphorePermit>,
}

impl Buffer {
    pub(crate) fn new(bytes: usize) -> Self {
        let share_bytes = bytes / 2;
        Self {
            total: Arc::new(Semaphore::new(bytes)),
            shares: (0..PARTITIONS_MAX)
                .map(|_| Arc::new(Semaphore::new(share_bytes)))
                .collect(),
            share_bytes,
        }
    }

    /// Waits for room for `bytes`. `partition` is given if the cluster has several partitions.
    pub(super) async fn reserve(&self, partition: Option<u32>, bytes: usize) -> BufferPermit {
        let share = match partition.and_then(|partition| self.shares.get(partition as usize)) {
            // Cap the request at the share's size: with its bookkeeping, the largest batch exceeds
            // half of the smallest buffer.
            Some(share) => Some(acquire_bytes(share, bytes.min(self.share_bytes)).await),
            None => None,
        };
        let total = acquire_bytes(&self.total, bytes).await;
        BufferPermit { total, share }
    }
}

async fn acquire_bytes(room: &Arc<Semaphore>, bytes: usize) -> OwnedSemaphorePermit {
    let bytes = u32::try_from(bytes).expect("a batch has at most a few MiB");
    Arc::clone(room)
        .acquire_many_owned(bytes)
        .await
        .expect("the buffer is never closed")
}

impl BufferPermit {
    /// Takes over a permit of the same partition.
    pub(super) fn merge(&mut self, other: Self) {
        self.total.merge(other.total);
        if let Some((own, other)) = self.share.as_mut().zip(other.share) {
            own.merge(other);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn one_partition_gets_half_the_buffer_or_one_batch() {
        let buffer = Buffer::new(100);
        let reserve = |partition, bytes| buffer.reserve(partition, bytes).now_or_never();
        assert!(reserve(None, 100).is_some() && reserve(Some(0), 51).is_some());
        let _held = reserve(Some(0), 50).expect("its half");
        assert!(reserve(Some(0), 1).is_none() && reserve(Some(1), 50).is_some());
    }
}
