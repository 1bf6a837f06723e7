//! Tests of the machine from outside: one binary, one module per concern. I1, I2 and so
//! on are the invariants in docs/internals/invariants.md.
#![allow(
    clippy::unwrap_used,
    clippy::cast_possible_truncation,
    reason = "tests fail by panicking, and their numbers are small"
)]

mod answers;
mod bounds;
mod codec;
mod conditions;
mod demand;
mod digests;
mod doubt;
mod expansive;
mod forks;
mod golden;
mod group_scripts;
mod groups;
mod history;
mod keys;
mod levels;
mod loads;
mod model;
mod partitions;
mod past;
mod pools;
mod real_hunt;
mod sessions;
mod streams;
mod support;
mod text;
