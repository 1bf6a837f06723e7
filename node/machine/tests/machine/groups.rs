//! Groups: random commands, applied by the machine and by a model that keeps every event.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_ids::PartitionId;
use huntlog_machine::groups::{
    Ack, ConsumerGroup, Control, Failure, GroupChange, GroupCommand, Key, KeyProgress, OnExhausted,
    OnRejected, Policy, Replayed, Selection, Settle, Shards, Stopping,
};
use huntlog_machine::{
    BatchResult, CommandResult, EncodedCommand, Event, LATEST_LEVEL, Limits, Machine, encode_batch,
    encode_group_command, encode_raise_level,
};
use proptest::prelude::*;

use crate::support::{Replica, batch, create, custom, small_definition};

const HUNTS: [&str; 4] = ["h0", "h1", "h2", "h3"];
const ATTEMPTS_MAX: u32 = 3;

#[derive(Debug, Clone)]
pub(crate) enum Act {
    Append(usize),
    /// A report that the key's next event is done.
    Done(usize),
    /// A report that the key's next event has failed, with a wish to park it. It is made twice.
    Fail(usize, bool),
    /// A report that raises the floor to the end of the log.
    Floor,
    /// A batch that acknowledges the key's next event, under a fence that is this much too old.
    Ack(usize, u64),
    Hold(usize),
    Release(usize),
    Skip(usize),
    Reset(prop::sample::Index),
    /// A replay of the oldest parked event, and whether it succeeds.
    Replay(bool),
    Discard(usize),
    Gap(prop::sample::Index),
    Join(u8),
    Leave(u8),
    Drain(Vec<u8>),
    /// A report that a worker stops, while the handler of this key runs.
    Stop(u8, usize),
    Unavailable(usize),
    /// A batch that acknowledges the key's next event, with one effect that is rejected.
    Reject(usize),
    ReleaseHeld,
    Acknowledge(prop::sample::Index),
}

pub(crate) fn any_acts() -> impl Strategy<Value = Vec<Act>> {
    let hunt = || 0..HUNTS.len();
    let act = prop_oneof![
        8 => hunt().prop_map(Act::Append),
        4 => hunt().prop_map(Act::Done),
        8 => (hunt(), prop::bool::weighted(0.2)).prop_map(|(hunt, park)| Act::Fail(hunt, park)),
        3 => Just(Act::Floor),
        3 => (hunt(), 0..2_u64).prop_map(|(hunt, age)| Act::Ack(hunt, age)),
        1 => hunt().prop_map(Act::Hold),
        2 => hunt().prop_map(Act::Release),
        1 => hunt().prop_map(Act::Skip),
        1 => any::<prop::sample::Index>().prop_map(Act::Reset),
        1 => any::<bool>().prop_map(Act::Replay),
        1 => hunt().prop_map(Act::Discard),
        1 => any::<prop::sample::Index>().prop_map(Act::Gap),
        2 => (0..4_u8).prop_map(Act::Join),
        1 => (0..4_u8).prop_map(Act::Leave),
        1 => prop::collection::vec(any::<u8>(), 0..200).prop_map(Act::Drain),
        1 => (0..4_u8, hunt()).prop_map(|(worker, hunt)| Act::Stop(worker, hunt)),
        2 => hunt().prop_map(Act::Unavailable),
        3 => hunt().prop_map(Act::Reject),
        1 => Just(Act::ReleaseHeld),
        1 => any::<prop::sample::Index>().prop_map(Act::Acknowledge),
    ];
    prop::collection::vec(act, 1..80)
}

/// An event, as the model keeps it.
#[derive(Debug, Clone, Default)]
struct Kept {
    hunt: usize,
    is_settled: bool,
    attempts: u32,
}

struct Run<'a> {
    replica: &'a mut Replica,
    epoch: u64,
    sequence: u64,
    parks: bool,
    /// The events, by offset.
    events: BTreeMap<u64, Kept>,
    parked: BTreeSet<u64>,
    held: BTreeSet<usize>,
}

fn key(hunt: usize) -> Key {
    Key::new(HUNTS[hunt], "")
}

fn failure(attempt: u32, park: bool) -> Option<Failure> {
    Some(Failure {
        attempt,
        park,
        delay_ms: None,
        reason: "no".into(),
    })
}

impl Run<'_> {
    fn group(&self) -> &ConsumerGroup {
        self.replica.machine.view().group("g").expect("created")
    }

    fn end_offset(&self) -> u64 {
        self.replica.machine.view().end_offset()
    }

    /// Returns the offset of the first unsettled event of `hunt`.
    fn next(&self, hunt: usize) -> Option<u64> {
        let mut events = self.events.iter();
        events
            .find(|(_, it)| it.hunt == hunt && !it.is_settled)
            .map(|(offset, _)| *offset)
    }

    fn kept(&mut self, offset: u64) -> &mut Kept {
        self.events.get_mut(&offset).expect("appended")
    }

    fn apply(&mut self, command: EncodedCommand) -> CommandResult {
        self.replica.apply(0, &[command]).results.remove(0)
    }

    fn change(&mut self, change: GroupChange) {
        let result = self.apply(encode_group_command(&GroupCommand {
            group: "g".into(),
            change,
        }));
        assert!(matches!(result, CommandResult::Group(Ok(_))), "{result:?}");
    }

    fn control(&mut self, control: Control) {
        self.change(GroupChange::Control {
            request: 0,
            control,
        });
    }

    fn report(&mut self, fill: impl FnOnce(&mut Settle)) {
        let mut settle = Settle {
            term: 1,
            version: self.group().version,
            ..Settle::default()
        };
        fill(&mut settle);
        self.change(GroupChange::Settle(settle));
    }

    fn report_key(&mut self, hunt: usize, next_offset: u64, failure: Option<Failure>) {
        self.report(|it| {
            it.keys.push(KeyProgress {
                key: key(hunt),
                next_offset,
                failure,
            })
        });
    }

    /// Acknowledges the event at `offset` for the key's owner, under a fence that is `age` too old.
    fn ack(&self, hunt: usize, offset: u64, age: u64) -> Ack {
        let (owner, fence) = self.group().shards.grant_of(&key(hunt));
        Ack {
            group: "g".into(),
            worker: owner.unwrap_or_default().into(),
            key: key(hunt),
            first_offset: offset,
            last_offset: offset,
            fence: fence.wrapping_sub(age),
            replay: false,
        }
    }

    /// Appends an event to `hunt`, and `more`. Returns whether the batch was applied.
    fn append(&mut self, hunt: usize, acks: &[Ack], more: Option<Event>) -> bool {
        let offset = self.end_offset();
        let event = match self.replica.machine.view().hunt(HUNTS[hunt]) {
            None => create(HUNTS[hunt], small_definition()),
            Some(_) => custom(HUNTS[hunt], b""),
        };
        let batch = batch(
            "worker",
            self.epoch,
            self.sequence + 1,
            [event].into_iter().chain(more).collect(),
        );
        let result = self.apply(encode_batch(&batch).with_acks(acks));
        let is_applied = matches!(result, CommandResult::Batch(BatchResult::Applied(_)));
        assert_eq!(self.end_offset(), offset + u64::from(is_applied), "I19");
        if is_applied {
            self.events.insert(
                offset,
                Kept {
                    hunt,
                    ..Kept::default()
                },
            );
        }
        let session = self.replica.machine.view().session("worker");
        self.sequence = session.expect("open").last_sequence;
        is_applied
    }

    fn fail(&mut self, hunt: usize, offset: u64, park: bool) {
        let attempts = self.kept(offset).attempts + 1;
        for _ in 0..2 {
            self.report_key(hunt, offset, failure(attempts, park));
        }
        self.note_failure(hunt, offset, attempts, park);
    }

    fn note_failure(&mut self, hunt: usize, offset: u64, attempts: u32, park: bool) {
        self.kept(offset).attempts = attempts;
        if park || attempts >= ATTEMPTS_MAX && self.parks {
            self.kept(offset).is_settled = true;
            self.parked.insert(offset);
        } else if attempts >= ATTEMPTS_MAX {
            self.held.insert(hunt);
        }
    }

    fn note_release(&mut self, hunt: usize) {
        self.held.remove(&hunt);
        if let Some(offset) = self.next(hunt) {
            self.kept(offset).attempts = 0;
        }
    }

    fn act_on_event(&mut self, act: &Act, hunt: usize, offset: u64) {
        match *act {
            Act::Done(_) => self.report_key(hunt, offset + 1, None),
            Act::Fail(_, park) => return self.fail(hunt, offset, park),
            Act::Unavailable(_) => {
                return self.report_key(hunt, offset, failure(Failure::UNCOUNTED, false));
            }
            Act::Reject(_) => {
                let (ack, before) = ([self.ack(hunt, offset, 0)], self.group().rejected_effects);
                assert!(
                    !self.append(hunt, &ack, Some(custom("nowhere", b""))),
                    "I19"
                );
                let is_valid = !ack[0].worker.is_empty();
                assert_eq!(self.group().rejected_effects, before + u64::from(is_valid));
                if is_valid {
                    let attempts = self.kept(offset).attempts + 1;
                    self.note_failure(hunt, offset, attempts, false);
                }
                return;
            }
            Act::Ack(_, age) => {
                let ack = [self.ack(hunt, offset, age)];
                let is_valid = age == 0 && !ack[0].worker.is_empty();
                assert_eq!(self.append(hunt, &ack, None), is_valid, "I19");
                assert!(!self.append(hunt, &ack, None), "I19");
                if !is_valid {
                    return;
                }
            }
            _ => {
                self.control(Control::Skip(key(hunt), offset));
                self.held.remove(&hunt);
            }
        }
        self.kept(offset).is_settled = true;
    }

    fn act(&mut self, act: &Act) {
        let end_offset = self.end_offset();
        let any_offset = |index: &prop::sample::Index| index.index(end_offset as usize + 1) as u64;
        match act {
            Act::Append(hunt) => assert!(self.append(*hunt, &[], None)),
            Act::Done(hunt)
            | Act::Fail(hunt, _)
            | Act::Ack(hunt, _)
            | Act::Skip(hunt)
            | Act::Unavailable(hunt)
            | Act::Reject(hunt) => {
                if let Some(offset) = self.next(*hunt) {
                    self.act_on_event(act, *hunt, offset);
                }
            }
            Act::Floor => {
                let progress = |hunt| KeyProgress {
                    key: key(hunt),
                    next_offset: self.next(hunt).unwrap_or(end_offset),
                    failure: None,
                };
                let keys = (0..HUNTS.len()).map(progress).collect();
                self.report(|it| (it.floor, it.keys) = (end_offset, keys));
                let is_listed =
                    |hunt: &usize| self.next(*hunt).is_some() || self.held.contains(hunt);
                assert_eq!(
                    self.group().key_count(),
                    (0..HUNTS.len()).filter(is_listed).count(),
                    "I11"
                );
            }
            Act::Hold(hunt) => {
                self.control(Control::Hold(key(*hunt), "why".into()));
                self.held.insert(*hunt);
            }
            Act::Release(hunt) => {
                self.control(Control::Release(key(*hunt)));
                self.note_release(*hunt);
            }
            Act::ReleaseHeld => {
                self.control(Control::ReleaseHeld(Selection::default()));
                self.held
                    .clone()
                    .into_iter()
                    .for_each(|hunt| self.note_release(hunt));
            }
            Act::Reset(index) => {
                let start = any_offset(index);
                self.control(Control::Reset(Some(start)));
                for (offset, kept) in &mut self.events {
                    (kept.is_settled, kept.attempts) = (*offset < start, 0);
                }
                self.parked.retain(|offset| *offset < start);
                self.held.clear();
            }
            Act::Replay(succeeds) => {
                self.control(Control::Replay(Selection {
                    limit: 1,
                    ..Selection::default()
                }));
                if let Some(&offset) = self.parked.first() {
                    let attempt = self.group().parked_at(offset).expect("parked").attempts + 1;
                    let failure = failure(attempt, false).filter(|_| !succeeds);
                    self.report(|it| it.replayed.push(Replayed { offset, failure }));
                    self.parked.retain(|parked| *parked != offset || !succeeds);
                }
            }
            Act::Discard(hunt) => {
                self.control(Control::Discard(Selection {
                    hunt: HUNTS[*hunt].into(),
                    ..Selection::default()
                }));
                self.parked
                    .retain(|offset| self.events[offset].hunt != *hunt);
            }
            Act::Gap(index) | Act::Acknowledge(index) => {
                let earliest = any_offset(index);
                if matches!(act, Act::Gap(_)) {
                    let before = self.group().lost_offsets();
                    let lost = self
                        .events
                        .range(..earliest)
                        .filter(|(_, it)| !it.is_settled)
                        .count();
                    self.report(|it| it.earliest = Some(earliest));
                    assert!(self.group().lost_offsets() >= before + lost as u64, "I16");
                } else {
                    self.control(Control::AcknowledgeLoss(earliest));
                    assert_eq!(self.group().lost_offsets(), 0);
                    self.parked.retain(|offset| *offset >= earliest);
                }
                self.events
                    .range_mut(..earliest)
                    .for_each(|(_, kept)| kept.is_settled = true);
            }
            Act::Join(worker) => self.report(|it| it.joined.push((worker.to_string(), 1))),
            Act::Leave(worker) => self.report(|it| it.left.push(worker.to_string())),
            Act::Stop(worker, hunt) => {
                let (worker, running) = (worker.to_string(), vec![key(*hunt)]);
                let before = self.ack(*hunt, 0, 0);
                let is_own = before.worker == worker;
                self.report(|it| it.stopping = Some(Stopping { worker, running }));
                assert!(!is_own || self.ack(*hunt, 0, 0) == before, "I18");
            }
            Act::Drain(shards) => self.report(|it| it.drained.clone_from(shards)),
        }
    }

    fn compare(&self) {
        let group = self.group();
        for (offset, kept) in &self.events {
            assert_eq!(
                *offset < group.next_offset(&key(kept.hunt)),
                kept.is_settled,
                "I16, I17: {offset}"
            );
        }
        for hunt in 0..HUNTS.len() {
            let state = group.key(&key(hunt)).cloned().unwrap_or_default();
            let attempts = self
                .next(hunt)
                .map_or(0, |offset| self.events[&offset].attempts);
            assert_eq!(
                (state.attempts, state.held),
                (attempts, self.held.contains(&hunt)),
                "I20"
            );
        }
        assert!(
            group
                .parked_from(0)
                .map(|(offset, _)| offset)
                .eq(self.parked.iter().copied())
        );
    }
}

/// Checks that a shard moves only once it is drained or its owner has gone, under a higher fence.
fn compare_shards(before: &Shards, after: &Shards, act: &Act) {
    for (number, (old, new)) in (0..=u8::MAX).zip(before.list.iter().zip(&after.list)) {
        assert_eq!(
            new.owner.is_some(),
            after.workers.len() > after.stopping.len()
        );
        assert!(
            new.owner
                .as_ref()
                .is_none_or(|it| !after.stopping.contains(it))
        );
        assert!(
            new.fence >= old.fence + u64::from(new.owner != old.owner),
            "I19"
        );
        let may_change = match act {
            Act::Reset(_) => old.owner == new.owner,
            Act::Join(name) | Act::Leave(name) | Act::Stop(name, _) => {
                old.owner.as_deref() == Some(&name.to_string())
            }
            Act::Drain(drained) => old.draining && drained.contains(&number),
            _ => false,
        };
        assert!(
            may_change || old.owner.is_none() || old.fence == new.fence,
            "I18"
        );
    }
    if !after.list.iter().any(|shard| shard.draining) {
        let working = after
            .workers
            .keys()
            .filter(|name| !after.stopping.contains(*name));
        let owned = || working.clone().map(|name| after.owned_by(name));
        assert!(
            owned().max().unwrap_or(0) <= owned().min().unwrap_or(0) + 1,
            "balanced: {act:?}"
        );
    }
}

/// Creates a group in `replica`, and applies `acts` to it and to the model.
pub(crate) fn run(replica: &mut Replica, parks: bool, acts: &[Act]) {
    replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
    let epoch = replica.epoch("worker", "nonce");
    let (events, parked, held) = Default::default();
    let mut run = Run {
        replica,
        epoch,
        sequence: 0,
        parks,
        events,
        parked,
        held,
    };
    let on_exhausted = if parks {
        OnExhausted::ParkEvent
    } else {
        OnExhausted::HoldKey
    };
    let policy = Policy {
        max_deliveries: ATTEMPTS_MAX,
        on_exhausted,
        on_rejected: OnRejected::Retry,
        ..Policy::default()
    };
    run.change(GroupChange::Create {
        policy,
        start: None,
    });
    for act in acts {
        let before = run.group().shards.clone();
        run.act(act);
        run.compare();
        compare_shards(&before, &run.group().shards, act);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    #[test]
    fn a_group_matches_the_model(
        acts in any_acts(),
        parks in any::<bool>(),
        cut in any::<prop::sample::Index>(),
        damage in any::<(prop::sample::Index, u8)>(),
    ) {
        let mut replica = Replica::new();
        run(&mut replica, parks, &acts);

        let mut machine = Machine::new(PartitionId(0), Limits::default());
        for logged in &replica.log[..=cut.index(replica.log.len())] {
            machine.apply(logged.log_id, logged.entry.as_ref().unwrap()).expect("a sound log");
        }
        let mut snapshot = Vec::new();
        machine.view().write_to(&mut snapshot).expect("a Vec takes all");
        let mut restored = Machine::restore(snapshot.as_slice(), Limits::default()).expect("sound");
        replica.replay_into(&mut restored);
        prop_assert_eq!(restored.view().group("g"), replica.machine.view().group("g"), "I7");
        prop_assert_eq!(restored.view().digest(), replica.machine.view().digest(), "I7");

        // A damaged entry is refused or applied, and never causes a panic.
        for logged in &replica.log[2..] {
            let mut entry = logged.entry.as_ref().unwrap().to_vec();
            *damage.0.get_mut(&mut entry) = damage.1;
            let commands = huntlog_machine::EntryRef::decode(&entry).into_iter().flat_map(|it| it.commands());
            for command in commands.filter_map(|it| EncodedCommand::decode(it.bytes().to_vec().into()).ok()) {
                apply_or_refuse(&mut restored, &command);
            }
        }
    }
}

fn apply_or_refuse(machine: &mut Machine, command: &EncodedCommand) {
    let mut log_id = machine.view().last_applied().expect("it has a log");
    log_id.index += 1;
    let mut entry = huntlog_machine::EntryBuilder::new(0, None);
    entry.push(command);
    let _ = machine.apply(log_id, &entry.finish());
}
