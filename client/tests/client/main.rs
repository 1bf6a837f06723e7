//! Tests of the library against a fake cluster that injects faults.

mod documented;
mod full_cluster;
mod keyed;
mod partitions;
mod peer;
mod pools;
mod producing;
mod reading;
mod setup;
mod silence;
mod working;
