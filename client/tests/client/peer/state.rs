//! Sessions and the log, as `event_service.proto` defines them, and the scripted faults.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use huntlog_client::proto;
use prost::Message;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tonic::Code;

use super::hunt::Hunts;

/// A fault of one append.
#[derive(Debug, Clone)]
pub(crate) enum Fault {
    /// The append is applied and never answered, since the stream breaks or stays silent.
    LoseAnswer { breaks: bool },
    /// The stream breaks before the append is applied.
    LoseRequest,
    /// The append is answered with this failure, whether it was applied or not.
    Refuse { failure: Failure, applied: bool },
    /// The append is applied, but its answer has the sequence of a batch that was never
    /// sent.
    Misnumber,
}

/// A failure, reported in band or in a status.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub code: Code,
    pub reason: &'static str,
    pub not_applied: bool,
    pub retry_after: Option<Duration>,
    pub metadata: Vec<(&'static str, String)>,
}

/// Creates a refusal for this reason.
pub(crate) fn refuse(reason: &'static str, not_applied: bool) -> Fault {
    Fault::Refuse {
        applied: !not_applied,
        failure: failure(Code::Unavailable, reason, not_applied),
    }
}

pub(crate) fn failure(code: Code, reason: &'static str, not_applied: bool) -> Failure {
    let retry = matches!(code, Code::Unavailable | Code::ResourceExhausted);
    Failure {
        code,
        reason,
        not_applied,
        retry_after: retry.then_some(Duration::from_millis(1)),
        metadata: Vec::new(),
    }
}

/// Creates the refusal of a full cluster.
pub(crate) fn no_room() -> Failure {
    let mut no_room = failure(Code::ResourceExhausted, "NO_ROOM", true);
    no_room
        .metadata
        .push(("advice", "delete a hunt".to_owned()));
    no_room
}

/// Refuses one append as a full cluster does.
pub(crate) fn refuse_for_room() -> Fault {
    Fault::Refuse {
        applied: false,
        failure: no_room(),
    }
}

#[derive(Debug, Default)]
pub(crate) struct Session {
    epoch: u64,
    nonce: Vec<u8>,
    last_sequence: u64,
    results: BTreeMap<u64, (Vec<u8>, Result<proto::AppendResponse, Failure>)>,
}

pub(crate) struct State {
    /// The partitions from 1 on. This state itself is partition 0.
    pub others: Vec<State>,
    /// The pools, which take the last of the partitions.
    pub pools: Vec<proto::Pool>,
    /// The number of status requests that are still to be answered without the pools.
    pub lagging_statuses: u32,
    /// The nodes that have a replica; empty if all have.
    pub replica_ids: Vec<u64>,
    /// The responses to the next requests for the placement. The last one is repeated.
    pub placements: VecDeque<proto::GetPlacementResponse>,
    /// The node of each subscription so far, and whether it has announced that it knows pools.
    pub subscriptions: Vec<(usize, bool)>,
    pub leader: Option<usize>,
    pub term: u64,
    pub cluster_id: String,
    pub version: &'static str,
    /// The node of each `WatchCluster` call so far.
    pub watches: Vec<usize>,
    pub log: Vec<proto::CommittedEvent>,
    /// The offset below which events have been removed.
    pub released: u64,
    pub hunts: Hunts,
    /// The partitions that `LocateHunt` reports.
    pub homes: HashMap<String, u32>,
    /// The faults to inject into the next appends, one entry per append.
    pub faults: VecDeque<Option<Fault>>,
    /// The generator of random faults, and the share of appends that they hit.
    pub chaos: Option<(StdRng, f64)>,
    /// Whether openings of sessions are refused as NO_ROOM, and how many have been.
    pub refuses_openings: bool,
    pub refused_openings: usize,
    /// The number of messages with settlements that are still to be refused as NO_ROOM.
    pub settlements_to_refuse: usize,
    /// The settlements that the group has received, apart from those.
    pub settlements: Vec<proto::Settlement>,
    /// Whether answers are held back.
    pub hold: bool,
    /// The node that holds back all its responses.
    pub hung: Option<usize>,
    /// The node that refuses appends as DRAINING.
    pub draining: Option<usize>,
    /// The number of events after which every read and subscription breaks.
    pub break_reads_after: Option<usize>,
    /// The number of results stored for each session.
    pub results_kept: usize,
    /// The logs of nodes that differ from the common log.
    pub tampered: HashMap<usize, Vec<proto::CommittedEvent>>,
    /// Appends received and not answered, by session.
    pub unanswered: HashMap<String, usize>,
    /// The maximum number of unanswered appends of one session so far.
    pub unanswered_max: usize,
    /// The maximum number of unanswered appends of all sessions together so far.
    pub unanswered_total_max: usize,
    /// Appends received, by node.
    pub received: HashMap<usize, u64>,
    /// Requests for the status, by node.
    pub asked: HashMap<usize, u64>,
    pub connections: usize,
    pub sessions: BTreeMap<String, Session>,
    /// The first batch of each idempotency key, with its result.
    keys: HashMap<String, (proto::Batch, Result<proto::AppendResponse, Failure>)>,
    pub unary_appends: u64,
    index: u64,
}

impl State {
    pub(crate) fn new() -> Self {
        Self {
            others: Vec::new(),
            pools: Vec::new(),
            lagging_statuses: 0,
            replica_ids: Vec::new(),
            placements: VecDeque::new(),
            subscriptions: Vec::new(),
            leader: Some(0),
            term: 0,
            cluster_id: "c".repeat(32),
            version: env!("CARGO_PKG_VERSION"),
            watches: Vec::new(),
            homes: HashMap::new(),
            log: Vec::new(),
            released: 0,
            hunts: Hunts::default(),
            faults: VecDeque::new(),
            chaos: None,
            refuses_openings: false,
            refused_openings: 0,
            settlements_to_refuse: 0,
            settlements: Vec::new(),
            hold: false,
            hung: None,
            draining: None,
            break_reads_after: None,
            results_kept: 64,
            tampered: HashMap::new(),
            unanswered: HashMap::new(),
            unanswered_max: 0,
            unanswered_total_max: 0,
            received: HashMap::new(),
            asked: HashMap::new(),
            connections: 0,
            sessions: BTreeMap::new(),
            keys: HashMap::new(),
            unary_appends: 0,
            index: 0,
        }
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.others)
    }

    pub(crate) fn add_pool(&mut self, name: &str, partition_count: u32) {
        self.pools.push(proto::Pool {
            name: name.to_owned(),
            first_partition: u32::try_from(self.partitions().count()).expect("small"),
            partition_count,
        });
        self.others
            .extend((0..partition_count).map(|_| Self::new()));
    }

    pub(crate) fn original_partitions(&self) -> u32 {
        let all = u32::try_from(self.partitions().count()).expect("small");
        self.pools.first().map_or(all, |pool| pool.first_partition)
    }

    /// Refuses the first of `hunts` that belongs to a pool, unless `partition` is its own.
    pub(crate) fn check_homes<'a>(
        &self,
        partition: u32,
        hunts: impl IntoIterator<Item = &'a String>,
    ) -> Result<(), Failure> {
        let layout = huntlog_client::layout_of(&proto::GetStatusResponse {
            partition_count: self.original_partitions(),
            pools: self.pools.clone(),
            ..Default::default()
        });
        for hunt in hunts {
            let home = layout.partition_of(hunt);
            if home.0 != partition && layout.pool_of(home).is_some() {
                let mut refused = failure(Code::FailedPrecondition, "NOT_HERE", true);
                refused.metadata.push(("hunt", hunt.clone()));
                return Err(refused);
            }
        }
        Ok(())
    }

    pub(crate) fn at(&mut self, partition: u32) -> &mut Self {
        match partition.checked_sub(1) {
            Some(index) => &mut self.others[index as usize],
            None => self,
        }
    }

    pub(crate) fn unanswered_total(&self) -> usize {
        self.unanswered.values().sum()
    }

    pub(crate) fn log_index(&self) -> u64 {
        self.index
    }

    /// Starts random faults of every kind, which hit this share of appends.
    pub(crate) fn begin_chaos(&mut self, seed: u64, share: f64) {
        self.chaos = Some((StdRng::seed_from_u64(seed), share));
    }

    pub(crate) fn next_fault(&mut self) -> Option<Fault> {
        if let Some(fault) = self.faults.pop_front() {
            return fault;
        }
        let (rng, share) = self.chaos.as_mut()?;
        if !rng.random_bool(*share) {
            return None;
        }
        Some(match rng.random_range(0..7) {
            0 => Fault::LoseAnswer { breaks: true },
            1 => Fault::LoseRequest,
            2 => refuse("LEADERSHIP_LOST", false),
            3 => refuse("NO_LEADER", true),
            5 => Fault::Misnumber,
            4 => {
                let mut lost = refuse("LEADERSHIP_LOST", false);
                if let Fault::Refuse { applied, .. } = &mut lost {
                    *applied = false;
                }
                lost
            }
            _ => Fault::Refuse {
                applied: false,
                failure: failure(Code::ResourceExhausted, "OVERLOADED", true),
            },
        })
    }

    pub(crate) fn sessions(&self) -> impl Iterator<Item = proto::SessionInfo> {
        self.sessions
            .iter()
            .map(|(name, session)| proto::SessionInfo {
                session: name.clone(),
                epoch: session.epoch,
                last_sequence: session.last_sequence,
                idle: None,
            })
    }

    pub(crate) fn open(
        &mut self,
        request: &proto::OpenSessionRequest,
    ) -> Result<proto::OpenSessionResponse, Failure> {
        if self.refuses_openings {
            self.refused_openings += 1;
            return Err(no_room());
        }
        self.index += 1;
        let name = request.session.as_str();
        let nonce = &request.nonce;
        let fresh = !self.sessions.contains_key(name);
        let session = self.sessions.entry(name.to_owned()).or_default();
        if session.nonce != *nonce {
            if !fresh && request.epoch != 0 && request.epoch != session.epoch {
                return Err(failure(Code::FailedPrecondition, "FENCED", true));
            }
            session.epoch = self.index;
            session.nonce = nonce.to_vec();
        }
        Ok(proto::OpenSessionResponse {
            partition: 0,
            epoch: session.epoch,
            last_sequence: session.last_sequence,
            fresh: fresh || session.last_sequence == 0,
            rejected: None,
        })
    }

    pub(crate) fn append(
        &mut self,
        batch: &proto::Batch,
    ) -> Result<proto::AppendResponse, Failure> {
        self.append_if(Ok(()), batch)
    }

    /// Uses up the batch's sequence, and applies the batch unless `verdict` refuses it.
    pub(crate) fn append_if(
        &mut self,
        verdict: Result<(), Failure>,
        batch: &proto::Batch,
    ) -> Result<proto::AppendResponse, Failure> {
        self.index += 1;
        let precondition = |reason| failure(Code::FailedPrecondition, reason, true);
        if !batch.idempotency_key.is_empty() {
            return self.append_keyed(batch);
        }
        let Some(session) = self.sessions.get_mut(&batch.session) else {
            return Err(precondition("SESSION_UNKNOWN"));
        };
        if batch.epoch != session.epoch {
            return Err(precondition("FENCED"));
        }
        let expected = session.last_sequence + 1;
        if batch.sequence > expected {
            let mut gap = precondition("SEQUENCE_GAP");
            gap.metadata.push(("expected", expected.to_string()));
            return Err(gap);
        }
        let payload = proto::Batch {
            session: String::new(),
            epoch: 0,
            sequence: 0,
            ..batch.clone()
        }
        .encode_to_vec();
        if batch.sequence < expected {
            return match session.results.get(&batch.sequence) {
                Some((before, _)) if *before != payload => Err(precondition("PAYLOAD_MISMATCH")),
                Some((_, result)) => result.clone().map(|answer| proto::AppendResponse {
                    duplicate: true,
                    ..answer
                }),
                None => Ok(proto::AppendResponse {
                    session: batch.session.clone(),
                    sequence: batch.sequence,
                    duplicate: true,
                    outcomes_dropped: true,
                    ..Default::default()
                }),
            };
        }
        session.last_sequence = batch.sequence;
        let result = verdict.and_then(|()| self.apply(batch));
        let kept = self.results_kept;
        let session = self.sessions.get_mut(&batch.session).expect("found above");
        session
            .results
            .insert(batch.sequence, (payload, result.clone()));
        while session.results.len() > kept {
            session.results.pop_first();
        }
        result
    }

    fn append_keyed(&mut self, batch: &proto::Batch) -> Result<proto::AppendResponse, Failure> {
        match self.keys.get(&batch.idempotency_key) {
            Some((first, _)) if first != batch => {
                Err(failure(Code::FailedPrecondition, "KEY_REUSED", true))
            }
            Some((_, result)) => result.clone().map(|answer| proto::AppendResponse {
                duplicate: true,
                ..answer
            }),
            None => {
                let result = self.apply(batch);
                let first = (batch.clone(), result.clone());
                self.keys.insert(batch.idempotency_key.clone(), first);
                result
            }
        }
    }

    fn apply(&mut self, batch: &proto::Batch) -> Result<proto::AppendResponse, Failure> {
        for expected in &batch.expected_revisions {
            let actual = self.hunts.revision(&expected.hunt);
            let wanted = match expected.expected {
                Some(proto::expected_revision::Expected::Exactly(revision)) => revision,
                _ => 0,
            };
            if wanted != actual {
                let mut mismatch = failure(Code::FailedPrecondition, "REVISION_MISMATCH", true);
                mismatch.metadata.push(("actual", actual.to_string()));
                return Err(mismatch);
            }
        }
        let outcomes = batch.events.iter().map(|event| self.decide(batch, event));
        Ok(proto::AppendResponse {
            session: batch.session.clone(),
            sequence: batch.sequence,
            outcomes: outcomes.collect(),
            log_index: self.index,
            ..Default::default()
        })
    }

    fn decide(&mut self, batch: &proto::Batch, event: &proto::Event) -> proto::EventOutcome {
        use proto::event_outcome::Outcome;
        let offset = self.log.len() as u64;
        let outcome = match self.hunts.apply(event, offset) {
            Ok((revision, effects)) => {
                self.log.push(proto::CommittedEvent {
                    offset,
                    revision,
                    log_index: self.index,
                    origin: proto::Origin::Client.into(),
                    session: batch.session.clone(),
                    sequence: batch.sequence,
                    event: Some(event.clone()),
                    effects: effects.clone(),
                    ..Default::default()
                });
                Outcome::Accepted(proto::Accepted {
                    offset,
                    revision,
                    effects,
                })
            }
            Err(reason) => Outcome::Rejected(proto::Rejected {
                reason: reason.into(),
                ..Default::default()
            }),
        };
        proto::EventOutcome {
            outcome: Some(outcome),
        }
    }

    /// Returns the log as this node has it.
    pub(crate) fn log_of(&self, node: usize) -> Vec<proto::CommittedEvent> {
        self.tampered.get(&node).unwrap_or(&self.log).clone()
    }
}
