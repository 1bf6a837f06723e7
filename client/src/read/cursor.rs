//! A reader's position in the log. It stays valid when the reader changes to another node:
//! no event is delivered twice, and a gap is an error.

use huntlog_proto::v1::CommittedEvent;

/// A position in the log.
#[derive(Debug, Clone)]
pub(crate) struct Cursor {
    /// The offset below which every matching event has been delivered.
    next_offset: u64,
    /// Whether a filter leaves events out, so that gaps are normal.
    filtered: bool,
}

impl Cursor {
    pub(crate) fn new(next_offset: u64, filtered: bool) -> Self {
        Self {
            next_offset,
            filtered,
        }
    }

    /// Accepts gaps from now on, if the node has `filtered` the events.
    pub(crate) fn note_filter(&mut self, filtered: bool) {
        self.filtered |= filtered;
    }

    pub(crate) fn next_offset(&self) -> u64 {
        self.next_offset
    }

    /// Removes the already delivered events from a node's page, and advances the cursor past
    /// the rest.
    ///
    /// # Errors
    /// When the page violates the protocol. The cursor then stays where it was.
    pub(crate) fn take_page(
        &mut self,
        events: &mut Vec<CommittedEvent>,
        next_offset: u64,
    ) -> Result<(), String> {
        let from = self.next_offset;
        events.retain(|event| event.offset >= from);
        let mut expected = from;
        for event in &*events {
            if event.offset < expected || (!self.filtered && event.offset > expected) {
                return Err(format!(
                    "offset {} where {expected} was expected",
                    event.offset
                ));
            }
            expected = event.offset + 1;
        }
        if next_offset < expected && !events.is_empty() {
            return Err(format!(
                "next offset {next_offset} after an event at {}",
                expected - 1
            ));
        }
        if !self.filtered && next_offset > expected {
            return Err(format!(
                "next offset {next_offset} where {expected} was expected"
            ));
        }
        self.next_offset = from.max(next_offset);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(offsets: &[u64]) -> Vec<CommittedEvent> {
        offsets
            .iter()
            .map(|&offset| CommittedEvent {
                offset,
                ..Default::default()
            })
            .collect()
    }

    fn take_page(cursor: &mut Cursor, offsets: &[u64], next: u64) -> Result<Vec<u64>, String> {
        let mut events = page(offsets);
        cursor.take_page(&mut events, next)?;
        Ok(events.iter().map(|event| event.offset).collect())
    }

    #[test]
    fn the_cursor_skips_events_already_delivered() {
        let mut cursor = Cursor::new(5, false);
        assert_eq!(take_page(&mut cursor, &[5, 6], 7), Ok(vec![5, 6]));
        assert_eq!(take_page(&mut cursor, &[6, 7, 8], 9), Ok(vec![7, 8]));
        assert_eq!(take_page(&mut cursor, &[], 9), Ok(vec![]));
        assert_eq!(cursor.next_offset(), 9);
    }

    /// I5: one order of events, without gaps.
    #[test]
    fn the_cursor_rejects_gaps_and_reordering() {
        let mut cursor = Cursor::new(0, false);
        assert!(take_page(&mut cursor, &[0, 2], 3).is_err());
        assert!(take_page(&mut cursor, &[0], 3).is_err());
        assert!(take_page(&mut cursor, &[1, 0], 2).is_err());
        assert!(take_page(&mut cursor, &[0, 1], 1).is_err());
        assert_eq!(cursor.next_offset(), 0);
    }

    #[test]
    fn a_filtered_cursor_allows_gaps_but_rejects_reordering() {
        let mut cursor = Cursor::new(0, true);
        assert_eq!(take_page(&mut cursor, &[3, 9], 20), Ok(vec![3, 9]));
        assert_eq!(take_page(&mut cursor, &[], 30), Ok(vec![]));
        assert!(take_page(&mut cursor, &[40, 35], 41).is_err());
        assert_eq!(cursor.next_offset(), 30);
    }
}
