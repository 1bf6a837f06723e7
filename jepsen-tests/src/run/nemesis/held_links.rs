//! The fault `held-links` between real nodes.

use std::time::Duration;

use futures::future::join_all;
use rand::RngExt as _;
use tokio::time::{Instant, sleep_until};

use super::super::finding::Finding;
use super::injector::{FaultError, Hold, Injected, Injector};
use crate::held_links::{Schedule, read_from_deposed};
use crate::values::hunts_in;

impl Injector {
    /// Draws a schedule, and holds the flows that it begins with.
    pub(super) async fn hold_links(&mut self) -> Result<Injected, FaultError> {
        let leader = self.leader().await?;
        let others = self.others(leader).await;
        let schedule = Schedule::draw(leader, &others, |it| self.random.random_range(it.clone()));
        let links = self.links.as_ref().ok_or(FaultError::Unprepared)?;
        links.set(Duration::ZERO, Duration::ZERO);
        let first = schedule.holds.iter().filter(|(_, it)| it.start.is_zero());
        first.for_each(|(flow, _)| links.hold(*flow));
        Ok(Injected {
            detail: Some(format!("isolated {:?}", schedule.isolated)),
            hold: Hold::HeldLinks(schedule, Instant::now()),
            ..Injected::of(vec![leader])
        })
    }

    /// Holds and releases the flows, while a client reads from `leader`.
    pub(super) async fn follow_schedule(
        &mut self,
        leader: u64,
        schedule: &Schedule,
        began: Instant,
    ) -> Result<(), FaultError> {
        let links = self.links.as_ref().ok_or(FaultError::Unprepared)?;
        let holds = schedule.holds.iter().map(async |(flow, during)| {
            sleep_until(began + during.start).await;
            links.hold(*flow);
            sleep_until(began + during.end).await;
            links.release(*flow);
        });
        let (mut deposed, mut others) = (None, Vec::new());
        for node in self.stage.nodes() {
            let client = node.client.at(self.partition);
            match node.id == leader {
                true => deposed = Some(client),
                false => others.push(client),
            }
        }
        let deposed = deposed.ok_or(FaultError::NoTarget("the leader is gone".to_owned()))?;
        let prefix = format!("held-{}", self.stage.value());
        let mut hunts = hunts_in(prefix, self.partition, self.stage.plan.partitions);
        let hunt = hunts.next().expect("every partition has slots");
        let read = read_from_deposed(&deposed, &others, &hunt, began + schedule.end);
        match tokio::join!(join_all(holds), read).1 {
            Ok(true) => self
                .journal
                .note(format!("node {leader} was asked for {hunt}")),
            Ok(false) => self
                .journal
                .note("no other node acknowledged a write in time"),
            Err(stale) => self.find(Finding::StaleRead(stale)),
        }
        Ok(())
    }
}
