//! The failures of requests, and the response that the caller gets for each.

mod error;
mod mapping;
mod response;
mod table;

pub(crate) use error::{ApiError, Resource, Unauthenticated};
pub(crate) use response::{
    Operation, PUSHBACK, after_unknown_attempt, is_not_applied, number_in, partly_done, refused,
    status_of_failure, with_metadata,
};
