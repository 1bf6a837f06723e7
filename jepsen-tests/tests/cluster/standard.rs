//! Tests of the standard services for gRPC clients and scrapers, without huntlog's
//! client library: health, reflection, metrics, probes.

use std::collections::BTreeSet;

use huntlog_jepsen::{Cluster, channel};
use prost::Message as _;
use prost_types::FileDescriptorProto;
use tonic::Code;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1alpha::{
    self, server_reflection_client::ServerReflectionClient as OldReflectionClient,
};

use crate::support::{get, until};

/// Asks the node's reflection service, and checks that both versions of the protocol
/// agree.
async fn reflect(channel: Channel, request: MessageRequest) -> MessageResponse {
    let request = ServerReflectionRequest {
        message_request: Some(request),
        ..ServerReflectionRequest::default()
    };
    // Both versions have the same messages.
    let old = v1alpha::ServerReflectionRequest::decode(&*request.encode_to_vec());
    let mut answers = ServerReflectionClient::new(channel.clone())
        .server_reflection_info(tokio_stream::once(request))
        .await
        .expect("it answers")
        .into_inner();
    let answer = answers.message().await.expect("an answer").expect("one");
    let mut old_answers = OldReflectionClient::new(channel)
        .server_reflection_info(tokio_stream::once(old.expect("the same bytes")))
        .await
        .expect("it answers")
        .into_inner();
    let old_answer = old_answers
        .message()
        .await
        .expect("an answer")
        .expect("one");
    assert_eq!(answer.encode_to_vec(), old_answer.encode_to_vec());
    answer.message_response.expect("an answer")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_reflection_metrics_and_probes_answer() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let leader = cluster.leader().await.expect("a leader");
    let spec = cluster.node(leader).spec().clone();
    let channel = channel(&spec.client_address()).await.expect("it listens");

    let mut health = HealthClient::new(channel.clone());
    for service in ["", "huntlog.v1.EventService", "huntlog.v1.HuntService"] {
        let request = HealthCheckRequest {
            service: service.into(),
        };
        let answer = health.check(request).await.expect("known").into_inner();
        assert_eq!(answer.status(), ServingStatus::Serving, "{service}");
    }

    let unknown = HealthCheckRequest {
        service: "huntlog.v1.Unheard".into(),
    };
    let refused = health.check(unknown.clone()).await.expect_err("unknown");
    assert_eq!(refused.code(), Code::NotFound);
    let mut watched = health.watch(unknown).await.expect("open").into_inner();
    let answer = watched.message().await.expect("an answer").expect("one");
    assert_eq!(answer.status(), ServingStatus::ServiceUnknown);

    let served = [
        "grpc.health.v1.Health",
        "grpc.reflection.v1.ServerReflection",
        "grpc.reflection.v1alpha.ServerReflection",
        "huntlog.v1.AdminService",
        "huntlog.v1.AmendmentService",
        "huntlog.v1.DebugService",
        "huntlog.v1.EventService",
        "huntlog.v1.GroupService",
        "huntlog.v1.HuntService",
    ];
    let ask = |request| reflect(channel.clone(), request);
    let listed = ask(MessageRequest::ListServices(String::new())).await;
    let MessageResponse::ListServicesResponse(services) = listed else {
        panic!("{listed:?}");
    };
    let names: BTreeSet<_> = services.service.into_iter().map(|s| s.name).collect();
    assert_eq!(names, served.map(str::to_owned).into());
    // A client can build every message from the descriptors that it can request: those
    // of each service and of each error detail, and all their dependencies.
    let details = ["ErrorInfo", "RetryInfo", "BadRequest", "Status"];
    let details = details.map(|detail| format!("google.rpc.{detail}"));
    let mut wanted: Vec<_> = served
        .map(str::to_owned)
        .into_iter()
        .chain(details)
        .map(MessageRequest::FileContainingSymbol)
        .collect();
    let mut known = BTreeSet::new();
    while let Some(request) = wanted.pop() {
        let answer = ask(request).await;
        let MessageResponse::FileDescriptorResponse(files) = answer else {
            panic!("{answer:?}");
        };
        for file in files.file_descriptor_proto {
            let file = FileDescriptorProto::decode(&*file).expect("a file's description");
            if known.insert(file.name().to_owned()) {
                wanted.extend(
                    file.dependency
                        .into_iter()
                        .map(MessageRequest::FileByFilename),
                );
            }
        }
    }
    assert!(
        known.contains("google/protobuf/timestamp.proto"),
        "{known:?}"
    );

    let metrics = get(&spec.admin_address(), "/metrics").await;
    for family in [
        "huntlog_proposals_total",
        "huntlog_entry_bytes_bucket",
        "huntlog_proposer_queue_batches",
        "huntlog_storage_sync_seconds_bucket",
        "huntlog_commit_seconds_bucket",
        "huntlog_apply_seconds_bucket",
        "huntlog_leader_changes_total",
        "huntlog_sessions",
        "huntlog_applied_log_index",
    ] {
        assert!(metrics.contains(family), "{family} is not in\n{metrics}");
    }
    for probe in ["/livez", "/readyz"] {
        let answer = get(&spec.admin_address(), probe).await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{probe}: {answer}");
    }

    // Without a quorum the node is alive but not ready.
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.node(id).kill().await.expect("killed");
    }
    until(
        &cluster,
        "the node noticing that nobody leads",
        async || {
            let ready = get(&spec.admin_address(), "/readyz").await;
            ready.starts_with("HTTP/1.1 503").then_some(())
        },
    )
    .await;
    let live = get(&spec.admin_address(), "/livez").await;
    assert!(live.starts_with("HTTP/1.1 200"), "{live}");
}
