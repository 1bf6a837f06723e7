//! Heartbeats and hellos between the nodes, and the reports that hellos carry.

mod calls;
mod clocks;
mod disk;
mod heartbeats;
mod leaders;
mod probes;
mod report;
mod view;

pub(crate) use calls::test_calls_to_leaders;
pub(crate) use clocks::probe_clocks_on_demand;
pub(crate) use disk::measure_disk;
pub(crate) use heartbeats::pace_heartbeats;
pub(super) use leaders::{LeaderReport, announce};
pub(crate) use probes::probe_members;
pub(crate) use view::Liveness;
