//! The revisions in a read of one hunt: the one at which it starts, and the one that it reaches (I57).

use huntlog_machine::{LEVEL_CONDITIONS, View};
use huntlog_proto::v1;
use huntlog_raft::PartitionId;
use tokio::time::timeout_at;

use crate::errors::ApiError;
use crate::partition::{AppliedMark, Partition, offset_of_revision};
use crate::routing::{Call, NodeContext};
use crate::wire::{InvalidRequest, ReadLevel, Visibility, find_hunt, prefix_of};

/// Refuses a `from_revision` that cannot be served, before the request is passed on to any other node.
pub(super) fn check_from_revision(
    context: &NodeContext,
    request: &v1::ReadRequest,
    call: &Call,
) -> Result<(), ApiError> {
    if request.from_revision == 0 {
        return Ok(());
    }
    if only_hunt(request, call).is_none() {
        let message =
            "it needs a filter with exactly one hunt, and is not available in the public view";
        return Err(InvalidRequest::of_field("from_revision", message).into());
    }
    // A node of the release before would ignore the field, and send the earlier events too.
    let partition = context.running(PartitionId(request.partition))?;
    Ok(partition.check_level(LEVEL_CONDITIONS)?)
}

/// Returns the hunt whose revisions the caller may learn. They would show the public what a freeze hides.
fn only_hunt<'r>(request: &'r v1::ReadRequest, call: &Call) -> Option<&'r str> {
    let [hunt] = &request.filter.as_ref()?.hunts[..] else {
        return None;
    };
    let is_public = Visibility::of(&call.caller.identity).is_public();
    (!is_public && prefix_of(hunt).is_none()).then_some(hunt)
}

/// The only hunt of a read, in the state at which the read ends.
pub(super) struct HuntAtEnd {
    view: View,
    id: String,
}

impl HuntAtEnd {
    /// Takes the present state, if `request` is about one hunt. That state can be ahead of `end`, which
    /// is then moved forward to cover it.
    pub(super) async fn of(
        context: &NodeContext,
        partition: &Partition,
        request: &v1::ReadRequest,
        end: &mut AppliedMark,
        call: &Call,
    ) -> Result<Option<Self>, ApiError> {
        let Some(id) = only_hunt(request, call) else {
            return Ok(None);
        };
        let view = partition.replica().machine().view().clone();
        // The replica may have left meanwhile, and an unloaded one has no hunts.
        context.to_read(partition.id())?;
        if view.end_offset() > end.end_offset {
            let min_offset = view.end_offset();
            *end = super::read_mark(partition, ReadLevel::Stale { min_offset }, call).await?;
        }
        let id = find_hunt(&view, id).map_or(id, |hunt| hunt.id()).to_owned();
        Ok(Some(Self { view, id }))
    }

    pub(super) fn end_offset(&self) -> u64 {
        self.view.end_offset()
    }

    pub(super) fn revision(&self) -> u64 {
        self.view.revision_of(&self.id)
    }

    /// Returns an offset from which the hunt's events have `revision` or a later one. If this node lacks
    /// that event, it returns 0, and the read goes on like any that begins before the node's history.
    pub(super) async fn offset_of(
        &self,
        revision: u64,
        partition: &Partition,
        call: &Call,
    ) -> Result<u64, ApiError> {
        let latest = self.revision();
        if revision > latest + 1 {
            return Err(ApiError::BeyondRevision {
                hunt: self.id.clone(),
                asked: revision,
                revision: latest,
            });
        }
        if revision == latest + 1 {
            return Ok(self.end_offset());
        }
        if revision <= 1 {
            return Ok(0);
        }

        let hunt = self.view.hunt(&self.id);
        let hunt = hunt.ok_or_else(|| ApiError::HuntUnknown(self.id.clone()))?;
        let search = offset_of_revision(partition, &self.view, hunt, revision);
        let found = timeout_at(call.deadline, search).await;
        Ok(found.map_err(|_| ApiError::Deadline)??.unwrap_or(0))
    }
}
