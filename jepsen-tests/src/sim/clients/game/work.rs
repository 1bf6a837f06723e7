//! Counts the entries that reads of one player's guesses scan (I11), and requires that lists keep their
//! views (I21). Other clients would add to the count and evict views, so this one runs after them.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use futures::future::BoxFuture;
use huntlog_client::Client;
use huntlog_client::proto::{EventType, Filter, ReadRequest};
use huntlog_planted::meters::ENTRIES_SCANNED;
use huntlog_planted::thresholds::{KEPT_VIEWS_MAX, PLAYER_INDEXES_BYTES_MAX};

use super::{Game, PLAYERS, Phase, Program, Shared, judge, lists};
use crate::past::Stop;

pub(in crate::sim) struct WorkProbe {
    game: Arc<Game>,
    has_ended: AtomicBool,
}

/// Reads through `filter`. Returns the log index of each event, and the number of entries scanned.
async fn read(client: &Client, from_offset: u64, filter: Filter) -> Result<(Vec<u64>, u64), Stop> {
    let before = ENTRIES_SCANNED.total();
    let mut reader = client.read(ReadRequest {
        from_offset,
        filter: Some(filter),
        ..ReadRequest::default()
    });
    let mut indexes = Vec::new();
    while let Some(event) = reader.next().await? {
        indexes.push(event.log_index);
    }
    Ok((indexes, (ENTRIES_SCANNED.total() - before) as u64))
}

impl WorkProbe {
    pub(in crate::sim) fn new(game: Arc<Game>) -> Self {
        Self {
            game,
            has_ended: false.into(),
        }
    }

    async fn check(&self, shared: &Shared, ip: IpAddr) -> Result<(), Stop> {
        let played = self.game.disk.lock().last_played.clone();
        let Some((hunt, from_offset)) = played else {
            return Ok(());
        };
        let leader = shared.seen.lock().leader;
        let client = shared.connect(ip, leader, &mut self.game.fork_random());
        let of_hunt = Filter {
            hunts: vec![hunt.clone()],
            ..Filter::default()
        };
        let (mut entries, _) = read(&client, from_offset, of_hunt.clone()).await?;
        entries.dedup();
        // A scan reads through short gaps between the hunt's entries.
        let one_scan = 5 * entries.len() as u64;

        let mut reads_that_scan = 0;
        for player in PLAYERS {
            let filter = Filter {
                players: vec![player.to_owned()],
                types: vec![EventType::ClueAttempted.into()],
                ..of_hunt.clone()
            };
            let (guesses, scanned) = read(&client, from_offset, filter).await?;
            // An entry is scanned again if one of its events has filled a message.
            if scanned > one_scan + guesses.len() as u64 {
                return Err(Stop::Violation(format!(
                    "I11: a read scans {scanned} entries, and {hunt} has {}",
                    entries.len()
                )));
            }
            reads_that_scan += usize::from(scanned > 0);
        }
        // Each node builds its own index, and one without this history relays to any other.
        if PLAYER_INDEXES_BYTES_MAX.shrunk().is_none() && reads_that_scan > PLAYERS.len() / 2 {
            return Err(Stop::Violation(format!(
                "I11: {reads_that_scan} players' reads scan {hunt}, although the index has room"
            )));
        }
        shared.coverage.lock().scans_judged += 1;

        // A change of leader can take a relayed page to another node, but not each time.
        for _ in 0..3 {
            if lists::are_pinned(&client, &hunt, KEPT_VIEWS_MAX.or(2)).await? {
                return Ok(());
            }
        }
        Err(Stop::Violation(format!(
            "I21: the pages of {hunt} mix moments, although the node has room for their views"
        )))
    }
}

impl Program for WorkProbe {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if let Err(stop) = self.check(&shared, ip).await {
                judge(&shared, &stop);
            }
            self.has_ended.store(true, Relaxed);
        })
    }

    fn done(&self, _: Phase) -> bool {
        self.has_ended.load(Relaxed)
    }

    fn name(&self) -> String {
        "probe of readers' work".to_owned()
    }
}
