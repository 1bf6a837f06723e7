//! Diagnosis of a cluster that may be broken: `doctor`, `top` and `debug`. These commands query
//! each node directly at its client port, and work with whichever answers they get.

pub(crate) mod args;
mod bundle;
mod checks;
mod cluster_checks;
pub(crate) mod debug;
pub(crate) mod doctor;
mod finding;
mod node_checks;
pub(crate) mod overview;
mod partitions;
mod redact;
mod sample;
#[cfg(test)]
mod tests;
pub(crate) mod top;

pub(crate) use finding::shell_word;
pub(crate) use sample::Sampler;
