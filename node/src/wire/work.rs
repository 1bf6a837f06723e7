//! The messages of a group's workers: attaching, receipts, settlements and acknowledgements.

use std::fmt;

use huntlog_machine::groups::{Ack, Key, Stale};
use huntlog_proto::v1;
use xxhash_rust::xxh3::xxh3_64;

use super::faults::{Faults, InvalidRequest};
use super::group::DAY_MS;
use crate::limits;

/// The name of one delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Receipt {
    pub(crate) key: Key,
    pub(crate) first_offset: u64,
    pub(crate) last_offset: u64,
    pub(crate) fence: u64,
    pub(crate) attempt: u32,
    pub(crate) replay: bool,
}

/// A worker's verdict on a delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    Failed {
        park: bool,
        delay_ms: Option<u64>,
        reason: String,
    },
    Unavailable {
        delay_ms: Option<u64>,
        reason: String,
    },
}

/// A checked `WorkRequest`, without its `Attach`.
#[derive(Debug, Clone, Default)]
pub(crate) struct WorkerMessage {
    pub(crate) settlements: Vec<(Receipt, Outcome)>,
    pub(crate) started: Vec<Receipt>,
    pub(crate) stopping: bool,
    pub(crate) alive: u64,
    pub(crate) leave: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Attach {
    pub(crate) worker: String,
    pub(crate) nonce: u64,
    pub(crate) epoch: u64,
    pub(crate) credit: u32,
    pub(crate) in_flight: Vec<Receipt>,
    pub(crate) announces_starts: bool,
}

/// Checks a list of deliveries that a worker has in flight.
fn check_receipts(faults: &mut Faults, receipts: &[v1::Receipt], path: &str) -> Vec<Receipt> {
    let receipts = faults.at_most(receipts, limits::WORKER_CREDIT_MAX as usize, path);
    let check = |(at, receipt)| check_receipt(faults, receipt, format_args!("{path}[{at}]"));
    receipts.iter().enumerate().map(check).collect()
}

fn check_receipt(faults: &mut Faults, receipt: &v1::Receipt, path: fmt::Arguments<'_>) -> Receipt {
    if receipt.attempt == 0 || receipt.first_offset > receipt.last_offset {
        faults.add(
            path,
            "no delivery has this receipt: send the delivery's own, unchanged",
        );
    }
    Receipt {
        key: faults.key(&receipt.hunt, &receipt.player, path),
        first_offset: receipt.first_offset,
        last_offset: receipt.last_offset,
        fence: receipt.fence,
        attempt: receipt.attempt,
        replay: receipt.replay,
    }
}

/// Checks the first message of a worker's stream.
pub(crate) fn attach_from_proto(request: &v1::WorkRequest) -> Result<Attach, InvalidRequest> {
    let Some(attach) = &request.attach else {
        return Err(InvalidRequest::of_field(
            "attach",
            "the first message needs it",
        ));
    };
    let mut faults = Faults::default();
    faults.name(&attach.group, limits::GROUP_NAME_BYTES_MAX, "attach.group");
    faults.name(
        &attach.worker,
        limits::WORKER_NAME_BYTES_MAX,
        "attach.worker",
    );
    if !(8..=64).contains(&attach.nonce.len()) {
        faults.add("attach.nonce", "a nonce has 8 to 64 bytes");
    }
    if request.alive == 0 {
        faults.add("alive", "the first message needs a number above 0");
    }
    let credit = faults.within(
        Some(attach.credit),
        0,
        1..=limits::WORKER_CREDIT_MAX,
        "attach.credit",
    );
    let attach = Attach {
        worker: attach.worker.clone(),
        nonce: xxh3_64(&attach.nonce),
        epoch: attach.epoch,
        credit,
        in_flight: check_receipts(&mut faults, &attach.in_hand, "attach.in_hand"),
        announces_starts: attach.announces_starts,
    };
    faults.finish(attach)
}

pub(crate) fn worker_message(request: &v1::WorkRequest) -> Result<WorkerMessage, InvalidRequest> {
    use v1::SettlementOutcome;
    let mut faults = Faults::default();
    let settlements = faults.at_most(&request.settlements, limits::SETTLEMENTS_MAX, "settlements");
    let mut checked = Vec::with_capacity(settlements.len());
    let missing = v1::Receipt::default();
    for (at, settlement) in settlements.iter().enumerate() {
        let receipt = settlement.receipt.as_ref().unwrap_or(&missing);
        let receipt = check_receipt(
            &mut faults,
            receipt,
            format_args!("settlements[{at}].receipt"),
        );
        let delay_ms = faults.duration_ms(
            settlement.delay,
            0..=DAY_MS,
            format_args!("settlements[{at}].delay"),
        );
        let delay_ms = delay_ms.map(u64::from);
        let end = settlement
            .reason
            .floor_char_boundary(limits::GROUP_REASON_BYTES_MAX);
        let reason = settlement.reason[..end].to_owned();
        let outcome = match settlement.outcome() {
            SettlementOutcome::Done => Outcome::Done,
            SettlementOutcome::Unavailable => Outcome::Unavailable { delay_ms, reason },
            failure @ (SettlementOutcome::Retry | SettlementOutcome::Park) => Outcome::Failed {
                park: failure == SettlementOutcome::Park,
                delay_ms,
                reason,
            },
            SettlementOutcome::Unspecified => {
                faults.add(
                    format_args!("settlements[{at}].outcome"),
                    "an outcome is needed",
                );
                continue;
            }
        };
        checked.push((receipt, outcome));
    }
    let message = WorkerMessage {
        settlements: checked,
        started: check_receipts(&mut faults, &request.started, "started"),
        stopping: request.stopping,
        alive: request.alive,
        leave: request.leave,
    };
    faults.finish(message)
}

/// Checks the acknowledgements of a batch. The session's name ties them to a worker, so that
/// the scope of an identity's sessions also limits what it can settle.
pub(super) fn acks_from_proto(batch: &v1::Batch, faults: &mut Faults) -> Vec<Ack> {
    let receipts = faults.at_most(&batch.acks, limits::BATCH_ACKS_MAX, "batch.acks");
    let group = batch
        .session
        .strip_prefix("group/")
        .and_then(|rest| rest.split_once('/'));
    if group.is_none() && !receipts.is_empty() {
        faults.add(
            "batch.session",
            "a batch with acknowledgements needs a session `group/GROUP/WORKER`",
        );
    }
    let (group, worker) = group.unwrap_or_default();
    let ack = |(at, receipt): (usize, &v1::Receipt)| {
        let receipt = check_receipt(faults, receipt, format_args!("batch.acks[{at}]"));
        Ack {
            group: group.to_owned(),
            worker: worker.split('/').take(1).collect(),
            key: receipt.key,
            first_offset: receipt.first_offset,
            last_offset: receipt.last_offset,
            fence: receipt.fence,
            replay: receipt.replay,
        }
    };
    let acks: Vec<Ack> = receipts.iter().enumerate().map(ack).collect();
    let keys: std::collections::BTreeSet<_> = acks.iter().map(|ack| &ack.key).collect();
    if keys.len() < acks.len() {
        faults.add(
            "batch.acks",
            "a key has one delivery at a time, and one is named twice",
        );
    }
    acks
}

/// Returns the API name of a stale-acknowledgement reason.
pub(crate) fn stale_name(why: Stale) -> &'static str {
    match why {
        Stale::GroupUnknown => "group_unknown",
        Stale::Fenced => "fenced",
        Stale::Done => "done",
        Stale::NotDelivered => "not_delivered",
        Stale::Rejected(_) => "rejected",
    }
}

pub(crate) fn receipt_to_proto(receipt: &Receipt) -> v1::Receipt {
    let (hunt, player) = receipt.key.ids();
    v1::Receipt {
        hunt: hunt.to_owned(),
        player: player.to_owned(),
        first_offset: receipt.first_offset,
        last_offset: receipt.last_offset,
        fence: receipt.fence,
        attempt: receipt.attempt,
        replay: receipt.replay,
    }
}
