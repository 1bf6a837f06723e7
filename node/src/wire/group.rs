//! The messages of groups: policies, controls, receipts, and the answers about them.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use huntlog_machine::groups::{
    Ack, Backoff, ConsumerGroup, Control, Gap, Key, KeyOrder, KeyState, OnExhausted, Parked,
    Policy, Selection, Stale,
};
use huntlog_machine::history::Filter;
use huntlog_machine::{Timestamp, composed};
use huntlog_proto::v1;
use xxhash_rust::xxh3::xxh3_64;

use super::faults::{Faults, InvalidRequest};
use super::filter::{check_filter, filter_to_proto};
use super::time::{timestamp_from_proto, timestamp_of_ms};
use crate::limits;

const DAY_MS: u32 = 86_400_000;

/// A place in a partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Position {
    Beginning,
    End,
    Offset(u64),
    /// A log time, in milliseconds since 1970.
    Time(u64),
}

/// A change of a group, before a leader has looked up its position.
#[derive(Debug, Clone)]
pub(crate) enum GroupRequest {
    Create(Policy, Position),
    Update(Policy),
    Delete,
    Reset {
        request: u64,
        to: Position,
        dry_run: bool,
    },
    Control {
        request: u64,
        control: Control,
    },
}

/// A checked change of a group, with the partitions that it concerns.
#[derive(Debug, Clone)]
pub(crate) struct GroupOrder {
    pub(crate) group: String,
    pub(crate) partitions: Vec<u32>,
    pub(crate) request: GroupRequest,
}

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
        delay_ms: u64,
    },
}

/// A checked `Attach`.
#[derive(Debug, Clone)]
pub(crate) struct Attach {
    pub(crate) worker: String,
    pub(crate) nonce: u64,
    pub(crate) epoch: u64,
    pub(crate) credit: u32,
    pub(crate) in_hand: Vec<Receipt>,
}

impl Faults {
    fn name(&mut self, name: &str, bytes_max: usize, path: impl fmt::Display) {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if name.is_empty() || name.len() > bytes_max || !name.bytes().all(is_plain) {
            let message = format!(
                "a name has 1 to {bytes_max} ASCII letters, digits, dots, dashes and underscores"
            );
            self.add(path, message);
        }
    }

    /// Returns `value`, or `default` if there is none. Adds a fault if it is out of `range`.
    fn within(
        &mut self,
        value: Option<u32>,
        default: u32,
        range: RangeInclusive<u32>,
        path: &str,
    ) -> u32 {
        let value = value.unwrap_or(default);
        if !range.contains(&value) {
            let (min, max) = range.into_inner();
            self.add(
                path,
                format!("it is {value}, and {min} to {max} are possible"),
            );
        }
        value
    }

    /// Converts a duration to milliseconds. Adds a fault if it is out of `range_ms`.
    fn duration_ms(
        &mut self,
        duration: Option<prost_types::Duration>,
        range_ms: RangeInclusive<u32>,
        path: impl fmt::Display,
    ) -> Option<u32> {
        let duration = Duration::try_from(duration?).ok();
        let millis = duration.and_then(|it| u32::try_from(it.as_millis()).ok());
        let millis = millis.filter(|millis| range_ms.contains(millis));
        if millis.is_none() {
            let (min, max) = range_ms.into_inner();
            self.add(path, format!("{min} to {max} ms are possible"));
        }
        millis
    }

    fn key(&mut self, hunt: &str, player: &str, path: impl fmt::Display) -> Key {
        self.id(hunt, format_args!("{path}.hunt"));
        self.optional_id(player, format_args!("{path}.player"));
        Key::new(hunt, player)
    }

    fn receipt(&mut self, receipt: &v1::Receipt, path: fmt::Arguments<'_>) -> Receipt {
        if receipt.attempt == 0 || receipt.first_offset > receipt.last_offset {
            self.add(
                path,
                "no delivery has this receipt: send the delivery's own, unchanged",
            );
        }
        Receipt {
            key: self.key(&receipt.hunt, &receipt.player, path),
            first_offset: receipt.first_offset,
            last_offset: receipt.last_offset,
            fence: receipt.fence,
            attempt: receipt.attempt,
            replay: receipt.replay,
        }
    }

    /// Adds a fault if a list is longer than `max`. Returns the part of it that is to be checked.
    fn at_most<'a, T>(&mut self, list: &'a [T], max: usize, path: &str) -> &'a [T] {
        if list.len() > max {
            self.add(
                path,
                format!("{} are too many, at most {max} are possible", list.len()),
            );
        }
        &list[..list.len().min(max)]
    }
}

/// Checks the name of the group that a request is about.
pub(crate) fn group_name(group: &str) -> Result<(), InvalidRequest> {
    let mut faults = Faults::default();
    faults.name(group, limits::GROUP_NAME_BYTES_MAX, "group");
    faults.finish(())
}

fn policy_from_proto(policy: v1::GroupPolicy, faults: &mut Faults) -> Policy {
    let default = Policy::default();
    let set = |value: u32| Some(value).filter(|value| *value != 0);

    // Each field by itself.
    let order = match v1::KeyOrdering::try_from(policy.ordering) {
        Ok(v1::KeyOrdering::Player) => KeyOrder::Player,
        Ok(_) => KeyOrder::Hunt,
        Err(_) => {
            faults.add("policy.ordering", "this node knows HUNT and PLAYER");
            default.order
        }
    };
    let on_exhausted = match v1::OnExhausted::try_from(policy.on_exhausted) {
        Ok(v1::OnExhausted::ParkEvent) => OnExhausted::ParkEvent,
        Ok(_) => OnExhausted::HoldKey,
        Err(_) => {
            faults.add(
                "policy.on_exhausted",
                "this node knows HOLD_KEY and PARK_EVENT",
            );
            default.on_exhausted
        }
    };
    let lease_ms = faults.duration_ms(policy.lease, 2_000..=300_000, "policy.lease");
    let initial_ms =
        faults.duration_ms(policy.backoff_initial, 1..=DAY_MS, "policy.backoff_initial");
    let max_ms = faults.duration_ms(policy.backoff_max, 1..=DAY_MS, "policy.backoff_max");
    let checked = Policy {
        filter: group_filter(policy.filter, faults),
        order,
        on_exhausted,
        lease_ms: lease_ms.unwrap_or(default.lease_ms),
        max_deliveries: faults.within(
            policy.max_deliveries,
            default.max_deliveries,
            0..=1_000,
            "policy.max_deliveries",
        ),
        backoff: Backoff {
            initial_ms: initial_ms.unwrap_or(default.backoff.initial_ms),
            max_ms: max_ms.unwrap_or(default.backoff.max_ms),
            factor_percent: faults.within(
                set(policy.backoff_factor_percent),
                default.backoff.factor_percent,
                100..=1_000,
                "policy.backoff_factor_percent",
            ),
            jitter_percent: faults.within(
                policy.backoff_jitter_percent,
                default.backoff.jitter_percent,
                0..=100,
                "policy.backoff_jitter_percent",
            ),
        },
        max_in_flight: faults.within(
            set(policy.max_in_flight),
            default.max_in_flight,
            1..=limits::WORKER_CREDIT_MAX,
            "policy.max_in_flight",
        ),
        key_batch: faults.within(
            set(policy.key_batch),
            default.key_batch,
            1..=256,
            "policy.key_batch",
        ),
    };

    // Fields that contradict each other.
    let Backoff {
        initial_ms, max_ms, ..
    } = checked.backoff;
    if initial_ms > max_ms {
        let message = format!("{initial_ms} ms are more than `backoff_max`, {max_ms} ms");
        faults.add("policy.backoff_initial", message);
    }
    if checked.max_deliveries == 0 && on_exhausted == OnExhausted::ParkEvent {
        let message = "no event is ever exhausted, since `max_deliveries` is 0: set a limit";
        faults.add("policy.on_exhausted", message);
    }
    checked
}

/// Converts a group's filter to a canonical form, so that equal filters compare as equal in every
/// partition. An id also matches its composed form (NFC).
fn group_filter(filter: Option<v1::Filter>, faults: &mut Faults) -> Filter {
    fn sort<T: Ord>(values: &mut Vec<T>) {
        values.sort();
        values.dedup();
    }
    let mut filter = check_filter(
        filter,
        limits::GROUP_FILTER_VALUES_MAX,
        "policy.filter",
        faults,
    );
    for ids in [&mut filter.hunts, &mut filter.players] {
        let composed: Vec<_> = ids.iter().map(|id| composed(id).into_owned()).collect();
        ids.extend(composed);
        sort(ids);
    }
    sort(&mut filter.types);
    sort(&mut filter.effects);
    filter
}

fn position_from_proto(
    position: Option<v1::LogPosition>,
    path: &str,
    faults: &mut Faults,
) -> Position {
    use v1::log_position::Position as At;
    match position.and_then(|position| position.position) {
        None | Some(At::End(())) => Position::End,
        Some(At::Beginning(())) => Position::Beginning,
        Some(At::Offset(offset)) => Position::Offset(offset),
        Some(At::Time(time)) => {
            let time = timestamp_from_proto(time, format_args!("{path}.time"), faults);
            Position::Time(time.map_or(0, Timestamp::due_ms))
        }
    }
}

/// Completes the check of a change, in a cluster of `count` partitions.
fn order(
    group: String,
    mut partitions: Vec<u32>,
    request: GroupRequest,
    count: u32,
    mut faults: Faults,
) -> Result<GroupOrder, InvalidRequest> {
    faults.name(&group, limits::GROUP_NAME_BYTES_MAX, "group");
    partitions.sort_unstable();
    partitions.dedup();
    if partitions.last().is_some_and(|last| *last >= count) {
        faults.add(
            "partitions",
            format!("the cluster has {count}, numbered from 0"),
        );
    }
    let control = match &request {
        GroupRequest::Control { control, .. } => Some(control),
        _ => None,
    };
    if let Some(Control::Hold(key, _) | Control::Release(key) | Control::Skip(key, _)) = control {
        let home = huntlog_ids::partition_of(key.ids().0, count).0;
        if partitions.iter().any(|partition| *partition != home) {
            faults.add("partitions", format!("the key belongs to partition {home}"));
        }
        partitions = vec![home];
    }
    if partitions.is_empty() {
        partitions.extend(0..count);
    }
    let names_offset = match (&request, control) {
        (GroupRequest::Create(_, to) | GroupRequest::Reset { to, .. }, _) => {
            matches!(to, Position::Offset(_))
        }
        (_, Some(Control::Replay(chosen) | Control::Discard(chosen))) => !chosen.offsets.is_empty(),
        _ => false,
    };
    if names_offset && partitions.len() > 1 {
        faults.add(
            "partitions",
            "an offset belongs to one partition: name that one",
        );
    }
    faults.finish(GroupOrder {
        group,
        partitions,
        request,
    })
}

/// Checks a `CreateGroupRequest`.
pub(crate) fn create_order(
    asked: v1::CreateGroupRequest,
    count: u32,
) -> Result<GroupOrder, InvalidRequest> {
    let mut faults = Faults::default();
    let policy = policy_from_proto(asked.policy.unwrap_or_default(), &mut faults);
    let request = GroupRequest::Create(
        policy,
        position_from_proto(asked.start, "start", &mut faults),
    );
    order(asked.group, asked.partitions, request, count, faults)
}

/// Checks an `UpdateGroupRequest`.
pub(crate) fn update_order(
    asked: v1::UpdateGroupRequest,
    count: u32,
) -> Result<GroupOrder, InvalidRequest> {
    let mut faults = Faults::default();
    let policy = policy_from_proto(asked.policy.unwrap_or_default(), &mut faults);
    order(
        asked.group,
        asked.partitions,
        GroupRequest::Update(policy),
        count,
        faults,
    )
}

/// Checks a `DeleteGroupRequest`.
pub(crate) fn delete_order(
    asked: v1::DeleteGroupRequest,
    count: u32,
) -> Result<GroupOrder, InvalidRequest> {
    order(
        asked.group,
        asked.partitions,
        GroupRequest::Delete,
        count,
        Faults::default(),
    )
}

/// Checks a `ControlGroupRequest`.
pub(crate) fn control_order(
    asked: v1::ControlGroupRequest,
    count: u32,
) -> Result<GroupOrder, InvalidRequest> {
    use v1::control_group_request::Action;
    let mut faults = Faults::default();
    let (request, dry_run) = (asked.request_id, asked.dry_run);
    faults.bytes(asked.reason.len(), limits::GROUP_REASON_BYTES_MAX, "reason");
    if dry_run && !matches!(asked.action, Some(Action::Reset(_))) {
        faults.add("dry_run", "only a reset has a dry run");
    }
    let selection = |chosen: v1::ParkedSelection, path: &str, faults: &mut Faults| {
        faults.at_most(
            &chosen.offsets,
            limits::PAGE_ITEMS_MAX,
            &format!("{path}.offsets"),
        );
        faults.optional_id(&chosen.hunt, format_args!("{path}.hunt"));
        let bytes = chosen.reason_contains.len();
        faults.bytes(
            bytes,
            limits::GROUP_REASON_BYTES_MAX,
            format_args!("{path}.reason_contains"),
        );
        Selection {
            offsets: chosen.offsets,
            hunt: chosen.hunt,
            reason: chosen.reason_contains,
            limit: chosen.limit,
        }
    };
    let control = match asked.action {
        Some(Action::Reset(to)) => {
            let to = position_from_proto(Some(to), "reset", &mut faults);
            let reset = GroupRequest::Reset {
                request,
                to,
                dry_run,
            };
            return order(asked.group, asked.partitions, reset, count, faults);
        }
        Some(Action::Pause(())) => Control::Pause(asked.reason),
        Some(Action::Resume(())) => Control::Resume,
        Some(Action::Hold(key)) => {
            Control::Hold(faults.key(&key.hunt, &key.player, "hold"), asked.reason)
        }
        Some(Action::Release(key)) => {
            Control::Release(faults.key(&key.hunt, &key.player, "release"))
        }
        Some(Action::Skip(skip)) => {
            let key = skip.key.unwrap_or_default();
            Control::Skip(
                faults.key(&key.hunt, &key.player, "skip.key"),
                skip.through_offset,
            )
        }
        Some(Action::Replay(chosen)) => Control::Replay(selection(chosen, "replay", &mut faults)),
        Some(Action::Discard(chosen)) => {
            Control::Discard(selection(chosen, "discard", &mut faults))
        }
        None => {
            faults.add("action", "one of the actions is needed");
            Control::Resume
        }
    };
    let request = GroupRequest::Control { request, control };
    order(asked.group, asked.partitions, request, count, faults)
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
    let in_hand = faults.at_most(
        &attach.in_hand,
        limits::WORKER_CREDIT_MAX as usize,
        "attach.in_hand",
    );
    let in_hand = (0..)
        .zip(in_hand)
        .map(|(at, it)| faults.receipt(it, format_args!("attach.in_hand[{at}]")));
    let attach = Attach {
        worker: attach.worker.clone(),
        nonce: xxh3_64(&attach.nonce),
        epoch: attach.epoch,
        credit,
        in_hand: in_hand.collect(),
    };
    faults.finish(attach)
}

/// Checks the settlements of a worker's message.
pub(crate) fn settlements_from_proto(
    settlements: &[v1::Settlement],
) -> Result<Vec<(Receipt, Outcome)>, InvalidRequest> {
    use v1::SettlementOutcome as Said;
    let mut faults = Faults::default();
    let settlements = faults.at_most(settlements, limits::SETTLEMENTS_MAX, "settlements");
    let mut checked = Vec::with_capacity(settlements.len());
    let missing = v1::Receipt::default();
    for (at, settlement) in settlements.iter().enumerate() {
        let receipt = settlement.receipt.as_ref().unwrap_or(&missing);
        let receipt = faults.receipt(receipt, format_args!("settlements[{at}].receipt"));
        let delay_ms = faults.duration_ms(
            settlement.delay,
            0..=DAY_MS,
            format_args!("settlements[{at}].delay"),
        );
        let delay_ms = delay_ms.map(u64::from);
        let outcome = match settlement.outcome() {
            Said::Done => Outcome::Done,
            Said::Unavailable => Outcome::Unavailable {
                delay_ms: delay_ms.unwrap_or(1_000),
            },
            said @ (Said::Retry | Said::Park) => {
                let end = settlement
                    .reason
                    .floor_char_boundary(limits::GROUP_REASON_BYTES_MAX);
                let reason = settlement.reason[..end].to_owned();
                Outcome::Failed {
                    park: said == Said::Park,
                    delay_ms,
                    reason,
                }
            }
            Said::Unspecified => {
                faults.add(
                    format_args!("settlements[{at}].outcome"),
                    "an outcome is needed",
                );
                continue;
            }
        };
        checked.push((receipt, outcome));
    }
    faults.finish(checked)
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
        let receipt = faults.receipt(receipt, format_args!("batch.acks[{at}]"));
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

/// Returns the name by which the contract knows a reason for a void receipt.
pub(crate) fn stale_name(why: Stale) -> &'static str {
    match why {
        Stale::GroupUnknown => "group_unknown",
        Stale::Fenced => "fenced",
        Stale::Done => "done",
        Stale::NotDelivered => "not_delivered",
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

/// Converts a number of milliseconds.
pub(crate) fn duration_of_ms(millis: u64) -> Option<prost_types::Duration> {
    Duration::from_millis(millis).try_into().ok()
}

pub(crate) fn policy_to_proto(policy: &Policy) -> v1::GroupPolicy {
    let ordering = match policy.order {
        KeyOrder::Hunt => v1::KeyOrdering::Hunt,
        KeyOrder::Player => v1::KeyOrdering::Player,
    };
    let on_exhausted = match policy.on_exhausted {
        OnExhausted::HoldKey => v1::OnExhausted::HoldKey,
        OnExhausted::ParkEvent => v1::OnExhausted::ParkEvent,
    };
    v1::GroupPolicy {
        filter: Some(filter_to_proto(&policy.filter)),
        ordering: ordering.into(),
        lease: duration_of_ms(policy.lease_ms.into()),
        max_deliveries: Some(policy.max_deliveries),
        backoff_initial: duration_of_ms(policy.backoff.initial_ms.into()),
        backoff_max: duration_of_ms(policy.backoff.max_ms.into()),
        backoff_factor_percent: policy.backoff.factor_percent,
        backoff_jitter_percent: Some(policy.backoff.jitter_percent),
        on_exhausted: on_exhausted.into(),
        max_in_flight: policy.max_in_flight,
        key_batch: policy.key_batch,
    }
}

pub(crate) fn workers_to_proto(group: &ConsumerGroup) -> Vec<v1::GroupWorker> {
    let workers = group.shares.workers.iter();
    workers
        .map(|(name, worker)| v1::GroupWorker {
            worker: name.to_string(),
            epoch: worker.epoch,
            shares: u32::try_from(group.shares.owned_by(name)).expect("there are 256"),
        })
        .collect()
}

pub(crate) fn gap_to_proto(gap: Gap) -> v1::GroupGap {
    v1::GroupGap {
        from_offset: gap.from_offset,
        to_offset: gap.to_offset,
        noticed_at: (gap.noticed_at_ms != 0).then(|| timestamp_of_ms(gap.noticed_at_ms)),
    }
}

fn key_to_proto(key: &Key) -> Option<v1::GroupKey> {
    let (hunt, player) = key.ids();
    Some(v1::GroupKey {
        hunt: hunt.to_owned(),
        player: player.to_owned(),
    })
}

pub(crate) fn key_status_to_proto((key, state): (&Key, &KeyState)) -> v1::KeyStatus {
    let is_scheduled = state.retry_at_ms != 0 && !state.held;
    v1::KeyStatus {
        key: key_to_proto(key),
        next_offset: state.next_offset,
        attempts: state.attempts,
        retry_at: is_scheduled.then(|| timestamp_of_ms(state.retry_at_ms)),
        held: state.held,
        reason: state.reason.as_deref().unwrap_or_default().to_owned(),
    }
}

pub(crate) fn parked_to_proto((offset, parked): (u64, &Parked)) -> v1::ParkedEvent {
    v1::ParkedEvent {
        offset,
        key: key_to_proto(&parked.key),
        attempts: parked.attempts,
        parked_at: Some(timestamp_of_ms(parked.parked_at_ms)),
        reason: parked.reason.to_string(),
        replaying: parked.replaying,
    }
}
