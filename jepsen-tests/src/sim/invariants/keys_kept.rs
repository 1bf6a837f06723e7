//! I3: an idempotency key is applied again only after its window.
//!
//! Keys age by the idle clock, which clients cannot see. That clock is never faster than the log's
//! time, so two applications of a key must be at least the window apart in the log's time.

use std::collections::BTreeMap;

/// The observed applications of keys that can expire.
#[derive(Debug, Default)]
pub(in crate::sim) struct KeysKept {
    /// By key: the log's time in milliseconds, by the log index of each application.
    applied: BTreeMap<String, BTreeMap<u64, u64>>,
}

impl KeysKept {
    /// Checks a response that places `key` at a log index and a time. Returns whether it is the
    /// first to show that the key was applied once more.
    pub(in crate::sim) fn see(
        &mut self,
        key: &str,
        (index, ms): (u64, u64),
        kept_ms: u64,
    ) -> Result<bool, String> {
        let applied = self.applied.entry(key.to_owned()).or_default();
        for (other, other_ms) in &*applied {
            let apart_ms = ms.abs_diff(*other_ms);
            if *other != index && apart_ms < kept_ms {
                return Err(format!(
                    "I3: key {key} was applied at log indexes {other} and {index}, {apart_ms} ms apart; it is kept for {kept_ms} ms"
                ));
            }
        }
        Ok(applied.insert(index, ms).is_none() && applied.len() > 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_applied_twice_within_its_window_is_detected() {
        let mut keys = KeysKept::default();
        assert_eq!(keys.see("a", (10, 1_000), 500), Ok(false));
        assert_eq!(keys.see("a", (10, 1_000), 500), Ok(false));
        assert_eq!(keys.see("b", (11, 1_001), 500), Ok(false));
        assert!(keys.see("a", (20, 1_499), 500).is_err());
        assert_eq!(keys.see("a", (30, 1_500), 500), Ok(true));
    }
}
