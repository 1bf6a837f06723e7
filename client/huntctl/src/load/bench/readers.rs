//! Reading history in sequence.

use std::time::Instant;

use futures::future::try_join_all;
use huntlog_client::{Client, proto};
use indicatif::ProgressBar;

use super::recorder::Window;
use super::target::Target;
use crate::failure::Failure;

/// The events that each reader reads in one partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct Range {
    pub partition: u32,
    pub from: u64,
    pub events: u64,
    pub stale: bool,
}

impl Range {
    fn request(&self) -> proto::ReadRequest {
        let stale = proto::Stale {
            min_offset: self.from + self.events,
        };
        let level = proto::consistency::Level::Stale(stale);
        proto::ReadRequest {
            from_offset: self.from,
            max_events: self.events,
            consistency: self
                .stale
                .then_some(proto::Consistency { level: Some(level) }),
            ..Default::default()
        }
    }
}

/// Reads the ranges in turn, with each of these clients at once. Returns the number of
/// events read.
pub(super) async fn read_all(
    clients: &[Client],
    ranges: &[Range],
    bar: &ProgressBar,
) -> Result<u64, Failure> {
    let readers = clients.iter().map(async |client| {
        for range in ranges {
            let mut reader = client.at(range.partition).read(range.request());
            let mut events = 0;
            while let Some(page) = reader.next_page().await? {
                events += page.len() as u64;
                bar.inc(page.len() as u64);
            }
            if events != range.events {
                let words = format!("{events} events were read of {}", range.events);
                return Err(Failure::Refused(words));
            }
        }
        Ok(ranges.iter().map(|range| range.events).sum::<u64>())
    });
    Ok(try_join_all(readers).await?.into_iter().sum())
}

/// Reads each log from its start, again and again, until the window's end. Returns the
/// number of events read within the window.
pub(super) async fn read_over_and_over(target: &Target, window: Window) -> Result<u64, Failure> {
    let (client, mut events) = (target.client()?, 0);
    for partition in target.partitions.iter().copied().cycle() {
        let mut reader = client.at(partition).read(proto::ReadRequest::default());
        while let Some(page) = reader.next_page().await? {
            let now = Instant::now();
            if now >= window.end {
                return Ok(events);
            }
            if window.contains(now) {
                events += page.len() as u64;
            }
        }
    }
    Ok(events)
}
