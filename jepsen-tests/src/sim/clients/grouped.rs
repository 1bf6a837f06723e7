//! The clients of a durable group, each on a machine of its own.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{Phase, Program, Shared, TIMEOUT};
use crate::groups::Scenario;
use crate::sim::random::Random;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sim) enum GroupRole {
    Operator,
    Feeder,
    Worker { slot: u64 },
}

pub(in crate::sim) struct Grouped {
    pub(in crate::sim) scenario: Arc<Scenario>,
    pub(in crate::sim) role: GroupRole,
    pub(in crate::sim) random: Mutex<Random>,
}

impl Program for Grouped {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let seed = self.random.lock().next();
            let connect = || shared.connect_routing(TIMEOUT, ip, None, &mut self.random.lock());
            match self.role {
                GroupRole::Operator => {
                    // A short timeout lets a call end before the fault does.
                    let timeout = Duration::from_millis(500 + seed % 1_500);
                    let hasty = shared.connect_routing(timeout, ip, None, &mut self.random.lock());
                    let operating = self.scenario.operate(connect(), seed);
                    futures::future::join(operating, self.scenario.tune(hasty)).await;
                }
                GroupRole::Feeder => {
                    self.scenario
                        .feed(connect(), seed, Duration::from_millis(150))
                        .await
                }
                GroupRole::Worker { slot } => self.scenario.clone().work(slot, seed, connect).await,
            }
        })
    }

    fn done(&self, _: Phase) -> bool {
        true
    }

    fn quiet(&self) -> bool {
        self.scenario.is_finished()
    }

    fn agrees_to_stand_still(&self) -> bool {
        let GroupRole::Worker { slot } = self.role else {
            return false;
        };
        self.scenario.note_standstill(slot);
        true
    }

    fn name(&self) -> String {
        match self.role {
            GroupRole::Operator => {
                format!("the group's operator ({})", self.scenario.describe_end())
            }
            role => format!("the group's {role:?}"),
        }
    }
}
