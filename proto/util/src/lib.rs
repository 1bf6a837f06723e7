//! What huntlog's programs share that is not about hunts or logs: reading and writing files, messages
//! about their faults, safe output of untrusted text, and times in words.

#![warn(missing_docs)]

pub mod csv;
#[cfg(feature = "programs")]
pub mod diagnostics;
pub mod environment;
pub mod input;
pub mod output;
#[cfg(feature = "programs")]
pub mod path;
#[cfg(feature = "programs")]
pub mod table;
#[cfg(feature = "programs")]
pub mod text;
#[cfg(feature = "programs")]
pub mod time;
