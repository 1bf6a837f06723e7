//! The bug planted in this process.

use std::sync::OnceLock;

use crate::KnownBug;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_bug_can_be_planted_per_process() {
        assert!(!KnownBug::NoDedup.is_planted());
        assert_eq!(KnownBug::NoDedup.plant(), Ok(()));
        assert!(KnownBug::NoDedup.is_planted());
        assert!(!KnownBug::NoReadIndex.is_planted());
        let (mut sequence, mut epoch) = (3, 3);
        crate::machine::no_dedup(&mut sequence, 7);
        crate::machine::fenced_epoch_accepted(&mut epoch, 7);
        assert_eq!((sequence, epoch), (7, 3));
        assert_eq!(KnownBug::NoReadIndex.plant(), Err(KnownBug::NoDedup));
        assert!(KnownBug::NoDedup.is_planted());
    }
}
