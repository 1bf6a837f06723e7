//! Random choices that a seed repeats.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::setting;

pub(crate) struct Random(StdRng);

impl Random {
    /// Takes the seed from the environment variable `name`, or else from the process id.
    #[expect(clippy::print_stdout, reason = "a failed test shows how to repeat it")]
    pub(crate) fn seeded_by(name: &str) -> Self {
        let seed = setting(name, u64::from(std::process::id()));
        println!("repeat with {name}={seed}");
        Self(StdRng::seed_from_u64(seed))
    }

    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.0.random_range(0..limit)
    }
}
