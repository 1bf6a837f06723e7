//! A client that keeps reading from a leader while `held-links` deposes it (I6).

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Phase, Program, Shared};
use crate::held_links::read_from_deposed;
use crate::sim::random::Random;

/// The leader whose links are held.
#[derive(Debug, Clone, Copy)]
pub(in crate::sim) struct HeldLeader {
    pub(in crate::sim) node: u64,
    pub(in crate::sim) partition: u32,
    pub(in crate::sim) lasts: Duration,
}

pub(in crate::sim) struct Straggler {
    groups: Vec<Shared>,
    random: Mutex<Random>,
    busy: AtomicBool,
}

impl Straggler {
    pub(in crate::sim) fn new(groups: Vec<Shared>, random: Random) -> Self {
        Self {
            groups,
            random: Mutex::new(random),
            busy: AtomicBool::new(false),
        }
    }

    async fn read(&self, held: HeldLeader, ip: IpAddr) {
        let shared = &self.groups[held.partition as usize];
        let hunt = shared.hunt_here(&format!("held-{}", self.random.lock().next()));
        let connect = |node| shared.connect(ip, Some(node), &mut self.random.lock());
        let members = shared.members.lock().clone();
        let others = members.into_iter().filter(|id| *id != held.node);
        let (deposed, others) = (connect(held.node), Vec::from_iter(others.map(connect)));
        let read = read_from_deposed(&deposed, &others, &hunt, Instant::now() + held.lasts).await;
        shared.coverage.lock().deposed_leaders_read += u64::from(read == Ok(true));
        shared.judged(read.map(drop));
    }
}

impl Program for Straggler {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        let mut held = shared.held.subscribe();
        Box::pin(async move {
            loop {
                self.busy.store(false, Ordering::Relaxed);
                if held.changed().await.is_err() {
                    return;
                }
                let leader = *held.borrow_and_update();
                if let Some(leader) = leader.filter(|_| shared.phase() == Phase::Chaos) {
                    self.busy.store(true, Ordering::Relaxed);
                    self.read(leader, ip).await;
                }
            }
        })
    }

    fn done(&self, _: Phase) -> bool {
        true
    }

    fn quiet(&self) -> bool {
        !self.busy.load(Ordering::Relaxed)
    }

    /// It has to reach the leader while the workload's clients do not.
    fn is_workload(&self) -> bool {
        false
    }

    fn name(&self) -> String {
        "straggler".to_owned()
    }
}
