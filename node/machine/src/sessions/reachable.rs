//! The results that a retry can reach: the last few of each session that is still known. From
//! feature level 12 on, all others are dropped.

use std::collections::VecDeque;

use super::SessionTable;

/// For each session's slot, the numbers of its stored results before the newest, oldest first.
pub(super) type EarlierResults = Vec<VecDeque<u64>>;

fn numbers_of(earlier: &mut EarlierResults, slot: u32) -> &mut VecDeque<u64> {
    let slot = slot as usize;
    if slot >= earlier.len() {
        earlier.resize_with(slot + 1, VecDeque::new);
    }
    &mut earlier[slot]
}

impl SessionTable<'_> {
    /// Drops the unreachable results, now and from now on.
    pub(crate) fn keep_only_reachable_results(&mut self) {
        let results = &mut self.sessions.results;
        let earlier = self.index.earlier_results.insert(EarlierResults::new());
        let mut reachable = Vec::new();
        for (slot, session) in (0..).zip(&self.sessions.slots) {
            let mut number = session.as_ref().map_or(0, |session| session.newest);
            for back in 0..self.limits.results_per_session.max(1) {
                let Some(queued) = results.get_mut(number) else {
                    break;
                };
                queued.slot = slot;
                reachable.push(number);
                if back > 0 {
                    numbers_of(earlier, slot).push_front(number);
                }
                number = queued.previous;
            }
        }
        reachable.sort_unstable();
        let numbers = results.iter().map(|(number, _)| number);
        let unreachable: Vec<u64> = numbers
            .filter(|number| reachable.binary_search(number).is_err())
            .collect();
        for number in unreachable {
            results.remove(number);
        }
    }

    /// Notes that the result `previous` is no longer the session's newest.
    pub(super) fn note_superseded(&mut self, slot: u32, previous: u64) {
        let results = &mut self.sessions.results;
        if let Some(earlier) = &mut self.index.earlier_results
            && previous >= results.first()
        {
            let numbers = numbers_of(earlier, slot);
            numbers.push_back(previous);
            if numbers.len() >= self.limits.results_per_session as usize
                && let Some(oldest) = numbers.pop_front()
            {
                results.remove(oldest);
            }
        }
    }

    /// Notes that the budget has dropped the session's oldest result.
    pub(super) fn note_evicted(&mut self, slot: u32) {
        if let Some(earlier) = &mut self.index.earlier_results {
            match earlier.get_mut(slot as usize) {
                Some(numbers) if numbers.len() > 1 => drop(numbers.pop_front()),
                Some(numbers) => *numbers = VecDeque::new(),
                None => {}
            }
        }
    }

    /// Drops the results of a session that is forgotten.
    pub(super) fn note_forgotten(&mut self, slot: u32, newest: u64) {
        if let Some(earlier) = &mut self.index.earlier_results {
            let numbers = earlier.get_mut(slot as usize).map(std::mem::take);
            for number in numbers.into_iter().flatten().chain([newest]) {
                self.sessions.results.remove(number);
            }
        }
    }
}
