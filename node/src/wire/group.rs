//! The messages that manage groups: policies, controls, and the answers about them.

use huntlog_ids::Layout;
use huntlog_machine::committed::Filter;
use huntlog_machine::groups::{
    Backoff, ConsumerGroup, Control, Gap, Key, KeyOrder, KeyState, OnExhausted, OnRejected, Parked,
    Policy, Selection,
};
use huntlog_machine::{Extensions, Timestamp, composed};
use huntlog_proto::v1;

use super::faults::{Faults, InvalidRequest};
use super::filter::{check_filter, filter_to_proto};
use super::time::{duration_to_proto, timestamp_from_proto, timestamp_of_ms};
use crate::limits;

pub(super) const DAY_MS: u32 = 86_400_000;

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
    Create(RequestedPolicy, Position),
    Update(RequestedPolicy),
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
    AcknowledgeLoss {
        request: u64,
    },
}

impl GroupRequest {
    /// Returns the hunt that a control names, with the player if it names one.
    pub(crate) fn target(&self) -> Option<(&str, &str)> {
        let Self::Control { control, .. } = self else {
            return None;
        };
        match control {
            Control::Hold(key, _) | Control::Release(key) | Control::Skip(key, _) => {
                Some(key.ids())
            }
            Control::Replay(chosen) | Control::Discard(chosen) | Control::ReleaseHeld(chosen) => {
                Some((&*chosen.hunt, "")).filter(|(hunt, _)| !hunt.is_empty())
            }
            _ => None,
        }
    }
}

/// The settings of a request that creates or updates a group.
#[derive(Debug, Clone)]
pub(crate) struct RequestedPolicy {
    pub(crate) policy: Policy,
    /// Whether the request leaves `on_rejected` unset, so that an existing group keeps its own.
    pub(crate) keeps_on_rejected: bool,
}

/// A checked change of a group, with the partitions that it concerns.
#[derive(Debug, Clone)]
pub(crate) struct GroupOrder {
    pub(crate) group: String,
    pub(crate) partitions: Vec<u32>,
    /// Whether the request has named no partition, and so means those of any new pool too.
    pub(crate) is_for_all: bool,
    pub(crate) request: GroupRequest,
}

pub(crate) fn group_name(group: &str) -> Result<(), InvalidRequest> {
    let mut faults = Faults::default();
    faults.name(group, limits::GROUP_NAME_BYTES_MAX, "group");
    faults.finish(())
}

fn requested_policy(policy: Option<v1::GroupPolicy>, faults: &mut Faults) -> RequestedPolicy {
    let policy = policy.unwrap_or_default();
    RequestedPolicy {
        keeps_on_rejected: policy.on_rejected() == v1::OnRejected::Unspecified,
        policy: policy_from_proto(policy, faults),
    }
}

fn policy_from_proto(policy: v1::GroupPolicy, faults: &mut Faults) -> Policy {
    let default = Policy::default();
    let set = |value: u32| Some(value).filter(|value| *value != 0);

    // Each field by itself.
    let order = match v1::KeyOrdering::try_from(policy.ordering) {
        Ok(v1::KeyOrdering::Player) => KeyOrder::Player,
        Ok(_) => KeyOrder::Hunt,
        Err(_) => {
            faults.add("policy.ordering", "must be HUNT or PLAYER");
            default.order
        }
    };
    let on_exhausted = match v1::OnExhausted::try_from(policy.on_exhausted) {
        Ok(v1::OnExhausted::ParkEvent) => OnExhausted::ParkEvent,
        Ok(_) => OnExhausted::HoldKey,
        Err(_) => {
            faults.add("policy.on_exhausted", "must be HOLD_KEY or PARK_EVENT");
            default.on_exhausted
        }
    };
    let on_rejected = match v1::OnRejected::try_from(policy.on_rejected) {
        Ok(v1::OnRejected::Retry) => OnRejected::Retry,
        Ok(v1::OnRejected::Park) => OnRejected::Park,
        Ok(v1::OnRejected::Done) => OnRejected::Done,
        Ok(v1::OnRejected::Unspecified) => default.on_rejected,
        Err(_) => {
            faults.add("policy.on_rejected", "must be DONE, RETRY or PARK");
            default.on_rejected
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
        on_rejected,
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
        extensions: Extensions::default(),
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
    for ids in [
        &mut filter.hunts,
        &mut filter.hunt_prefixes,
        &mut filter.players,
    ] {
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

/// Completes the check of a change, in a cluster with this `layout`.
fn order(
    group: String,
    mut partitions: Vec<u32>,
    request: GroupRequest,
    layout: &Layout,
    mut faults: Faults,
) -> Result<GroupOrder, InvalidRequest> {
    faults.name(&group, limits::GROUP_NAME_BYTES_MAX, "group");
    let count = layout.total();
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
        let home = layout.partition_of(key.ids().0).0;
        if partitions.iter().any(|partition| *partition != home) {
            faults.add("partitions", format!("the key belongs to partition {home}"));
        }
        partitions = vec![home];
    }
    let is_for_all = partitions.is_empty();
    if is_for_all {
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
            "an offset belongs to one partition: name that one (--partition)",
        );
    }
    faults.finish(GroupOrder {
        group,
        partitions,
        is_for_all,
        request,
    })
}

pub(crate) fn create_order(
    asked: v1::CreateGroupRequest,
    layout: &Layout,
) -> Result<GroupOrder, InvalidRequest> {
    let mut faults = Faults::default();
    let policy = requested_policy(asked.policy, &mut faults);
    let request = GroupRequest::Create(
        policy,
        position_from_proto(asked.start, "start", &mut faults),
    );
    order(asked.group, asked.partitions, request, layout, faults)
}

pub(crate) fn update_order(
    asked: v1::UpdateGroupRequest,
    layout: &Layout,
) -> Result<GroupOrder, InvalidRequest> {
    let mut faults = Faults::default();
    let policy = requested_policy(asked.policy, &mut faults);
    order(
        asked.group,
        asked.partitions,
        GroupRequest::Update(policy),
        layout,
        faults,
    )
}

pub(crate) fn delete_order(
    asked: v1::DeleteGroupRequest,
    layout: &Layout,
) -> Result<GroupOrder, InvalidRequest> {
    order(
        asked.group,
        asked.partitions,
        GroupRequest::Delete,
        layout,
        Faults::default(),
    )
}

pub(crate) fn control_order(
    asked: v1::ControlGroupRequest,
    layout: &Layout,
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
            return order(asked.group, asked.partitions, reset, layout, faults);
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
        Some(Action::ReleaseHeld(keys)) => {
            let chosen = v1::ParkedSelection {
                hunt: keys.hunt,
                reason_contains: keys.reason_contains,
                ..Default::default()
            };
            Control::ReleaseHeld(selection(chosen, "release_held", &mut faults))
        }
        Some(Action::AcknowledgeLoss(())) => {
            let request = GroupRequest::AcknowledgeLoss { request };
            return order(asked.group, asked.partitions, request, layout, faults);
        }
        None => {
            faults.add("action", "one of the actions is needed");
            Control::Resume
        }
    };
    let request = GroupRequest::Control { request, control };
    order(asked.group, asked.partitions, request, layout, faults)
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
    let on_rejected = match policy.on_rejected {
        OnRejected::Done => v1::OnRejected::Done,
        OnRejected::Retry => v1::OnRejected::Retry,
        OnRejected::Park => v1::OnRejected::Park,
    };
    v1::GroupPolicy {
        on_rejected: on_rejected.into(),
        filter: Some(filter_to_proto(&policy.filter)),
        ordering: ordering.into(),
        lease: Some(duration_to_proto(policy.lease_ms.into())),
        max_deliveries: Some(policy.max_deliveries),
        backoff_initial: Some(duration_to_proto(policy.backoff.initial_ms.into())),
        backoff_max: Some(duration_to_proto(policy.backoff.max_ms.into())),
        backoff_factor_percent: policy.backoff.factor_percent,
        backoff_jitter_percent: Some(policy.backoff.jitter_percent),
        on_exhausted: on_exhausted.into(),
        max_in_flight: policy.max_in_flight,
        key_batch: policy.key_batch,
    }
}

pub(crate) fn workers_to_proto(group: &ConsumerGroup) -> Vec<v1::GroupWorker> {
    let workers = group.shards.workers.iter();
    workers
        .map(|(name, worker)| v1::GroupWorker {
            worker: name.to_string(),
            epoch: worker.epoch,
            shares: u32::try_from(group.shards.owned_by(name)).expect("there are 256"),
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

/// Converts a parked event. No node keeps the events below `earliest`.
pub(crate) fn parked_to_proto((offset, parked): (u64, &Parked), earliest: u64) -> v1::ParkedEvent {
    v1::ParkedEvent {
        offset,
        key: key_to_proto(&parked.key),
        attempts: parked.attempts,
        parked_at: Some(timestamp_of_ms(parked.parked_at_ms)),
        reason: parked.reason.to_string(),
        replaying: parked.replaying,
        lost: offset < earliest,
    }
}
