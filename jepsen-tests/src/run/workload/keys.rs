//! The keys that values are appended to, with their hunts and subscriptions. Workers move on to
//! the next key after a fixed number of operations, because some checkers search through all
//! possible orders of a key's operations.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use huntlog_client::event;

use super::super::error::SetupError;
use super::super::stage::Stage;
use super::super::target::Target;
use super::clients::Clients;
use super::key::Key;
use crate::values::{definition, hunts_in};

/// The number of operations that the workers do on one key. The last batch can exceed
/// it, and the polls and the final reads are not counted.
const OPS_PER_KEY: usize = 800;
const POLL_PAUSE: Duration = Duration::from_millis(150);
/// The number of polls before a subscription moves to another node.
const POLLS_PER_NODE: u32 = 7;
/// The number of polls of one key before its subscriber makes an additional pause.
const POLLS_PER_KEY: u32 = 120;
const HUNTS_PER_BATCH: usize = 500;

/// All keys, divided into lanes. A lane is a list of keys that are used one after another.
/// Lane `n` has keys of one partition: `n` modulo the number of partitions.
#[derive(Debug)]
pub(crate) struct Keys {
    lanes: Vec<Arc<Lane>>,
}

#[derive(Debug)]
pub(crate) struct Lane {
    pub(super) partition: u32,
    keys: Vec<Arc<Key>>,
    used: AtomicUsize,
}

impl Keys {
    /// Creates enough keys for `ops` operations. At least `lanes` keys are in use at a time,
    /// equally many in each partition.
    pub(super) fn new(stem: &str, lanes: u32, target: &Target, ops: u64) -> Self {
        let partitions = target.partitions();
        let lanes = lanes.next_multiple_of(partitions);
        let per_lane =
            usize::try_from(ops / u64::from(lanes)).unwrap_or(usize::MAX) / OPS_PER_KEY + 2;
        let lane = |lane: u32| {
            let partition = lane % partitions;
            let prefix = format!("{}{stem}{lane}", target.prefix);
            let key = |name| Arc::new(Key::new(name, target.first_offsets[partition as usize]));
            let names = hunts_in(prefix, partition, partitions).take(per_lane);
            Arc::new(Lane {
                partition,
                keys: names.map(key).collect(),
                used: AtomicUsize::new(0),
            })
        };
        Self {
            lanes: (0..lanes).map(lane).collect(),
        }
    }

    pub(super) fn lane(&self, number: u32) -> Arc<Lane> {
        Arc::clone(&self.lanes[number as usize % self.lanes.len()])
    }

    /// The keys that have had operations.
    pub(super) fn used(&self) -> Vec<Arc<Key>> {
        self.lanes.iter().flat_map(|lane| lane.used()).collect()
    }

    /// Creates the hunts, and starts a subscriber for each lane.
    pub(super) async fn start(
        &self,
        stage: &Arc<Stage>,
        clients: &mut Clients,
    ) -> Result<(), SetupError> {
        let first = &self.lanes[0].keys[0].name;
        let setup = stage.client.session(&format!("{first}-setup")).await?;
        for keys in self
            .lanes
            .iter()
            .flat_map(|lane| lane.keys.chunks(HUNTS_PER_BATCH))
        {
            let created = keys
                .iter()
                .map(|key| event::hunt_created(&key.name, definition()));
            setup.append_batch(created.collect()).await?.await?;
        }
        setup.close().await?;
        for lane in &self.lanes {
            let name = format!("the subscriber of {}", lane.keys[0].name);
            clients.spawn(name, subscribe(Arc::clone(lane), Arc::clone(stage)));
        }
        Ok(())
    }
}

impl Lane {
    /// The key for the next `count` operations; `None` once the lane's keys are used up.
    pub(super) fn next(&self, count: usize) -> Option<Arc<Key>> {
        let ops = self.used.fetch_add(count, Ordering::Relaxed);
        self.keys.get(ops / OPS_PER_KEY).cloned()
    }

    fn current(&self) -> Option<&Arc<Key>> {
        let ops = self.used.load(Ordering::Relaxed);
        self.keys.get(ops / OPS_PER_KEY)
    }

    fn used(&self) -> Vec<Arc<Key>> {
        let ops = self.used.load(Ordering::Relaxed);
        let keys = ops.div_ceil(OPS_PER_KEY);
        self.keys.iter().take(keys).cloned().collect()
    }
}

/// Polls the key in use, moving from node to node.
async fn subscribe(lane: Arc<Lane>, stage: Arc<Stage>) {
    let mut client = stage.recorder.client();
    let mut random = stage.random(&format!("sub-{}", lane.keys[0].name));
    while let (Some(key), false) = (lane.current(), stage.stopped()) {
        let mut polls = 0;
        while polls < POLLS_PER_KEY && !stage.stopped() {
            let node = stage.node(&mut random);
            let mut subscription = key.subscription(&node.client);
            for _ in 0..POLLS_PER_NODE {
                polls += 1;
                let answered = key.poll(&mut client, &mut subscription).await;
                let answered = stage.heard_call(answered).is_ok();
                tokio::select! {
                    () = stage.until_stopped() => return,
                    () = tokio::time::sleep(POLL_PAUSE) => {}
                }
                if !answered {
                    break;
                }
            }
            if !lane
                .current()
                .is_some_and(|current| Arc::ptr_eq(current, key))
            {
                break;
            }
        }
        if polls >= POLLS_PER_KEY {
            // After this pause, the next round polls the key that is in use by then. That
            // can be the same key again.
            tokio::select! {
                () = stage.until_stopped() => return,
                () = tokio::time::sleep(POLL_PAUSE) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_ends_with_the_batch_that_fills_it() {
        let target = Target {
            first_offsets: vec![0],
            ..Target::default()
        };
        let keys = Keys::new("h", 1, &target, 10);
        let lane = keys.lane(0);
        let next = |count| lane.next(count).map(|key| key.name.clone());
        for _ in 0..OPS_PER_KEY / 16 - 1 {
            assert_eq!(next(16).as_deref(), Some("h0-0"));
        }
        assert_eq!(next(15).as_deref(), Some("h0-0"));
        assert_eq!(next(16).as_deref(), Some("h0-0"), "it has begun there");
        assert_eq!(next(1).as_deref(), Some("h0-1"));
        assert_eq!(keys.used().len(), 2);
    }
}
