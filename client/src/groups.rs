//! The calls that manage groups. Each change goes to all partitions, and is repeated until all
//! have it or the time is up. The last refusal then names the partitions that are not done.

use huntlog_proto::v1;

use crate::cluster::Repeat;
use crate::error::CallError;
use crate::{Client, Written};

macro_rules! calls {
    ($($(#[$doc:meta])* $send:ident($repeat:ident) $name:ident($request:ident $(, $consistency:ident)?) -> $response:ty;)*) => {
        impl Client {$(
            $(#[$doc])*
            ///
            /// # Errors
            /// Refused, or no response in time.
            pub async fn $name(&self, request: v1::$request) -> Result<$response, CallError> {
                $(let mut request = request;
                self.fill_consistency(&mut request.$consistency);)?
                self.$send(Repeat::$repeat, request, rpc!(groups.$name))
                .await
            }
        )*}
    };
}

calls! {
    /// Replaces a group's policy. The filter and the ordering have to stay.
    write(Idempotent) update_group(UpdateGroupRequest) -> Written<v1::UpdateGroupResponse>;
    /// Deletes a group, if it exists.
    write(Idempotent) delete_group(DeleteGroupRequest) -> Written<v1::DeleteGroupResponse>;
    /// Returns a group's state and lag in each partition.
    ask(Read) get_group(GetGroupRequest, consistency) -> v1::GetGroupResponse;
    /// Returns the names of all groups.
    ask(Read) list_groups(ListGroupsRequest, consistency) -> v1::ListGroupsResponse;
    /// Returns one page of a group's unfinished keys in one partition.
    ask(Read) list_keys(ListKeysRequest, consistency) -> v1::ListKeysResponse;
    /// Returns one page of a group's parked events in one partition.
    ask(Read) list_parked(ListParkedRequest, consistency) -> v1::ListParkedResponse;
}

impl Client {
    /// Creates a group, unless it exists with this policy.
    ///
    /// # Errors
    /// Refused, or no response in time.
    pub async fn create_group(
        &self,
        request: v1::CreateGroupRequest,
    ) -> Result<Written<v1::CreateGroupResponse>, CallError> {
        if let Some(policy) = &request.policy {
            self.cluster.check_nodes_understand(policy).await?;
        }
        self.write(Repeat::Idempotent, request, rpc!(groups.create_group))
            .await
    }

    /// Pauses, resumes or resets a group, or deals with a key or with parked events. A request
    /// without an id gets one, so that its retries take effect once.
    ///
    /// # Errors
    /// Refused, or no response in time.
    pub async fn control_group(
        &self,
        mut request: v1::ControlGroupRequest,
    ) -> Result<Written<v1::ControlGroupResponse>, CallError> {
        if request.request_id == 0 {
            request.request_id = self.cluster().next_seed();
        }
        let repeat = if request.dry_run {
            Repeat::Read
        } else {
            Repeat::Idempotent
        };
        self.write(repeat, request, rpc!(groups.control_group))
            .await
    }
}
