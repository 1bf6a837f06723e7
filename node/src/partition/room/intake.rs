//! The follower's checks that it has room for entries, and for a snapshot.
//!
//! A follower has to apply every committed entry that it has taken, also after a restart. So it takes
//! only as many as would fit if all of them added state, and then waits until they are applied.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use huntlog_machine::{Demand, EntryRef};
use huntlog_proto::peer;
use huntlog_raft::entry_data;
use huntlog_validation::room::Shortage;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::Room;
use super::report::{Bytes, Resource};
use crate::limits;
use crate::partition::Replica;

/// The entries that one replica has taken from its leaders, and not applied.
pub(in crate::partition) struct Unapplied {
    room: Arc<Room>,
    /// The last log index and the size of each run of entries, in the order of their arrival.
    runs: Mutex<VecDeque<(u64, u64)>>,
}

impl Unapplied {
    pub(in crate::partition) fn new(room: Arc<Room>) -> Self {
        Self {
            room,
            runs: Mutex::default(),
        }
    }

    fn add(&self, last_index: u64, bytes: u64) {
        // A leader that sends these again, or others in their place, has replaced the later ones.
        let mut runs = self.runs.lock();
        while let Some((_, replaced)) = runs.pop_back_if(|(last, _)| *last >= last_index) {
            self.room.unapplied_bytes.fetch_sub(replaced, Relaxed);
        }
        runs.push_back((last_index, bytes));
        self.room.unapplied_bytes.fetch_add(bytes, Relaxed);
    }

    /// Forgets the entries up to and including `index`.
    pub(in crate::partition) fn remove_through(&self, index: u64) {
        let mut runs = self.runs.lock();
        while let Some((_, bytes)) = runs.pop_front_if(|(last, _)| *last <= index) {
            self.room.unapplied_bytes.fetch_sub(bytes, Relaxed);
        }
    }
}

fn index_of(entry: &peer::Entry) -> u64 {
    entry.log_id.map_or(0, |id| id.index)
}

impl Replica {
    /// Waits for room for the first of `entries`, and returns how many of them to take now.
    /// `is_needed` says that the leader cannot commit them without this node.
    ///
    /// # Errors
    /// The resource that is exhausted.
    pub(crate) async fn take_entries(
        &self,
        entries: &[peer::Entry],
        is_needed: bool,
    ) -> Result<usize, Resource> {
        let room = &self.budgets.room;
        let mut marks = self.tail().watch();
        let next_index = marks.borrow_and_update().next_index;
        // After an offered snapshot, the leader still sends the entries that the snapshot covers.
        let covered = entries.partition_point(|entry| index_of(entry) < next_index);
        let new = &entries[covered..];
        if new.is_empty() {
            return Ok(covered);
        }

        let count = loop {
            let shortages = room.shortages();
            if planted!(FollowerStopsWhenFull) && shortages.worst() >= Some(Shortage::Full) {
                return Err(Resource::Memory);
            }
            if shortages.worst() == Some(Shortage::Exhausted) && !is_needed {
                let lack = shortages.lack_for(Demand::Progress);
                let is_essential =
                    |entry: &&peer::Entry| self.needs_of(entry).0 == Demand::Essential;
                let essential = new.iter().take_while(is_essential);
                match essential.count() {
                    0 => return Err(lack.expect("a resource is exhausted")),
                    count => break count,
                }
            }
            let count = room.count_fitting(new);
            if count > 0 || self.unapplied.runs.lock().is_empty() {
                break count;
            }
            // Entries of an earlier term commit only with a later one, so this wait needs an end.
            let applied = timeout(limits::INTAKE_WAIT_MAX, marks.changed());
            if !matches!(applied.await, Ok(Ok(()))) {
                break 0;
            }
        };
        if count == 0 {
            self.check_survival(&new[0])?;
        }
        let count = count.max(1);
        let taken = &new[..count];
        let bytes = taken.iter().map(|entry| entry.payload.len() as u64).sum();
        self.room().refused_bytes = 0;
        self.unapplied.add(index_of(&taken[count - 1]), bytes);
        Ok(covered + count)
    }

    /// Checks that an entry which may not fit cannot get the node killed. After a refusal the node
    /// counts as exhausted, so that it warns, and is offered a snapshot.
    fn check_survival(&self, entry: &peer::Entry) -> Result<(), Resource> {
        let (_, memory_bytes) = self.needs_of(entry);
        let can_survive = self.budgets.room.measure().can_survive(memory_bytes);
        if !can_survive {
            self.room().refused_bytes = memory_bytes;
            return Err(Resource::Memory);
        }
        Ok(())
    }

    /// Returns the greatest class of an entry's commands, and the most memory that they can add.
    fn needs_of(&self, entry: &peer::Entry) -> (Demand, u64) {
        // Raft's own entries have no commands. Raft refuses an entry that does not decode.
        let data = entry_data(&entry.payload).ok().flatten();
        let entry = data.and_then(|data| EntryRef::decode(data).ok());
        let machine = self.machine();
        let mut greatest = Demand::Essential;
        let mut state_bytes = 0;
        for command in entry.iter().flat_map(EntryRef::commands) {
            let decoded = command.decode();
            let demand = decoded.map_or(Demand::State, |it| machine.demand_of(&it));
            greatest = greatest.max(demand);
            if demand.adds_state() {
                state_bytes += command.bytes().len() as u64;
            }
        }
        (greatest, Bytes::of_entries(state_bytes).memory)
    }

    /// Estimates the memory of the state in one of this partition's snapshots, from the file's size.
    pub(in crate::partition) fn estimate_memory(&self, size_bytes: u64) -> u64 {
        let reading = self.budgets.room.reading();
        // A hunt may have been deleted since the newest snapshot.
        let state_bytes = reading.state_bytes().max(self.state_at_snapshot());
        let ratio = state_bytes.div_ceil(reading.sample.snapshots_bytes.max(1));
        let by_ratio = size_bytes.saturating_mul(ratio.min(limits::STATE_PER_LOG_BYTE_MAX));
        match size_bytes <= reading.sample.snapshots_bytes {
            true => by_ratio.min(state_bytes),
            false => by_ratio,
        }
    }

    /// Checks that there is memory for a state of `incoming_bytes` in place of this replica's, whose
    /// newest snapshot has `own_snapshot_bytes`.
    ///
    /// # Errors
    /// The cause, in words.
    pub(in crate::partition) fn check_memory_for(
        &self,
        incoming_bytes: u64,
        own_snapshot_bytes: u64,
    ) -> Result<(), String> {
        let reading = self.budgets.room.reading();
        // The partitions' shares of the state are taken to be those of their snapshots.
        let all_bytes = u128::from(reading.sample.snapshots_bytes);
        let own_bytes = u128::from(reading.state_bytes()) * u128::from(own_snapshot_bytes);
        let own_bytes = own_bytes.checked_div(all_bytes).unwrap_or(0);
        let own_bytes = u64::try_from(own_bytes).unwrap_or(u64::MAX);
        let room_bytes = reading.memory_line(Shortage::Critical).unwrap_or(u64::MAX);
        let room_bytes = room_bytes.saturating_sub(reading.used_bytes.saturating_sub(own_bytes));
        match incoming_bytes <= room_bytes {
            true => Ok(()),
            false => Err(format!(
                "the snapshot needs about {} MiB of memory, and this node has room for {} MiB",
                incoming_bytes >> 20,
                room_bytes >> 20
            )),
        }
    }
}

impl Room {
    /// Returns how many of `entries` fit beside those that are not applied yet.
    fn count_fitting(&self, entries: &[peer::Entry]) -> usize {
        let room_bytes = self.reading().room_until(Shortage::Exhausted).entry_bytes();
        let mut bytes = self.unapplied_bytes.load(Relaxed);
        let fitting = entries.iter().take_while(|entry| {
            bytes += entry.payload.len() as u64;
            bytes <= room_bytes
        });
        fitting.count()
    }

    /// Returns whether any state of a snapshot of `size_bytes` fits beside all that is in memory.
    pub(in crate::partition) fn fits_beside(&self, size_bytes: u64) -> bool {
        let reading = self.reading();
        let most_bytes = size_bytes.saturating_mul(limits::STATE_PER_LOG_BYTE_MAX);
        let line = reading.memory_line(Shortage::Full);
        line.is_none_or(|line| reading.sample.heap_bytes.saturating_add(most_bytes) <= line)
    }
}
