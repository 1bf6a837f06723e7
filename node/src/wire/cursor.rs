//! A reader's position in all partitions, and its text. This module is pure.
//!
//! ```text
//! 0:123,1:77@CLUSTER~1.70~t1800000000000
//! ```
//! This reader goes on at offset 123 of partition 0, and at 77 of partition 1. The cluster's id reveals
//! a restore, which reuses offsets (I25). Any number of notes follow:
//!
//! | note | meaning |
//! |---|---|
//! | `~P.OFFSET` | A public reader has passed this freeze of partition P, so the thaw has to send it back |
//! | `~sP.FIRST.LAST.COUNT.SUM` | A summary of older passed freezes |
//! | `~tMS` | Events before this time are left out |
//! | `~eP.OFFSET` | The end of an interrupted read of the newest events |
//!
//! Stored cursors can also lack the id, or the partitions that their filter did not cover.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::str::FromStr;

use huntlog_ids::PARTITIONS_MAX;
use huntlog_proto::v1::{AsOf, CursorPattern};
use itertools::Itertools as _;

use crate::limits;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) positions: BTreeMap<u32, Position>,
    /// Empty if the cursor names none.
    pub(crate) cluster_id: String,
    pub(crate) from_ms: Option<u64>,
}

/// A reader's position in one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// The offset below which every matching event has been delivered.
    pub(crate) offset: u64,
    /// The offset at which a read of the newest events ends, while it has not got there.
    pub(crate) end: Option<u64>,
    freezes: BTreeSet<u64>,
    /// The freezes before those, until the partition has listed them again.
    summary: Option<Summary>,
}

/// A set of freezes below a reader's offset. It can only shrink, since a new freeze begins at the end
/// of the log. So the count shows a thaw, and the sum tells which freeze has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Summary {
    first: u64,
    last: u64,
    count: u64,
    sum: u64,
}

impl Summary {
    /// Summarises freezes that are in order.
    fn of(freezes: &[u64]) -> Option<Self> {
        Some(Self {
            first: *freezes.first()?,
            last: *freezes.last()?,
            count: freezes.len() as u64,
            sum: freezes.iter().copied().fold(0, u64::wrapping_add),
        })
    }

    /// Returns an offset that is not after any of these freezes which is missing in `present`.
    fn first_ended(self, present: &BTreeSet<u64>) -> Option<u64> {
        let range = self.first..=self.last;
        let left = present.iter().copied().filter(|it| range.contains(it));
        let missing_sum = left.clone().fold(self.sum, u64::wrapping_sub);
        match self.count.saturating_sub(left.count() as u64) {
            0 => None,
            1 if range.contains(&missing_sum) => Some(missing_sum),
            _ => Some(self.first),
        }
    }
}

impl Position {
    pub(crate) fn at(offset: u64) -> Self {
        Self {
            offset,
            ..Self::default()
        }
    }

    pub(crate) fn passing(offset: u64, freezes: Vec<u64>) -> Self {
        Self {
            freezes: freezes.into_iter().collect(),
            ..Self::at(offset)
        }
    }

    /// Returns the `passed_freezes` of a request that continues from here.
    pub(crate) fn passed_freezes(&self) -> Vec<u64> {
        let first = self.summary.map(|summary| summary.first);
        first
            .into_iter()
            .chain(self.freezes.iter().copied())
            .collect()
    }

    /// Takes the `passed_freezes` of a page.
    ///
    /// # Errors
    /// The offset to go back to, if a summarised freeze has ended.
    pub(crate) fn note_freezes(&mut self, passed: &[u64]) -> Result<(), u64> {
        self.freezes = passed.iter().copied().collect();
        let ended = self
            .summary
            .take()
            .and_then(|it| it.first_ended(&self.freezes));
        ended.map_or(Ok(()), Err)
    }

    /// Goes back to the freeze at `offset`, which has ended.
    pub(crate) fn rewind(&mut self, offset: u64) {
        self.offset = self.offset.min(offset);
        self.freezes.retain(|freeze| *freeze < offset);
        self.summary = self.summary.filter(|summary| summary.first < offset);
    }

    /// Returns the summary of the old freezes, if they are many, and the others.
    fn shortened_freezes(&self) -> (Option<Summary>, Vec<u64>) {
        let mut old = Vec::from_iter(self.freezes.iter().copied());
        let passed = old.partition_point(|freeze| *freeze < self.offset);
        if self.summary.is_some() || passed <= limits::CURSOR_FREEZES_MAX {
            return (self.summary, old);
        }
        let listed = old.split_off(passed - limits::CURSOR_FREEZES_MAX);
        (Summary::of(&old), listed)
    }
}

/// The notes that a cursor's text may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notes {
    All,
    /// During an upgrade, the next request can go to a node that knows only this kind.
    ListedFreezes,
}

impl Cursor {
    /// Returns the cursor from which a hunt's events continue a response about that hunt.
    pub(crate) fn of_state(as_of: AsOf, partition_count: u32, cluster_id: String) -> Self {
        let positions = (0..partition_count).map(|id| (id, Position::default()));
        let mut cursor = Self {
            positions: positions.collect(),
            cluster_id,
            from_ms: None,
        };
        cursor.position(as_of.partition).offset = as_of.offset;
        cursor
    }

    pub(crate) fn position(&mut self, partition: u32) -> &mut Position {
        self.positions.entry(partition).or_default()
    }

    pub(crate) fn has_freezes(&self) -> bool {
        let mut positions = self.positions.values();
        positions.any(|it| it.summary.is_some() || !it.freezes.is_empty())
    }

    pub(crate) fn forget_ends(&mut self) {
        self.positions.values_mut().for_each(|it| it.end = None);
    }

    pub(crate) fn text(&self, notes: Notes) -> String {
        let offsets = self
            .positions
            .iter()
            .map(|(id, it)| format!("{id}:{}", it.offset));
        format!("{}{}", offsets.format(","), self.id_and_notes(notes))
    }

    /// Returns the text around the offset of `partition`, which holds for all of its later offsets.
    pub(crate) fn pattern(&self, partition: u32, notes: Notes) -> CursorPattern {
        let mut head = String::new();
        for (id, position) in self.positions.range(..partition) {
            let _ = write!(head, "{id}:{},", position.offset);
        }
        let _ = write!(head, "{partition}:");
        let mut tail = String::new();
        for (id, position) in self.positions.range(partition + 1..) {
            let _ = write!(tail, ",{id}:{}", position.offset);
        }
        tail += &self.id_and_notes(notes);
        CursorPattern { head, tail }
    }

    fn id_and_notes(&self, notes: Notes) -> String {
        let mut text = format!("@{}", self.cluster_id);
        for (id, position) in &self.positions {
            let (summary, listed) = match notes {
                Notes::All => position.shortened_freezes(),
                Notes::ListedFreezes => (None, position.passed_freezes()),
            };
            if let Some(it) = summary {
                let _ = write!(
                    text,
                    "~s{id}.{}.{}.{}.{}",
                    it.first, it.last, it.count, it.sum
                );
            }
            for freeze in listed {
                let _ = write!(text, "~{id}.{freeze}");
            }
            if let Some(end) = position.end.filter(|_| notes == Notes::All) {
                let _ = write!(text, "~e{id}.{end}");
            }
        }
        if let Some(from_ms) = self.from_ms.filter(|_| notes == Notes::All) {
            let _ = write!(text, "~t{from_ms}");
        }
        text
    }

    fn add_position(&mut self, text: &str) -> Option<()> {
        let (partition, offset) = text.trim().split_once(':')?;
        let partition = partition.parse().ok().filter(|id| *id < PARTITIONS_MAX)?;
        let earlier = self
            .positions
            .insert(partition, Position::at(offset.parse().ok()?));
        earlier.is_none().then_some(())
    }

    fn add_note(&mut self, text: &str) -> Option<()> {
        let numbers = text.trim_start_matches(['s', 't', 'e']);
        let kind = &text[..text.len() - numbers.len()];
        let numbers: Vec<u64> = numbers.split('.').map(str::parse).try_collect().ok()?;
        if let ("t", [from_ms]) = (kind, &numbers[..]) {
            self.from_ms = Some(*from_ms);
            return Some(());
        }

        let position = self.positions.get_mut(&u32::try_from(numbers[0]).ok()?)?;
        match (kind, &numbers[1..]) {
            ("", &[freeze]) => _ = position.freezes.insert(freeze),
            ("e", &[end]) => position.end = Some(end),
            ("s", &[first, last, count, sum]) => {
                position.summary = Some(Summary {
                    first,
                    last,
                    count,
                    sum,
                });
            }
            _ => return None,
        }
        Some(())
    }
}

/// The error for text that is no cursor.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NoCursor;

impl FromStr for Cursor {
    type Err = NoCursor;

    fn from_str(text: &str) -> Result<Self, NoCursor> {
        let mut parts = text.split('~');
        let first = parts.next().ok_or(NoCursor)?;
        let is_id = |id: &str| !id.is_empty() && id.bytes().all(|it| it.is_ascii_alphanumeric());
        let named = first.split_once('@').filter(|(_, id)| is_id(id));
        let (offsets, cluster_id) = named.unwrap_or((first, ""));

        let mut cursor = Self {
            cluster_id: cluster_id.to_owned(),
            ..Self::default()
        };
        for position in offsets.split(',') {
            cursor.add_position(position).ok_or(NoCursor)?;
        }
        for note in parts {
            cursor.add_note(note).ok_or(NoCursor)?;
        }
        Ok(cursor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Cursor {
        text.parse().expect(text)
    }

    #[test]
    fn every_stored_form_parses_and_other_text_does_not() {
        for text in [
            "0:123,1:77@c1",
            "3:6@c1",
            "0:1,1:77@c1~1.5~1.70",
            "0:9@c~s0.1.4.3.7~0.6~e0.12~t5",
        ] {
            assert_eq!(parse(text).text(Notes::All), text);
        }
        assert_eq!(parse("1:7, 0:5").positions, parse("0:5,1:7@c").positions);
        for bad in [
            "",
            "7",
            "@c1",
            "0:1@",
            "0:1@a b",
            "0:1~",
            "0:1@c~0",
            "0:1@c~1.5",
            "0:1,0:2",
            "0:1,",
            "0:-1",
            "0:x",
            "64:0",
            "0:1~st0.1",
            "0:1~t",
        ] {
            assert_eq!(bad.parse::<Cursor>(), Err(NoCursor), "{bad}");
        }
    }

    #[test]
    fn a_pattern_gives_the_cursor_after_an_event() {
        let pattern = parse("0:1,1:2,2:3@c~2.1").pattern(1, Notes::All);
        assert_eq!(pattern.after(8), "0:1,1:9,2:3@c~2.1");
    }

    #[test]
    fn during_an_upgrade_a_cursor_has_only_listed_freezes() {
        let cursor = parse("0:9@c~0.6~e0.12~t5");
        assert_eq!(cursor.text(Notes::ListedFreezes), "0:9@c~0.6");
    }

    #[test]
    fn a_short_summary_of_many_freezes_reveals_each_thaw() {
        let freezes = Vec::from_iter((1..=1_500).map(|it| it * 10));
        let mut cursor = parse("0:20000@c");
        cursor
            .position(0)
            .note_freezes(&freezes)
            .expect("no summary");
        let text = cursor.text(Notes::All);
        assert!(text.len() < 120, "{text}");

        let resumed = |ended: &[u64]| {
            let left = Vec::from_iter(freezes.iter().copied().filter(|it| !ended.contains(it)));
            parse(&text).position(0).note_freezes(&left)
        };
        assert_eq!(resumed(&[]), Ok(()));
        assert_eq!(resumed(&[7_000]), Err(7_000));
        assert_eq!(resumed(&[7_000, 9_000]), Err(10));
        assert!(parse(&text).position(0).passed_freezes().contains(&15_000));
    }
}
