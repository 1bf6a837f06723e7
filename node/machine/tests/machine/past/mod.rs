//! The rulings and the past of hunts, on random plays of one hunt.

mod by_hand;
mod consumer;
pub(crate) mod effects;
mod entries;
pub(crate) mod erasure;
mod fold;
mod keys;
mod knobs;
pub(crate) mod level_13;
mod live;
mod model;
mod partial;
pub(crate) mod plays;
mod redefinition;
mod twins;
mod undo;
pub(crate) mod what_if;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;

use bytes::Bytes;
use huntlog_machine::past::{Archive, Bounds, Checkpoint, Past};
use huntlog_machine::{Hunt, Limits};

use crate::support::Replica;

/// A replica's log as an archive, which records how it is used.
#[derive(Clone)]
pub(crate) struct Shelf<'a> {
    replica: &'a Replica,
    first_index: u64,
    snapshots: BTreeMap<u64, Vec<u8>>,
    checkpoints: Rc<RefCell<BTreeMap<u64, Checkpoint>>>,
    entries_read: Rc<Cell<u64>>,
    is_abandoned: Rc<Cell<bool>>,
    wants_checkpoint: Rc<Cell<bool>>,
    /// The caller goes away after so many questions whether it has.
    polls_left: Rc<Cell<u64>>,
}

impl<'a> Shelf<'a> {
    pub(crate) fn of(replica: &'a Replica) -> Self {
        Self {
            replica,
            first_index: 0,
            snapshots: BTreeMap::new(),
            checkpoints: Rc::default(),
            entries_read: Rc::default(),
            is_abandoned: Rc::default(),
            wants_checkpoint: Rc::default(),
            polls_left: Rc::new(Cell::new(u64::MAX)),
        }
    }

    pub(crate) fn past(&self, hunt: &str) -> Past<Self> {
        self.past_within(hunt, Bounds::default())
    }

    fn past_within(&self, hunt: &str, bounds: Bounds) -> Past<Self> {
        let view = self.replica.machine.view();
        Past::new(
            view,
            view.hunt(hunt).expect("created"),
            self.clone(),
            bounds,
        )
    }
}

impl Archive for Shelf<'_> {
    type Error = std::convert::Infallible;

    fn first_index(&self) -> u64 {
        self.first_index
    }

    fn record(&mut self, index: u64, _: u64) -> Result<Bytes, Self::Error> {
        assert!(index >= self.first_index, "the record is given up");
        Ok(self.replica.log[index as usize].record.clone())
    }

    fn entry(&mut self, index: u64, _: u64) -> Result<Bytes, Self::Error> {
        assert!(index >= self.first_index, "the entry is given up");
        self.entries_read.set(self.entries_read.get() + 1);
        Ok(self.replica.log[index as usize]
            .entry
            .clone()
            .unwrap_or_default())
    }

    fn cached(&mut self, end_index: u64) -> Option<Checkpoint> {
        let checkpoints = self.checkpoints.borrow();
        checkpoints
            .range(..=end_index)
            .next_back()
            .map(|(_, it)| it.clone())
    }

    fn cache(&mut self, checkpoint: Checkpoint) {
        self.checkpoints
            .borrow_mut()
            .insert(checkpoint.next_index, checkpoint);
    }

    fn snapshots(&self) -> Vec<u64> {
        self.snapshots.keys().copied().collect()
    }

    fn restore(&mut self, next_index: u64) -> Option<Hunt> {
        Hunt::restore(
            &self.snapshots[&next_index][..],
            &Limits::default(),
            plays::HUNT,
        )
        .ok()?
    }

    fn hold(&mut self, _bytes: u64) -> bool {
        true
    }

    fn take_checkpoint_request(&mut self) -> bool {
        self.wants_checkpoint.take()
    }

    fn is_abandoned(&self) -> bool {
        let polls_left = self
            .polls_left
            .replace(self.polls_left.get().saturating_sub(1));
        self.is_abandoned.get() || polls_left == 0
    }
}

/// Returns everything that queries tell about a hunt at log time `time_ms`.
fn describe(hunt: &Hunt, time_ms: u64) -> String {
    let mut text = format!(
        "{:?} r{} s{} started {:?} finishers {} hidden {}\n{:?}\n{:?}\n{:?}\n{:?}\n",
        hunt.state(),
        hunt.revision(),
        hunt.state_revision(),
        hunt.started_ms(),
        hunt.finishers(),
        hunt.hidden_player_count(),
        hunt.definition(),
        Vec::from_iter(hunt.clue_stats()),
        Vec::from_iter(hunt.treasure_stats(usize::MAX)),
        hunt.scoreboard(0, usize::MAX),
    );
    for player in hunt.players() {
        let lists = [
            Vec::from_iter(player.solved_clues()),
            player.open_clues(time_ms).collect(),
            player.treasures().collect(),
        ];
        let (attempts, lockouts) = (
            Vec::from_iter(player.attempts()),
            Vec::from_iter(player.lockouts(time_ms)),
        );
        let (id, status, points) = (player.id(), player.status(), player.points());
        writeln!(
            text,
            "{id} {:?} {status:?} {} {points} {lists:?} {attempts:?} {lockouts:?}",
            player.display_name(),
            player.is_hidden()
        )
        .unwrap();
    }
    if let Some(frozen) = hunt.frozen() {
        write!(text, "frozen at {}", frozen.end_offset).unwrap();
    }
    text
}
