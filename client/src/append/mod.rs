//! The path of an append, from the program to a node and back:
//!
//! ```text
//! Producer ─ Command ─▶ Connection, a task ──────────────▶ AppendStream ─▶ node
//!                        └ OpenSession, by name and partition     │
//!                           └ Sequencer: numbers, retries         │
//! Ticket ◀── Callers ──── the session of each response ◀──────────┘
//! ```
//!
//! A producer encodes its events and hands them to the task of one connection. That task
//! alone owns the sessions, sends the batches, and reads the nodes' responses. It has one
//! stream to each node that leads any of its partitions.
//!
//! Appends with an idempotency key have no session, and take the shorter path in `keyed`.

mod appended;
mod buffer;
mod conditions;
mod congestion;
mod connection;
mod encoding;
mod keyed;
mod keyed_streams;
mod pace;
mod producer;
mod route;
mod sequencer;
mod session;
mod stream;
mod stream_pool;

pub use appended::{Appended, EventAppended, Ticket};
pub(crate) use buffer::Buffer;
pub use conditions::Conditions;
pub(crate) use connection::{Commands, connect};
pub(crate) use keyed_streams::KeyedStreams;
pub use producer::Producer;
