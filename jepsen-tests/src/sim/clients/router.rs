//! A producer that lets the client library route its batches. Its one session name stands for a
//! session in each partition. It appends to all partitions at once, so that batches with the same
//! name and sequence are in flight together. Its client is often older than a pool that it appends to.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use huntlog_client::proto::ErrorReason;
use huntlog_client::{Disposition, Producer};
use parking_lot::Mutex;

use super::{Phase, Program, Shared, is_refused};
use crate::history::{Append, Op};
use crate::sim::random::Random;
use crate::values::{PendingBatch, value_event};

const SESSION: &str = "router";
/// The start of a range of values that no other producer uses.
const VALUES_FROM: u64 = 1 << 40;

pub(in crate::sim) struct Router {
    groups: Vec<Shared>,
    disk: Mutex<Disk>,
}

struct Disk {
    random: Random,
    rounds: u64,
    /// The partitions that have acknowledged an append that began after the healing.
    recovered: BTreeSet<u32>,
}

impl Router {
    pub(in crate::sim) fn new(groups: Vec<Shared>, random: Random) -> Self {
        let disk = Mutex::new(Disk {
            random,
            rounds: 0,
            recovered: BTreeSet::new(),
        });
        Self { groups, disk }
    }

    /// Appends through one producer until the work is done. A failed append ends the loop: always
    /// after healing, and half of the time before.
    async fn append_rounds(&self, shared: &Shared, ip: IpAddr) {
        let mut random = Random::new(self.disk.lock().random.next(), 0);
        // Through a single node, the batches of all partitions share a stream.
        let node = random
            .one_in(3)
            .then(|| *random.pick(&shared.members.lock()));
        let timeout = Duration::from_millis(500 + random.below(3_000));
        let client = shared.connect_routing(timeout, ip, node, &mut random);
        let producer = match client.session(SESSION).await {
            Ok(producer) => producer,
            Err(error) => return shared.judge_call(&error),
        };
        while !self.done(Phase::Healed) {
            let healed = shared.phase() != Phase::Chaos;
            self.disk.lock().rounds += 1;
            let round = self.disk.lock().rounds;
            let mut homes: Vec<&Shared> = self.groups.iter().collect();
            homes.retain(|home| {
                home.is_open() && !self.disk.lock().recovered.contains(&home.partition)
            });
            let appends = homes
                .iter()
                .map(|home| append_value(&producer, home, round));
            let acknowledged = join_all(appends).await;
            for (home, acknowledged) in homes.iter().zip(&acknowledged) {
                if healed && *acknowledged {
                    self.disk.lock().recovered.insert(home.partition);
                }
            }
            if acknowledged.contains(&false) && (healed || random.one_in(2)) {
                return;
            }
            shared.pause(Duration::from_millis(random.below(400))).await;
        }
    }
}

/// Appends a value to a hunt of the partition `home`. Returns whether it was acknowledged.
async fn append_value(producer: &Producer, home: &Shared, round: u64) -> bool {
    let append = Append {
        key: home.log_key(0),
        producer: home.historic(SESSION),
        // The library reports the sequence only with the answer. The round number stands in for it,
        // because both increase in the same order.
        seq: round,
        v: VALUES_FROM + round,
        ..Append::default()
    };
    let events = vec![value_event(&append, 0)];
    let mut recording = [home.recorder.client()];
    let batch = PendingBatch::invoke(&mut recording, vec![append], Op::Append);
    let answer = async { producer.append_batch(events).await?.await }.await;
    match &answer {
        Ok(appended) => {
            if appended.partition != home.partition {
                home.violation(format!(
                    "I13: partition {} answers a routed batch",
                    appended.partition
                ));
            }
            home.note_acknowledged(SESSION, appended);
            home.coverage.lock().routed += 1;
            batch.answered(appended.outcomes.as_ref());
        }
        Err(error) => {
            home.judge_append(error);
            // During faults, no node that knows a new pool may respond within the time-out.
            let may_lack_pool =
                home.partition >= home.layout.original && home.phase() == Phase::Chaos;
            if is_refused(error, ErrorReason::NotHere) && !may_lack_pool {
                home.violation(format!("I13: a routed batch went elsewhere: {error}"));
            }
            match error.disposition() {
                Disposition::NotApplied => batch.not_applied(error),
                Disposition::Unknown => {
                    home.coverage.lock().routed_unknown += 1;
                    batch.unknown(error);
                }
            }
        }
    }
    answer.is_ok()
}

impl Program for Router {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !self.done(Phase::Healed) {
                self.append_rounds(&shared, ip).await;
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        })
    }

    fn done(&self, _: Phase) -> bool {
        self.disk.lock().recovered.len() == self.groups.len()
    }

    fn name(&self) -> String {
        SESSION.to_owned()
    }
}
