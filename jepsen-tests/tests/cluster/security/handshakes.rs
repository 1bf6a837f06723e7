//! Handshakes with clients and with new members, and the error messages of failed handshakes.

use std::fs;
use std::sync::Arc;

use huntlog_client::proto::admin_service_client::AdminServiceClient;
use huntlog_client::proto::{AddMemberRequest, NodeAddress};
use huntlog_client::{Client, ClientOptions, Tls, Token};
use huntlog_jepsen::{Cluster, NodeProcess, NodeSpec, Secrets};
use huntlog_tls::Chain;
use huntlog_tls::issue::valid_for;
use huntlog_tls::rustls::version::{TLS12, TLS13};
use huntlog_tls::rustls::{ClientConfig, HandshakeKind, RootCertStore};
use tokio::io::AsyncReadExt as _;

use super::connections::{any_port_config, reader_with_token, shake_hands};
use super::{client_at, secure_cluster};
use crate::failover::open_hunt;
use crate::members::start_waiting;
use crate::support::{end_offset, huntctl};

async fn library_says(cluster: &Cluster, tls: Option<Tls>, token: Option<&str>, words: &str) {
    let token = token.map(|token| Token::new(token).expect("a token"));
    let options = ClientOptions {
        tls,
        token,
        ..ClientOptions::default()
    };
    let client = Client::connect(cluster.endpoints(), options).expect("a client");
    let error = client.status().await.expect_err("refused");
    assert!(error.to_string().contains(words), "{error}");
}

async fn huntctl_says(cluster: &Cluster, flags: &[String], words: &str) {
    let mut command = huntctl(&cluster.endpoints());
    command.args(flags).args(["member", "list"]);
    let output = command.output().await.expect("huntctl starts");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && said.contains(words),
        "{output:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_client_of_a_tls_node_is_told_the_flag_to_give() {
    let (cluster, _) = secure_cluster(1, "").await;
    let words = "requires TLS: give --tls-ca";
    library_says(&cluster, None, None, words).await;
    huntctl_says(&cluster, &[], words).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tls_client_of_a_plain_node_is_told_the_flag_to_drop() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let secrets = Secrets::generate(&cluster.dir().join("secrets"));
    let words = "speaks no TLS: drop --tls-ca";
    library_says(&cluster, Some(secrets.tls(Some("root"))), None, words).await;
    huntctl_says(&cluster, &secrets.flags("root"), words).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_wants_certificates_takes_no_token() {
    let mut cluster =
        Cluster::prepare(1, "[security]\nclients = 'certificate'\n").expect("prepared");
    let secrets = cluster.secure(&reader_with_token("board", "hlt_a"));
    cluster.start_all().expect("started");
    cluster.wait_ready().await.expect("a certificate is served");
    for (name, words) in [
        (None, "wants a certificate"),
        (Some("root"), "takes no tokens"),
    ] {
        library_says(&cluster, Some(secrets.tls(name)), Some("hlt_a"), words).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_session_is_resumed() {
    let (cluster, secrets) = secure_cluster(1, "").await;
    let ca = Chain::read(&secrets.file("ca.pem")).expect("a CA");
    let mut roots = RootCertStore::empty();
    roots.add(ca.leaf().der()).expect("a CA");
    let provider = any_port_config(&secrets, None).crypto_provider().clone();
    for version in [&TLS12, &TLS13] {
        // Unlike the library, a client with rustls's defaults resumes whenever it can.
        let config = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[version])
            .expect("supported")
            .with_root_certificates(roots.clone())
            .with_no_client_auth();
        let config = Arc::new(config);
        for _ in 0..2 {
            let mut stream = shake_hands(&cluster.endpoints()[0], config.clone()).await;
            // A ticket would arrive before the node's first byte.
            stream.read_u8().await.expect("the node's settings");
            let kind = stream.get_ref().1.handshake_kind();
            assert_eq!(kind, Some(HandshakeKind::Full), "{version:?}");
        }
    }
}

fn as_member(node_id: u64, spec: &NodeSpec) -> NodeAddress {
    NodeAddress {
        node_id,
        peer_address: spec.peer_address(),
        client_address: spec.client_address(),
    }
}

/// Adds node 2 to node 1, and waits until events reach it.
async fn add_second_node(cluster: &Cluster, secrets: &Secrets) {
    let root = client_at(&cluster.endpoints()[0], secrets, "root");
    let member = as_member(2, cluster.nodes()[1].spec());
    root.add_member(member, false).await.expect("added");
    open_hunt(&root).await;
    let end = end_offset(cluster).await;
    let caught_up =
        async || (cluster.status(2).await?.partitions.first()?.end_offset == end).then_some(());
    cluster
        .wait_for("events on the new member", caught_up)
        .await
        .expect("replicated");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_added_only_under_the_id_in_its_certificate() {
    let (mut cluster, secrets) = secure_cluster(1, "").await;
    let second = start_waiting(&mut cluster, 2).await;
    let channel = cluster.channel(&cluster.endpoints()[0]).await;
    let mut admin = AdminServiceClient::new(channel.expect("admitted"));
    let request = AddMemberRequest {
        partition: 0,
        node: Some(as_member(3, &second)),
        force: true,
    };
    // The log line shows that the handshake was refused, before node 2 could report its own id.
    let refused = async || {
        admin
            .add_member(request.clone())
            .await
            .expect_err("another node");
        cluster.nodes()[0]
            .log()
            .contains("answers in the place of node 3")
            .then_some(())
    };
    cluster
        .wait_for("a refused handshake", refused)
        .await
        .expect("logged");
    add_second_node(&cluster, &secrets).await;
}

fn start_with_peer_ca(node: &mut NodeProcess, peers: &Secrets) {
    let mut spec = node.spec().clone();
    spec.dir.push("peer");
    fs::create_dir(&spec.dir).expect("a directory");
    peers.certify_node(&spec, valid_for(90));
    for (variable, file) in [
        ("HUNTLOG_TLS__PEER_CERT", spec.dir.join("node.pem")),
        ("HUNTLOG_TLS__PEER_KEY", spec.dir.join("node.key")),
        ("HUNTLOG_TLS__PEER_CA", peers.file("ca.pem")),
    ] {
        node.set_env(variable, &file.to_string_lossy());
    }
    node.start().expect("started");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_can_have_a_ca_of_their_own() {
    let mut cluster = Cluster::prepare(1, "").expect("prepared");
    let secrets = cluster.secure("");
    let peers = Secrets::generate(&cluster.dir().join("peers"));
    start_with_peer_ca(cluster.node(1), &peers);
    cluster.wait_ready().await.expect("ready");
    cluster.prepare_node(2, "").expect("prepared");
    start_with_peer_ca(cluster.node(2), &peers);
    cluster
        .wait_for("node 2", async || cluster.status(2).await)
        .await
        .expect("it listens");
    add_second_node(&cluster, &secrets).await;

    // A node certificate from the clients' CA is refused, even if its holder trusts the peers' CA.
    secrets.issue("forged", "node/2", valid_for(1));
    fs::copy(peers.file("ca.pem"), secrets.file("ca.pem")).expect("copied");
    let config = any_port_config(&secrets, Some("forged"));
    let mut stream = shake_hands(&cluster.nodes()[0].spec().peer_address(), config).await;
    let error = stream.read_u8().await.expect_err("an alert");
    assert!(error.to_string().contains("UnknownCA"), "{error}");
}
