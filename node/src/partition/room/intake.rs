//! The follower's checks that it has room for entries, and for a snapshot.
//!
//! A follower has to apply every committed entry that it has taken, also after a restart. So it takes
//! only as many as would fit if all of them added state, and then waits until they are applied.

use std::collections::VecDeque;
use std::sync::Arc;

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
    /// The last log index and the cost of each run of entries, in the order of their arrival.
    runs: Mutex<VecDeque<(u64, Bytes)>>,
}

impl Unapplied {
    pub(in crate::partition) fn new(room: Arc<Room>) -> Self {
        Self {
            room,
            runs: Mutex::default(),
        }
    }

    fn add(&self, last_index: u64, bytes: Bytes) {
        let mut runs = self.runs.lock();
        let mut total = self.room.unapplied.lock();
        // A leader that sends these again, or others in their place, has replaced the later ones.
        while let Some((_, replaced)) = runs.pop_back_if(|(last, _)| *last >= last_index) {
            *total = total.less(replaced);
        }
        runs.push_back((last_index, bytes));
        *total = total.plus(bytes);
    }

    /// Forgets the entries up to and including `index`.
    pub(in crate::partition) fn remove_through(&self, index: u64) {
        let mut runs = self.runs.lock();
        while let Some((_, bytes)) = runs.pop_front_if(|(last, _)| *last <= index) {
            let mut total = self.room.unapplied.lock();
            *total = total.less(bytes);
        }
    }
}

/// What a follower knows of the entries that it is sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Offer {
    /// Whether the leader cannot commit them without this node.
    pub(crate) is_needed: bool,
    /// Whether the entries before them can be applied before the leader gets a response.
    pub(crate) can_wait: bool,
}

fn index_of(entry: &peer::Entry) -> u64 {
    entry.log_id.map_or(0, |id| id.index)
}

impl Replica {
    /// Waits for room for the first of `entries`, and returns how many of them to take now.
    ///
    /// # Errors
    /// The resource that is exhausted.
    pub(crate) async fn take_entries(
        &self,
        entries: &[peer::Entry],
        offer: Offer,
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

        let (count, bytes) = loop {
            let shortages = room.shortages();
            if planted!(FollowerStopsWhenFull) && shortages.worst() >= Some(Shortage::Full) {
                return Err(Resource::Memory);
            }
            if let Some(resource) = shortages.exhausted().filter(|_| !offer.is_needed) {
                let (demand, bytes) = self.needs_of(&new[0]);
                match demand {
                    Demand::Essential => break (1, bytes),
                    _ => return Err(resource),
                }
            }
            if let fitting @ (1.., _) = self.fitting(new) {
                break fitting;
            }
            // Entries of an earlier term commit only with a later one, so the wait needs an end.
            let has_unapplied = !self.unapplied.runs.lock().is_empty();
            let applied = timeout(limits::INTAKE_WAIT_MAX, marks.changed());
            if !(has_unapplied && offer.can_wait && matches!(applied.await, Ok(Ok(())))) {
                break (1, self.check_survival(&new[0], offer)?);
            }
        };
        self.unapplied.add(index_of(&new[count - 1]), bytes);
        Ok(covered + count)
    }

    /// Returns how many of `entries` fit beside those that are not applied yet, and their cost.
    fn fitting(&self, entries: &[peer::Entry]) -> (usize, Bytes) {
        let room = &self.budgets.room;
        let left = room.reading().room_until(Shortage::Exhausted);
        let left = left.less(*room.unapplied.lock());
        let size_bytes = entries.iter().map(|it| it.payload.len() as u64).sum();
        // Usually even the worst case fits, which saves a look at the commands.
        let most = Bytes::of_entries(size_bytes);
        if most.is_within(left) {
            return (entries.len(), most);
        }

        let mut taken = Bytes::default();
        for (count, entry) in entries.iter().enumerate() {
            let more = taken.plus(self.needs_of(entry).1);
            if !more.is_within(left) {
                return (count, taken);
            }
            taken = more;
        }
        (entries.len(), taken)
    }

    /// Checks that an entry which may not fit cannot get the node killed, and returns its cost. If it
    /// could do so alone, the node counts as exhausted, so that it warns, and is offered a snapshot.
    fn check_survival(&self, entry: &peer::Entry, offer: Offer) -> Result<Bytes, Resource> {
        let room = &self.budgets.room;
        let (_, bytes) = self.needs_of(entry);
        let reading = room.measure();
        if !reading.can_survive(bytes.memory) {
            self.room().refused = Some((index_of(entry), bytes.memory));
        }
        let with_unapplied = bytes.plus(*room.unapplied.lock());
        // Otherwise a few bytes that were in flight would hold up the deletion behind them.
        let overdraft_bytes = match offer.is_needed {
            true => limits::NEEDED_ENTRIES_OVERDRAFT_BYTES,
            false => 0,
        };
        match bytes.memory == 0 || reading.fits_in_heap(with_unapplied.memory, overdraft_bytes) {
            true => Ok(bytes),
            false => Err(Resource::Memory),
        }
    }

    /// Returns the greatest class of an entry's commands, and the most that they can take.
    fn needs_of(&self, entry: &peer::Entry) -> (Demand, Bytes) {
        // Raft's own entries have no commands. Raft refuses an entry that does not decode.
        let data = entry_data(&entry.payload).ok().flatten();
        let decoded = data.and_then(|data| EntryRef::decode(data).ok());
        let machine = self.machine();
        let mut greatest = Demand::Essential;
        let mut state_bytes = 0;
        for encoded in decoded.iter().flat_map(EntryRef::commands) {
            let Ok(command) = encoded.decode() else {
                continue;
            };
            let demand = machine.demand_of(&command);
            greatest = greatest.max(demand);
            // The leader counts in the same way. Otherwise it could propose what no follower takes.
            if demand.adds_state() && !command.is_plain() {
                state_bytes += encoded.bytes().len() as u64;
            }
        }
        let bytes = Bytes {
            memory: Bytes::of_entries(state_bytes).memory,
            disk: Bytes::of_entries(entry.payload.len() as u64).disk,
        };
        (greatest, bytes)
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
        // A snapshot that is being written and a replay each keep the old state alive.
        let is_held = self.budgets.snapshots.building.try_lock().is_err()
            || self.budgets.room.past.is_replaying();
        if is_held && incoming_bytes.saturating_add(own_bytes) > room_bytes {
            return Err("this node cannot free its state for the snapshot yet".to_owned());
        }
        // Several partitions can have filled the memory, and one of them has to shrink first.
        if incoming_bytes <= room_bytes.max(own_bytes) {
            return Ok(());
        }

        // This replica's share may be greater than old snapshots say. The next attempt uses new ones.
        if self.bytes_since_snapshot() > 0 {
            self.budgets.snapshots.request_all();
        }
        Err(format!(
            "the snapshot needs about {} MiB of memory, and this node has room for {} MiB",
            incoming_bytes >> 20,
            room_bytes >> 20
        ))
    }
}

impl Room {
    /// Returns whether any state of a snapshot of `size_bytes` fits beside all that is in memory.
    pub(in crate::partition) fn fits_beside(&self, size_bytes: u64) -> bool {
        let reading = self.reading();
        let most_bytes = size_bytes.saturating_mul(limits::STATE_PER_LOG_BYTE_MAX);
        let line = reading.memory_line(Shortage::Full);
        line.is_none_or(|line| reading.sample.heap_bytes.saturating_add(most_bytes) <= line)
    }
}
