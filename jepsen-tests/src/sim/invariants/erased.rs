//! I38 and I39: erased texts are in no later response, and in no file of a node that is clean.
//!
//! Each text that can be erased is a *marker*: a prefix and a number, which a search finds in any
//! encoding that keeps strings as they are.

use std::collections::{BTreeMap, BTreeSet};

const PREFIX: &str = "secret";
const DIGITS: usize = 5;

pub(in crate::sim) fn marker(number: u64) -> String {
    format!("{PREFIX}{number:0DIGITS$}")
}

/// Returns the numbers of the markers in `bytes`. Case is ignored, since answers are also stored
/// in upper case.
pub(in crate::sim) fn markers_in(bytes: &[u8]) -> BTreeSet<u64> {
    let number = |window: &[u8]| {
        let (prefix, digits) = window.split_at(PREFIX.len());
        prefix
            .eq_ignore_ascii_case(PREFIX.as_bytes())
            .then_some(())?;
        str::from_utf8(digits).ok()?.parse::<u64>().ok()
    };
    let windows = bytes.windows(PREFIX.len() + DIGITS);
    windows.filter_map(number).collect()
}

/// The markers whose erasure is acknowledged, each with the partition and log index of that erasure.
#[derive(Debug, Default)]
pub(in crate::sim) struct Erased(BTreeMap<u64, (u32, u64)>);

impl Erased {
    pub(in crate::sim) fn note(&mut self, number: u64, partition: u32, index: u64) {
        self.0.entry(number).or_insert((partition, index));
    }

    /// Checks the bytes of `what`, which was asked for after all the erasures.
    pub(in crate::sim) fn hidden(&self, what: &str, bytes: &[u8]) -> Result<(), String> {
        let found = markers_in(bytes);
        match found.iter().find(|number| self.0.contains_key(*number)) {
            Some(number) => Err(format!("I38: {what} has the erased {}", marker(*number))),
            None => Ok(()),
        }
    }

    /// Checks the markers `found` on a node whose `partition` is clean through the log index
    /// `through`. Returns the number of erasures that this has judged.
    pub(in crate::sim) fn removed(
        &self,
        node: u64,
        (partition, through): (u32, u64),
        found: &BTreeSet<u64>,
    ) -> Result<u64, String> {
        let mut judged = 0;
        for (number, (home, index)) in &self.0 {
            if *home != partition || *index > through {
                continue;
            }
            if found.contains(number) {
                return Err(format!(
                    "I39: node {node} is clean through log index {through}, and has {}, erased at {index}",
                    marker(*number)
                ));
            }
            judged += 1;
        }
        Ok(judged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_erased_marker_is_detected_in_any_case_but_only_once_the_node_is_clean() {
        let mut erased = Erased::default();
        erased.note(7, 1, 40);
        assert_eq!(erased.hidden("a read", b"..secret00008"), Ok(()));
        assert!(erased.hidden("a read", b"..SECRET00007").is_err());
        let found = markers_in(marker(7).as_bytes());
        assert_eq!(erased.removed(1, (1, 39), &found), Ok(0));
        assert_eq!(erased.removed(1, (0, 40), &found), Ok(0));
        assert_eq!(erased.removed(1, (1, 40), &BTreeSet::new()), Ok(1));
        assert!(erased.removed(1, (1, 40), &found).is_err());
    }
}
