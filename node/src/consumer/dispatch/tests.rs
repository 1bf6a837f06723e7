//! A dispatcher with a real machine, driven by random steps in place of its coordinator's tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use huntlog_machine::groups::{
    ConsumerGroup, Control, GroupChange, GroupCommand, Key, OnExhausted, Policy, Selection,
};
use huntlog_machine::{
    Batch, Clue, EncodedCommand, EntryBuilder, Event, EventKind, HuntDefinition, LATEST_LEVEL,
    Limits, LogId, Machine, answer_hash, encode_batch, encode_group_command, encode_open_session,
    encode_raise_level,
};
use huntlog_proto::encoded::Events;
use huntlog_proto::v1;
use huntlog_raft::{NodeId, PartitionId};
use proptest::prelude::*;
use prost::Message as _;

use super::{Dispatcher, StreamHandle};
use crate::consumer::source::{Chunk, Fetched};
use crate::wire::{Attach, Outcome, Receipt, WorkerMessage};

const KEYS: usize = 6;
/// The events of this key fail for ever.
const POISON: usize = 0;
/// The handler of this key never ends.
const STUCK: usize = 1;
const CHUNK_EVENTS: usize = 4;

#[derive(Debug, Clone, Copy)]
enum Step {
    Read,
    Deliver,
    /// The handler at this place in the worker's list ends.
    End(usize),
    ProgressCommit,
    Wait,
    /// The stream breaks, and a page is lost with it.
    NewStream,
    NewHost,
}

struct World {
    machine: Machine,
    now_ms: u64,
    /// The key of each event that the group delivers, by offset.
    log: BTreeMap<u64, usize>,
    dispatcher: Dispatcher,
    budget_bytes: usize,
    limits: Limits,
    handle: Option<StreamHandle>,
    streams: u64,
    in_flight: Vec<Receipt>,
    unconfirmed: Vec<(Receipt, Outcome)>,
    confirmed: u64,
    /// The offsets that handlers have begun, by key.
    begun: BTreeMap<usize, Vec<u64>>,
    /// Whether every handler parks its event.
    parks: bool,
    /// Whether every handler fails.
    fails: bool,
    announces_starts: bool,
    /// The number of deliveries whose start had to be announced first.
    announced_first: usize,
}

fn key(number: usize) -> Key {
    Key::new(&number.to_string(), "")
}

fn apply(machine: &mut Machine, now_ms: u64, command: &EncodedCommand) {
    let index = machine
        .view()
        .last_applied()
        .map_or(0, |last| last.index + 1);
    let mut entry = EntryBuilder::new(now_ms, None);
    entry.push(command);
    let log_id = LogId {
        term: 1,
        node_id: NodeId(1),
        index,
    };
    machine.apply(log_id, &entry.finish()).expect("sound");
}

fn change(change: GroupChange) -> EncodedCommand {
    encode_group_command(&GroupCommand {
        group: "g".to_owned(),
        change,
    })
}

fn state_of(machine: &Machine) -> Arc<ConsumerGroup> {
    machine.view().group("g").expect("created").clone()
}

impl World {
    fn new(keys: &[usize], key_batch: u32, budget_bytes: usize) -> Self {
        let mut machine = Machine::new(PartitionId(0), Limits::default());
        apply(&mut machine, 1, &encode_open_session("s", b"nonce"));
        apply(&mut machine, 1, &encode_raise_level(LATEST_LEVEL));
        // The machine only has to know where the log ends, so all its events are of one hunt.
        let clue = Clue {
            id: "c".into(),
            answer_salt: "salt".into(),
            answer_hashes: vec![answer_hash(b"salt", "a")],
            ..Clue::default()
        };
        let created = EventKind::HuntCreated(Box::new(HuntDefinition {
            clues: vec![clue],
            ..HuntDefinition::default()
        }));
        let custom = EventKind::Custom {
            type_name: "t".into(),
            payload: "".into(),
        };
        let events = std::iter::once(created).chain(keys.iter().map(|_| custom.clone()));
        let events = events.map(|kind| Event {
            hunt: "h".into(),
            player: String::new(),
            occurred_at: None,
            kind,
            metadata: Default::default(),
        });
        for (sequence, events) in (1..).zip(Vec::from_iter(events).chunks(4_000)) {
            let batch = Batch {
                session: "s".into(),
                epoch: 0,
                sequence,
                expected: Vec::new(),
                events: events.to_vec(),
            };
            apply(&mut machine, 1, &encode_batch(&batch));
        }
        let policy = Policy {
            key_batch,
            max_deliveries: 0,
            ..Policy::default()
        };
        apply(
            &mut machine,
            1,
            &change(GroupChange::Create {
                policy,
                start: Some(1),
            }),
        );
        let mut world = Self {
            dispatcher: Dispatcher::new(state_of(&machine), &Limits::DEFAULT),
            machine,
            now_ms: 1,
            log: (1..).zip(keys.iter().copied()).collect(),
            budget_bytes,
            limits: Limits::DEFAULT,
            handle: None,
            streams: 0,
            in_flight: Vec::new(),
            unconfirmed: Vec::new(),
            confirmed: 0,
            begun: BTreeMap::new(),
            parks: false,
            fails: false,
            announces_starts: false,
            announced_first: 0,
        };
        world.attach();
        world
    }

    fn observe(&mut self) {
        self.dispatcher.observe(
            &state_of(&self.machine),
            self.machine.view().end_offset(),
            self.machine.view().time_ms(),
            self.now_ms,
        );
    }

    fn attach(&mut self) {
        self.observe();
        (self.streams, self.confirmed) = (self.streams + 1, 0);
        let attach = Attach {
            worker: "w".to_owned(),
            nonce: 1,
            epoch: 0,
            credit: 3,
            in_flight: self.in_flight.clone(),
            announces_starts: self.announces_starts,
        };
        let first = WorkerMessage {
            settlements: self.unconfirmed.clone(),
            alive: self.streams,
            ..WorkerMessage::default()
        };
        self.handle = self.dispatcher.attach(attach, first).ok();
    }

    fn send(&mut self, message: WorkerMessage) {
        let handle = self.handle.as_ref().expect("attached");
        self.dispatcher.receive(handle, message).expect("attached");
    }

    /// Settles the delivery at this place in the worker's list.
    fn settle(&mut self, place: usize, outcome: Outcome) {
        let settlement = (self.in_flight.remove(place), outcome);
        self.unconfirmed.push(settlement.clone());
        self.send(WorkerMessage {
            settlements: vec![settlement],
            ..WorkerMessage::default()
        });
    }

    fn steps(&mut self, steps: &[Step]) {
        steps.iter().for_each(|step| self.step(*step));
    }

    /// Lets the worker's lease end, and a new process take its place.
    fn kill_worker(&mut self) {
        self.dispatcher.elapse(60_000);
        (self.in_flight, self.unconfirmed) = Default::default();
        self.step(Step::ProgressCommit);
        self.attach();
        self.now_ms += 60_000;
        self.steps(&[Step::ProgressCommit, Step::Read, Step::Deliver]);
    }

    fn read(&mut self) {
        let Some(fetch) = self.dispatcher.next_fetch(self.budget_bytes) else {
            return;
        };
        let end_offset = fetch
            .offsets
            .end
            .min(fetch.offsets.start + CHUNK_EVENTS as u64);
        let is_wanted = |number: usize| {
            fetch
                .narrow
                .as_ref()
                .is_none_or(|it| it.wants_hunt(&number.to_string()))
        };
        let wanted = self
            .log
            .range(fetch.offsets.start..end_offset)
            .filter(|(_, number)| is_wanted(**number));
        let events = wanted.map(|(&offset, &number)| {
            let mut event = Events::default();
            event.add(|out| {
                v1::CommittedEvent {
                    offset,
                    ..Default::default()
                }
                .encode_raw(out)
            });
            Fetched {
                offset,
                time_ms: 0,
                key: key(number),
                event,
            }
        });
        let chunk = Chunk {
            events: events.collect(),
            end_offset,
            read_bytes: 0,
        };
        self.dispatcher.feed(fetch, chunk);
    }

    fn deliver(&mut self, handle: &StreamHandle) {
        let Some(page) = self.dispatcher.next_page(handle).expect("attached") else {
            return;
        };
        let page = v1::WorkResponse::decode(&page.encode_to_vec()[..]).expect("sound");
        assert_eq!(page.refused, []);
        for _ in self.confirmed..page.confirmed {
            let (receipt, outcome) = self.unconfirmed.remove(0);
            let is_logged = state_of(&self.machine).next_offset(&receipt.key) > receipt.last_offset;
            let is_passed = matches!(outcome, Outcome::Done | Outcome::Failed { park: true, .. });
            assert_eq!(is_logged, is_passed, "I17");
            self.confirmed += 1;
        }
        for delivery in page.deliveries {
            self.announced_first += usize::from(delivery.announce_first);
            let v1::Receipt {
                hunt,
                first_offset,
                last_offset,
                fence,
                attempt,
                replay,
                ..
            } = delivery.receipt.expect("one");
            let number: usize = hunt.parse().expect("a key");
            assert!(self.in_flight.iter().all(|it| it.key != key(number)), "I18");
            self.begun
                .entry(number)
                .or_default()
                .extend(delivery.events.iter().map(|event| event.offset));
            self.in_flight.push(Receipt {
                key: key(number),
                first_offset,
                last_offset,
                fence,
                attempt,
                replay,
            });
        }
    }

    fn step(&mut self, step: Step) {
        self.observe();
        let handle = self.handle.clone().expect("attached");
        match step {
            Step::Read => self.read(),
            Step::Deliver => self.deliver(&handle),
            Step::End(place)
                if self
                    .in_flight
                    .get(place)
                    .is_some_and(|it| it.key != key(STUCK)) =>
            {
                let failed = Outcome::Failed {
                    park: self.parks,
                    delay_ms: None,
                    reason: String::new(),
                };
                let outcome =
                    if self.parks || self.fails || self.in_flight[place].key == key(POISON) {
                        failed
                    } else {
                        Outcome::Done
                    };
                self.settle(place, outcome);
            }
            Step::End(_) => {}
            Step::ProgressCommit => {
                let commit = self.dispatcher.begin_commit(1);
                if commit.is_needed {
                    apply(
                        &mut self.machine,
                        self.now_ms,
                        &change(GroupChange::Settle(commit.settle.clone())),
                    );
                }
                self.observe();
                self.dispatcher.end_commit(commit, true);
            }
            Step::Wait => self.now_ms += 600,
            Step::NewStream => {
                self.dispatcher.next_page(&handle).expect("attached");
                self.attach();
            }
            Step::NewHost => {
                self.dispatcher = Dispatcher::new(state_of(&self.machine), &self.limits);
                self.attach();
            }
        }
    }

    fn check_memory(&self) {
        let in_queues: usize = self
            .dispatcher
            .queues
            .values()
            .map(|queue| queue.bytes)
            .sum();
        assert_eq!(self.dispatcher.window.bytes, in_queues);
        assert!(in_queues < self.budget_bytes + CHUNK_EVENTS * 80, "I11");
    }
}

#[test]
fn failures_that_overflow_one_report_are_all_written() {
    use Step::{Deliver, End, ProgressCommit, Read};
    let mut world = World::new(&Vec::from_iter(STUCK + 1..9_000), 1, usize::MAX);
    world.parks = true;
    let reads = [vec![ProgressCommit], vec![Read; 1_200]].concat().repeat(3);
    let failures = [Deliver, End(0), End(0), End(0)].repeat(3_000);
    [reads, failures, vec![ProgressCommit; 4]]
        .concat()
        .into_iter()
        .for_each(|step| world.step(step));
    assert!(world.unconfirmed.len() > crate::limits::PROGRESS_KEYS_MAX);
    assert_eq!(
        state_of(&world.machine).parked_count(),
        world.unconfirmed.len()
    );
}

#[test]
fn unavailable_keys_that_overflow_one_report_are_confirmed_and_tried_again() {
    use Step::{Deliver, ProgressCommit, Read, Wait};
    let mut world = World::new(&Vec::from_iter(STUCK + 1..9_000), 1, usize::MAX);
    world.steps(&[vec![ProgressCommit], vec![Read; 1_200]].concat().repeat(3));
    while world.unconfirmed.len() <= crate::limits::PROGRESS_KEYS_MAX {
        world.steps(&[Wait, Deliver]);
        for _ in 0..3 {
            let (delay_ms, reason) = (Some(1), String::new());
            world.settle(0, Outcome::Unavailable { delay_ms, reason });
        }
    }
    world.steps(&[ProgressCommit, ProgressCommit, Wait, Deliver]);
    assert_eq!((world.unconfirmed.len(), world.in_flight.len()), (0, 3));
    let state = state_of(&world.machine);
    let waiting = state.keys(None).filter(|(_, key)| key.reason.is_some());
    assert_eq!(waiting.count() as u64, world.confirmed);
}

#[test]
fn replays_of_a_key_that_becomes_held_make_room_for_other_replays() {
    use Step::{Deliver, End, ProgressCommit, Read};
    let replays_max = crate::limits::GROUP_REPLAYS_MAX;
    let keys = [vec![2; replays_max + 1], vec![3]].concat();
    let mut world = World::new(&keys, 1, usize::MAX);
    world.parks = true;
    world.steps(&[vec![ProgressCommit], vec![Read; 10], vec![Deliver, End(1)]].concat());
    world.steps(&[End(0), ProgressCommit, Read, Deliver].repeat(replays_max));
    assert_eq!(state_of(&world.machine).parked_count(), replays_max + 1);

    let policy = Policy {
        max_deliveries: 1,
        on_exhausted: OnExhausted::HoldKey,
        ..Policy::clone(&state_of(&world.machine).policy)
    };
    apply(&mut world.machine, 1, &change(GroupChange::Update(policy)));
    let control = Control::Replay(Selection::default());
    let replay = change(GroupChange::Control {
        request: 0,
        control,
    });
    apply(&mut world.machine, 1, &replay);
    (world.parks, world.fails) = (false, true);
    world.steps(&[End(0), ProgressCommit, Read, Deliver]);
    assert!(state_of(&world.machine).key(&key(2)).expect("listed").held);
    let in_flight = world.in_flight.iter().map(|it| (it.key.clone(), it.replay));
    assert_eq!(in_flight.collect::<Vec<_>>(), [(key(3), true)]);
}

#[test]
fn a_retry_comes_in_time_although_the_clock_is_an_hour_behind_the_log() {
    use Step::{Deliver, End, ProgressCommit, Read, Wait};
    let mut world = World::new(&[POISON], 1, usize::MAX);
    apply(
        &mut world.machine,
        3_600_000,
        &encode_open_session("t", b"nonce"),
    );
    for step in [Read, Deliver, End(0), ProgressCommit, Wait].repeat(20) {
        world.step(step);
    }
    assert!(world.begun[&POISON].len() > 2, "{:?}", world.begun);
}

#[test]
fn keys_failing_ahead_of_a_new_hosts_reader_do_not_stall_it() {
    use Step::{Deliver, End, NewHost, ProgressCommit, Read, Wait};
    for keys_max in [3, 1] {
        let mut world = World::new(&[2, 3, 4, 5], 1, usize::MAX);
        (world.limits.group_keys_max, world.fails) = (keys_max, true);
        for step in [
            ProgressCommit,
            Read,
            Deliver,
            NewHost,
            End(0),
            End(0),
            End(0),
            ProgressCommit,
        ] {
            world.step(step);
        }
        let state = state_of(&world.machine);
        assert_eq!((state.floor, state.key_count()), (1, 3));

        world.fails = false;
        for step in [Read, Deliver, End(0), ProgressCommit, Wait].repeat(20) {
            world.step(step);
        }
        let state = state_of(&world.machine);
        assert_eq!(state.lowest_offset(), 5, "I16, with room for {keys_max}");
    }
}

#[test]
fn a_node_without_room_only_retries_failing_keys() {
    use Step::{Deliver, End, ProgressCommit, Read, Wait};
    let mut world = World::new(&[2], 1, usize::MAX);
    world.fails = true;
    world.steps(&[ProgressCommit, Read, Deliver, End(0), ProgressCommit]);
    world.fails = false;
    world.dispatcher.observe_room(false);
    let round = [Read, Deliver, End(0), ProgressCommit, Wait];
    world.steps(&round.repeat(20));
    assert_eq!(world.begun[&2].len(), 2);
    assert_eq!(state_of(&world.machine).key_count(), 0);

    let mut world = World::new(&[2, 3], 1, usize::MAX);
    world.steps(&[ProgressCommit, Read]);
    world.dispatcher.observe_room(false);
    world.steps(&round.repeat(3));
    assert!(world.begun.is_empty());
    world.dispatcher.observe_room(true);
    world.step(Deliver);
    assert_eq!(world.begun.len(), 2);
}

#[test]
fn a_new_host_recovers_keys_only_up_to_the_limit() {
    use Step::{Deliver, NewHost, ProgressCommit, Read};
    let mut world = World::new(&Vec::from_iter(STUCK + 1..5_000), 1, usize::MAX);
    for step in [ProgressCommit, Read, Deliver] {
        world.step(step);
    }
    let delivered = world.in_flight[0].clone();
    let receipts = world.log.iter().map(|(&offset, &number)| Receipt {
        key: key(number),
        first_offset: offset,
        last_offset: offset,
        ..delivered.clone()
    });
    world.in_flight = receipts.collect();
    world.limits.group_keys_max = 1;
    world.step(NewHost);

    let bound = world.limits.group_keys_hard_max();
    assert_eq!(world.dispatcher.queues.len(), bound, "I11");
    let page = world.dispatcher.next_page(&world.handle.expect("attached"));
    let page = page.expect("attached").expect("a page").encode_to_vec();
    let page = v1::WorkResponse::decode(&page[..]).expect("sound");
    assert_eq!(page.refused.len(), world.in_flight.len() - bound);
}

#[test]
fn an_attempt_counts_from_its_start_if_the_worker_announces_starts() {
    for (announces_starts, attempts, announced_first) in [(true, [1, 2, 1], 3), (false, [2; 3], 0)]
    {
        let mut world = World::new(&[2, 3, 4], 1, usize::MAX);
        world.announces_starts = announces_starts;
        world.steps(&[
            Step::NewStream,
            Step::ProgressCommit,
            Step::Read,
            Step::Deliver,
        ]);
        world.send(WorkerMessage {
            started: vec![world.in_flight[1].clone()],
            ..WorkerMessage::default()
        });
        world.kill_worker();
        world.in_flight.sort_by_key(|it| it.first_offset);
        assert_eq!(
            Vec::from_iter(world.in_flight.iter().map(|it| it.attempt)),
            attempts
        );
        assert_eq!(world.announced_first, announced_first);
    }
}

#[test]
fn one_unavailable_key_backs_off_alone_and_three_back_off_the_worker() {
    use Step::{Deliver, End, ProgressCommit, Read, Wait};
    let unavailable = || Outcome::Unavailable {
        delay_ms: None,
        reason: String::new(),
    };
    let mut world = World::new(&[2, 3, 3, 3, 3, 3], 1, usize::MAX);
    world.steps(&[ProgressCommit, Read, Read, Deliver]);
    world.settle(0, unavailable());
    world.steps(&[ProgressCommit, Deliver, End(0)].repeat(5));
    assert_eq!((world.begun[&2].len(), world.begun[&3].len()), (1, 5));
    let state = state_of(&world.machine)
        .key(&key(2))
        .cloned()
        .expect("listed");
    assert_eq!(
        (state.attempts, state.reason.as_deref()),
        (0, Some("unavailable on w"))
    );

    // The waits are 1 s and 2 s, and a step takes 0.6 s.
    for steps in [2, 4] {
        world.steps(&[Wait, Deliver].repeat(steps - 1));
        assert_eq!(world.in_flight, []);
        world.steps(&[Wait, Deliver]);
        assert_eq!(world.in_flight[0].attempt, 1);
        world.settle(0, unavailable());
        world.step(ProgressCommit);
    }

    let mut world = World::new(&[2, 3, 4, 5], 1, usize::MAX);
    world.steps(&[ProgressCommit, Read, Deliver]);
    (0..3).for_each(|_| world.settle(0, unavailable()));
    world.steps(&[ProgressCommit, Wait, Deliver]);
    assert_eq!(world.in_flight, []);
    world.steps(&[Wait, Deliver]);
    assert_eq!(world.in_flight[0].key, key(5));

    // The same keys are unavailable again, which is no reason for another wait.
    let mut world = World::new(&[2, 3, 4, 5], 1, usize::MAX);
    world.steps(&[ProgressCommit, Read, Deliver]);
    (0..3).for_each(|_| world.settle(0, unavailable()));
    world.steps(&[ProgressCommit, Wait, Wait, Wait, Deliver]);
    let repeated = world.in_flight.iter().position(|it| it.key != key(5));
    world.settle(repeated.expect("it is due again"), unavailable());
    let dispatcher = &world.dispatcher;
    assert!(
        dispatcher
            .workers
            .values()
            .all(|it| it.backoff_until_ms <= dispatcher.now_ms)
    );
}

#[test]
fn a_returned_batch_is_redelivered_singly_if_rejected_effects_retry() {
    let mut world = World::new(&[2, 2], 2, usize::MAX);
    let policy = Policy {
        on_rejected: huntlog_machine::groups::OnRejected::Retry,
        ..Policy::clone(&state_of(&world.machine).policy)
    };
    apply(&mut world.machine, 1, &change(GroupChange::Update(policy)));
    world.steps(&[
        Step::NewHost,
        Step::ProgressCommit,
        Step::Read,
        Step::Deliver,
    ]);
    assert_eq!(world.in_flight[0].last_offset, 2);
    let (delay_ms, reason) = (Some(0), String::new());
    world.settle(0, Outcome::Unavailable { delay_ms, reason });
    world.steps(&[Step::ProgressCommit, Step::Read, Step::Deliver]);
    assert_eq!(world.in_flight[0].last_offset, 1);
}

#[test]
fn a_stopping_worker_retains_only_its_running_key_also_under_a_new_host() {
    use Step::{Deliver, End, NewHost, ProgressCommit, Read};
    let mut world = World::new(&[2, 3, 4], 1, usize::MAX);
    world.announces_starts = true;
    world.steps(&[Step::NewStream, ProgressCommit, Read, Deliver]);
    world.in_flight.truncate(1);
    let stopping = WorkerMessage {
        started: world.in_flight.clone(),
        stopping: true,
        ..WorkerMessage::default()
    };
    world.send(stopping.clone());
    world.steps(&[Deliver, ProgressCommit]);
    let shards = state_of(&world.machine).shards.clone();
    assert_eq!(shards.owned_by("w"), 0);
    assert!(shards.retained.keys().eq([&key(2)]));

    world.step(NewHost);
    world.send(stopping);
    world.steps(&[Deliver, End(0), ProgressCommit, Deliver]);
    let state = state_of(&world.machine);
    assert!(state.shards.retained.is_empty() && world.unconfirmed.is_empty());
    assert!(state.next_offset(&key(2)) > 1 && state.keys(None).all(|(_, it)| it.attempts == 0));
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => Just(Step::Read),
        6 => Just(Step::Deliver),
        8 => (0..3_usize).prop_map(Step::End),
        3 => Just(Step::ProgressCommit),
        2 => Just(Step::Wait),
        1 => Just(Step::NewStream),
        1 => Just(Step::NewHost),
    ]
}

proptest! {
    #[test]
    fn a_full_group_settles_everything_once_its_handlers_stop_failing(
        keys in prop::collection::vec(STUCK + 1..10, 1..30),
        steps in prop::collection::vec(
            (prop_oneof![8 => any_step(), 1 => Just(Step::NewHost)], any::<bool>()),
            0..150,
        ),
        keys_max in 1..4_u32,
    ) {
        use Step::{Deliver, End, NewHost, Read, ProgressCommit};
        let mut world = World::new(&keys, 1, usize::MAX);
        world.limits.group_keys_max = keys_max;
        world.step(NewHost);
        for (step, fails) in steps {
            world.fails = fails;
            world.step(step);
        }

        world.fails = false;
        for _ in 0..4 * keys.len() + 8 {
            world.now_ms += u64::from(Policy::default().backoff.max_ms);
            [Read, Deliver, End(0), ProgressCommit].into_iter().for_each(|step| world.step(step));
        }
        let settled_to = state_of(&world.machine).lowest_offset();
        prop_assert_eq!(settled_to, world.machine.view().end_offset(), "I16");
    }

    #[test]
    fn healthy_keys_get_each_event_once_beside_one_that_fails_and_one_that_hangs(
        keys in prop::collection::vec(0..KEYS, 1..80),
        steps in prop::collection::vec(any_step(), 0..200),
        key_batch in 1..4_u32,
        budget_bytes in prop::sample::select(&[300, 1_000, 1 << 20]),
        keys_max in prop::sample::select(&[4, 65_536]),
    ) {
        use Step::{Deliver, End, Read, ProgressCommit, Wait};
        let mut world = World::new(&keys, key_batch, budget_bytes);
        world.limits.group_keys_max = keys_max;
        world.step(Step::NewHost);
        let faultless = [Read, Deliver, End(2), End(1), End(0), ProgressCommit, Wait].repeat(4 * keys.len() + 8);
        for step in steps.into_iter().chain(faultless) {
            world.step(step);
            world.check_memory();
        }

        let state = state_of(&world.machine);
        for number in STUCK + 1..KEYS {
            let own = Vec::from_iter(world.log.iter().filter(|(_, it)| **it == number).map(|(offset, _)| *offset));
            prop_assert_eq!(world.begun.remove(&number).unwrap_or_default(), &own[..], "I16, I18, I20");
            prop_assert!(own.last().is_none_or(|last| *last < state.next_offset(&key(number))));
        }
        for (offset, number) in world.log.iter().filter(|(_, number)| **number <= STUCK) {
            prop_assert!(state.next_offset(&key(*number)) <= *offset, "I16");
        }
    }
}
