//! A producer. It numbers its batches itself and keeps them on its disk, so that after a
//! crash it can send them again and learn their outcomes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use huntlog_client::proto::{ErrorReason, ExpectedRevision, HuntDefinition};
use huntlog_client::{AppendError, Appended, Cause, Disposition, SessionOptions, event};
use huntlog_machine::FIRST_LEVEL;
use parking_lot::Mutex;

use super::{Phase, Program, Shared, is_refused};
use crate::history::{Append, Op, Open};
use crate::sim::invariants::Write;
use crate::sim::random::Random;
use crate::values::{PendingBatch, definition, value_event};

/// The two append time-outs that a producer can have. The first makes the producer give up
/// after a while. The second is the longest that a client allows, so pending appends outlast
/// the faults and have to be acknowledged after healing.
pub(in crate::sim) const TIMEOUTS: [Duration; 2] =
    [Duration::from_secs(8), Duration::from_secs(30 * 60)];
const PACE_HEALED: Duration = Duration::from_millis(50);

pub(in crate::sim) struct Producer {
    pub(in crate::sim) session: String,
    /// A number that keeps this producer's values distinct from those of other producers.
    pub(in crate::sim) serial: u64,
    pub(in crate::sim) keys: u64,
    /// The number of batches in flight at once.
    pub(in crate::sim) window: usize,
    /// One of [`TIMEOUTS`].
    pub(in crate::sim) timeout: Duration,
    /// The time between two appends.
    pub(in crate::sim) pace: Duration,
    /// The maximum number of values to append while faults are being injected. It limits the
    /// checker's work, which grows with the number of values.
    pub(in crate::sim) values_max: u64,
    pub(in crate::sim) disk: Mutex<Disk>,
}

/// The state that survives the process.
pub(in crate::sim) struct Disk {
    pub(in crate::sim) random: Random,
    /// Sent batches that may have been applied, by sequence.
    pub(in crate::sim) sent: BTreeMap<u64, Sent>,
    pub(in crate::sim) values: u64,
    /// Whether the log has applied or refused an append since the healing.
    pub(in crate::sim) alive: bool,
    pub(in crate::sim) idle: bool,
}

/// A batch of appends, all to one key.
#[derive(Debug, Clone)]
pub(in crate::sim) struct Sent {
    appends: Vec<Append>,
    padding: usize,
    /// Whether the batch expects an empty hunt. No hunt is empty, so this batch must be
    /// refused, without an effect on other batches in the same log entry (I9).
    expects_empty_hunt: bool,
    /// The feature level that the batch needs. At level 2 and above, its values are sent as
    /// announcements. At level 3 and above, it also creates a hunt that compares answers by
    /// case folding.
    level: u32,
}

impl Disk {
    pub(in crate::sim) fn new(random: Random) -> Self {
        Self {
            random,
            sent: BTreeMap::new(),
            values: 0,
            alive: false,
            idle: true,
        }
    }
}

/// The reason why a producer stops using an epoch of its session.
enum Over {
    /// The session has to be opened again, which gives it another epoch.
    Reopen,
    /// Nothing is left to do.
    Done,
}

impl Program for Producer {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.disk.lock().idle = false;
            while let Over::Reopen = self.live(&shared, ip).await {
                let pause = Duration::from_millis(self.disk.lock().random.below(200));
                tokio::time::sleep(pause).await;
            }
            self.disk.lock().idle = true;
        })
    }

    fn done(&self, phase: Phase) -> bool {
        let disk = self.disk.lock();
        match phase {
            Phase::Chaos => true,
            Phase::Healed => disk.alive,
            Phase::Draining => disk.idle,
        }
    }

    fn quiet(&self) -> bool {
        self.disk.lock().idle
    }

    fn name(&self) -> String {
        format!("producer {} of {}", self.serial, self.session)
    }
}

impl Producer {
    async fn live(self: &Arc<Self>, shared: &Shared, ip: IpAddr) -> Over {
        if shared.phase() == Phase::Draining {
            return Over::Done;
        }
        let client = {
            let mut disk = self.disk.lock();
            shared.connect(ip, None, &mut disk.random)
        };
        let name = shared.historic(&self.session);
        let mut recording = shared.recorder.client();
        let invoked = recording.invoke(Op::Open(Open {
            producer: name.clone(),
            ..Open::default()
        }));
        let options = SessionOptions {
            timeout: Some(self.timeout),
            ..SessionOptions::default()
        };
        let producer = match client.session_with(&self.session, options).await {
            Ok(producer) => producer,
            Err(error) => {
                shared.judge_call(&error);
                let full = error.to_string().contains("SESSIONS_FULL");
                shared.coverage.lock().sessions_full += u64::from(full);
                invoked.info(error);
                return Over::Reopen;
            }
        };
        let (epoch, last) = (producer.epoch(), producer.last_sequence());
        let opened = |name| {
            Op::Open(Open {
                producer: name,
                epoch: Some(epoch),
                last: Some(last),
                fresh: Some(producer.is_fresh()),
            })
        };
        shared.coverage.lock().sessions_opened += 1;
        // The session may have been opened before, by another producer or by this one
        // before a crash.
        let known = !shared.opened.lock().insert(name.clone());
        let anew = known && producer.is_fresh();
        let seen = &shared.seen;
        seen.lock().sessions.opened(&self.session, epoch, anew);
        let name = match &shared.forgotten {
            Some(forgotten) if anew => {
                invoked.info("the session was forgotten, and begins anew");
                *forgotten.lock().entry(self.session.clone()).or_default() += 1;
                shared.coverage.lock().sessions_forgotten += 1;
                let name = shared.historic(&self.session);
                self.disk.lock().sent.clear();
                shared.opened.lock().insert(name.clone());
                let again = recording.invoke(opened(name.clone()));
                again.ok(opened(name.clone()));
                name
            }
            _ => {
                invoked.ok(opened(name.clone()));
                name
            }
        };

        let mut under_way = FuturesUnordered::new();
        // Resend the latest few batches up to `last`, the session's last applied sequence. They
        // are duplicates, unless another producer on this session used the same sequences.
        let again: Vec<(u64, Sent)> = {
            let mut disk = self.disk.lock();
            disk.sent.retain(|sequence, _| *sequence <= last);
            let count = disk.sent.len();
            let from = count.saturating_sub(1 + usize::try_from(disk.random.below(6)).unwrap_or(0));
            disk.sent
                .iter()
                .skip(from)
                .map(|(sequence, sent)| (*sequence, sent.clone()))
                .collect()
        };
        for (sequence, sent) in again {
            match producer
                .append_at(sequence, sent.events(shared), sent.expected())
                .await
            {
                Ok(ticket) => under_way.push(self.outcome(shared, sent, true, ticket)),
                Err(_) => return Over::Reopen,
            }
        }
        let mut next = last + 1;
        loop {
            let phase = shared.phase();
            let full = under_way.len() >= self.window;
            // Speed up once the faults are healed. Slow producers that share a session would
            // fence each other for ever.
            let pace = match phase {
                Phase::Chaos => self.pace,
                Phase::Healed | Phase::Draining => self.pace.min(PACE_HEALED),
            };
            let wanted = phase != Phase::Draining
                && !(phase == Phase::Healed && self.disk.lock().alive)
                && !(phase == Phase::Chaos && self.disk.lock().values >= self.values_max);
            if under_way.is_empty() && phase == Phase::Draining {
                return Over::Done;
            }
            tokio::select! {
                biased;
                Some(went_on) = under_way.next() => {
                    if !went_on {
                        // A batch has failed. Before reopening the session, wait for the other
                        // batches in flight, so that their outcomes are recorded.
                        while under_way.next().await.is_some() {}
                        return Over::Reopen;
                    }
                    if phase == Phase::Healed {
                        self.disk.lock().alive = true;
                    }
                }
                () = shared.pause(pace), if !full => {
                    if !wanted {
                        continue;
                    }
                    let sent = self.new_batch(shared, &name, next, epoch);
                    if sent.expects_empty_hunt {
                        let values = sent.appends.iter().map(|append| append.v);
                        shared.never.lock().extend(values);
                    }
                    let ticket = producer.append_at(next, sent.events(shared), sent.expected()).await;
                    let Ok(ticket) = ticket else {
                        return Over::Reopen;
                    };
                    self.disk.lock().sent.insert(next, sent.clone());
                    under_way.push(self.outcome(shared, sent, false, ticket));
                    next += 1;
                }
            }
        }
    }

    fn new_batch(&self, shared: &Shared, name: &str, seq: u64, epoch: u64) -> Sent {
        let mut disk = self.disk.lock();
        let key = shared.log_key(disk.random.below(self.keys));
        let padding = match disk.random.below(20) {
            0 => usize::try_from(disk.random.below(20_000)).unwrap_or(0),
            _ => usize::try_from(disk.random.below(200)).unwrap_or(0),
        };
        let large = shared.large.swap(0, Ordering::Relaxed);
        let count = match disk.random.below(5) {
            0 if large == 0 => 2 + disk.random.below(3),
            _ => 1,
        };
        let first = self.serial * 1_000_000 + disk.values + 1;
        disk.values += count;
        let append = |v| Append {
            key: key.clone(),
            producer: name.to_owned(),
            seq,
            v,
            epoch: Some(epoch),
            batch: (count > 1).then_some(count),
            ..Append::default()
        };
        Sent {
            appends: (first..first + count).map(append).collect(),
            padding: padding.max(large),
            expects_empty_hunt: disk.random.one_in(16),
            level: match disk.random.below(32) {
                0 => 2,
                16 => 3,
                _ => FIRST_LEVEL,
            },
        }
    }

    /// Waits for the outcome of a batch, and records it. Returns whether the session can
    /// go on.
    fn outcome(
        self: &Arc<Self>,
        shared: &Shared,
        sent: Sent,
        again: bool,
        ticket: huntlog_client::Ticket<Appended>,
    ) -> BoxFuture<'static, bool> {
        let (shared, this) = (shared.clone(), Arc::clone(self));
        let began = shared.now();
        let op = if again { Op::Resend } else { Op::Append };
        let mut recordings: Vec<_> = sent
            .appends
            .iter()
            .map(|_| shared.recorder.client())
            .collect();
        Box::pin(async move {
            let (seq, count) = (sent.appends[0].seq, sent.appends.len());
            let batch = PendingBatch::invoke(&mut recordings, sent.appends, op);
            match ticket.await {
                Ok(appended) => {
                    shared.note_acknowledged(&this.session, &appended);
                    if !again && !appended.duplicate {
                        shared.judge_admitted(Write::Event, began);
                    }
                    if sent.level > FIRST_LEVEL {
                        shared.note_announced(sent.level, appended.log_index);
                    }
                    if sent.expects_empty_hunt && appended.outcomes.is_some() {
                        shared.violation("I9: a batch that expected another revision was applied");
                    }
                    let known = batch.answered(appended.outcomes.as_ref()).is_some();
                    let mut coverage = shared.coverage.lock();
                    coverage.duplicates += u64::from(appended.duplicate);
                    coverage.appends += 1;
                    coverage.batches += u64::from(count > 1);
                    coverage.retried += u64::from(appended.attempts > 1);
                    coverage.outcomes_dropped += u64::from(!known);
                    true
                }
                Err(error) if sent.expects_empty_hunt && is_mismatch(&error) => {
                    shared.coverage.lock().expectations_failed += 1;
                    shared.judge_append(&error);
                    if error.disposition() != Disposition::NotApplied {
                        shared.violation("I10: a batch that was refused may be applied after all");
                    }
                    batch.not_applied(&error);
                    true
                }
                Err(error) => {
                    note(&shared, &error);
                    shared.judge_append(&error);
                    if is_mismatch(&error) {
                        shared.violation("I9: a batch without an expectation was refused for one");
                    }
                    if is_refused(&error, ErrorReason::NotHere) {
                        shared.violation(format!("I13: a hunt's home refuses it: {error}"));
                    }
                    if again {
                        // Do not resend this batch again: another producer of the session may
                        // have used its sequence number.
                        this.disk.lock().sent.remove(&seq);
                    }
                    match error.disposition() {
                        Disposition::NotApplied => batch.not_applied(&error),
                        Disposition::Unknown => batch.unknown(&error),
                    }
                    false
                }
            }
        })
    }
}

impl Sent {
    fn events(&self, shared: &Shared) -> Vec<huntlog_client::proto::Event> {
        let event = |append: &Append| match self.level {
            FIRST_LEVEL => value_event(append, self.padding),
            _ => event::announced(&append.key, "", &append.v.to_string()),
        };
        let ruled = self.appends.first().filter(|_| self.level >= 3);
        let ruled = ruled.map(|append| {
            let definition = HuntDefinition {
                answer_rule: 2,
                ..definition()
            };
            event::hunt_created(
                &shared.hunt_here(&format!("ruled-{}", append.v)),
                definition,
            )
        });
        self.appends.iter().map(event).chain(ruled).collect()
    }

    fn expected(&self) -> Vec<ExpectedRevision> {
        let first = self.appends.first().filter(|_| self.expects_empty_hunt);
        first
            .map(|append| event::expect_no_event(&append.key))
            .into_iter()
            .collect()
    }
}

fn is_mismatch(error: &AppendError) -> bool {
    is_refused(error, ErrorReason::RevisionMismatch)
}

fn note(shared: &Shared, error: &AppendError) {
    let mut coverage = shared.coverage.lock();
    match error.cause() {
        Cause::Fenced => coverage.fenced += 1,
        Cause::SessionForgotten => coverage.batches_of_forgotten += 1,
        Cause::Refused(refusal) if refusal.reason == ErrorReason::FeatureLevel => {
            coverage.levels_refused += 1;
        }
        _ => {}
    }
    match error.disposition() {
        Disposition::NotApplied => coverage.not_applied += 1,
        Disposition::Unknown => coverage.unknown += 1,
    }
}
