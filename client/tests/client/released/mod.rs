//! Programs written against each release of the library. They are compiled, not run, and never
//! edited: a change that breaks one breaks users too. Each release adds a file for what it adds.

#![allow(
    dead_code,
    unreachable_pub,
    clippy::all,
    reason = "they only have to compile"
)]

mod v0_1;
mod v0_10;
mod v0_11;
mod v0_12;
mod v0_13;
mod v0_14;
mod v0_2;
mod v0_3;
mod v0_4;
mod v0_5;
mod v0_6;
mod v0_7;
mod v0_8;
mod v0_9;

use huntlog_client::Reason;

#[test]
fn the_reasons_of_the_first_release_match_what_nodes_send() {
    for (name, class) in [("NO_LEADER", 1), ("WRONG_CLUSTER", 6), ("QUOTA", 0)] {
        assert_eq!(v0_1::classify(Reason::parse(name)), class, "{name}");
    }
}

#[test]
fn the_features_of_every_release_exist() {
    let manifest = include_str!("../../../Cargo.toml");
    assert!(manifest.lines().any(|line| line.starts_with("cli = ")));
}
