//! Streams of events, read from any available node.

mod all;
mod cursor;
mod log_stream;
mod pages;
mod reader;
mod subscription;
mod vector_cursor;

pub use all::{ReaderAll, StartAll, SubscriptionAll};
pub use log_stream::LogStream;
pub(crate) use pages::Pages;
pub use reader::{Reader, Skipped};
pub use subscription::{Start, Subscription};
pub use vector_cursor::VectorCursor;
