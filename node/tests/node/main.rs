//! Tests of the `huntlog-node` binary and of this crate's documents.

mod documents;
mod reports;
