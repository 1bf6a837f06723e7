//! A durable group under faults: the same clients and checkers for simulated and real clusters.
//!
//! A feeder appends jobs, workers handle them and come and go, and an operator interferes. All
//! of them write to one journal. After healing, the operator releases and replays everything until
//! nothing is left to do, and reads the log. Then [`check`] judges I16 to I20.

mod check;
mod journal;
mod operator;
mod worker;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use huntlog_client::{Client, event, proto};
use huntlog_ids::Layout;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::watch;

pub(crate) use check::{COUNTS, Findings};

use crate::history::Recorder;
use crate::values::{definition, hunts_by};
use journal::{FinalState, Note, Noted};

const GROUP: &str = "jobs";
/// The shortest lease there is, so that leases end within a run.
const LEASE: Duration = Duration::from_secs(2);
const HUNTS_PER_PARTITION: usize = 2;
const PLAYERS: u32 = 5;

/// The behaviour of a job's handler. It is the first byte of the payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
enum Job {
    Quick,
    /// It runs for up to half a second, so that faults and moves of shares find it in flight.
    Slow,
    /// It fails at its first two attempts.
    Flaky,
    /// It fails until the faults are over.
    Poison,
    Park,
    /// It is unavailable at every other try.
    Unavailable,
    /// It runs into its time-out at its first attempt.
    Hang,
    /// It first sends its acknowledgement in a batch that has to be refused.
    Refused,
}

impl Job {
    const ALL: [Self; 8] = [
        Self::Quick,
        Self::Slow,
        Self::Flaky,
        Self::Poison,
        Self::Park,
        Self::Unavailable,
        Self::Hang,
        Self::Refused,
    ];

    fn draw(random: &mut SmallRng) -> Self {
        match random.random_range(0..100) {
            0..=11 => Self::Slow,
            12..=15 => Self::Flaky,
            number @ 16..=20 => Self::ALL[number - 13],
            _ => Self::Quick,
        }
    }

    fn of(committed: &proto::CommittedEvent) -> Self {
        match committed
            .event
            .as_ref()
            .and_then(|event| event.kind.as_ref())
        {
            Some(proto::event::Kind::Custom(custom)) => Self::ALL[usize::from(custom.payload[0])],
            _ => Self::Quick,
        }
    }
}

/// Whether the handler of the event at `offset` appends an event of its own.
fn has_output(offset: u64) -> bool {
    offset.is_multiple_of(2)
}

/// The state that the clients of one group share.
pub(crate) struct Scenario {
    recorder: Arc<Recorder>,
    /// The partitions, with any pool that is added during the run.
    layout: Layout,
    /// The hunts, by partition.
    hunts: Vec<String>,
    hunts_created: AtomicUsize,
    policy: proto::GroupPolicy,
    /// The number of changes of the policy so far.
    tunings: AtomicU32,
    journal: Mutex<Vec<Noted>>,
    is_created: watch::Sender<bool>,
    is_healed: AtomicBool,
    final_state: watch::Sender<Option<FinalState>>,
}

impl std::fmt::Debug for Scenario {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Scenario({:?})", self.policy)
    }
}

impl Scenario {
    /// Draws a group's policy from `seed`. The journal takes its times from `recorder`.
    pub(crate) fn new(recorder: Arc<Recorder>, layout: Layout, seed: u64) -> Arc<Self> {
        let mut random = SmallRng::seed_from_u64(seed);
        let hunts = (0..layout.total())
            .flat_map(|at| hunts_by(&layout, "jobs", at).take(HUNTS_PER_PARTITION));
        let hunts: Vec<String> = hunts.collect();
        let millis = |millis| Duration::from_millis(millis).try_into().ok();
        let policy = proto::GroupPolicy {
            filter: Some(proto::Filter {
                hunts: hunts.clone(),
                types: vec![proto::EventType::Custom.into()],
                effects: vec![proto::EffectType::AnswerWrong.into()],
                ..Default::default()
            }),
            ordering: [proto::KeyOrdering::Player, proto::KeyOrdering::Hunt]
                [usize::from(random.random_ratio(1, 4))]
            .into(),
            lease: LEASE.try_into().ok(),
            max_deliveries: Some(random.random_range(3..6)),
            backoff_initial: millis(random.random_range(10..100)),
            backoff_max: millis(400),
            on_exhausted: [proto::OnExhausted::HoldKey, proto::OnExhausted::ParkEvent]
                [random.random_range(0..2)]
            .into(),
            key_batch: [1, 1, 4][random.random_range(0..3)],
            ..Default::default()
        };
        Arc::new(Self {
            recorder,
            layout,
            hunts,
            hunts_created: AtomicUsize::new(0),
            policy,
            tunings: AtomicU32::new(0),
            journal: Mutex::default(),
            is_created: watch::Sender::new(false),
            is_healed: AtomicBool::new(false),
            final_state: watch::Sender::new(None),
        })
    }

    /// Writes to the journal, and returns the note's position there.
    fn note(&self, note: Note) -> usize {
        let mut journal = self.journal.lock();
        journal.push(Noted {
            time_ns: self.recorder.now_ns(),
            note,
        });
        journal.len() - 1
    }

    /// Tells the clients that the faults are over.
    pub(crate) fn heal(&self) {
        self.is_healed.store(true, Ordering::Relaxed);
    }

    fn is_healed(&self) -> bool {
        self.is_healed.load(Ordering::Relaxed)
    }

    /// Whether the group has nothing left to do, and the log has been read.
    pub(crate) fn is_finished(&self) -> bool {
        self.final_state.borrow().is_some()
    }

    async fn finished(&self) {
        let _ = self.final_state.subscribe().wait_for(Option::is_some).await;
    }

    async fn created(&self) {
        let _ = self
            .is_created
            .subscribe()
            .wait_for(|is_created| *is_created)
            .await;
    }

    /// Notes that the workers of `slot` stand still, as under SIGSTOP.
    pub(crate) fn note_standstill(&self, slot: u64) {
        self.note(Note::Standstill { slot });
    }

    /// Appends a few jobs at about each `pace`, until the faults are over.
    pub(crate) async fn feed(&self, client: Client, seed: u64, pace: Duration) {
        let mut random = SmallRng::seed_from_u64(seed);
        self.created().await;
        while !self.is_healed() {
            let Ok(producer) = client.session(&format!("feeder-{seed:x}")).await else {
                tokio::time::sleep(pace).await;
                continue;
            };
            while !self.is_healed() {
                let hunt = self.draw_hunt(&mut random);
                let job = |_| match (random.random_range(0..PLAYERS), random.random_ratio(1, 8)) {
                    (_, true) => event::clue_attempted(hunt, "player-0", "c", "wrong"),
                    (player, _) => event::custom(
                        hunt,
                        &format!("player-{player}"),
                        "job",
                        vec![Job::draw(&mut random) as u8],
                    ),
                };
                let jobs = (0..=seed % 3 + 2).map(job).collect();
                if let Ok(ticket) = producer.append_batch(jobs).await {
                    // Whether the jobs are in the log shows when it is read.
                    let _ = ticket.await;
                }
                tokio::time::sleep(pace.mul_f64(random.random_range(0.2..1.8))).await;
            }
        }
    }

    /// Creates the hunts and the group. Each step can be repeated.
    async fn set_up(&self, client: &Client, session: &str) -> Option<()> {
        let create = proto::CreateGroupRequest {
            group: GROUP.to_owned(),
            policy: Some(self.policy.clone()),
            ..Default::default()
        };
        client.create_group(create).await.ok()?;
        self.create_hunts(client, session, self.layout.original)
            .await?;
        self.is_created.send_replace(true);
        Some(())
    }

    fn draw_hunt(&self, random: &mut SmallRng) -> &str {
        &self.hunts[random.random_range(0..self.hunts_created.load(Ordering::Relaxed))]
    }

    /// Creates the missing hunts of the first `partitions`.
    async fn create_hunts(&self, client: &Client, session: &str, partitions: u32) -> Option<()> {
        let wanted = partitions as usize * HUNTS_PER_PARTITION;
        let missing = self
            .hunts
            .get(self.hunts_created.load(Ordering::Relaxed)..wanted);
        let Some(missing @ [_, ..]) = missing else {
            return Some(());
        };
        let producer = client.session(session).await.ok()?;
        for hunt in missing {
            let events = vec![
                event::hunt_created(hunt, definition()),
                event::hunt_started(hunt),
                event::player_registered(hunt, "player-0", ""),
            ];
            producer.append_batch(events).await.ok()?.await.ok()?;
        }
        self.hunts_created.store(wanted, Ordering::Relaxed);
        Some(())
    }

    /// Describes the last answers about the group, for a run that does not finish.
    pub(crate) fn describe_end(&self) -> String {
        let journal = self.journal.lock();
        let seen = journal.iter().rev().filter_map(|noted| match &noted.note {
            Note::Seen { state, .. } => Some(format!("{state:?}")),
            _ => None,
        });
        Vec::from_iter(seen.take(self.layout.total() as usize)).join("; ")
    }

    /// Judges the journal and the log.
    pub(crate) fn judge(&self) -> Findings {
        check::judge(
            &self.journal.lock(),
            self.final_state.borrow().as_ref(),
            self.policy.ordering(),
        )
    }
}
