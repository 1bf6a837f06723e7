//! The bug planted in this process.

use std::sync::OnceLock;

use crate::{Bug, KnownBug};

pub(crate) static PLANTED: OnceLock<KnownBug> = OnceLock::new();

impl KnownBug {
    /// Plants this bug in this process, until the process ends.
    ///
    /// # Errors
    /// The other bug that is planted already.
    pub fn plant(self) -> Result<(), Self> {
        let planted = *PLANTED.get_or_init(|| self);
        if planted == self {
            Ok(())
        } else {
            Err(planted)
        }
    }
}

/// The error for planting a second bug. A process keeps its first bug until it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AlreadyPlanted {
    /// The bug that the process has.
    pub planted: Bug,
}

impl std::error::Error for AlreadyPlanted {}

impl std::fmt::Display for AlreadyPlanted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = self.planted.name();
        write!(f, "this process has the bug {name} already; start another")
    }
}

/// Plants `bug` in this process, until the process ends.
///
/// # Errors
/// When another bug is planted already.
///
/// # Panics
/// When that other bug is no [`Bug`]. A program that plants those uses [`KnownBug::plant`] alone.
pub fn plant(bug: Bug) -> Result<(), AlreadyPlanted> {
    KnownBug::from(bug).plant().map_err(|other| AlreadyPlanted {
        planted: other.name().parse().expect("a bug of 0.12.0"),
    })
}

/// Returns whether `bug` is planted in this process.
#[must_use]
#[inline]
pub fn is_planted(bug: Bug) -> bool {
    KnownBug::from(bug).is_planted()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_bug_can_be_planted_per_process() {
        assert!(!is_planted(Bug::NoDedup));
        assert_eq!(plant(Bug::NoDedup), Ok(()));
        assert!(is_planted(Bug::NoDedup));
        assert!(!is_planted(Bug::NoReadIndex));
        let (mut sequence, mut epoch) = (3, 3);
        crate::machine::no_dedup(&mut sequence, 7);
        crate::machine::fenced_epoch_accepted(&mut epoch, 7);
        assert_eq!((sequence, epoch), (7, 3));
        let refused = AlreadyPlanted {
            planted: Bug::NoDedup,
        };
        assert_eq!(plant(Bug::NoReadIndex), Err(refused));
        assert!(is_planted(Bug::NoDedup));
    }
}
