//! The failures of requests, and the answer that the caller gets for each.

mod error;
mod status;
mod table;

pub(crate) use error::{ApiError, Resource, Unauthenticated};
pub(crate) use status::{Operation, partly_done};
