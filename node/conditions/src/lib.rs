//! The table of conditions: everything that can be wrong with a cluster, and what to do.
//!
//! `/readyz` and `huntctl doctor` use the table directly. The alerts and the runbooks in
//! `cluster-configs` are generated from it by this crate's tests, as are the dashboards. A new
//! row does not compile until it has a doctor's check and an alert.

mod row;
mod table;
pub mod thresholds;

pub use row::{Readiness, Severity};
pub use table::Condition;
