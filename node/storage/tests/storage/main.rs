//! Tests of the storage through its public API, on real and simulated disks.

#![allow(
    clippy::unwrap_used,
    clippy::cast_possible_truncation,
    clippy::single_range_in_vec_init,
    reason = "a test panics where it fails; its numbers are small; histories are lists of ranges"
)]

mod blocks;
mod crash;
mod damage;
mod data_versions;
mod direct_writes;
mod directory_fuzz;
mod inspect;
mod io_errors;
mod log;
mod model;
mod replacement;
mod samples;
mod scrub;
mod shortage;
mod snapshots;
