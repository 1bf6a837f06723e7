//! Streams of events, read from any available node.

mod cursor;
mod log_stream;
mod pages;
mod reader;
mod subscription;
mod subscription_all;

pub use huntlog_ids::{InvalidCursor, VectorCursor};
pub use log_stream::LogStream;
pub(crate) use pages::Pages;
pub use reader::{Reader, Skipped};
pub use subscription::{Start, Subscription};
pub use subscription_all::{StartAll, SubscriptionAll};
