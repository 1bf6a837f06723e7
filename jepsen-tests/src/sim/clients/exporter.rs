//! A job that exports a period of time whose end the log has not reached yet. The export must have
//! every event that a later, unbounded read shows in that period (I60).

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::proto::{CommittedEvent, ReadAllRequest};
use huntlog_client::{CallError, Client};
use parking_lot::Mutex;

use super::game::{is_before, later};
use super::{Phase, Program, Shared, TIMEOUT};
use crate::sim::random::Random;

/// The longest period of an export.
const PERIOD_MAX_MS: u64 = 400;
/// The time that late events get to appear, before an export is judged.
const GRACE: Duration = Duration::from_secs(1);

pub(in crate::sim) struct Exporter {
    random: Mutex<Random>,
}

async fn read(client: &Client, request: ReadAllRequest) -> Result<Vec<CommittedEvent>, CallError> {
    let mut reader = client.read_all(request);
    let mut events = Vec::new();
    while let Some(page) = reader.next_page().await? {
        events.extend(page.events);
    }
    Ok(events)
}

fn places(events: &[CommittedEvent]) -> Vec<(u32, u64)> {
    events.iter().map(|it| (it.partition, it.offset)).collect()
}

impl Exporter {
    pub(in crate::sim) fn new(random: Random) -> Self {
        Self {
            random: Mutex::new(random),
        }
    }

    /// Exports a period that begins with the newest event, and judges the export.
    async fn export(&self, shared: &Shared, client: &Client) -> Result<(), CallError> {
        let newest = ReadAllRequest {
            last: 1,
            ..ReadAllRequest::default()
        };
        let newest = read(client, newest).await?;
        let Some(from_time) = newest.first().and_then(|event| event.committed_at) else {
            return Ok(());
        };
        let period_ms = self.random.lock().below(PERIOD_MAX_MS);
        let until_time = later(from_time, 1 + period_ms);

        let unbounded = ReadAllRequest {
            from_time: Some(from_time),
            ..ReadAllRequest::default()
        };
        let bounded = ReadAllRequest {
            until_time: Some(until_time),
            ..unbounded.clone()
        };
        let exported = places(&read(client, bounded).await?);

        shared.pause(GRACE).await;
        let mut events = read(client, unbounded).await?;
        events.retain(|event| is_before(event, until_time));
        let expected = places(&events);
        shared.coverage.lock().exports_judged += 1;
        if exported != expected {
            shared.violation(format!(
                "I60: the export until {until_time} has {exported:?} instead of {expected:?}"
            ));
        }
        Ok(())
    }
}

impl Program for Exporter {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let client = shared.connect_routing(TIMEOUT, ip, None, &mut self.random.lock());
            while shared.phase() == Phase::Chaos {
                if let Err(error) = self.export(&shared, &client).await {
                    shared.judge_call(&error);
                }
                shared.pause(GRACE).await;
            }
            std::future::pending().await
        })
    }

    fn done(&self, _: Phase) -> bool {
        true
    }

    fn name(&self) -> String {
        "exporter".to_owned()
    }
}
