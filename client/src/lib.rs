//! The client library of huntlog, a replicated event log for treasure-hunt
//! engines.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use huntlog_client::{Client, ClientOptions, event};
//!
//! let client = Client::connect(["10.0.0.1:7650", "10.0.0.2:7650"], ClientOptions::default())?;
//! let producer = client.session("game-server-1").await?;
//! let guess = event::clue_attempted("hunt", "team-1", "clue-1", "SPHINX");
//! let appended = producer.append(guess).await?.await?;
//! println!("event {:?}: {:?}", appended.offset(), appended.outcome);
//! # Ok(())
//! # }
//! ```
//!
//! The library takes care of:
//!
//! - **Exactly once.** Each batch has a number in its session and keeps it through every
//!   retry, over leader changes, restarts of the cluster, and streams that break. The
//!   cluster applies each number once.
//! - **Idempotency keys.** [`Client::append_keyed`] needs no session, and any process can repeat
//!   it for a day.
//! - **Honest errors.** A failed append says NOT_APPLIED or UNKNOWN ([`AppendError`]).
//!   UNKNOWN means that the client could not find out whether the events were applied.
//! - **Throughput.** Single events are gathered into batches, up to 32 batches of a session
//!   are in flight at once, and thousands of sessions share one connection.
//! - **Bounds.** The events that are not acknowledged yet are limited in bytes; at the
//!   limit, appending waits. When the cluster refuses batches for lack of room, a client
//!   shrinks its congestion window and then grows it again (AIMD, `append/congestion.rs`).
//!   All other bounds are in [`limits`].
//! - **Quotas.** Once a quota has refused a batch, the client sends at the quota's rate.
//! - **Partitions.** Each batch goes to the partition of its hunts. See [`Producer`].
//! - **Pools.** Producers, subscriptions and workers pick up partitions that are added while they
//!   run. A [`Track`] spreads one hunt's high-volume events over a pool.
//! - **Durable groups.** Handlers in parallel, in order for each key. See [`Worker`].
//! - **Finding the leader**, and continuing reads and subscriptions at another node when a
//!   node fails.

#![warn(missing_docs)]

/// The closure that makes one attempt at a call of `$method`.
macro_rules! rpc {
    ($service:ident.$method:ident) => {
        |attempt, request| async move { attempt.$service().$method(request).await }
    };
}

// The hooks of the fault-injection harness.
#[macro_use(crossed, planted, threshold)]
extern crate huntlog_ids;

mod append;
mod backoff;
mod client;
mod cluster;
mod credentials;
mod dialer;
mod error;
pub mod event;
mod groups;
pub mod limits;
mod options;
mod past;
mod read;
mod routing;
mod status;
mod timeline;
mod track;
mod worker;

pub use append::{Appended, Conditions, EventAppended, Producer, Ticket};
pub use client::{Client, ErasureError, Written};
pub use credentials::{Tls, Token};
pub use dialer::{ByteStream, Dialer, Dialing};
pub use error::{
    AppendError, CallError, Cause, ConfigError, Cut, Disposition, InvalidBatch, Reason, Refusal,
};
pub use huntlog_ids::{Layout, Pool};
pub use huntlog_proto::v1 as proto;
pub use options::{ClientOptions, SessionOptions};
pub use read::{
    LogStream, Reader, ReaderAll, Skipped, Start, StartAll, Subscription, SubscriptionAll,
    VectorCursor,
};
pub use routing::{layout_of, narrow_filter_in, partition_of};
pub use timeline::{Timeline, TimelineError};
pub use track::Track;
pub use worker::{Delivery, Done, HandlerError, NotDone, Notice, Warning, Worker, WorkerOptions};
