//! The client that takes backups during the faults.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_backup::copy::CopyError;
use huntlog_client::CallError;
use parking_lot::Mutex;

use super::{Phase, Program, Shared};
use crate::recovery::Recovery;
use crate::sim::random::Random;

/// Short, so that a run in a cluster without a quorum soon gives way to the next.
const TIMEOUT: Duration = Duration::from_secs(1);

pub(in crate::sim) struct Archiver {
    pub(in crate::sim) recovery: Arc<Recovery>,
    pub(in crate::sim) random: Mutex<Random>,
    pub(in crate::sim) has_ended: AtomicBool,
}

impl Program for Archiver {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut random = Random::new(self.random.lock().next(), 0);
            let options = shared.options(TIMEOUT, ip, true, &mut random);
            let client = shared.connect_with(None, options.clone());
            let mut producers = BTreeMap::new();
            for partition in (0..shared.layout.original).cycle() {
                if shared.phase() != Phase::Chaos {
                    break;
                }
                let producer = match producers.remove(&partition) {
                    Some(producer) => Ok(producer),
                    None => self.recovery.open(&client, partition).await,
                };
                if let Ok(producer) = producer
                    && self.recovery.append(&producer, partition).await.is_ok()
                {
                    producers.insert(partition, producer);
                }
                if random.one_in(2) {
                    // A lasting fault shows in the last run, after the faults. None explains a wrong stream.
                    let copied = self.recovery.back_up(&client, &options, random.one_in(2));
                    if let Err(CopyError::Call(error @ CallError::Protocol { .. })) = copied.await {
                        shared.violation(format!("I22: a backup fails: {error}"));
                    }
                }
                shared.pause(Duration::from_millis(random.below(400))).await;
            }
            self.has_ended.store(true, Ordering::Relaxed);
        })
    }

    fn done(&self, _: Phase) -> bool {
        true
    }

    fn quiet(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    fn name(&self) -> String {
        "the archiver".to_owned()
    }
}
