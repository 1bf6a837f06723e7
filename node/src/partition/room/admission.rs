//! The leader's check that a quorum has room for a command.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use huntlog_machine::{CommandRef, Demand, EncodedCommand};
use huntlog_raft::NodeId;

use super::ledger::{Need, Verdict};
use super::report::{Bytes, Report};
use super::{Expansion, Room};
use crate::limits;
use crate::partition::{Partition, WriteError};

/// The room that an admitted command can take. The command is resolved once this is dropped.
pub(crate) struct Spending {
    room: Arc<Room>,
    bytes: Bytes,
}

/// Returns the most that `command` can take once it is applied.
fn most_bytes(command: &EncodedCommand) -> Bytes {
    let mut bytes = Bytes::of_entries(command.bytes().len() as u64);
    if command.is_plain() {
        bytes.memory = 0;
    }
    bytes
}

impl Spending {
    pub(in crate::partition) fn of(room: &Arc<Room>, command: &EncodedCommand) -> Self {
        let bytes = most_bytes(command);
        let mut ledger = room.ledger.lock();
        ledger.admitted = ledger.admitted.plus(bytes);
        Self {
            room: room.clone(),
            bytes,
        }
    }
}

impl Drop for Spending {
    fn drop(&mut self) {
        let mut ledger = self.room.ledger.lock();
        ledger.resolved = ledger.resolved.plus(self.bytes);
    }
}

impl Partition {
    /// Checks that this leader and a quorum have room for `command`.
    pub(crate) fn check_room(&self, command: &EncodedCommand) -> Result<(), WriteError> {
        let room = self.room();
        let memory_bytes = most_bytes(command).memory;
        let most = Need::new(Demand::State, memory_bytes);
        let ledger = room.ledger.lock();
        // Every leader spends from the same credits, and each asks for new ones half way.
        let leaders = u64::from(self.total.get()).min(ledger.node_count());
        if ledger.is_ample(2 * leaders, most) || planted!(FullLeaderAdmits) {
            return Ok(());
        }

        let voters = self.raft.state().voters();
        if !ledger.has_credit(room.node_id, &voters, 2 * leaders, most) {
            room.reports_wanted.notify_one();
        }
        // A quorum with room for the worst case saves a look at the command.
        if ledger.has_credit(room.node_id, &voters, leaders, most)
            && ledger.judge(room.node_id, &voters, most) == Verdict::Admit
        {
            return Ok(());
        }
        drop(ledger);

        let decoded = CommandRef::decode(command.bytes()).expect("it was encoded on this node");
        let demand = self.replica.machine().demand_of(&decoded);
        let need = Need::new(demand, memory_bytes);
        let has_credit = room
            .ledger
            .lock()
            .has_credit(room.node_id, &voters, leaders, need);
        match self.judge(&voters, need) {
            // The coordinator of a group cannot wait, and has only one command in flight.
            Verdict::Admit if has_credit || command.events() == 0 => Ok(()),
            Verdict::Admit if demand == Demand::Essential => Ok(()),
            verdict => Err(self.refuse(verdict, need)),
        }
    }

    /// Checks that this leader stays alive if all of a request's reservation is used.
    pub(crate) fn check_room_to_convert(&self, expansion: &Expansion) -> Result<(), WriteError> {
        if self.room().reading().can_survive(expansion.bytes) {
            return Ok(());
        }
        let need = Need::new(Demand::State, expansion.bytes);
        let verdict = self.judge(&self.raft.state().voters(), need);
        Err(self.refuse(verdict, need))
    }

    /// Returns the error for a request that cannot go on now, and begins a hand-over if that helps.
    fn refuse(&self, verdict: Verdict, need: Need) -> WriteError {
        match verdict {
            Verdict::Admit | Verdict::Wait => WriteError::RoomUncertain,
            // A new leader may not have applied the batch that this one repeats.
            Verdict::Refuse(_) if self.lead.is_term_new() => WriteError::NoLeader,
            Verdict::Refuse(lack) => WriteError::NoRoom(lack),
            Verdict::HandOver(lack, _) => {
                self.handed_over_bytes.store(need.memory_bytes, Relaxed);
                self.room().reports_wanted.notify_one();
                WriteError::HandingOver(lack)
            }
        }
    }

    /// Returns the voters that could accept writes which this leader has to refuse.
    pub(crate) fn roomier_successors(&self) -> Option<BTreeSet<NodeId>> {
        let voters = self.raft.state().voters();
        let memory_bytes = self.handed_over_bytes.swap(0, Relaxed);
        let mut demands = Demand::GREATEST_FIRST.into_iter();
        demands.find_map(
            |demand| match self.judge(&voters, Need::new(demand, memory_bytes)) {
                Verdict::HandOver(_, successors) => Some(successors),
                Verdict::Admit | Verdict::Wait | Verdict::Refuse(_) => None,
            },
        )
    }

    /// Returns the ledger's verdict, without the successors that are no candidates, or that leading would fill.
    pub(super) fn judge(&self, voters: &BTreeSet<NodeId>, need: Need) -> Verdict {
        let room = self.room();
        let verdict = room.ledger.lock().judge(room.node_id, voters, need);
        let Verdict::HandOver(lack, mut successors) = verdict else {
            return verdict;
        };
        successors.retain(|node| self.lead.fitness_of(*node).is_candidate());
        // Equal nodes would otherwise pass the leadership around, each full as soon as it has it.
        let leading_bytes = self.coordinator_bytes();
        let ledger = room.ledger.lock();
        let has_room = |report: Report| report.credit.memory >= leading_bytes;
        successors.retain(|node| ledger.report_of(*node).is_some_and(has_room));
        match successors.is_empty() {
            true => Verdict::Refuse(lack),
            false => Verdict::HandOver(lack, successors),
        }
    }

    /// Returns the memory that only the leader needs, for the keys of the groups that it coordinates.
    fn coordinator_bytes(&self) -> u64 {
        let machine = self.replica.machine();
        let keys: usize = machine.view().groups().map(|it| it.key_count()).sum();
        keys as u64 * limits::COORDINATOR_BYTES_PER_KEY_MAX
    }
}
