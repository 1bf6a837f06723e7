//! A client that makes linearizable and stale reads on random nodes.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::Client;
use huntlog_client::proto::{Consistency, GetHuntRequest, ReadRequest, Stale, consistency::Level};
use parking_lot::Mutex;

use super::kept::read_all_kept;
use super::{
    Phase, Program, ReaderPosition, ReaderPositions, Shared, TIMEOUT, earliest_kept, only,
};
use crate::history::{Op, Read, StaleRead, Who};
use crate::sim::random::Random;
use crate::values;
use huntlog_client::proto::effect::Effect;

pub(in crate::sim) struct Reader {
    pub(in crate::sim) serial: u64,
    pub(in crate::sim) keys: u64,
    pub(in crate::sim) claims: u64,
    pub(in crate::sim) pace: Duration,
    /// The time after which the reader gives up on a node. With a short time-out it tries more
    /// nodes during a fault, and is more likely to reach a deposed leader.
    pub(in crate::sim) timeout: Duration,
    pub(in crate::sim) disk: Mutex<Disk>,
}

pub(in crate::sim) struct Disk {
    random: Random,
    places: ReaderPositions,
    /// The first retained position of each key whose oldest entries were deleted.
    starts: ReaderPositions,
    /// The number of keys that the reader has read whole at the end of the run.
    finished: u64,
}

impl Disk {
    pub(in crate::sim) fn new(random: Random) -> Self {
        Self {
            random,
            places: ReaderPositions::new(),
            starts: ReaderPositions::new(),
            finished: 0,
        }
    }
}

impl Program for Reader {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while shared.phase() != Phase::Draining {
                let key = shared.log_key(self.disk.lock().random.below(self.keys));
                let stale = self.disk.lock().random.one_in(4);
                self.read(&shared, ip, &key, stale, None).await;
                if self.claims > 0 && self.disk.lock().random.one_in(4) {
                    self.who(&shared, ip).await;
                }
                shared.pause(self.pace).await;
            }
        })
    }

    fn done(&self, _: Phase) -> bool {
        true
    }

    fn name(&self) -> String {
        format!("reader {}", self.serial)
    }
}

impl Reader {
    /// Reads a key. If `whole` holds a node id, reads the entire key from that node. Otherwise
    /// chooses a node at random, and usually continues where the last read ended. Returns
    /// whether the read succeeded.
    async fn read(
        &self,
        shared: &Shared,
        ip: IpAddr,
        key: &str,
        stale: bool,
        whole: Option<u64>,
    ) -> bool {
        // Choose a node, and where in the key to begin.
        let (client, node, known, place, given_up) = {
            let mut disk = self.disk.lock();
            let members = shared.members.lock().clone();
            // A node hit by a fault is more likely to give wrong answers.
            let hit = shared.hit.load(Ordering::Relaxed);
            let look_there = members.contains(&hit) && disk.random.one_in(2);
            let node = match whole {
                Some(node) => node,
                None if look_there => hit,
                None => *disk.random.pick(&members),
            };
            let known = disk.places.get(key).copied().unwrap_or_default();
            // Stale reads start at the key's beginning more often than linearizable reads do.
            // Only a read from the beginning can reveal that a node lacks entries that the
            // reader has already seen.
            let from_the_start = whole.is_some() || disk.random.one_in(if stale { 2 } else { 8 });
            let given_up = from_the_start && disk.starts.contains_key(key);
            let place = match from_the_start {
                true => disk.starts.get(key).copied().unwrap_or_default(),
                false => known,
            };
            let timeout = match whole {
                Some(_) => TIMEOUT,
                None => self.timeout,
            };
            let client = shared.connect_for(timeout, ip, Some(node), &mut disk.random);
            (client, node, known, place, given_up)
        };
        // Record the call, then make it.
        let mut recording = shared.recorder.client();
        let op = move |key: &str, entries: Option<Vec<(u64, u64)>>, end| {
            let key = key.to_owned();
            if stale {
                Op::StaleRead(StaleRead {
                    key,
                    from: place.entries,
                    min_offset: known.entries,
                    node: Some(node),
                    entries,
                    end,
                })
            } else {
                Op::Read(Read {
                    key,
                    from: place.entries,
                    node: Some(node),
                    given_up,
                    entries,
                    end,
                })
            }
        };
        let level = if stale {
            Level::Stale(Stale {
                min_offset: known.offset,
            })
        } else {
            Level::Linearizable(())
        };
        let invoked = recording.invoke(op(key, None, None));
        let mut reader = client.read(ReadRequest {
            from_offset: place.offset,
            filter: only(key),
            consistency: Some(Consistency { level: Some(level) }),
            ..ReadRequest::default()
        });
        let mut entries = Vec::new();
        loop {
            match reader.next_page().await {
                Ok(Some(page)) => entries.extend(shared.entries_of(&page)),
                Ok(None) => break,
                Err(error) => {
                    shared.judge_call(&error);
                    let earliest = earliest_kept(&error);
                    if earliest.is_some() {
                        shared.note_given_up(&error);
                    }
                    invoked.info(error);
                    if let Some(earliest) = earliest {
                        self.start_again(shared, &client, key, earliest).await;
                    }
                    return false;
                }
            }
        }
        // Record the answer, and remember where it ended for the next read.
        let end = place.entries + entries.len() as u64;
        let offset = reader.next_offset();
        {
            let mut coverage = shared.coverage.lock();
            *(if stale {
                &mut coverage.stale_reads
            } else {
                &mut coverage.reads
            }) += 1;
        }
        invoked.ok(op(key, Some(entries), Some(end)));
        let place = ReaderPosition {
            offset,
            entries: end,
        };
        self.disk.lock().places.insert(key.to_owned(), place);
        true
    }

    /// Finds the key's first retained entry, after retention has deleted everything before the
    /// offset `earliest`.
    async fn start_again(&self, shared: &Shared, client: &Client, key: &str, earliest: u64) {
        let request = ReadRequest {
            from_offset: earliest,
            filter: only(key),
            ..ReadRequest::default()
        };
        let mut reader = client.read(request.clone());
        let mut count = None;
        let first = loop {
            match reader.next_page().await {
                Ok(Some(page)) => {
                    if let Some((entries, _)) = page.iter().find_map(values::value) {
                        break entries;
                    }
                }
                // All of the key's entries are deleted, and the hunt's revision tells how many
                // there were. An append that is still in flight can raise the revision, so it
                // counts only if a later read finds nothing either.
                Ok(None) if shared.phase() == Phase::Draining => {
                    if let Some(count) = count {
                        break count;
                    }
                    let asked = GetHuntRequest {
                        hunt: key.to_owned(),
                        ..GetHuntRequest::default()
                    };
                    let answer = client.hunt(asked).await;
                    let Some(hunt) = answer.ok().and_then(|answer| answer.hunt) else {
                        return;
                    };
                    count = Some(values::entries(hunt.revision));
                    reader = client.read(request.clone());
                }
                // The next read tries again.
                Ok(None) | Err(_) => return,
            }
        };
        let start = ReaderPosition {
            offset: earliest,
            entries: first,
        };
        let mut disk = self.disk.lock();
        disk.starts.insert(key.to_owned(), start);
        disk.places.insert(key.to_owned(), start);
    }

    async fn who(&self, shared: &Shared, ip: IpAddr) -> bool {
        let (client, key) = {
            let mut disk = self.disk.lock();
            let members = shared.members.lock().clone();
            let node = *disk.random.pick(&members);
            let key = shared.claim_key(disk.random.below(self.claims));
            (shared.connect(ip, Some(node), &mut disk.random), key)
        };
        self.winners(shared, &client, &key).await
    }

    async fn winners(&self, shared: &Shared, client: &Client, key: &str) -> bool {
        let mut recording = shared.recorder.client();
        let op = |winners| {
            Op::Who(Who {
                key: key.to_owned(),
                winners,
            })
        };
        let invoked = recording.invoke(op(None));
        let mut reader = client.read(ReadRequest {
            filter: only(key),
            ..ReadRequest::default()
        });
        let mut winners = Vec::new();
        loop {
            match reader.next_page().await {
                Ok(Some(page)) => winners.extend(page.into_iter().filter_map(|event| {
                    let won = |effect: &huntlog_client::proto::Effect| {
                        matches!(effect.effect, Some(Effect::TreasureWon(_)))
                    };
                    let won = event.effects.iter().any(won);
                    won.then(|| event.event.map(|event| event.player).unwrap_or_default())
                })),
                Ok(None) => break,
                Err(error) => {
                    shared.judge_call(&error);
                    invoked.info(error);
                    return false;
                }
            }
        }
        invoked.ok(op(Some(winners)));
        true
    }

    /// Reads the whole retained log, and every key in full, from each of `members`. Call this
    /// only after all appends have stopped.
    pub(in crate::sim) async fn finish(
        self: Arc<Self>,
        shared: Shared,
        ip: IpAddr,
        members: Vec<u64>,
    ) {
        self.disk.lock().finished = 0;
        for node in &members {
            let client = shared.connect(ip, Some(*node), &mut self.disk.lock().random);
            read_all_kept(&shared, &client, *node).await;
        }
        for index in 0..self.keys {
            for node in &members {
                let key = shared.log_key(index);
                while !self.read(&shared, ip, &key, false, Some(*node)).await {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
            self.disk.lock().finished += 1;
        }
        let client = {
            let mut disk = self.disk.lock();
            shared.connect(ip, None, &mut disk.random)
        };
        for index in 0..self.claims {
            while !self
                .winners(&shared, &client, &shared.claim_key(index))
                .await
            {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            self.disk.lock().finished += 1;
        }
    }

    pub(in crate::sim) fn finished(&self) -> bool {
        self.disk.lock().finished == self.keys + self.claims
    }
}
