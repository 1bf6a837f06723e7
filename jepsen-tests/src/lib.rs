//! Real and simulated huntlog clusters under faults, the histories of what their
//! clients saw, and the checkers that judge the histories.

mod answers;
mod bank;
mod changes;
pub mod check;
pub mod cli;
mod cluster;
mod command;
mod config;
mod disk;
mod groups;
mod held_links;
pub mod history;
mod http;
mod injection;
mod interrupt;
mod keyed;
pub mod liveness;
mod lock;
pub mod memory;
mod metrics;
mod middlebox;
mod names;
mod network;
mod node;
pub mod past;
pub mod recovery;
pub mod run;
mod secrets;
pub mod sim;
mod throttle;
pub mod upgrade;
mod values;

pub use cluster::{Cluster, ClusterError, LONG_TIMERS, channel};
pub use command::CommandError;
pub use config::NodeSpec;
pub use disk::{DiskError, LoopDisk};
pub use held_links::Flow;
pub use http::http_exchange;
pub use injection::Injection;
pub use interrupt::{Interrupted, Interrupts};
pub use network::{Network, NetworkError, Rule};
pub use node::{NodeProcess, ProcessError, binary};
pub use secrets::{Secrets, tls_channel, write_access};
pub use throttle::Throttle;
