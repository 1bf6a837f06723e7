//! The acknowledgements in batches: checking them, applying them, and their rejected effects.

use thiserror::Error;

use super::{Ack, Decision, Failure, Groups, KeyProgress, OnRejected, Replayed};
use crate::{Limits, RejectReason};

/// The reason why an acknowledgement or a settlement is stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Stale {
    #[error("there is no such group")]
    GroupUnknown,
    /// The key's shard has been granted again since the delivery.
    #[error("its key shard has been reassigned, or the group was reset")]
    Fenced,
    #[error("it is settled already")]
    Done,
    #[error("the group has made no such delivery")]
    NotDelivered,
    /// A hunt's rules reject an event of the batch, and the group's policy does not accept that.
    #[error("an effect was rejected: {}", .0.name())]
    Rejected(RejectReason),
}

/// The number of [`Stale::Rejected`] is this plus the number of its reason.
const REJECTED: u8 = 64;

impl Stale {
    pub(crate) fn number(self) -> u8 {
        match self {
            Self::GroupUnknown => 1,
            Self::Fenced => 2,
            Self::Done => 3,
            Self::NotDelivered => 4,
            Self::Rejected(reason) => REJECTED + reason.number(),
        }
    }

    pub(crate) fn from_number(number: u8) -> Option<Self> {
        let rejected = RejectReason::from_number(number.saturating_sub(REJECTED));
        [
            Self::GroupUnknown,
            Self::Fenced,
            Self::Done,
            Self::NotDelivered,
        ]
        .into_iter()
        .chain(rejected.map(Self::Rejected))
        .find(|why| why.number() == number)
    }
}

impl Groups {
    /// Checks that an acknowledgement is the first of its events, under the current fence (I19).
    pub(crate) fn check_ack(
        &self,
        ack: &Ack,
        end_offset: u64,
        limits: &Limits,
    ) -> Result<(), Stale> {
        let group = self.by_name.get(ack.group.as_str());
        let group = group.ok_or(Stale::GroupUnknown)?;
        let (owner, granted) = group.shards.grant_of(&ack.key);
        let mut fence = ack.fence;
        planted!(fence_not_checked(&mut fence, granted));
        if fence < granted {
            return Err(Stale::Fenced);
        }
        let is_full = group.keys.len() >= limits.group_keys_hard_max();
        let is_possible = fence == granted
            && owner == Some(&ack.worker)
            && (ack.first_offset..end_offset).contains(&ack.last_offset)
            && (!is_full || group.keys.contains_key(&ack.key));
        let is_open = match ack.replay {
            true => group
                .parked_at(ack.last_offset)
                .is_some_and(|parked| parked.replaying && parked.key == ack.key),
            false => ack.first_offset >= group.next_offset(&ack.key),
        };
        match (is_possible, is_open) {
            (false, _) => Err(Stale::NotDelivered),
            (true, false) => Err(Stale::Done),
            (true, true) => Ok(()),
        }
    }

    /// Applies an acknowledgement that [`Self::check_ack`] has passed.
    pub(crate) fn apply_ack(&mut self, ack: &Ack) {
        let Ok(group) = self.group_mut(&ack.group) else {
            return;
        };
        if ack.replay {
            group.parked.remove(ack.last_offset);
        } else {
            group.list(ack.key.clone(), |state| state.advance(ack.last_offset + 1));
        }
    }

    /// Whether the group of `ack` takes a batch only if all of its events are accepted.
    pub(crate) fn refuses_rejections(&self, ack: &Ack) -> bool {
        let group = self.by_name.get(ack.group.as_str());
        group.is_some_and(|group| group.policy.on_rejected != OnRejected::Done)
    }

    pub(crate) fn count_rejected(&mut self, ack: &Ack, count: usize) {
        if let Ok(group) = self.group_mut(&ack.group) {
            group.rejected_effects += count as u64;
        }
    }

    /// Counts a batch that is refused for a rejected effect as a failed attempt. A batch does not
    /// say which event caused which effect, so this is only possible if it acknowledges one event.
    pub(crate) fn fail_rejected(&mut self, acks: &[Ack], why: Stale, decision: &mut Decision<'_>) {
        let [ack] = acks else { return };
        let offset = ack.last_offset;
        let group = self.group_mut(&ack.group).ok();
        let Some(group) = group.filter(|_| ack.first_offset == offset) else {
            return;
        };
        group.rejected_effects += 1;
        let attempts = match ack.replay {
            true => group.parked_at(offset).map(|parked| parked.attempts),
            false => {
                let listed = group.key(&ack.key).filter(|it| it.next_offset == offset);
                listed.map(|it| it.attempts)
            }
        };
        let failure = Some(Failure {
            attempt: attempts.unwrap_or(0).saturating_add(1),
            park: group.policy.on_rejected == OnRejected::Park,
            delay_ms: None,
            reason: why.to_string(),
        });
        if ack.replay {
            return group.end_replay(Replayed { offset, failure }, decision);
        }
        let progress = KeyProgress {
            key: ack.key.clone(),
            next_offset: offset,
            failure,
        };
        group.settle_key(progress, group.floor, decision);
    }
}
