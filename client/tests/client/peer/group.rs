//! A group that delivers once, and refuses the settlement. Like a real node, it reports nothing more
//! once the worker has asked to leave.

use futures::future::BoxFuture;
use huntlog_client::proto;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::service::{Service, status};
use super::state::{State, no_room};

type Responses = UnboundedReceiverStream<Result<proto::WorkResponse, Status>>;

/// Writes the methods in their desugared form, since `async_trait` does not see into a macro.
macro_rules! unimplemented_rpcs {
    ($($name:ident($request:ident) -> $response:ident;)*) => {$(
        fn $name<'this: 'future, 'future>(
            &'this self,
            _: Request<proto::$request>,
        ) -> BoxFuture<'future, Result<Response<proto::$response>, Status>> {
            Box::pin(async { Err(Status::unimplemented(stringify!($name))) })
        }
    )*};
}

#[tonic::async_trait]
impl proto::group_service_server::GroupService for Service {
    type WorkStream = Responses;

    unimplemented_rpcs! {
        create_group(CreateGroupRequest) -> CreateGroupResponse;
        update_group(UpdateGroupRequest) -> UpdateGroupResponse;
        delete_group(DeleteGroupRequest) -> DeleteGroupResponse;
        control_group(ControlGroupRequest) -> ControlGroupResponse;
        get_group(GetGroupRequest) -> GetGroupResponse;
        list_groups(ListGroupsRequest) -> ListGroupsResponse;
        list_keys(ListKeysRequest) -> ListKeysResponse;
        list_parked(ListParkedRequest) -> ListParkedResponse;
    }

    async fn work(
        &self,
        request: Request<Streaming<proto::WorkRequest>>,
    ) -> Result<Response<Responses>, Status> {
        let mut requests = request.into_inner();
        let (responses, received) = mpsc::unbounded_channel();
        let shared = self.shared.clone();
        tokio::spawn(async move {
            while let Ok(Some(request)) = requests.message().await
                && !request.leave
            {
                let taken = take_settlements(&mut shared.state(), &request);
                shared.touch();
                let is_refused = taken.is_err();
                if responses.send(taken.map(|()| respond(request))).is_err() || is_refused {
                    return;
                }
            }
        });
        Ok(Response::new(received.into()))
    }
}

fn take_settlements(state: &mut State, request: &proto::WorkRequest) -> Result<(), Status> {
    if !request.settlements.is_empty() && state.settlements_to_refuse > 0 {
        state.settlements_to_refuse -= 1;
        return Err(status(&no_room()));
    }
    state.settlements.extend_from_slice(&request.settlements);
    Ok(())
}

fn respond(request: proto::WorkRequest) -> proto::WorkResponse {
    let refusal = |settlement: proto::Settlement| proto::VoidReceipt {
        receipt: settlement.receipt,
        why: "fenced".to_owned(),
    };
    let is_first = request.attach.is_some() && request.settlements.is_empty();
    proto::WorkResponse {
        attached: request.attach.map(|_| proto::Attached::default()),
        deliveries: Vec::from_iter(is_first.then(|| proto::Delivery {
            receipt: Some(proto::Receipt::default()),
            ..Default::default()
        })),
        confirmed: request.settlements.len() as u64,
        refused: request.settlements.into_iter().map(refusal).collect(),
        alive: request.alive,
        loss: None,
    }
}
