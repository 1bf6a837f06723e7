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
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use huntlog_client::{CallError, Client, ClientOptions, proto};
use prost::Message;
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::failure::Failure;
use crate::nodes::{NodeReport, check_admitted, only, survey};
use crate::output::{self, Format};
use crate::progress;
use crate::run::ledger::{self, AcknowledgedBatch, Record, fingerprint};

/// The maximum number of faults to list for each node.
const TOLD: usize = 10;

#[derive(Default)]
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
    fn read(path: &Path) -> Result<Self, Failure> {
        let mut ledger = Self::default();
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
}

/// The result of checking one node's copy.
#[derive(Debug, Default, Serialize)]
struct Findings {
    address: String,
    events: u64,
    /// Acknowledged events that are missing or changed.
    lost: u64,
    /// Events that are in the log twice, or out of order.
    duplicated: u64,
    /// Events that are in the log although they were reported as not applied.
    unexpected: u64,
    /// The SHA-256 of all events read.
    content_sha256: String,
    /// Descriptions of the first violations.
    faults: Vec<String>,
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
    format: Format,
    path: &Path,
) -> Result<(), Failure> {
    let ledger = Ledger::read(path)?;
    let reports = survey(client, options).await?;
    check_admitted(&reports)?;
    let reports = replicas_of(reports, ledger.partition);
    for NodeReport {
        address, status, ..
    } in &reports
    {
        if let Err(error) = status {
            return Err(Failure::Unavailable(format!("{address}: {error}")));
        }
    }
    let end = common_end(client, &ledger).await?;
    let mut nodes = Vec::new();
    for report in &reports {
        nodes.push(examine(&report.address, options, &ledger, end).await?);
    }
    let digests = compare_digests(client, options, ledger.partition).await?;
    report(format, &ledger, end, &nodes, &digests)
}

/// Prints the findings, and fails unless every node holds exactly what was acknowledged.
fn report(
    format: Format,
    ledger: &Ledger,
    end: u64,
    nodes: &[Findings],
    digests: &Value,
) -> Result<(), Failure> {
    let acknowledged: usize = ledger.batches.iter().map(|batch| batch.events).sum();
    let lost: u64 = nodes.iter().map(|it| it.lost).sum();
    let duplicated: u64 = nodes.iter().map(|it| it.duplicated).sum();
    let unexpected: u64 = nodes.iter().map(|it| it.unexpected).sum();
    let same_content = nodes
        .iter()
        .all(|it| it.content_sha256 == nodes[0].content_sha256);
    let (same_digests, index) = (digests["equal"] == true, &digests["log_index"]);
    if format == Format::Json {
        output::json(&json!({
            "hunt": ledger.hunt,
            "acknowledged": acknowledged,
            "end_offset": end,
            "lost": lost,
            "duplicated": duplicated,
            "unexpected": unexpected,
            "same_content": same_content,
            "digests": digests,
            "nodes": nodes,
        }))?;
    } else {
        for node in nodes {
            output::line(&format!(
                "{}: {} events read back, lost = {}, duplicated = {}",
                node.address, node.events, node.lost, node.duplicated
            ))?;
            for fault in &node.faults {
                output::line(&format!("  {fault}"))?;
            }
        }
        let [content, digests] =
            [same_content, same_digests].map(|is| if is { "equal" } else { "DIFFERENT" });
        output::lines(&format!(
            "acknowledged {acknowledged}, lost = {lost}, duplicated = {duplicated}, unexpected = {unexpected}\n\
             content {content}, digests {digests} at log index {index}"
        ))?;
    }
    if lost + duplicated + unexpected > 0 || !same_content || !same_digests {
        let words = "the nodes do not hold exactly what was acknowledged";
        return Err(Failure::Refused(words.to_owned()));
    }
    Ok(())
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
async fn common_end(client: &Client, ledger: &Ledger) -> Result<u64, Failure> {
    let acknowledged = ledger
        .events
        .last_key_value()
        .map_or(0, |(last, _)| last + 1);
    match log_end(&client.at(ledger.partition), acknowledged).await {
        Ok(end) => Ok(end),
        // The cluster's log ends before the last acknowledged event. Each node is read to
        // its end, and the missing events are then counted as lost.
        Err(CallError::Refused(refusal)) if refusal.reason == proto::ErrorReason::OutOfRange => {
            Ok(acknowledged)
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns the end of the client's partition, and at least `from_offset`. The read is linearizable:
/// the leader confirms the end with a quorum. A single node's own end can be out of date.
pub(crate) async fn log_end(client: &Client, from_offset: u64) -> Result<u64, CallError> {
    client.layout().await?; // Otherwise a node reports this client as one that misses pools.
    let mut reader = client.read(proto::ReadRequest {
        from_offset,
        max_events: 1,
        ..Default::default()
    });
    reader.next_page().await?;
    Ok(reader.end_offset().unwrap_or_default().max(from_offset))
}

/// Returns the consistency of a read from a node's own copy, once that has reached `min_offset`.
pub(crate) fn own_copy(min_offset: u64) -> proto::Consistency {
    let level = proto::consistency::Level::Stale(proto::Stale { min_offset });
    proto::Consistency { level: Some(level) }
}

/// Reads a node's own copy from the first of `offsets`, once that copy has them all. Reads to its
/// end if `max_events` is 0.
pub(crate) async fn read_back(
    node: &Client,
    offsets: Range<u64>,
    max_events: u64,
    visit: &mut impl FnMut(&proto::CommittedEvent),
) -> Result<(), CallError> {
    node.layout().await?; // As in `log_end`.
    let mut reader = node.read(proto::ReadRequest {
        from_offset: offsets.start,
        max_events,
        consistency: Some(own_copy(offsets.end)),
        ..Default::default()
    });
    let bar = progress::bar(offsets.end - offsets.start, "verify");
    while let Some(page) = reader.next_page().await? {
        bar.inc(page.len() as u64);
        page.iter().for_each(&mut *visit);
    }
    bar.finish_and_clear();
    Ok(())
}

async fn examine(
    address: &str,
    options: &ClientOptions,
    ledger: &Ledger,
    end: u64,
) -> Result<Findings, Failure> {
    let mut findings = Findings {
        address: address.to_owned(),
        ..Findings::default()
    };
    if end == 0 {
        return Ok(findings);
    }
    let node = only(address, options)?.at(ledger.partition);
    let mut content = Sha256::new();
    let mut sessions: HashMap<String, (u64, u64)> = HashMap::new();
    let mut seen = vec![0_usize; ledger.batches.len()];
    let mut visit = |event: &proto::CommittedEvent| {
        findings.events += 1;
        content.update(event.encode_to_vec());
        compare(ledger, event, &mut seen, &mut sessions, &mut findings);
    };
    let read = read_back(&node, 0..end, end, &mut visit).await;
    read.map_err(|error| Failure::from(error).during(address))?;
    for (offset, _) in ledger.events.range(findings.events..) {
        findings.lost += 1;
        findings.add_fault(format!("offset {offset}: lost, the node ends before it"));
    }
    for (batch, seen) in ledger.batches.iter().zip(seen) {
        let most = if batch.outcomes_known {
            batch.accepted.len()
        } else {
            batch.events
        };
        if seen > most {
            findings.duplicated += (seen - most) as u64;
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
            findings.lost += 1;
            findings.add_fault(format!(
                "offset {offset}: acknowledged as of session {}, batch {}; the log has another event of session {session}, batch {sequence}",
                batch.session, batch.sequence
            ));
        }
    }
    // The clock's events have no sequence, and an idempotency key may return after its window.
    if sequence == 0 {
        return;
    }
    let place = (sequence, event.log_index);
    match sessions.get_mut(session) {
        // Count a duplicate if the session's sequence goes backwards, or repeats in another log
        // entry.
        Some(last) if sequence <= last.0 && place != *last => {
            findings.duplicated += 1;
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
        findings.unexpected += 1;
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
) -> Result<Value, Failure> {
    let deadline = Instant::now() + options.timeout;
    let mut observed: BTreeMap<u64, BTreeMap<u64, String>> = BTreeMap::new();
    loop {
        let reports = replicas_of(survey(client, options).await?, partition);
        for report in &reports {
            if let (Ok(node), Some(replica)) = (&report.status, report.partition(partition)) {
                let digests = observed.entry(replica.digest_log_index).or_default();
                digests.insert(node.node_id, hex::encode(&replica.digest));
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
            return Err(Failure::Unavailable(
                "the nodes did not reach the same applied index in time; is something still writing?"
                    .to_owned(),
            ));
        }
        // A follower learns of the last commit with the next heartbeat.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
