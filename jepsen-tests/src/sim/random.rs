//! The source of every random decision of a run, derived from its seed.

use std::ops::Range;
use std::time::Duration;

/// A random number generator (SplitMix64: Steele, Lea and Flood, 2014). Each purpose has
/// its own generator, so that one more draw for one purpose does not change the numbers
/// drawn for the others.
#[derive(Debug, Clone)]
pub(super) struct Random(u64);

/// The output function of SplitMix64.
pub(super) fn mix(state: u64) -> u64 {
    let mut z = state;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

impl Random {
    pub(super) fn new(seed: u64, purpose: u64) -> Self {
        Self(mix(seed ^ mix(purpose.wrapping_add(0x9e37_79b9_7f4a_7c15))))
    }

    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    /// Draws a number below `n`, which must not be 0.
    pub(super) fn below(&mut self, n: u64) -> u64 {
        self.next() % n
    }

    pub(super) fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    pub(super) fn per_mille(&mut self, chance: u64) -> bool {
        self.below(1000) < chance
    }

    /// Draws a duration of whole microseconds within the range.
    pub(super) fn within(&mut self, range: &Range<Duration>) -> Duration {
        let (start, end) = (micros(range.start), micros(range.end));
        Duration::from_micros(start + self.below((end - start).max(1)))
    }

    /// Draws one of `choices`, which must not be empty.
    pub(super) fn pick<'a, T>(&mut self, choices: &'a [T]) -> &'a T {
        let at = self.below(choices.len() as u64);
        &choices[usize::try_from(at).expect("below a length")]
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).expect("simulated durations are short")
}
