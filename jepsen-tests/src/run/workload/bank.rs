//! Workload `bank`: the tellers and the auditor of one bank in each partition.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use tokio::time::{Instant, sleep, timeout_at};

use super::super::finding::Finding;
use super::super::stage::{Pace, Stage};
use super::clients::Clients;
use crate::bank::Bank;
use crate::values::hunts_by;

const TELLERS: u32 = 4;
/// A turn reads a whole account, so it counts as this many operations.
const OPS_PER_TURN: u32 = 5;
const PAUSE: Duration = Duration::from_millis(200);
/// The fewest requests that each bank must have answered for a verdict.
const ANSWERED_MIN: usize = 5;

#[derive(Debug)]
pub(super) struct Banks(Vec<Arc<Bank>>);

impl Banks {
    pub(super) fn start(stage: &Arc<Stage>, rate: u32, clients: &mut Clients) -> Self {
        let partitions = stage.plan.partitions;
        let layout = huntlog_ids::Layout::new(partitions);
        let mut random = stage.random("bank");
        let mut banks = Vec::new();
        for partition in 0..partitions {
            let ids = hunts_by(&layout, "account", partition);
            let bank = Arc::new(Bank::new(ids, random.random()));
            for teller in 0..TELLERS {
                let pace = Pace::new(rate / OPS_PER_TURN, TELLERS * partitions);
                let name = format!("teller {teller} of partition {partition}");
                clients.spawn(name, serve(stage.clone(), bank.clone(), pace));
            }
            let name = format!("auditor of partition {partition}");
            clients.spawn(name, audit(stage.clone(), bank.clone()));
            banks.push(bank);
        }
        Self(banks)
    }

    /// Audits each bank once more, after the tellers have ended, and returns all findings.
    pub(super) async fn judge(&self, stage: &Stage, deadline: Instant) -> Vec<Finding> {
        let mut findings = Vec::new();
        for bank in &self.0 {
            let audited = async {
                while !bank.audit(&stage.client).await {
                    sleep(PAUSE).await;
                }
            };
            if timeout_at(deadline, audited).await.is_err() {
                findings.push(Finding::NotLive("the accounts cannot be read".to_owned()));
            }
            let answered = bank.answered();
            if let Some(violation) = bank.violation() {
                findings.push(Finding::Bank(violation));
            } else if answered < ANSWERED_MIN {
                findings.push(Finding::Harness(format!(
                    "a bank has answered only {answered} requests"
                )));
            }
        }
        findings
    }
}

async fn serve(stage: Arc<Stage>, bank: Arc<Bank>, mut pace: Pace) {
    wait_until_open(&stage, &bank).await;
    while pace.next(&stage).await {
        bank.take_turn(&stage.client, true).await;
    }
    while bank.has_unanswered() {
        bank.take_turn(&stage.client, false).await;
        sleep(PAUSE).await;
    }
}

/// Reads through one node after the other, since each must show the same total.
async fn audit(stage: Arc<Stage>, bank: Arc<Bank>) {
    wait_until_open(&stage, &bank).await;
    let mut random = stage.random("auditor");
    while !stage.stopped() {
        bank.audit(&stage.node(&mut random).client).await;
        sleep(PAUSE).await;
    }
}

async fn wait_until_open(stage: &Stage, bank: &Bank) {
    while !bank.open(&stage.client).await {
        sleep(PAUSE).await;
    }
}
