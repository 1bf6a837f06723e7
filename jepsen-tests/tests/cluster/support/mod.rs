//! Support functions that the tests on real clusters share.

mod admin_port;
mod cgroups;
mod clocks;
mod clusters;
mod commands;
mod digests;
mod environment;
mod files;
mod fill;
mod hunts;
mod load;
mod members;
mod name_servers;
mod networks;
mod processes;
mod random;
mod repository;
mod requests;
mod stored;
mod transcripts;

pub(crate) use admin_port::*;
pub(crate) use cgroups::*;
pub(crate) use clocks::*;
pub(crate) use clusters::*;
pub(crate) use commands::*;
pub(crate) use digests::*;
pub(crate) use environment::*;
pub(crate) use files::*;
pub(crate) use fill::*;
pub(crate) use hunts::*;
pub(crate) use load::*;
pub(crate) use members::*;
pub(crate) use name_servers::*;
pub(crate) use networks::*;
pub(crate) use processes::*;
pub(crate) use random::*;
pub(crate) use repository::*;
pub(crate) use requests::*;
pub(crate) use stored::*;
pub(crate) use transcripts::*;

/// Asserts that a text contains each of the parts, and shows the text if it does not.
macro_rules! assert_contains {
    ($text:expr, $($part:expr),+ $(,)?) => {{
        let text = &$text;
        $(assert!(text.contains($part), "no {:?} in {text}", $part);)+
    }};
}
pub(crate) use assert_contains;
