//! Rolling upgrades.

mod check;
mod finalize;
pub(crate) mod levels;
#[cfg(test)]
mod tests;

pub(super) use check::check;
pub(super) use finalize::finalize;
