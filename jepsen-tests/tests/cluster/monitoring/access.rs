//! Conditions of certificates and access, and the doctor's report when nodes deny it access.

use std::fs;

use huntlog_client::proto::OpenSessionRequest;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_conditions::Condition::*;
use huntlog_jepsen::{Cluster, Secrets, tls_channel, write_access};
use huntlog_tls::issue::valid_for;
use tonic::Code;

use super::monitored_cluster::MonitoredCluster;
use crate::support::{LONG_TIMERS, ask_text, from_offset, start_nodes};

const READER: &str =
    "[[identity]]\nname = 'ada'\nroles = ['reader']\nquota = { subscriptions = 1 }\n";

/// Prepares nodes that require TLS and know the reader `ada`.
fn prepare_with_reader(count: u64) -> (Cluster, Secrets) {
    let mut cluster = Cluster::prepare(count, LONG_TIMERS).expect("files");
    let secrets = cluster.secure(READER);
    secrets.issue("ada", "client/ada", valid_for(90));
    (cluster, secrets)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_refuses_the_doctor_is_not_reported_down() {
    let (mut cluster, secrets) = prepare_with_reader(2);
    write_access(cluster.node(2).spec(), "");
    start_nodes(&mut cluster).await;
    let (endpoints, flags) = (cluster.endpoints(), secrets.flags("ada"));
    let (doctor, top) = ("doctor --fast", "top --interval=1s");
    for (command, flags, status, reasons) in [
        (doctor, &flags[..0], 3, &["requires TLS"][..]),
        (top, &flags[..1], 3, &["wants an identity"]),
        // Node 1 knows ada, but not as an operator. Node 2 does not know her.
        (doctor, &flags[..], 5, &["FORBIDDEN", "`ada` is unknown"]),
        (top, &flags[..], 0, &["partial_answer", "`ada` is unknown"]),
    ] {
        let line = format!("{command} --timeout=20s {}", flags.join(" "));
        let (found, output) = ask_text(&endpoints, &line).await;
        assert_eq!(found, status, "{output}");
        assert!(reasons.iter().all(|it| output.contains(it)), "{output}");
        for untrue in ["node_down", "no_quorum", "no node responds"] {
            assert!(!output.contains(untrue), "{output}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn certificate_access_file_and_audit_log_failures_are_detected() {
    let (mut cluster, secrets) = prepare_with_reader(2);
    let node = cluster.node(1);
    let spec = node.spec().clone();
    let audit = spec.dir.join("audit");
    fs::create_dir(&audit).expect("made");
    node.set_env("HUNTLOG_AUDIT__PATH", &audit.join("log").to_string_lossy());
    node.set_env("HUNTLOG_TLS__MODE", "permissive");
    node.set_env("HUNTLOG_SECURITY__INSECURE", "true");
    let (now, day) = (
        std::time::SystemTime::now(),
        std::time::Duration::from_hours(24),
    );
    secrets.certify_node(&spec, now - 80 * day..now + 10 * day);
    secrets.certify_node(cluster.node(2).spec(), now - 89 * day..now + day);
    write_access(&spec, &huntlog_access::token_lines("ada", &[0; 32]));
    let monitored = MonitoredCluster::admit(cluster).await;
    monitored.finds(Insecure, "node 1 (").await;
    monitored.finds(TlsPermissive, "node 1 (").await;
    monitored.finds(CertificateExpires, "node1/node.pem").await;
    monitored
        .finds(CertificateExpiresSoon, "node2/node.pem")
        .await;
    monitored.finds(TokenIgnored, "made for `ada`").await;
    monitored.finds(AccessDiffers, "differ in ada").await;

    // The node detects the bad files by itself, and then cannot write that to its audit log.
    fs::rename(&audit, audit.with_extension("moved")).expect("moved");
    fs::write(spec.dir.join("node.key"), "").expect("written");
    write_access(&spec, &READER.replace("reader", "wizard"));
    monitored.finds(CertificateReloadFailed, "node.key").await;
    monitored.finds(AccessReloadFailed, "wizard").await;
    monitored.finds(AuditUnavailable, "audit/log").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn repeated_refusals_of_callers_are_detected() {
    let (cluster, secrets) = prepare_with_reader(1);
    let monitored = MonitoredCluster::admit(cluster).await;
    let spec = monitored.cluster.nodes()[0].spec();
    let ada = tls_channel(&spec.client_address(), secrets.connector(Some("ada"))).await;
    let mut ada = EventServiceClient::new(ada.expect("admitted"));
    let from_start = from_offset(0);
    let _first = ada.subscribe(from_start.clone()).await.expect("opened");
    let second = ada.subscribe(from_start).await;
    assert_eq!(
        second.expect_err("one too many").code(),
        Code::ResourceExhausted
    );
    for _ in 0..30 {
        let opened = ada.open_session(OpenSessionRequest::default()).await;
        assert_eq!(opened.expect_err("a reader").code(), Code::PermissionDenied);
        // Ignore the result: a busy node's refusal can come after the client has stopped waiting.
        let _ = tls_channel(&spec.peer_address(), secrets.connector(None)).await;
    }
    monitored.finds(QuotaRefused, ": 1 refused").await;
    monitored.finds(RequestsDenied, ": 30 denied").await;
    monitored
        .finds(HandshakesRefused, "no_certificate at the peer port")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn a_node_that_does_not_know_the_operator_is_detected() {
    let (cluster, _secrets) = prepare_with_reader(2);
    let mut monitored = MonitoredCluster::admit(cluster).await;
    // The alert needs a target without the node's metrics, so only promtool tests it.
    monitored.prometheus = None;
    let spec = monitored.cluster.nodes()[1].spec();
    fs::write(spec.dir.join("access.toml"), READER).expect("written");
    monitored.finds(PartialAnswer, "is unknown").await;
}
