//! The shortage of one episode, and what must follow from it.

use huntlog_validation::room::Shortage;

use crate::sim::invariants::Write;
use crate::sim::random::Random;
use crate::sim::scarcity::{FULL_LEVELS, Resource, Scarcity};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    None,
    /// This node is down for the whole episode.
    Down(u64),
    /// The full nodes are killed, and start again while they are full.
    Restart,
}

#[derive(Debug)]
pub(super) struct Episode {
    pub(super) scarcity: Scarcity,
    pub(super) voters: Vec<u64>,
    /// The voters that have the scarcity.
    pub(super) full: Vec<u64>,
    pub(super) outage: Outage,
}

impl Episode {
    /// Draws the leader, any one voter, a majority, or all voters to be full.
    pub(super) fn draw(
        resource: Resource,
        voters: &[u64],
        leader: u64,
        random: &mut Random,
    ) -> Self {
        let mut full = voters.to_vec();
        full.sort_by_cached_key(|_| random.next());
        match random.below(4) {
            0 => full = vec![leader],
            1 => full.truncate(1),
            2 => full.truncate(voters.len() / 2 + 1),
            _ => {}
        }
        let levels = [&[Shortage::Low][..], &FULL_LEVELS].concat();
        let down = Outage::Down(*random.pick(voters));
        Self {
            scarcity: Scarcity::draw(resource, &levels, random),
            voters: voters.to_vec(),
            full,
            outage: *random.pick(&[Outage::None, Outage::None, down, Outage::Restart]),
        }
    }

    /// Returns whether a majority runs and is not full.
    pub(super) fn is_quorum_spared(&self) -> bool {
        let is_spared = |id: &&u64| self.outage != Outage::Down(**id) && !self.full.contains(id);
        2 * self.voters.iter().filter(is_spared).count() > self.voters.len()
    }

    /// Returns whether a majority runs and has room for `write`. One node down leaves a majority.
    pub(super) fn has_room_for(&self, write: Write) -> bool {
        self.is_quorum_spared() || !write.is_refused_at(self.scarcity)
    }

    /// Returns whether the node runs, and takes every entry that is committed.
    pub(super) fn keeps_up(&self, id: u64) -> bool {
        let is_exhausted = self.scarcity.level == Shortage::Exhausted && self.full.contains(&id);
        self.outage != Outage::Down(id) && !is_exhausted
    }
}
