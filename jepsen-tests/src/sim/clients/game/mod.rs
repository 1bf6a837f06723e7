//! A small game day, whose clients reach the [shrunk thresholds](crate::sim::thresholds).
//!
//! Each round plays a hunt and its twin, and amends the hunt during play. Meanwhile filtered readers
//! follow the log, and others page through the standings. At the end, the twin judges the amendment
//! (I36), and one unfiltered read of the log judges the rest (I46).

mod filters;
mod followers;
mod lists;
mod ranges;
mod twins;
mod work;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use huntlog_client::proto::{CommittedEvent, ReadRequest};
use huntlog_client::{CallError, Client};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Code;

use super::{Phase, Program, Shared, earliest_kept};
use crate::past::Stop;
use crate::sim::random::Random;
pub(super) use filters::{is_before, later};
use followers::Follower;
use twins::Twins;
pub(in crate::sim) use work::WorkProbe;

/// A timeout that outlasts most faults, so that most rounds come to their checks.
const TIMEOUT: Duration = Duration::from_secs(20);
const FOLLOWERS: usize = 6;
const CUSTOM_TYPES: [&str; 2] = ["position", "purchase"];
const PLAYERS: [&str; 8] = ["ada", "bo", "cy", "di", "ed", "flo", "gus", "hal"];

pub(in crate::sim) struct Game {
    disk: Mutex<Disk>,
}

struct Disk {
    random: Random,
    rounds: u64,
    is_busy: bool,
    /// The hunt of the last round that was played to its end, and the offset at which it began.
    last_played: Option<(String, u64)>,
}

impl Game {
    pub(in crate::sim) fn new(random: Random) -> Self {
        let disk = Mutex::new(Disk {
            random,
            rounds: 0,
            is_busy: false,
            last_played: None,
        });
        Self { disk }
    }

    fn fork_random(&self) -> Random {
        Random::new(self.disk.lock().random.next(), 0)
    }

    async fn round(&self, shared: &Shared, ip: IpAddr) -> Result<(), Stop> {
        let (mut random, number) = (self.fork_random(), self.disk.lock().rounds);
        let client = shared.connect_for(TIMEOUT, ip, None, &mut random);
        let twins = Twins::create(shared, &client, number, &mut random).await?;

        let (ending, end) = watch::channel(None);
        let playing = async {
            // The readers are judged even if a fault ends the play.
            match twins.play(&client, self.fork_random()).await {
                Ok(()) => shared.coverage.lock().twins_compared += 1,
                Err(stop) => abandon(shared, &stop),
            }
            let log = read_log(&client, twins.start_offset).await?;
            ending.send_replace(Some(twins.start_offset + log.len() as u64));
            Ok(log)
        };
        // Readers share feeds and indexes only on the same node, and with similar filters.
        let node = *random.pick(&shared.members.lock());
        let following = filters::draw(FOLLOWERS, &twins, &mut random)
            .into_iter()
            .map(|selection| {
                let follower = Follower::new(selection, twins.start_offset, self.fork_random());
                follower.run(shared, ip, node, end.clone())
            });
        let hunts = [twins.hunt.as_str(), twins.twin.as_str()];
        let listing = lists::collect(shared, &client, hunts, end.clone(), self.fork_random());
        let (log, followers, lists) =
            futures::try_join!(playing, try_join_all(following), listing.map(Ok))?;

        for follower in followers {
            shared.coverage.lock().filtered_events += follower.check(&log)?;
        }
        for list in lists
            .iter()
            .filter(|list| list.is_within(&twins.twin, &log))
        {
            list.check(&twins.twin, &log)?;
            shared.coverage.lock().paged_lists += 1;
        }
        self.disk.lock().last_played = Some((twins.twin.clone(), twins.start_offset));
        twins.check_entries(&client, &log).await?;
        let client = shared.connect_for(TIMEOUT, ip, Some(node), &mut random);
        for selection in filters::draw(FOLLOWERS, &twins, &mut random) {
            ranges::check(&client, selection, &log, &mut random).await?;
            shared.coverage.lock().bounded_reads += 1;
        }
        Ok(())
    }
}

/// Reads the partition from an offset to its end, without a filter.
async fn read_log(client: &Client, from_offset: u64) -> Result<Vec<CommittedEvent>, Stop> {
    let mut reader = client.read(ReadRequest {
        from_offset,
        ..ReadRequest::default()
    });
    let mut log = Vec::new();
    while let Some(page) = reader.next_page().await? {
        log.extend(page);
    }
    let offsets = from_offset..reader.next_offset();
    if !log.iter().map(|event| event.offset).eq(offsets.clone()) {
        return Err(Stop::Violation(format!(
            "I46: a read of the offsets {offsets:?} without a filter has a gap or a repeat"
        )));
    }
    Ok(log)
}

fn abandon(shared: &Shared, stop: &Stop) {
    shared.coverage.lock().games_abandoned += 1;
    judge(shared, stop);
}

fn judge(shared: &Shared, stop: &Stop) {
    match stop {
        Stop::Call(CallError::Refused(refusal))
            if matches!(refusal.code, Code::InvalidArgument | Code::Internal) =>
        {
            shared.violation(format!(
                "I10: a valid call of the game is refused: {refusal}"
            ));
        }
        Stop::Call(error) if earliest_kept(error).is_some() => shared.note_given_up(error),
        Stop::Call(error @ CallError::Refused(refusal))
            if refusal.metadata.contains_key("earliest_time") =>
        {
            shared.note_given_up(error);
        }
        _ => super::historian::judge(shared, stop),
    }
}

impl Program for Game {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                self.disk.lock().is_busy = false;
                let pause_ms = self.fork_random().below(5_000);
                shared.pause(Duration::from_millis(pause_ms)).await;
                if shared.phase() != Phase::Chaos {
                    return;
                }
                self.disk.lock().is_busy = true;
                self.disk.lock().rounds += 1;
                if let Err(stop) = self.round(&shared, ip).await {
                    abandon(&shared, &stop);
                }
            }
        })
    }

    fn done(&self, _: Phase) -> bool {
        true
    }

    fn quiet(&self) -> bool {
        !self.disk.lock().is_busy
    }

    fn name(&self) -> String {
        "game".to_owned()
    }
}
