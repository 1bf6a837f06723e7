//! Draining: an operator takes a node out of service. A drained node still replicates and
//! votes, and leads only while no other node can.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use huntlog_raft::{NodeId, Peers};
use tokio::time::Instant;

use super::state::LeaderState;
use crate::limits;
use crate::partition::error::AdminError;

impl LeaderState {
    /// Drains this node. If it leads, it hands leadership to one of `successors`. From then on
    /// it does not stand for election while another node leads.
    ///
    /// # Errors
    /// When no node takes leadership over. This node then stays in service.
    pub(crate) async fn drain(&self, successors: &BTreeSet<NodeId>) -> Result<(), AdminError> {
        self.set_drained(true);
        if self.total.is_several() && self.quorum.is_lost() {
            // One stuck partition must not keep the node in service. Its leadership is handed over
            // later.
            return Ok(());
        }
        match self.transfer(successors).await {
            // This node does not lead any more.
            Ok(_) | Err(AdminError::NotLeader(_) | AdminError::OtherLeads { .. }) => Ok(()),
            Err(error) => {
                self.set_drained(false);
                Err(error)
            }
        }
    }

    /// Puts this node back in service, after [`Self::drain`].
    pub(crate) fn undrain(&self) {
        self.set_drained(false);
    }

    fn set_drained(&self, drained: bool) {
        self.is_drained.store(drained, Ordering::Relaxed);
        self.raft.set_elects(self.is_candidate());
    }

    /// Keeps this node from leading while it is drained or cannot lead, as far as possible. It then
    /// stands for election only after hearing from no leader for [`limits::DRAINED_SILENCE_MAX`]: a
    /// better node would have been elected by then. A drained leader hands over as soon as a fitter
    /// node is available, and so does one that cannot be called. Returns when Raft stops.
    pub(crate) async fn avoid_leadership(&self, peers: &Peers) {
        let mut raft = self.raft.watch();
        let mut keeps = false;
        let mut led = Instant::now();
        loop {
            self.give_up_if_uncallable(peers).await;
            let leads = raft.state().leads();
            if leads && self.is_drained() {
                self.hand_on(&mut keeps).await;
            } else {
                keeps = false;
            }
            if leads || self.is_candidate() {
                led = Instant::now();
            } else {
                let contact = self.raft.leader_contact_age();
                let contact = contact.and_then(|age| Instant::now().checked_sub(age));
                led = contact.map_or(led, |contact| contact.max(led));
            }
            let alone = led.elapsed() > limits::DRAINED_SILENCE_MAX;
            self.raft.set_elects(alone || self.is_candidate());
            tokio::select! {
                changed = raft.changed() => if changed.is_err() {
                    return;
                },
                // Poll as well, because the watch does not fire when the leader falls silent.
                () = tokio::time::sleep(limits::RETRY_DELAY_UNAVAILABLE) => {}
            }
        }
    }

    /// Hands leadership over to a fitter node. If none takes it, sets `keeps`, and logs
    /// once that this node keeps leadership.
    async fn hand_on(&self, keeps: &mut bool) {
        let error = match self.fitter_voters() {
            successors if successors.is_empty() => AdminError::NoOtherVoter,
            successors => match self.transfer(&successors).await {
                Ok(_) | Err(AdminError::OtherLeads { .. }) => return,
                Err(error) => error,
            },
        };
        if !std::mem::replace(keeps, true) {
            tracing::warn!(
                partition = self.partition.0,
                %error,
                "this node is drained, but leads and accepts writes because no node in service can"
            );
        }
    }
}
