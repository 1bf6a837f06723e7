//! Load on a huntlog cluster, and the checks of its results: benchmarks ([`mod@bench`]), replayed
//! and generated hunts ([`replay`], [`play`]), and the comparison of all nodes with a run's ledger
//! ([`verify`]). [`plan`] predicts what a load will cost.

pub(crate) mod args;
pub(crate) mod bench;
mod latency;
mod ledger;
mod lock;
mod monitor;
mod pace;
pub(crate) mod plan;
pub(crate) mod play;
mod recording;
pub(crate) mod replay;
mod run;
pub(crate) mod verify;

pub(crate) use recording::EXPORT_HEADER;
