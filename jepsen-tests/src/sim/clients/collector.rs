//! A subscriber to all partitions. It keeps its vector cursor on its disk as text, and resumes
//! from that text after a crash, after an error, and now and then for no reason.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::{CallError, Client, StartAll};
use parking_lot::Mutex;

use super::{Phase, Program, Shared, TIMEOUT};
use crate::sim::random::Random;

pub(in crate::sim) struct Collector {
    groups: Vec<Shared>,
    disk: Mutex<Disk>,
}

struct Disk {
    random: Random,
    cursor: Option<String>,
    /// The next offset of each partition, by the events that were delivered.
    due: Vec<u64>,
}

/// Returns the offsets of a cursor such as `0:12,1:7@CLUSTER`, without the node's parser.
fn offsets_in(cursor: &str) -> Vec<u64> {
    let (positions, _) = cursor.split_once('@').expect("a cluster's id");
    let offsets = positions.split([':', ',']).skip(1).step_by(2);
    offsets.map(|it| it.parse().expect("an offset")).collect()
}

impl Collector {
    pub(in crate::sim) fn new(groups: Vec<Shared>, random: Random) -> Self {
        let due = vec![0; groups.len()];
        let disk = Mutex::new(Disk {
            random,
            cursor: None,
            due,
        });
        Self { groups, disk }
    }

    /// Takes some pages of one subscription, and checks that no event is skipped or repeated (I5).
    async fn take_pages(&self, shared: &Shared, client: &Client) -> Result<(), CallError> {
        let start = match &self.disk.lock().cursor {
            Some(text) => StartAll::Cursor(text.parse().expect("a cursor that was printed")),
            None => StartAll::Beginning,
        };
        let resumed = matches!(start, StartAll::Cursor(_));
        let mut subscription = client.subscribe_all(start, None).await?;
        shared.coverage.lock().cursors_resumed += u64::from(resumed);
        loop {
            let page = subscription.next_page().await?;
            let mut disk = self.disk.lock();
            for event in page {
                let (at, offset) = (event.partition as usize, event.offset);
                let due = std::mem::replace(&mut disk.due[at], offset + 1);
                if offset != due {
                    self.groups[at].violation(format!(
                        "I5: a subscription to all partitions gives offset {offset} where {due} is next"
                    ));
                }
            }
            let cursor = subscription.cursor();
            // A cursor lacks the partitions of a pool that the subscription has not met yet.
            let mut offsets = offsets_in(&cursor.to_string());
            offsets.resize(disk.due.len(), 0);
            if offsets != disk.due {
                shared.violation(format!(
                    "I5: the cursor is {cursor} where {:?} are next",
                    disk.due
                ));
            }
            disk.cursor = Some(cursor.to_string());
            if disk.random.one_in(20 * u64::from(shared.layout.total())) {
                return Ok(());
            }
        }
    }
}

impl Program for Collector {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let client = shared.connect_routing(TIMEOUT, ip, None, &mut self.disk.lock().random);
            loop {
                if let Err(error) = self.take_pages(&shared, &client).await {
                    shared.judge_call(&error);
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        })
    }

    fn done(&self, phase: Phase) -> bool {
        let disk = self.disk.lock();
        let mut all = self.groups.iter().zip(&disk.due);
        phase != Phase::Draining || all.all(|(group, due)| *due >= group.seen.lock().end_offset())
    }

    fn name(&self) -> String {
        "collector".to_owned()
    }
}
