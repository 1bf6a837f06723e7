//! A subscriber. It saves its next offset on its disk. After a crash it resumes from that
//! offset, on any node that answers.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::Start;
use parking_lot::Mutex;

use super::{Phase, Program, Shared, earliest_kept, only};
use crate::history::{Op, Poll};
use crate::sim::random::Random;

pub(in crate::sim) struct Subscriber {
    /// The number of the key it subscribes to.
    pub(in crate::sim) key: u64,
    /// The only node that it connects to; `None` for any.
    pub(in crate::sim) node: Option<u64>,
    pub(in crate::sim) disk: Mutex<Disk>,
}

pub(in crate::sim) struct Disk {
    random: Random,
    next_offset: u64,
    /// The number of times that it had to skip deleted history.
    gaps: u64,
    /// The end of the log, set once nothing is appended any more.
    end_offset: Option<u64>,
}

impl Disk {
    pub(in crate::sim) fn new(random: Random) -> Self {
        Self {
            random,
            next_offset: 0,
            gaps: 0,
            end_offset: None,
        }
    }
}

impl Subscriber {
    pub(in crate::sim) fn drain_to(&self, end_offset: u64) {
        self.disk.lock().end_offset = Some(end_offset);
    }
}

impl Program for Subscriber {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let key = shared.log_key(self.key);
            let (client, mut from) = {
                let mut disk = self.disk.lock();
                let client = shared.connect(ip, self.node, &mut disk.random);
                (client, disk.next_offset)
            };
            let at = self
                .node
                .map_or_else(String::new, |node| format!("@{node}"));
            let op = |entries| {
                let gaps = self.disk.lock().gaps;
                Op::Poll(Poll {
                    key: key.clone(),
                    sub: format!("s{}.{}.{gaps}{at}", shared.partition, self.key),
                    entries,
                })
            };
            let mut recording = shared.recorder.client();
            let mut subscription = client.subscribe(Start::Offset(from), only(&key));
            loop {
                let invoked = recording.invoke(op(None));
                match subscription.next_page().await {
                    Ok(page) => {
                        let entries = shared.entries_of(&page);
                        from = subscription.next_offset().unwrap_or(from);
                        // The entries are recorded and the offset is saved atomically: no crash
                        // can come in between.
                        self.disk.lock().next_offset = from;
                        shared.coverage.lock().polls += 1;
                        invoked.ok(op(Some(entries)));
                    }
                    Err(error) => {
                        shared.judge_call(&error);
                        if let Some(earliest) = earliest_kept(&error) {
                            from = earliest;
                            let mut disk = self.disk.lock();
                            disk.next_offset = from;
                            disk.gaps += 1;
                            shared.note_given_up(&error);
                        }
                        invoked.info(error);
                        tokio::time::sleep(Duration::from_millis(50)).await;
                        subscription = client.subscribe(Start::Offset(from), only(&key));
                    }
                }
            }
        })
    }

    fn done(&self, phase: Phase) -> bool {
        let disk = self.disk.lock();
        phase != Phase::Draining || disk.end_offset.is_some_and(|end| disk.next_offset >= end)
    }

    fn name(&self) -> String {
        format!("subscriber to log {}", self.key)
    }
}
