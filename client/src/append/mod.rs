//! The path of an append, from the program to a node and back:
//!
//! ```text
//! Producer ─ Command ─▶ Connection, a task ──────────────▶ AppendStream ─▶ node
//!                        └ OpenSession, one for each name         │
//!                           └ Sequencer: numbers, retries         │
//! Ticket ◀── Callers ──── the session that is answered ◀──────────┘
//! ```
//!
//! A producer encodes its events and hands them to the task of one connection. That task
//! alone owns the sessions, sends the batches, and reads the node's answers.

mod appended;
mod congestion;
mod connection;
mod encoding;
mod pace;
mod producer;
pub mod sequencer;
mod session;
mod stream;
mod uplink;

pub use appended::{Appended, EventAppended, Ticket};
pub(crate) use connection::{Command, Commands, connect};
pub use producer::Producer;
