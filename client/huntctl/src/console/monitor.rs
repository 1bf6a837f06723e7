//! The background tasks that watch the nodes, for all tabs together.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use huntlog_client::ClientOptions;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::limits::{
    CHART_SPAN, CHECKUP_INTERVAL, REFUSAL_PAUSE, RESPONSE_TIMEOUT, ROSTER_INTERVAL, ROSTER_TIMEOUT,
};
use crate::destination::Destination;
use crate::diagnose::Sampler;
use crate::diagnose::overview::{Checkup, Roster, RosterPoller};
use crate::failure::Failure;
use crate::output;

/// The checkups that the charts cover, the latest last. Never empty.
pub(super) type Checkups = VecDeque<Arc<Checkup>>;

pub(super) struct Monitor {
    roster: watch::Receiver<Arc<Roster>>,
    checkups: watch::Receiver<Checkups>,
}

impl Monitor {
    /// Starts the tasks. Fails if no node responds, so that wrong options show in the terminal.
    pub(super) async fn start(destination: &Destination) -> Result<Self, Failure> {
        let options = |timeout: Duration| ClientOptions {
            timeout,
            ..destination.options.clone()
        };
        let endpoints = destination.client()?.known_nodes();
        let mut sampler = Sampler::new(endpoints, options(RESPONSE_TIMEOUT));
        let first = sampler.first_checkup().await?;

        let mut poller = RosterPoller::new(&first.addresses, options(ROSTER_TIMEOUT));
        let (sender, roster) = watch::channel(Arc::new(poller.poll().await));
        tokio::spawn(async move {
            loop {
                let next = Instant::now() + ROSTER_INTERVAL;
                sender.send_replace(Arc::new(poller.poll().await));
                sleep_until(next).await;
            }
        });

        let (sender, checkups) = watch::channel(Checkups::from([Arc::new(first)]));
        tokio::spawn(examine(sampler, sender));
        Ok(Self { roster, checkups })
    }

    pub(super) fn roster(&self) -> Arc<Roster> {
        Arc::clone(&self.roster.borrow())
    }

    pub(super) fn checkups(&self) -> Checkups {
        self.checkups.borrow().clone()
    }

    /// Waits until a partition has no leader.
    pub(super) async fn leader_lost(&self) {
        // An error means that the process is ending.
        let _ = self.roster.clone().wait_for(|it| !it.is_led()).await;
    }

    /// Waits until no node responds, and then for a slow response that a roster would have missed.
    pub(super) async fn silence(&self) {
        let mut roster = self.roster.clone();
        let _ = roster.wait_for(|it| it.any_status().is_none()).await;
        sleep(RESPONSE_TIMEOUT).await;
    }
}

async fn examine(mut sampler: Sampler, checkups: watch::Sender<Checkups>) {
    loop {
        let is_forbidden = |it: &Arc<Checkup>| it.forbidden.is_some();
        let interval = match checkups.borrow().back().is_some_and(is_forbidden) {
            true => REFUSAL_PAUSE,
            false => CHECKUP_INTERVAL,
        };
        match sampler.checkup_after(interval).await {
            Ok(checkup) => checkups.send_modify(|all| {
                all.retain(|it| it.taken.elapsed() < CHART_SPAN);
                all.push_back(Arc::new(checkup));
            }),
            Err(failure) => {
                output::warn(&[format!("the doctor cannot examine the cluster: {failure}")]);
                sleep(CHECKUP_INTERVAL).await;
            }
        }
    }
}
