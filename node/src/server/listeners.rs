//! The two gRPC ports.
//!
//! The client port serves the public contract, with health, reflection and HTTP. The peer port
//! serves the peer protocol, and the public services again for requests that other nodes
//! forward to the leader.

use std::sync::Arc;

use futures::TryStreamExt as _;
use huntlog_proto::encoded::event_service_server::EventServiceServer;
use huntlog_proto::encoded::group_service_server::GroupServiceServer;
use huntlog_proto::peer::peer_service_server::PeerServiceServer;
use huntlog_proto::v1::admin_service_server::AdminServiceServer;
use huntlog_proto::v1::amendment_service_server::AmendmentServiceServer;
use huntlog_proto::v1::debug_service_server::DebugServiceServer;
use huntlog_proto::v1::hunt_service_server::HuntServiceServer;
use huntlog_proto::{FILE_DESCRIPTOR_SET, keepalive};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic_health::pb::health_server::HealthServer;
use tower::ServiceBuilder;
use tower::util::MapRequestLayer;

use super::error::NodeError;
use super::tasks::Tasks;
use crate::admission::Capacity;
use crate::api::{AdminApi, AmendmentApi, DebugApi, EventApi, GroupApi, HealthApi, HuntApi};
use crate::auth::Security;
use crate::cluster::MemberChanger;
use crate::consumer::Coordinators;
use crate::http_api::with_http;
use crate::limits;
use crate::peer::PeerServer;
use crate::platform::{Listen, Port, Threads};
use crate::routing::{ForwardGuard, NodeContext};
use crate::telemetry::RpcPort;
use crate::transport::{
    Acceptor, AccessLayer, ConnectionInfo, HttpServer, PortService, RequestsLayer, RpcLayer,
    connections, with_read_pool,
};

/// The services of the client port.
const SERVICES: [&str; 9] = [
    "huntlog.v1.EventService",
    "huntlog.v1.HuntService",
    "huntlog.v1.AmendmentService",
    "huntlog.v1.GroupService",
    "huntlog.v1.AdminService",
    "huntlog.v1.DebugService",
    "grpc.health.v1.Health",
    "grpc.reflection.v1.ServerReflection",
    "grpc.reflection.v1alpha.ServerReflection",
];

pub(crate) struct GrpcServers {
    /// The two servers and their connections.
    running: TaskTracker,
}

impl GrpcServers {
    /// Serves both ports until `stop` is cancelled. The peer port is sized for `partitions`.
    pub(crate) fn start(
        [client_port, peer_port]: [Box<dyn Listen>; 2],
        (security, handshakes): (&Arc<Security>, Option<Threads>),
        (capacity, partitions): (Capacity, u32),
        context: Arc<NodeContext>,
        (changer, coordinators): (Arc<MemberChanger>, Arc<Coordinators>),
        stop: CancellationToken,
        tasks: &mut Tasks,
    ) -> Result<Self, NodeError> {
        let running = TaskTracker::new();
        let health = HealthApi::new(context.health().clone(), &SERVICES, stop.clone());
        let debug = DebugApi::new(context.clone());
        let access = |port| AccessLayer {
            port,
            security: security.clone(),
            context: context.clone(),
        };

        // The client port.
        let question = limits::QUESTION_BYTES_MAX;
        let public = public_routes(&context, &changer, &coordinators)
            .add_service(DebugServiceServer::new(debug).max_decoding_message_size(question))
            .add_service(HealthServer::new(health).max_decoding_message_size(question))
            .add_service(reflection().build_v1()?.max_decoding_message_size(question))
            // The version that Python's grpcio-reflection and older grpcurls speak.
            .add_service(
                reflection()
                    .build_v1alpha()?
                    .max_decoding_message_size(question),
            );
        let mut server = http_server(&context);
        server
            .http2()
            .initial_stream_window_size(limits::CLIENT_STREAM_WINDOW_BYTES)
            .initial_connection_window_size(limits::CLIENT_CONNECTION_WINDOW_BYTES)
            .max_concurrent_streams(limits::CLIENT_STREAMS_PER_CONNECTION_MAX)
            .keep_alive_interval(limits::CLIENT_KEEPALIVE_INTERVAL);
        let grpc = ServiceBuilder::new()
            .map_response(|response: http::Response<_>| response.map(Body::new))
            .layer(RequestsLayer::new(
                RpcPort::Client,
                context.metrics().clone(),
            ))
            .layer(access(RpcPort::Client))
            .layer(RpcLayer::new(context.clone()))
            .service(with_read_pool(public, context.clone()));
        let service = with_http(
            PortService::new(grpc),
            access(RpcPort::Client),
            context.budgets(),
        );
        let incoming = connections(
            Acceptor::new(client_port, capacity.clients)
                .with_handshakes_on(handshakes)
                .for_clients(context.metrics().clone())
                .counting(context.metrics().node.traffic("client")),
            Port::Client,
            security.clone(),
        );
        let incoming = incoming.map_ok(|connection| {
            if connection.is_http1 {
                connection.or_fail_after(limits::HANDSHAKE_TIMEOUT, limits::HTTP_IDLE_TIMEOUT)
            } else {
                connection.kept_alive(limits::CLIENT_SILENCE_MAX)
            }
        });
        let serving = server.serve(service, incoming, stop.clone(), running.clone());
        tasks.spawn(running.track_future(serving));

        // The peer port, which also serves the client requests that peers forward.
        let peers = forwarded_routes(&context, &changer, &coordinators).add_service(
            PeerServiceServer::new(PeerServer::new(
                changer.state().clone(),
                context.metrics().node.peer_messages.clone(),
                stop.clone(),
            ))
            .max_decoding_message_size(limits::PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(limits::PEER_MESSAGE_BYTES_MAX),
        );
        let (stream_window_bytes, connection_window_bytes) =
            limits::peer_port_window_bytes(partitions);
        let slow_transfers = context.peers().slow_transfers.clone();
        let watch_transfer = move |request: http::Request<Body>| {
            let connection = request.extensions().get::<ConnectionInfo>();
            let activity = connection.map(|connection| connection.activity.clone());
            slow_transfers.watch(activity.unwrap_or_default(), request)
        };
        let mut server = http_server(&context);
        server
            .http2()
            .initial_stream_window_size(stream_window_bytes)
            .initial_connection_window_size(connection_window_bytes)
            .max_concurrent_streams(limits::PEER_STREAMS_PER_CONNECTION_MAX)
            .keep_alive_interval(limits::PEER_KEEPALIVE_INTERVAL);
        let service = ServiceBuilder::new()
            .map_response(|response: http::Response<_>| response.map(Body::new))
            .layer(RequestsLayer::new(RpcPort::Peer, context.metrics().clone()))
            .layer(access(RpcPort::Peer))
            .layer(MapRequestLayer::new(watch_transfer))
            .service(with_read_pool(peers, context.clone()));
        let incoming = connections(
            Acceptor::new(peer_port, capacity.peers)
                .counting(context.metrics().node.traffic("peer")),
            Port::Peer,
            security.clone(),
        );
        let corks = context.peers().corks();
        let incoming = incoming.map_ok(move |it| {
            it.activity.send_receipts();
            let it = it.kept_alive(limits::PEER_SILENCE_MAX);
            if corks { it.corked() } else { it }
        });
        let serving = server.serve(PortService::new(service), incoming, stop, running.clone());
        tasks.spawn(running.track_future(serving));
        running.close();
        Ok(Self { running })
    }

    /// Waits until open requests have ended, but not for longer than
    /// [`limits::DRAIN_TIMEOUT`].
    pub(crate) async fn drained(&mut self) {
        if tokio::time::timeout(limits::DRAIN_TIMEOUT, self.running.wait())
            .await
            .is_err()
        {
            tracing::warn!("some requests were still open at shutdown");
        }
    }
}

/// Returns a server with the settings that both ports share.
fn http_server(context: &NodeContext) -> HttpServer {
    let mut server = HttpServer::new(context);
    server
        .http2()
        .max_frame_size(limits::FRAME_BYTES_MAX)
        .max_header_list_size(limits::CLIENT_HEADERS_BYTES_MAX)
        .keep_alive_timeout(keepalive::PING_TIMEOUT)
        .max_pending_accept_reset_streams(limits::RESETS_PENDING_MAX)
        .max_local_error_reset_streams(limits::RESETS_OF_ERRORS_MAX);
    server
}

/// Builds the reflection service. It describes the services and all messages that clients can
/// encounter, including error details.
fn reflection() -> tonic_reflection::server::Builder<'static> {
    let described = [
        FILE_DESCRIPTOR_SET,
        tonic_types::pb::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let builder = tonic_reflection::server::Builder::configure();
    let builder = described.into_iter().fold(builder, |builder, files| {
        builder.register_encoded_file_descriptor_set(files)
    });
    SERVICES.into_iter().fold(builder, |builder, service| {
        builder.with_service_name(service)
    })
}

fn public_routes(
    context: &Arc<NodeContext>,
    changer: &Arc<MemberChanger>,
    coordinators: &Arc<Coordinators>,
) -> Routes {
    Routes::new(events(context))
        .add_service(hunts(context))
        .add_service(amendments(context))
        .add_service(groups(context, coordinators))
        .add_service(admin(context, changer))
}

/// Returns the same routes as [`public_routes`], but only for requests that other nodes
/// forward to this one.
fn forwarded_routes(
    context: &Arc<NodeContext>,
    changer: &Arc<MemberChanger>,
    coordinators: &Arc<Coordinators>,
) -> Routes {
    let guard = ForwardGuard::new(context.peers().clone());
    Routes::new(InterceptedService::new(events(context), guard.clone()))
        .add_service(InterceptedService::new(hunts(context), guard.clone()))
        .add_service(InterceptedService::new(amendments(context), guard.clone()))
        .add_service(InterceptedService::new(
            groups(context, coordinators),
            guard.clone(),
        ))
        .add_service(InterceptedService::new(admin(context, changer), guard))
}

fn hunts(context: &Arc<NodeContext>) -> HuntServiceServer<HuntApi> {
    HuntServiceServer::new(HuntApi::new(context.clone()))
        .max_decoding_message_size(limits::QUESTION_BYTES_MAX)
}

fn amendments(context: &Arc<NodeContext>) -> AmendmentServiceServer<AmendmentApi> {
    AmendmentServiceServer::new(AmendmentApi::new(context.clone())).max_decoding_message_size(
        limits::QUESTION_BYTES_MAX + limits::TEXT_BYTES_MAX + 2 * limits::ID_BYTES_MAX,
    )
}

fn groups(
    context: &Arc<NodeContext>,
    coordinators: &Arc<Coordinators>,
) -> GroupServiceServer<GroupApi> {
    GroupServiceServer::new(GroupApi::new(context.clone(), coordinators.clone()))
        .max_decoding_message_size(limits::WORK_MESSAGE_BYTES_MAX)
}

fn admin(context: &Arc<NodeContext>, changer: &Arc<MemberChanger>) -> AdminServiceServer<AdminApi> {
    AdminServiceServer::new(AdminApi::new(context.clone(), changer.clone()))
        .max_decoding_message_size(limits::QUESTION_BYTES_MAX)
}

fn events(context: &Arc<NodeContext>) -> EventServiceServer<EventApi> {
    let largest = limits::READ_MESSAGE_BYTES_MAX.max(limits::CLIENT_MESSAGE_BYTES_MAX);
    EventServiceServer::new(EventApi::new(context.clone()))
        .max_decoding_message_size(limits::CLIENT_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(largest)
}
