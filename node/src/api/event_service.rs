//! `EventService`: submitting events, and reading them back.

use std::sync::Arc;

use huntlog_machine::CommandResult;
use huntlog_proto::encoded::EncodedAppend;
use huntlog_proto::encoded::event_service_server::EventService;
use huntlog_proto::{FILTERED_HEADER, PARTITION_HEADER, v1};
use huntlog_raft::PartitionId;
use prost::Message as _;
use tonic::{Request, Response, Status, Streaming};

use super::append::stream::AppendStream;
use super::append::{committed, unary};
use super::read::relay::client;
use super::read::{start_read, start_read_all, start_subscribe, start_subscribe_all};
use crate::admission::PageStream;
use crate::errors::{ApiError, Operation, refused};
use crate::limits;
use crate::partition::Partition;
use crate::routing::{Call, Hop, LEADER, NodeContext, Route, add_header};
use crate::telemetry::OldConsumer;
use crate::transport::{ConnectionInfo, NoPages, RequestStream, attach_pages, handlers};
use crate::wire::{Visibility, open_session_command};

pub(crate) struct EventApi {
    context: Arc<NodeContext>,
}

impl EventApi {
    pub(crate) fn new(context: Arc<NodeContext>) -> Self {
        Self { context }
    }

    fn note_consumer(
        &self,
        call: &Call,
        what: &str,
        filter: Option<&v1::Filter>,
    ) -> Option<OldConsumer> {
        self.context
            .note_consumer(call, what, filter.map_or(&[], |it| &it.hunts))
    }
}

fn pages_response(stream: PageStream, call: &Call) -> Response<NoPages> {
    let mut response = attach_pages(stream);
    if Visibility::of(&call.caller.identity).hides_events() {
        add_header(response.metadata_mut(), FILTERED_HEADER, "true");
    }
    response
}

impl EventService for EventApi {
    type AppendStreamStream = AppendStream;
    type ReadStream = NoPages;
    type SubscribeStream = NoPages;
    type ReadAllStream = NoPages;
    type SubscribeAllStream = NoPages;

    handlers! { EventApi:
        open_session(v1::OpenSessionRequest) -> v1::OpenSessionResponse;
        append(EncodedAppend) -> v1::AppendResponse;
        append_stream(Streaming<EncodedAppend>) -> AppendStream;
        read(v1::ReadRequest) -> NoPages;
        subscribe(v1::SubscribeRequest) -> NoPages;
        read_all(v1::ReadAllRequest) -> NoPages;
        subscribe_all(v1::SubscribeAllRequest) -> NoPages;
    }
}

impl EventApi {
    async fn open_session(
        &self,
        request: Request<v1::OpenSessionRequest>,
    ) -> Result<Response<v1::OpenSessionResponse>, Status> {
        let call = Call::of(&request);
        let request = request.into_inner();
        call.caller
            .check_session(&request.session)
            .map_err(refused)?;
        let partition = self
            .context
            .to_write(PartitionId(request.partition))
            .map_err(refused)?;
        match Route::of(&partition, call.forwarded).map_err(refused)? {
            Route::Local => open_session_here(&self.context, &partition, &call, &request)
                .await
                .map(Response::new)
                .map_err(refused),
            Route::Forward(leader) => {
                let _room = partition
                    .reserve_append(request.encoded_len())
                    .map_err(refused)?;
                let send = async |channel, request| client(channel).open_session(request).await;
                let hop = Hop::to_leader(self.context.peers(), &partition, leader);
                hop.forward(&call, request, send).await
            }
        }
    }

    async fn append(
        &self,
        request: Request<EncodedAppend>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        let call = Call::of(&request);
        let connection = request.extensions().get::<ConnectionInfo>().cloned();
        unary::append(
            &self.context,
            &call,
            connection.as_ref(),
            request.into_inner(),
        )
        .await
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<EncodedAppend>>,
    ) -> Result<Response<AppendStream>, Status> {
        let Call {
            caller, forwarded, ..
        } = Call::of(&request);
        let connection = request.extensions().get::<ConnectionInfo>().cloned();
        let partition = request.metadata().get(PARTITION_HEADER);
        let partition = partition
            .and_then(|id| id.to_str().ok()?.parse().ok())
            .map(PartitionId);
        let requests = RequestStream::new(request, limits::CLIENT_MESSAGE_BYTES_MAX);
        let stream = AppendStream::new(
            self.context.clone(),
            caller,
            requests,
            forwarded,
            connection,
        );
        let mut response = Response::new(stream);
        if let Ok(partition) = self
            .context
            .partitions()
            .get(partition.unwrap_or(PartitionId(0)))
            && let Ok(Route::Forward(leader)) = Route::of(&partition, forwarded)
        {
            add_header(response.metadata_mut(), LEADER, &leader.node.client_address);
        }
        Ok(response)
    }

    async fn read(&self, request: Request<v1::ReadRequest>) -> Result<Response<NoPages>, Status> {
        let call = Call::of_read(&request);
        let consumer = self.note_consumer(&call, "a reader", request.get_ref().filter.as_ref());
        let started = start_read(&self.context, request.into_inner(), &call).await;
        let mut stream = started.map_err(|error| error.into_status(Operation::Read))?;
        stream.consumer = consumer;
        Ok(pages_response(stream, &call))
    }

    async fn subscribe(
        &self,
        request: Request<v1::SubscribeRequest>,
    ) -> Result<Response<NoPages>, Status> {
        let call = Call::of_read(&request);
        let subscribed =
            ConnectionInfo::count_subscription_in(request.extensions(), self.context.metrics())
                .map_err(|error| error.into_status(Operation::Read))?;
        let consumer = self.note_consumer(&call, "a subscriber", request.get_ref().filter.as_ref());
        let started = start_subscribe(&self.context, request.into_inner(), &call).await;
        let mut stream = started.map_err(|error| error.into_status(Operation::Read))?;
        stream.connection_permit = subscribed;
        stream.consumer = consumer;
        Ok(pages_response(stream, &call))
    }

    async fn read_all(
        &self,
        request: Request<v1::ReadAllRequest>,
    ) -> Result<Response<NoPages>, Status> {
        let call = Call::of_read(&request).or_public(request.get_ref().public_view);
        let started = start_read_all(&self.context, request.into_inner(), &call).await;
        let stream = started.map_err(|error| error.into_status(Operation::Read))?;
        Ok(pages_response(stream, &call))
    }

    async fn subscribe_all(
        &self,
        request: Request<v1::SubscribeAllRequest>,
    ) -> Result<Response<NoPages>, Status> {
        let call = Call::of_read(&request).or_public(request.get_ref().public_view);
        let subscribed =
            ConnectionInfo::count_subscription_in(request.extensions(), self.context.metrics())
                .map_err(|error| error.into_status(Operation::Read))?;
        let started = start_subscribe_all(&self.context, request.into_inner(), &call).await;
        let mut stream = started.map_err(|error| error.into_status(Operation::Read))?;
        stream.connection_permit = subscribed;
        Ok(pages_response(stream, &call))
    }
}

async fn open_session_here(
    context: &NodeContext,
    partition: &Partition,
    call: &Call,
    request: &v1::OpenSessionRequest,
) -> Result<v1::OpenSessionResponse, ApiError> {
    let command = open_session_command(request)?;
    // Opening a session writes to the log, so it is charged like one event.
    call.caller
        .charge_write(context.partitions(), 1, request.encoded_len())?;
    let receiver = partition.submit(command)?;
    match committed(receiver, call.deadline).await?.result {
        CommandResult::SessionOpened {
            epoch,
            last_sequence,
            fresh,
            rejected,
        } => Ok(v1::OpenSessionResponse {
            partition: request.partition,
            epoch,
            last_sequence,
            fresh,
            rejected,
        }),
        CommandResult::SessionRefused(refusal) => Err(refusal.into()),
        _ => {
            unreachable!("an opening is answered as an opening")
        }
    }
}
