//! Load on a huntlog cluster, and the checks of its results: benchmarks ([`mod@bench`]), replayed
//! and generated hunts ([`replay`], [`play`]), and the comparison of all nodes with a run's ledger
//! ([`verify`]). [`plan`] predicts what a load will cost.
//!
//! Each tool returns a report and prints nothing. [`nodes`], [`exposition`] and [`scoreboard`]
//! observe a cluster, for these tools and for their callers. [`launch`] starts nodes on this machine.

pub mod args;
pub mod bench;
mod error;
pub mod exposition;
mod feedback;
mod latency;
pub mod launch;
mod ledger;
mod monitor;
pub mod nodes;
mod pace;
pub mod plan;
pub mod play;
mod recording;
pub mod replay;
mod run;
pub mod scoreboard;
pub mod verify;

pub use error::LoadError;
pub use feedback::Feedback;
pub use recording::{EXPORT_HEADER, Layout};
