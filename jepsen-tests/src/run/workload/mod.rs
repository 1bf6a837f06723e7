//! The workloads of the clients.

mod answers;
mod bank;
mod claim;
mod clients;
mod drain;
mod group;
mod key;
mod keyed;
mod keys;
mod log;
mod reading;
mod sessions;

use std::sync::Arc;

use tokio::time::Instant;

use super::error::SetupError;
use super::finding::Finding;
use super::plan::Workload;
use super::stage::Stage;
pub(crate) use answers::accepted;
use clients::Clients;

/// The running clients of the plan's workloads.
#[derive(Debug, Default)]
pub(crate) struct Load {
    log: Option<log::Log>,
    claim: Option<claim::Claims>,
    sessions: Option<sessions::Sessions>,
    group: Option<group::GroupLoad>,
    banks: Option<bank::Banks>,
    clients: Clients,
}

impl Load {
    /// Creates the hunts, and starts the clients.
    pub(crate) async fn start(stage: &Arc<Stage>) -> Result<Self, SetupError> {
        let rate = stage.plan.rate;
        let mut load = Self::default();
        match stage.plan.workload {
            Workload::Log | Workload::Membership | Workload::Placement | Workload::Spread => {
                load.log = Some(log::Log::new(stage, rate))
            }
            Workload::Group => {
                load.log = Some(log::Log::new(stage, rate));
                load.group = Some(group::GroupLoad::start(stage));
            }
            Workload::Bank => {
                load.log = Some(log::Log::new(stage, rate / 2));
                load.banks = Some(bank::Banks::start(stage, rate / 2, &mut load.clients));
            }
            Workload::Claim => load.claim = Some(claim::Claims::new(stage, rate)),
            Workload::Sessions => load.sessions = Some(sessions::Sessions::new(stage, rate)),
            Workload::Mixed => {
                load.log = Some(log::Log::new(stage, rate / 2));
                load.claim = Some(claim::Claims::new(stage, rate / 4));
                load.sessions = Some(sessions::Sessions::new(stage, rate / 4));
            }
        }
        if let Some(log) = &load.log {
            log.start(stage, &mut load.clients).await?;
        }
        if let Some(claim) = &load.claim {
            claim.start(stage, &mut load.clients).await?;
        }
        if let Some(sessions) = &load.sessions {
            sessions.start(stage, &mut load.clients).await?;
        }
        Ok(load)
    }

    /// Waits for every client to finish its open operations, but not past the deadline.
    pub(crate) async fn finish(&mut self, stage: &Stage, deadline: Instant) -> Vec<Finding> {
        stage.stop();
        let mut findings = self.clients.finish(deadline).await;
        if let Some(mut group) = self.group.take() {
            findings.extend(group.finish(deadline).await);
        }
        findings
    }

    /// Reads every key in full and drains every subscription, giving up at the deadline. Called
    /// after the load has ended and the faults are healed.
    pub(crate) async fn drain(&self, stage: &Arc<Stage>, deadline: Instant) -> Vec<Finding> {
        let mut findings = Vec::new();
        if let Some(log) = &self.log {
            findings.extend(drain::drain(&log.keys, stage, deadline).await);
        }
        if let Some(claim) = &self.claim {
            findings.extend(claim.drain(stage, deadline).await);
        }
        if let Some(sessions) = &self.sessions {
            findings.extend(drain::drain(&sessions.keys, stage, deadline).await);
        }
        if let Some(banks) = &self.banks {
            findings.extend(banks.judge(stage, deadline).await);
        }
        findings
    }
}
