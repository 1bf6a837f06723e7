//! The tellers and the auditor of a bank (I55 to I57). They share a process, and die with it.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use huntlog_client::Client;
use parking_lot::Mutex;

use super::{Phase, Program, Shared};
use crate::bank::Bank;
use crate::sim::random::Random;
use crate::values::hunts_by;

const TELLERS: usize = 3;
/// A short time-out, so that a fault leaves requests of unknown outcome to other tellers.
const TIMEOUT: Duration = Duration::from_millis(1_500);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(in crate::sim) struct Tellers {
    bank: Bank,
    random: Mutex<Random>,
    /// Whether every request has an answer, and the last audit is done.
    finished: AtomicBool,
}

impl Tellers {
    pub(in crate::sim) fn new(shared: &Shared, mut random: Random) -> Self {
        let ids = hunts_by(&shared.layout, "account", shared.partition);
        Self {
            bank: Bank::new(ids, random.next()),
            random: Mutex::new(random),
            finished: AtomicBool::new(false),
        }
    }

    fn pause_below(&self, ms: u64) -> Duration {
        Duration::from_millis(self.random.lock().below(ms))
    }

    async fn serve(&self, shared: &Shared, client: Client) {
        while shared.phase() == Phase::Chaos {
            self.bank.take_turn(&client, true).await;
            shared.pause(self.pause_below(250)).await;
        }
        while self.bank.has_unanswered() {
            self.bank.take_turn(&client, false).await;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn audit(&self, shared: &Shared, client: &Client) {
        while shared.phase() == Phase::Chaos {
            self.bank.audit(client).await;
            shared.pause(self.pause_below(2_000)).await;
        }
    }
}

impl Program for Tellers {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if self.quiet() {
                return;
            }
            let connect = || shared.connect_for(TIMEOUT, ip, None, &mut self.random.lock());
            let client = connect();
            while !self.bank.open(&client).await {
                tokio::time::sleep(RETRY_PAUSE).await;
            }

            let tellers = (0..TELLERS).map(|_| self.serve(&shared, connect()));
            tokio::join!(biased; join_all(tellers), self.audit(&shared, &client));

            while !self.bank.audit(&connect()).await {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            shared.seen.lock().violations.extend(self.bank.violation());
            shared.coverage.lock().bank_requests += self.bank.answered() as u64;
            self.finished.store(true, Ordering::Relaxed);
        })
    }

    fn done(&self, phase: Phase) -> bool {
        phase == Phase::Chaos || self.quiet()
    }

    fn quiet(&self) -> bool {
        self.finished.load(Ordering::Relaxed)
    }

    fn name(&self) -> String {
        "tellers".to_owned()
    }
}
