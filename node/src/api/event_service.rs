//! `EventService`: submitting events, and reading them back.

use std::sync::Arc;

use huntlog_machine::{CommandResult, FIRST_LEVEL};
use huntlog_proto::encoded::Page;
use huntlog_proto::encoded::event_service_client::EventServiceClient;
use huntlog_proto::encoded::event_service_server::EventService;
use huntlog_proto::{FILTERED_HEADER, PARTITION_HEADER, v1};
use huntlog_raft::PartitionId;
use prost::Message as _;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use super::append::{
    batch_answer, batch_to_propose, begin_trace, committed, count_overload, missing_batch,
};
use super::append_stream::AppendStream;
use super::forward_read::{StreamKind, forward_read};
use super::reading::{Begun, start_read, start_subscribe};
use crate::admission::PageStream;
use crate::limits;
use crate::partition::Partition;
use crate::routing::{Call, LEADER, NodeContext, Route, add_header, forward_unary};
use crate::status::{ApiError, Operation};
use crate::telemetry::{AppendTrace, Method, OldConsumer};
use crate::transport::ConnectionInfo;
use crate::wire::{Visibility, level_needed, open_session_command, open_session_response};

/// The `EventService` of a node.
pub(crate) struct EventApi {
    context: Arc<NodeContext>,
}

impl EventApi {
    /// Creates the service for `context`.
    pub(crate) fn new(context: Arc<NodeContext>) -> Self {
        Self { context }
    }

    /// Looks up the partition, and decides whether a write is handled here or forwarded to the
    /// leader.
    fn route(
        &self,
        partition: PartitionId,
        call: &Call,
    ) -> Result<(Arc<Partition>, Route), Status> {
        let partition = self.context.to_write(partition).map_err(refused)?;
        let route = Route::of(&partition, call.forwarded).map_err(refused)?;
        Ok((partition, route))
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

    /// Returns the local stream, or forwards the request through `ask` to the node that has the
    /// events.
    async fn begun<Q, F>(
        &self,
        begun: Result<Begun<Q>, ApiError>,
        call: Call,
        kind: StreamKind,
        ask: impl FnOnce(EventServiceClient<Channel>, Request<Q>) -> F,
    ) -> Result<Response<PageStream>, Status>
    where
        F: Future<Output = Result<Response<Streaming<Page>>, Status>>,
    {
        let filtered = Visibility::of(&call.caller.identity).hides_events();
        let stream = match begun.map_err(|error| error.into_status(Operation::Read))? {
            Begun::Here(stream) => stream,
            Begun::Elsewhere {
                holder,
                from_offset,
                request,
            } => {
                let context = &self.context;
                forward_read(context, holder, call, from_offset, kind, request, ask).await?
            }
        };
        let in_hand = stream.in_hand();
        let mut response = Response::new(stream);
        response.extensions_mut().insert(in_hand);
        if filtered {
            add_header(response.metadata_mut(), FILTERED_HEADER, "true");
        }
        Ok(response)
    }
}

fn refused(error: ApiError) -> Status {
    error.into_status(Operation::Write)
}

#[tonic::async_trait]
impl EventService for EventApi {
    async fn open_session(
        &self,
        request: Request<v1::OpenSessionRequest>,
    ) -> Result<Response<v1::OpenSessionResponse>, Status> {
        let call = Call::of(&request);
        let request = request.into_inner();
        call.caller
            .check_session(&request.session)
            .map_err(refused)?;
        let (partition, route) = self.route(PartitionId(request.partition), &call)?;
        match route {
            Route::Local => open_session_here(&self.context, &partition, &call, &request)
                .await
                .map(Response::new)
                .map_err(refused),
            Route::Forward(leader) => {
                let _room = partition
                    .reserve_append(request.encoded_len())
                    .map_err(|error| refused(error.into()))?;
                forward_unary(
                    self.context.peers(),
                    partition.metrics(),
                    &leader,
                    partition.deposed(leader.id),
                    &call,
                    request,
                    async |channel, request| {
                        EventServiceClient::new(channel).open_session(request).await
                    },
                )
                .await
            }
        }
    }

    async fn append(
        &self,
        request: Request<v1::AppendRequest>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        let call = Call::of(&request);
        let connection = request.extensions().get::<ConnectionInfo>().cloned();
        let request = request.into_inner();
        let mut trace = begin_trace(&self.context, Method::APPEND, &request, call.forwarded);
        let id = trace.partition;
        let refused = |error| {
            count_overload(&self.context, id, &error);
            refused(error)
        };
        if let Some(batch) = &request.batch {
            call.caller.admit_batch(batch).map_err(refused)?;
        }
        let _counted = connection
            .map(|connection| connection.count_append(&self.context, id, trace.bytes))
            .transpose()
            .map_err(refused)?;
        let (partition, route) = self.route(PartitionId(request.partition), &call)?;
        match route {
            Route::Local => append_here(&self.context, &partition, &call, request, trace)
                .await
                .map(Response::new)
                .map_err(refused),
            Route::Forward(leader) => {
                // A leader of an earlier release would not understand the request.
                let needed = request.batch.as_ref().map_or(FIRST_LEVEL, level_needed);
                let understood = partition.check_leaders_level(leader.id, needed);
                understood.map_err(|error| refused(error.into()))?;
                let _room = partition
                    .reserve_append(trace.bytes)
                    .map_err(|error| refused(error.into()))?;
                trace.forward_to(leader.id);
                let answer = forward_unary(
                    self.context.peers(),
                    partition.metrics(),
                    &leader,
                    partition.deposed(leader.id),
                    &call,
                    request,
                    async |channel, request| {
                        EventServiceClient::new(channel)
                            .max_encoding_message_size(limits::CLIENT_MESSAGE_BYTES_MAX)
                            .max_decoding_message_size(limits::CLIENT_MESSAGE_BYTES_MAX)
                            .append(request)
                            .await
                    },
                )
                .await;
                trace.note_answer(answer.is_ok());
                answer
            }
        }
    }

    type AppendStreamStream = AppendStream;

    async fn append_stream(
        &self,
        request: Request<Streaming<v1::AppendRequest>>,
    ) -> Result<Response<AppendStream>, Status> {
        let Call {
            caller, forwarded, ..
        } = Call::of(&request);
        let connection = request.extensions().get::<ConnectionInfo>().cloned();
        let partition = request.metadata().get(PARTITION_HEADER);
        let partition = partition
            .and_then(|id| id.to_str().ok()?.parse().ok())
            .map(PartitionId);
        let requests = request.into_inner();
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

    type ReadStream = PageStream;

    async fn read(
        &self,
        request: Request<v1::ReadRequest>,
    ) -> Result<Response<Self::ReadStream>, Status> {
        let call = Call::of(&request);
        let max_events = request.get_ref().max_events;
        let consumer = self.note_consumer(&call, "a reader", request.get_ref().filter.as_ref());
        let begun = start_read(&self.context, request.into_inner(), call.clone()).await;
        let ask = async |mut client: EventServiceClient<_>, request| client.read(request).await;
        let mut response = self
            .begun(begun, call, StreamKind::Read { max_events }, ask)
            .await?;
        response.get_mut().consumer = consumer;
        Ok(response)
    }

    type SubscribeStream = PageStream;

    async fn subscribe(
        &self,
        request: Request<v1::SubscribeRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let call = Call::of(&request);
        let subscribed =
            ConnectionInfo::count_subscription_in(request.extensions(), self.context.metrics())
                .map_err(|error| error.into_status(Operation::Read))?;
        let counted = call
            .caller
            .count_subscription()
            .map_err(|error| error.into_status(Operation::Read))?;
        let consumer = self.note_consumer(&call, "a subscriber", request.get_ref().filter.as_ref());
        let begun = start_subscribe(&self.context, request.into_inner(), call.clone()).await;
        let ask =
            async |mut client: EventServiceClient<_>, request| client.subscribe(request).await;
        let mut response = self
            .begun(begun, call, StreamKind::Subscription, ask)
            .await?;
        response.get_mut().hold_permits(subscribed, counted);
        response.get_mut().consumer = consumer;
        Ok(response)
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
    match committed(receiver, call).await?.result {
        CommandResult::SessionOpened {
            epoch,
            last_sequence,
            fresh,
        } => Ok(open_session_response(
            PartitionId(request.partition),
            epoch,
            last_sequence,
            fresh,
        )),
        CommandResult::SessionRefused(refusal) => Err(refusal.into()),
        _ => {
            unreachable!("an opening is answered as an opening")
        }
    }
}

async fn append_here(
    context: &NodeContext,
    partition: &Partition,
    call: &Call,
    request: v1::AppendRequest,
    trace: Box<AppendTrace>,
) -> Result<v1::AppendResponse, ApiError> {
    let batch = request.batch.ok_or_else(missing_batch)?;
    let named = batch_to_propose(context, partition, &call.caller, batch, trace.bytes)?;
    let receiver = partition.submit_traced(named.command, Some(trace))?;
    let committed = committed(receiver, call).await?;
    batch_answer(
        context,
        PartitionId(request.partition),
        named.session,
        named.sequence,
        committed,
    )
}
