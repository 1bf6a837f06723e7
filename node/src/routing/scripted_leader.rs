//! A scripted leader for tests, behind a real connection.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::{Stream, StreamExt as _};
use huntlog_proto::encoded::EncodedAppend;
use huntlog_proto::encoded::event_service_server::{EventService, EventServiceServer};
use huntlog_proto::v1;
use huntlog_proto::v1::append_stream_response::Result as Wire;
use huntlog_raft::{MemberNode, NodeId, Peers};
use tokio::net::TcpListener;
use tonic::transport::Server;
use tonic::transport::server::{Router, TcpIncoming};
use tonic::{Request, Response, Status, Streaming};

use super::call::is_forwarded;
use super::{ForwardGuard, RemoteNode};
use crate::admission::PageStream;
use crate::errors::{ApiError, Operation};

/// A leader that responds to a number of batches of each stream, and then ends the stream or
/// stays silent.
pub(crate) struct ScriptedLeader {
    responses: usize,
    then_silent: bool,
    streams: Arc<AtomicUsize>,
}

#[tonic::async_trait]
impl EventService for ScriptedLeader {
    type AppendStreamStream =
        Pin<Box<dyn Stream<Item = Result<v1::AppendStreamResponse, Status>> + Send>>;
    type ReadStream = PageStream;
    type SubscribeStream = PageStream;
    type ReadAllStream = PageStream;
    type SubscribeAllStream = PageStream;

    async fn open_session(
        &self,
        _: Request<v1::OpenSessionRequest>,
    ) -> Result<Response<v1::OpenSessionResponse>, Status> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn append(
        &self,
        request: Request<EncodedAppend>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        assert!(is_forwarded(request.metadata()));
        match request
            .into_inner()
            .decode()?
            .batch
            .unwrap_or_default()
            .session
            .as_str()
        {
            "refused" => Err(ApiError::NoLeader.into_status(Operation::Write)),
            "silent" => std::future::pending().await,
            session => Ok(Response::new(v1::AppendResponse {
                session: session.to_owned(),
                ..v1::AppendResponse::default()
            })),
        }
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<EncodedAppend>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        assert!(is_forwarded(request.metadata()));
        self.streams.fetch_add(1, Ordering::Relaxed);
        let responses = request.into_inner().take(self.responses).map(|request| {
            let v1::AppendRequest { partition, batch } = request?.decode()?;
            let batch = batch.unwrap_or_default();
            Ok(v1::AppendStreamResponse {
                partition,
                session: batch.session,
                epoch: batch.epoch,
                sequence: batch.sequence,
                result: Some(Wire::Appended(v1::AppendResponse::default())),
                idempotency_key: String::new(),
            })
        });
        Ok(Response::new(if self.then_silent {
            responses.chain(futures::stream::pending()).boxed()
        } else {
            responses.boxed()
        }))
    }

    async fn read_all(
        &self,
        _: Request<v1::ReadAllRequest>,
    ) -> Result<Response<Self::ReadAllStream>, Status> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn subscribe_all(
        &self,
        _: Request<v1::SubscribeAllRequest>,
    ) -> Result<Response<Self::SubscribeAllStream>, Status> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn read(
        &self,
        _: Request<v1::ReadRequest>,
    ) -> Result<Response<Self::ReadStream>, Status> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn subscribe(
        &self,
        _: Request<v1::SubscribeRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        Err(Status::unimplemented("not scripted"))
    }
}

impl ScriptedLeader {
    /// Starts the leader. Returns it with a counter of the streams it has had.
    pub(crate) async fn start(
        id: NodeId,
        responses: usize,
        then_silent: bool,
    ) -> (RemoteNode, Arc<AtomicUsize>) {
        let streams = Arc::new(AtomicUsize::new(0));
        let service = EventServiceServer::new(ScriptedLeader {
            responses,
            then_silent,
            streams: streams.clone(),
        });
        let address = serve(Server::builder().add_service(service)).await;
        (leader_at(id, address), streams)
    }

    /// Starts a leader that takes only requests meant for the node of `peers`.
    pub(crate) async fn start_guarded(id: NodeId, peers: Arc<Peers>) -> RemoteNode {
        let leader = ScriptedLeader {
            responses: usize::MAX,
            then_silent: false,
            streams: Arc::default(),
        };
        let service = EventServiceServer::with_interceptor(leader, ForwardGuard::new(peers));
        leader_at(id, serve(Server::builder().add_service(service)).await)
    }
}

/// Serves on a port of its own. Returns its address.
async fn serve(server: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
    address
}

pub(crate) fn leader_at(id: NodeId, peer_address: String) -> RemoteNode {
    RemoteNode {
        id,
        node: MemberNode {
            uuid: String::new(),
            peer_address,
            client_address: "leader:7650".to_owned(),
            ..MemberNode::default()
        },
    }
}
