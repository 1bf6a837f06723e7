//! Workload `group`: the clients of a durable group, as tasks of this process.

use std::sync::Arc;
use std::time::Duration;

use huntlog_client::{Client, ClientOptions};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::super::finding::Finding;
use super::super::stage::Stage;
use crate::groups::Scenario;

const WORKERS: u64 = 3;
/// The fewest handlers that must have run for a verdict.
const HANDLED_MIN: u64 = 50;

#[derive(Debug)]
pub(super) struct GroupLoad {
    scenario: Arc<Scenario>,
    operator: JoinSet<()>,
    _others: JoinSet<()>,
}

impl GroupLoad {
    pub(super) fn start(stage: &Arc<Stage>) -> Self {
        let seed = stage.plan.seed;
        let scenario = Scenario::new(
            stage.recorder.clone(),
            huntlog_ids::Layout::new(stage.plan.partitions),
            seed,
        );
        let (mut operator, mut others) = (JoinSet::new(), JoinSet::new());
        let (shared, client) = (scenario.clone(), stage.client.clone());
        operator.spawn(async move { shared.operate(client, seed).await });
        let (shared, client) = (scenario.clone(), stage.client.clone());
        others.spawn(async move { shared.feed(client, seed, Duration::from_millis(50)).await });
        for slot in 0..WORKERS {
            let stage = stage.clone();
            let connect = move || {
                let options = ClientOptions {
                    timeout: Duration::from_secs(5),
                    ..stage.target.options.clone()
                };
                Client::connect(stage.client.known_nodes(), options)
                    .expect("the stage's client has these")
            };
            others.spawn(
                scenario
                    .clone()
                    .work(slot, seed.wrapping_add(slot), connect),
            );
        }
        Self {
            scenario,
            operator,
            _others: others,
        }
    }

    /// Waits until the group has nothing left to do, and judges it.
    pub(super) async fn finish(&mut self, deadline: Instant) -> Vec<Finding> {
        self.scenario.heal();
        let _ = timeout_at(deadline, self.operator.join_next()).await;
        let found = self.scenario.judge();
        let mut findings: Vec<_> = found.violations.into_iter().map(Finding::Group).collect();
        let handled = found
            .counts
            .get("group_handled")
            .copied()
            .unwrap_or_default();
        if !self.scenario.is_finished() {
            findings.push(Finding::NotLive(format!(
                "the group still has events to settle: {}",
                self.scenario.describe_end()
            )));
        } else if handled < HANDLED_MIN {
            findings.push(Finding::Harness(format!(
                "only {handled} handlers of the group have run"
            )));
        }
        findings
    }
}
