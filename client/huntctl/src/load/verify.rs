//! Comparison of every node's log with the acknowledgements in a ledger.
//!
//! Each node is read from its own copy, with a stale read that waits until the node has
//! caught up with the cluster. These are the checks, with the invariants of
//! `docs/internals/invariants.md`:
//!
//! - every acknowledged event is at its offset, unchanged (I2);
//! - no batch occurs twice: a session's events come in sequence order, each batch within
//!   one log entry, with as many events as were accepted (I3, I5);
//! - no batch that was reported as not applied is in the log (I10);
//! - offsets have no gaps (I5; the reader checks that);
//! - all nodes have the same content, and equal digests at an equal applied index (I7).

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;
use std::time::{Duration, Instant};

use huntlog_client::{Client, ClientOptions, proto};
use prost::Message;
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::load::error::LoadError;
use crate::load::feedback::Feedback;
use crate::load::ledger::{self, AcknowledgedBatch, Record, fingerprint};
use crate::nodes::{NodeReport, check_admitted, only, survey};

/// The maximum number of faults to list for each node.
const TOLD: usize = 10;

/// The ledger, indexed for comparison.
struct Ledger {
    hunt: String,
    partition: u32,
    /// The batch and the fingerprint of each event, by offset.
    events: BTreeMap<u64, (usize, String)>,
    batches: Vec<AcknowledgedBatch>,
    by_name: HashMap<(String, u64), usize>,
    not_applied: HashSet<(String, u64)>,
}

impl Ledger {
    fn read(path: &Path) -> Result<Self, LoadError> {
        let mut ledger = Self {
            hunt: String::new(),
            partition: 0,
            events: BTreeMap::new(),
            batches: Vec::new(),
            by_name: HashMap::new(),
            not_applied: HashSet::new(),
        };
        for record in ledger::read(path)? {
            match record {
                Record::Run {
                    hunt, partition, ..
                } => {
                    ledger.hunt = hunt;
                    ledger.partition = partition;
                }
                Record::Batch(batch) => {
                    let index = ledger.batches.len();
                    for (offset, print) in &batch.accepted {
                        ledger.events.insert(*offset, (index, print.clone()));
                    }
                    let name = (batch.session.clone(), batch.sequence);
                    ledger.by_name.insert(name, index);
                    ledger.batches.push(batch);
                }
                Record::Failed {
                    session,
                    sequence,
                    not_applied,
                } => {
                    if not_applied {
                        ledger.not_applied.insert((session, sequence));
                    }
                }
            }
        }
        Ok(ledger)
    }

    fn acknowledged(&self) -> u64 {
        self.batches.iter().map(|batch| batch.events as u64).sum()
    }
}

/// The result of comparing all nodes with a ledger.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    /// The ledger's hunt.
    pub hunt: String,
    /// The number of events that the ledger records as acknowledged.
    pub acknowledged: u64,
    /// The offset up to which the nodes were read.
    pub end_offset: u64,
    /// The sums over all nodes.
    #[serde(flatten)]
    pub violations: Violations,
    /// Whether all nodes returned the same events.
    pub same_content: bool,
    /// The nodes' state digests at one `log_index`, and whether they are `equal`.
    pub digests: Value,
    /// The result for each node.
    pub nodes: Vec<Findings>,
}

/// Counts of events that contradict the ledger.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Violations {
    /// Acknowledged events that are missing or changed.
    pub lost: u64,
    /// Events that are in the log twice, or out of order.
    pub duplicated: u64,
    /// Events that are in the log although they were reported as not applied.
    pub unexpected: u64,
}

/// The result of checking one node's copy.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Findings {
    /// The node's client address.
    pub address: String,
    /// The number of events read.
    pub events: u64,
    /// The events that contradict the ledger.
    #[serde(flatten)]
    pub violations: Violations,
    /// The SHA-256 of all events read.
    pub content_sha256: String,
    /// Descriptions of the first violations.
    pub faults: Vec<String>,
}

impl Report {
    /// Whether every node holds exactly what was acknowledged.
    pub(crate) fn is_ok(&self) -> bool {
        self.violations == Violations::default()
            && self.same_content
            && self.digests["equal"] == true
    }
}

impl Findings {
    fn add_fault(&mut self, fault: String) {
        if self.faults.len() < TOLD {
            self.faults.push(fault);
        }
    }
}

/// Compares every replica of the ledger's partition with the ledger at `path`.
pub(crate) async fn run(
    client: &Client,
    options: &ClientOptions,
    path: &Path,
    feedback: Feedback,
) -> Result<Report, LoadError> {
    let ledger = Ledger::read(path)?;
    let reports = survey(client, options).await?;
    check_admitted(&reports)?;
    let reports = replicas_of(reports, ledger.partition);
    for report in &reports {
        if let Err(error) = &report.status {
            return Err(LoadError::Unavailable(format!(
                "{}: {error}",
                report.address
            )));
        }
    }
    let end = common_end(client, &ledger).await?;
    let mut nodes = Vec::new();
    for report in &reports {
        nodes.push(examine(&report.address, options, &ledger, end, feedback).await?);
    }
    let digests = compare_digests(client, options, ledger.partition).await?;
    let sum = |of: fn(&Violations) -> u64| nodes.iter().map(|it| of(&it.violations)).sum();
    Ok(Report {
        acknowledged: ledger.acknowledged(),
        hunt: ledger.hunt,
        end_offset: end,
        violations: Violations {
            lost: sum(|it| it.lost),
            duplicated: sum(|it| it.duplicated),
            unexpected: sum(|it| it.unexpected),
        },
        same_content: nodes
            .iter()
            .all(|it| it.content_sha256 == nodes[0].content_sha256),
        digests,
        nodes,
    })
}

/// Leaves out the nodes that placement has given no replica of `partition`: they would relay
/// another node's copy. Nobody is left out if no replica answers, so that the outage is reported.
fn replicas_of(mut reports: Vec<NodeReport>, partition: u32) -> Vec<NodeReport> {
    let mut statuses = reports.iter().flat_map(|report| &report.status);
    let is_placed = statuses.any(|status| status.placement_replicas > 0);
    let views = reports
        .iter()
        .filter_map(|report| report.partition(partition));
    if let Some(newest) = views
        .max_by_key(|view| view.digest_log_index)
        .filter(|_| is_placed)
    {
        let voters = Vec::from_iter(newest.members.iter().filter(|it| it.voter).cloned());
        reports.retain(|report| {
            voters.iter().any(|voter| match &report.status {
                Ok(status) => status.node_id == voter.node_id,
                Err(_) => report.address == voter.client_address,
            })
        });
    }
    reports
}

/// Returns the end of the log, below which every node must have every event.
async fn common_end(client: &Client, ledger: &Ledger) -> Result<u64, LoadError> {
    let acknowledged = ledger
        .events
        .last_key_value()
        .map_or(0, |(last, _)| last + 1);
    // This read is linearizable: the leader confirms the end with a quorum. A single node's
    // own end can be out of date.
    let mut reader = client.at(ledger.partition).read(proto::ReadRequest {
        from_offset: acknowledged,
        max_events: 1,
        ..Default::default()
    });
    match reader.next_page().await {
        Ok(_) => Ok(reader
            .end_offset()
            .unwrap_or(acknowledged)
            .max(acknowledged)),
        // The cluster's log ends before the last acknowledged event. Each node is read to
        // its end, and the missing events are then counted as lost.
        Err(huntlog_client::CallError::Refused(refusal))
            if refusal.reason == proto::ErrorReason::OutOfRange =>
        {
            Ok(acknowledged)
        }
        Err(error) => Err(error.into()),
    }
}

async fn examine(
    address: &str,
    options: &ClientOptions,
    ledger: &Ledger,
    end: u64,
    feedback: Feedback,
) -> Result<Findings, LoadError> {
    let mut findings = Findings {
        address: address.to_owned(),
        ..Findings::default()
    };
    if end == 0 {
        return Ok(findings);
    }
    let node = only(address, options)?.at(ledger.partition);
    let stale = proto::Stale { min_offset: end };
    let mut reader = node.read(proto::ReadRequest {
        max_events: end,
        consistency: Some(proto::Consistency {
            level: Some(proto::consistency::Level::Stale(stale)),
        }),
        ..Default::default()
    });
    let bar = (feedback.bar)(end, "verify");
    let mut content = Sha256::new();
    let mut sessions: HashMap<String, (u64, u64)> = HashMap::new();
    let mut seen = vec![0_usize; ledger.batches.len()];
    loop {
        let page = reader.next_page().await;
        let page = page.map_err(|error| LoadError::from(error).during(address))?;
        let Some(page) = page else {
            break;
        };
        bar.inc(page.len() as u64);
        for event in page {
            findings.events += 1;
            content.update(event.encode_to_vec());
            compare(ledger, &event, &mut seen, &mut sessions, &mut findings);
        }
    }
    bar.finish_and_clear();
    for (offset, _) in ledger.events.range(findings.events..) {
        findings.violations.lost += 1;
        findings.add_fault(format!("offset {offset}: lost, the node ends before it"));
    }
    for (batch, seen) in ledger.batches.iter().zip(seen) {
        let most = if batch.outcomes_known {
            batch.accepted.len()
        } else {
            batch.events
        };
        if seen > most {
            findings.violations.duplicated += (seen - most) as u64;
            findings.add_fault(format!(
                "session {}, batch {}: {seen} events in the log, {most} accepted",
                batch.session, batch.sequence
            ));
        }
    }
    findings.content_sha256 = hex::encode(content.finalize());
    Ok(findings)
}

fn compare(
    ledger: &Ledger,
    event: &proto::CommittedEvent,
    seen: &mut [usize],
    sessions: &mut HashMap<String, (u64, u64)>,
    findings: &mut Findings,
) {
    let (session, sequence, offset) = (&event.session, event.sequence, event.offset);
    if let Some((batch, print)) = ledger.events.get(&offset) {
        let batch = &ledger.batches[*batch];
        let same = batch.session == *session
            && batch.sequence == sequence
            && event.event.as_ref().map(fingerprint).as_ref() == Some(print);
        if !same {
            findings.violations.lost += 1;
            findings.add_fault(format!(
                "offset {offset}: acknowledged as of session {}, batch {}; the log has another event of session {session}, batch {sequence}",
                batch.session, batch.sequence
            ));
        }
    }
    if session.is_empty() {
        return;
    }
    let place = (sequence, event.log_index);
    match sessions.get_mut(session) {
        // Count a duplicate if the session's sequence goes backwards, or repeats in another log
        // entry.
        Some(last) if sequence <= last.0 && place != *last => {
            findings.violations.duplicated += 1;
            findings.add_fault(format!(
                "offset {offset}: session {session}, batch {sequence} after batch {}",
                last.0
            ));
        }
        Some(last) => *last = place,
        None => {
            sessions.insert(session.clone(), place);
        }
    }
    let name = (session.clone(), sequence);
    if let Some(batch) = ledger.by_name.get(&name) {
        seen[*batch] += 1;
    } else if ledger.not_applied.contains(&name) {
        findings.violations.unexpected += 1;
        findings.add_fault(format!(
            "offset {offset}: session {session}, batch {sequence} was reported as not applied"
        ));
    }
}

/// Compares the digests of all nodes at the same applied index.
async fn compare_digests(
    client: &Client,
    options: &ClientOptions,
    partition: u32,
) -> Result<Value, LoadError> {
    let deadline = Instant::now() + options.timeout;
    let mut observed: BTreeMap<u64, BTreeMap<u64, String>> = BTreeMap::new();
    loop {
        let reports = replicas_of(survey(client, options).await?, partition);
        for report in &reports {
            if let Some((node, index, digest)) = digest_of(report, partition) {
                observed.entry(index).or_default().insert(node, digest);
            }
        }
        let complete = observed
            .iter()
            .rev()
            .find(|(_, nodes)| nodes.len() == reports.len());
        if let Some((index, nodes)) = complete {
            let first = nodes.values().next();
            let equal = nodes.values().all(|digest| Some(digest) == first);
            return Ok(json!({"log_index": index, "equal": equal, "nodes": nodes}));
        }
        if Instant::now() >= deadline {
            return Err(LoadError::Unavailable(
                "the nodes did not reach the same applied index in time; is something still writing?"
                    .to_owned(),
            ));
        }
        // A follower learns of the last commit with the next heartbeat.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn digest_of(report: &NodeReport, partition: u32) -> Option<(u64, u64, String)> {
    let node = report.status.as_ref().ok()?.node_id;
    let partition = report.partition(partition)?;
    let digest = hex::encode(&partition.digest);
    Some((node, partition.digest_log_index, digest))
}
