//! The checks of requests and hunt definitions that need no cluster. A node and
//! `huntctl hunt check` share them, so both come to the same verdict.

pub mod definition;
pub mod event;
pub mod faults;
pub mod limits;
pub mod room;
pub mod ruling;
pub mod settle;
pub mod spellings;
pub mod time;
