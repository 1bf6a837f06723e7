//! The state of a partition's log, without the payloads: a fold over frames.
//!
//! The handles fold every queued frame, the writer folds every written frame (for checkpoints),
//! and recovery folds every frame that it finds.

use crate::entry::Vote;
use crate::limits::{HISTORY_RANGES_MAX, RUNS_MAX};
use crate::segment::{Frame, FrameKind};
use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use huntlog_ids::{LogId, NodeId, PartitionId};
use std::ops::Range;

/// Consecutive entries of one leader in one term, from `first` to the start of the next run.
///
/// A run exposes a stale lookup, which returns an entry that was truncated. A leader proposes only
/// one entry per log index in a term, so that entry's leader or term differs from that of the run
/// that now covers its log index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Run {
    pub first: u64,
    pub term: u64,
    pub node_id: NodeId,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PartitionState {
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
    /// The last entry of the live log, or the last purged entry if the live log is empty.
    pub last: Option<LogId>,
    /// The readable ranges of log indexes, ascending, none empty. The last range ends with the
    /// live log.
    pub history: Vec<Range<u64>>,
    runs: Vec<Run>,
}

impl PartitionState {
    /// Log indexes of the live log.
    pub(crate) fn live(&self) -> Range<u64> {
        let end = self.last.map_or(0, |last| last.index + 1);
        let start = match self.purged {
            Some(purged) => purged.index + 1,
            None => self.history.last().map_or(end, |range| range.start),
        };
        start.min(end)..end
    }

    /// First log index from which entries are readable without a gap up to the live log.
    pub(crate) fn history_start(&self) -> u64 {
        let live = self.live();
        match self.history.last() {
            Some(range) if range.end == live.end => range.start,
            _ => live.start,
        }
    }

    /// First log index that is kept, in the oldest history or in the live log.
    pub(crate) fn kept_start(&self) -> u64 {
        self.history
            .first()
            .map_or_else(|| self.live().start, |range| range.start)
    }

    /// The known runs, ascending.
    pub(crate) fn runs(&self) -> &[Run] {
        &self.runs
    }

    pub(crate) fn is_kept(&self, index: u64) -> bool {
        self.history.iter().any(|range| range.contains(&index))
    }

    /// The id of the entry at `index`; `None` if the entry is not kept or its run was
    /// forgotten.
    pub(crate) fn id_at(&self, index: u64) -> Option<LogId> {
        if self.purged.is_some_and(|purged| purged.index == index) {
            return self.purged;
        }
        if !self.is_kept(index) {
            return None;
        }
        let run = self.runs[..self.runs.partition_point(|run| run.first <= index)].last()?;
        Some(LogId {
            term: run.term,
            node_id: run.node_id,
            index,
        })
    }

    /// Splits the live entries `first` to `last` by term and leader, and returns the last id of
    /// each part.
    pub(crate) fn leadership_ends(&self, first: u64, last: u64) -> Vec<LogId> {
        let started = self.runs.partition_point(|run| run.first <= first);
        let later = self.runs[started..].iter().map(|run| run.first);
        let ends = later
            .take_while(|start| *start <= last)
            .map(|start| start - 1);
        ends.chain([last])
            .filter_map(|index| self.id_at(index))
            .collect()
    }

    /// Whether the live log has the entry `id`, so that a frame with it only changes its location.
    pub(crate) fn is_copy(&self, id: LogId) -> bool {
        self.live().contains(&id.index) && self.id_at(id.index) == Some(id)
    }

    /// Checks that `frame` fits this state; the error says why it does not.
    pub(crate) fn check(&self, frame: &FrameKind) -> Result<(), String> {
        match frame {
            FrameKind::Entry { id, .. } if self.is_copy(*id) => Ok(()),
            FrameKind::Entry { id, .. } => match self.last {
                Some(last) if id.index != last.index + 1 => {
                    Err(format!("entry {id} does not follow the last one, {last}"))
                }
                _ => Ok(()),
            },
            FrameKind::Truncate { after } => {
                let purged = self.purged.map_or(0, |purged| purged.index + 1);
                match after {
                    Some(after) if after.index + 1 < purged => Err(format!(
                        "truncating after {after} would remove purged entries, up to {}",
                        purged - 1
                    )),
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// Applies a frame that [`Self::check`] accepts; returns the log indexes that were
    /// removed from the log's end.
    pub(crate) fn apply(&mut self, frame: &FrameKind) -> Range<u64> {
        let end_before = self.live().end;
        match frame {
            FrameKind::Entry { id, .. } if self.is_copy(*id) => {}
            FrameKind::Entry { id, .. } => self.append(*id),
            FrameKind::Vote(vote) => self.vote = Some(*vote),
            FrameKind::Truncate { after } => return self.truncate(*after)..end_before,
            FrameKind::Purge {
                upto,
                committed_end,
            } => return self.purge(*upto, *committed_end)..end_before,
            FrameKind::Release { first_kept } => self.release(*first_kept),
            FrameKind::Checkpoint { .. }
            | FrameKind::SegmentStart { .. }
            | FrameKind::Footer { .. } => {}
        }
        end_before..end_before
    }

    fn append(&mut self, id: LogId) {
        match self.history.last_mut() {
            Some(range) if range.end == id.index => range.end += 1,
            _ => self.history.push(id.index..id.index + 1),
        }
        if self.history.len() > HISTORY_RANGES_MAX {
            self.history.remove(0);
        }
        let same_leader = self
            .runs
            .last()
            .is_some_and(|run| (run.term, run.node_id) == (id.term, id.node_id));
        if !same_leader {
            self.runs.push(Run {
                first: id.index,
                term: id.term,
                node_id: id.node_id,
            });
            // Forget the oldest run only if none of its entries is in the live log.
            if self.runs.len() > RUNS_MAX && self.runs[1].first <= self.live().start {
                self.runs.remove(0);
            }
        }
        self.last = Some(id);
    }

    /// Removes the entries after `after`. Returns the first index removed, or `u64::MAX` if
    /// none is.
    fn truncate(&mut self, after: Option<LogId>) -> u64 {
        let end = match (after, self.purged) {
            (Some(after), _) => after.index + 1,
            (None, Some(purged)) => purged.index + 1,
            (None, None) => 0,
        };
        if self.last.is_none_or(|last| end > last.index) {
            return u64::MAX;
        }
        self.forget_from(end);
        self.last = match end.checked_sub(1) {
            Some(index) => self.id_at(index).or(after).or(self.purged),
            None => None,
        };
        end
    }

    /// Purges the live log through `upto`; the purged entries become history. If the log does
    /// not contain `upto`, only committed entries become history, and the rest are dropped.
    /// Returns the first index dropped, or `u64::MAX` if there is none.
    fn purge(&mut self, upto: LogId, committed_end: u64) -> u64 {
        if self.purged.is_some_and(|purged| purged.index >= upto.index) {
            return u64::MAX;
        }
        let in_log = self.last.is_some_and(|last| upto.index <= last.index)
            && self.id_at(upto.index).is_none_or(|id| id == upto);
        if !in_log {
            // The log ends before the snapshot or diverged from it, so only committed
            // entries become history.
            let kept = self
                .purged
                .map_or(0, |purged| purged.index + 1)
                .max(committed_end)
                .min(upto.index);
            self.forget_from(kept);
            self.last = Some(upto);
            self.purged = Some(upto);
            return kept;
        }
        self.purged = Some(upto);
        u64::MAX
    }

    fn forget_from(&mut self, end: u64) {
        for range in &mut self.history {
            range.end = range.end.min(end);
        }
        self.history.retain(|range| !range.is_empty());
        self.runs.retain(|run| run.first < end);
    }

    fn release(&mut self, first_kept: u64) {
        let first_kept = first_kept.min(self.live().start);
        for range in &mut self.history {
            range.start = range.start.max(first_kept);
        }
        self.history.retain(|range| !range.is_empty());
        let outlived = self
            .runs
            .partition_point(|run| run.first <= first_kept)
            .saturating_sub(1);
        self.runs.drain(..outlived);
    }

    /// Encodes this state as a checkpoint.
    pub(crate) fn checkpoint(&self, partition: PartitionId) -> Frame {
        let mut out = BytesMut::new();
        let put_id = |out: &mut BytesMut, id: Option<LogId>| {
            out.put_u8(u8::from(id.is_some()));
            let id = id.unwrap_or(LogId {
                term: 0,
                node_id: NodeId(0),
                index: 0,
            });
            out.put_u64_le(id.term);
            out.put_u64_le(id.node_id.0);
            out.put_u64_le(id.index);
        };
        let vote = self.vote.map(|vote| LogId {
            term: vote.term,
            node_id: vote.node_id,
            index: u64::from(vote.committed),
        });
        put_id(&mut out, vote);
        put_id(&mut out, self.purged);
        put_id(&mut out, self.last);
        out.put_u32_le(u32::try_from(self.history.len()).expect("at most HISTORY_RANGES_MAX"));
        for range in &self.history {
            out.put_u64_le(range.start);
            out.put_u64_le(range.end);
        }
        out.put_u32_le(u32::try_from(self.runs.len()).expect("at most RUNS_MAX"));
        for run in &self.runs {
            out.put_u64_le(run.first);
            out.put_u64_le(run.term);
            out.put_u64_le(run.node_id.0);
        }
        Frame {
            partition,
            kind: FrameKind::Checkpoint {
                state: out.freeze(),
            },
        }
    }

    pub(crate) fn from_checkpoint(mut bytes: Bytes) -> Result<Self, TryGetError> {
        fn get_id(bytes: &mut Bytes) -> Result<Option<LogId>, TryGetError> {
            let some = bytes.try_get_u8()? != 0;
            let id = LogId {
                term: bytes.try_get_u64_le()?,
                node_id: NodeId(bytes.try_get_u64_le()?),
                index: bytes.try_get_u64_le()?,
            };
            Ok(some.then_some(id))
        }
        let vote = get_id(&mut bytes)?;
        let vote = vote.map(|id| Vote {
            term: id.term,
            node_id: id.node_id,
            committed: id.index != 0,
        });
        let purged = get_id(&mut bytes)?;
        let last = get_id(&mut bytes)?;
        let mut history = Vec::new();
        for _ in 0..bytes.try_get_u32_le()? {
            history.push(bytes.try_get_u64_le()?..bytes.try_get_u64_le()?);
        }
        let mut runs = Vec::new();
        for _ in 0..bytes.try_get_u32_le()? {
            let first = bytes.try_get_u64_le()?;
            runs.push(Run {
                first,
                term: bytes.try_get_u64_le()?,
                node_id: NodeId(bytes.try_get_u64_le()?),
            });
        }
        Ok(Self {
            vote,
            purged,
            last,
            history,
            runs,
        })
    }
}
