//! The calls that manage groups. Each change goes to all partitions, and is repeated until all
//! have it or the time is up. The last refusal then names the partitions that are not done.

use huntlog_proto::v1;

use crate::Client;
use crate::cluster::Repeat;
use crate::error::CallError;

macro_rules! calls {
    ($($(#[$doc:meta])* $repeat:ident $name:ident($request:ident $(, $consistency:ident)?) -> $response:ident;)*) => {
        impl Client {$(
            $(#[$doc])*
            ///
            /// # Errors
            /// Refused, or no response in time.
            pub async fn $name(&self, request: v1::$request) -> Result<v1::$response, CallError> {
                $(let mut request = request;
                self.fill_consistency(&mut request.$consistency);)?
                self.ask(Repeat::$repeat, request, rpc!(groups.$name))
                .await
            }
        )*}
    };
}

calls! {
    /// Creates a group, unless it exists with this policy.
    Idempotent create_group(CreateGroupRequest) -> CreateGroupResponse;
    /// Replaces a group's policy. The filter and the ordering have to stay.
    Idempotent update_group(UpdateGroupRequest) -> UpdateGroupResponse;
    /// Deletes a group, if it exists.
    Idempotent delete_group(DeleteGroupRequest) -> DeleteGroupResponse;
    /// Returns a group's state and lag in each partition.
    Read get_group(GetGroupRequest, consistency) -> GetGroupResponse;
    /// Returns the names of all groups.
    Read list_groups(ListGroupsRequest, consistency) -> ListGroupsResponse;
    /// Returns one page of a group's unfinished keys in one partition.
    Read list_keys(ListKeysRequest, consistency) -> ListKeysResponse;
    /// Returns one page of a group's parked events in one partition.
    Read list_parked(ListParkedRequest, consistency) -> ListParkedResponse;
}

impl Client {
    /// Pauses, resumes or resets a group, or deals with a key or with parked events. A request
    /// without an id gets one, so that its retries take effect once.
    ///
    /// # Errors
    /// Refused, or no response in time.
    pub async fn control_group(
        &self,
        mut request: v1::ControlGroupRequest,
    ) -> Result<v1::ControlGroupResponse, CallError> {
        if request.request_id == 0 {
            request.request_id = self.cluster().next_seed();
        }
        let repeat = if request.dry_run {
            Repeat::Read
        } else {
            Repeat::Idempotent
        };
        self.ask(repeat, request, rpc!(groups.control_group)).await
    }
}
