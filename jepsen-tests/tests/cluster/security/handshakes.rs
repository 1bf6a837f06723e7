//! Handshakes with clients and with new members, and the error messages of failed handshakes.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use huntlog_client::proto::admin_service_client::AdminServiceClient;
use huntlog_client::proto::{AddMemberRequest, NodeAddress};
use huntlog_client::{Client, ClientOptions, Tls, Token};
use huntlog_jepsen::{Cluster, NodeProcess, Secrets};
use huntlog_tls::Chain;
use huntlog_tls::issue::{Authority, valid_for};
use huntlog_tls::rustls::version::{TLS12, TLS13};
use huntlog_tls::rustls::{ClientConfig, HandshakeKind, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::connections::{any_port_config, reader_with_token, shake_hands};
use super::{client_at, secure_cluster};
use crate::support::{
    Answer, address_of, assert_contains, end_offset, huntctl, open_hunt, start_nodes,
    start_waiting, succeed, until,
};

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
    let answer = Answer::of(command.args(flags).args(["member", "list"])).await;
    assert_ne!(answer.status, 0);
    assert_contains!(answer.error, words);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plaintext_client_of_a_tls_node_gets_a_hint_to_add_a_flag() {
    let (cluster, _) = secure_cluster(1, "").await;
    let words = "requires TLS: give --tls-ca";
    library_says(&cluster, None, None, words).await;
    huntctl_says(&cluster, &[], words).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tls_client_of_a_plaintext_node_gets_a_hint_to_drop_a_flag() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let secrets = Secrets::generate(&cluster.dir().join("secrets"));
    let words = "speaks no TLS: drop --tls-ca";
    library_says(&cluster, Some(secrets.tls(Some("root"))), None, words).await;
    huntctl_says(&cluster, &secrets.flags("root"), words).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_requires_certificates_accepts_no_token() {
    let mut cluster =
        Cluster::prepare(1, "[security]\nclients = 'certificate'\n").expect("prepared");
    let secrets = cluster.secure(&reader_with_token("board", "hlt_a"));
    start_nodes(&mut cluster).await;
    for (name, words) in [
        (None, "requires a certificate"),
        (Some("root"), "takes no tokens"),
    ] {
        library_says(&cluster, Some(secrets.tls(name)), Some("hlt_a"), words).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_sessions_are_not_resumed() {
    let (cluster, secrets) = secure_cluster(1, "").await;
    let ca = Chain::read(&secrets.file("ca.pem")).expect("a CA");
    let mut roots = RootCertStore::empty();
    roots.add(ca.leaf().der()).expect("a CA");
    let provider = any_port_config(&secrets, None).crypto_provider().clone();
    for version in [&TLS12, &TLS13] {
        // Unlike the library, a client with rustls's defaults resumes whenever it can.
        let mut config = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[version])
            .expect("supported")
            .with_root_certificates(roots.clone())
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".into()];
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_aborted_handshake_is_not_audited_as_a_refusal() {
    let (cluster, secrets) = secure_cluster(1, "").await;
    let address = &cluster.endpoints()[0];
    for (sent, refusals) in [
        (&b"\x16\x03\x01\x02\x00\x01"[..], 0),
        (b"\x16\x03\x01\x00\x04\x63\0\0\0", 1),
    ] {
        let mut stream = tokio::net::TcpStream::connect(address)
            .await
            .expect("it listens");
        stream.write_all(sent).await.expect("sent");
        stream.shutdown().await.expect("closed");
        let _ = stream.read_to_end(&mut Vec::new()).await;
        let lines = super::audit_lines(address, &secrets).await;
        let refused = lines.iter().filter(|line| line["event"] == "refused");
        assert_eq!(refused.count(), refusals, "{lines:#?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expiry_warnings_cover_only_certificates_and_cas_in_use() {
    let (now, hour) = (SystemTime::now(), Duration::from_hours(1));
    let mut cluster = Cluster::prepare(1, "").expect("prepared");
    let secrets = cluster.secure("");
    let spec = cluster.nodes()[0].spec().clone();
    secrets.certify_node(&spec, now..now + 24 * hour);
    let (clients, issued) = Authority::generate(now - 100 * hour..now + hour).expect("a CA");
    issued.write(&secrets.file(""), "clients").expect("written");
    let holder = "client/root".parse().expect("a holder");
    let own = clients
        .issue(&holder, &[""; 0], now - 9 * hour..now + hour)
        .expect("issued");
    own.write(&secrets.file(""), "other").expect("written");
    let bundle = ["ca.pem", "clients.pem"].map(|it| fs::read(secrets.file(it)).expect("read"));
    fs::write(spec.dir.join("ca.pem"), bundle.concat()).expect("written");
    start_nodes(&mut cluster).await;

    let root = client_at(&spec.client_address(), &secrets, "root");
    let warning = async || {
        let conditions = root.diagnostics().await.expect("answered").conditions;
        conditions
            .into_iter()
            .find(|it| it.code.starts_with("certificate_"))
    };
    assert_eq!(warning().await, None);
    let mut command = huntctl(&cluster.endpoints());
    command
        .args(secrets.flags("other"))
        .args(["member", "list"]);
    let output = succeed(command).await.stderr;
    assert!(String::from_utf8_lossy(&output).contains("other.pem is valid until"));
    let warned = until(&cluster, "a warning", warning).await;
    assert!(
        warned.code == "certificate_expires_soon"
            && warned.message.contains("ca.pem is valid until"),
        "{warned:?}"
    );
}

/// Adds node 2 to node 1, and waits until events reach it.
async fn add_second_node(cluster: &Cluster, secrets: &Secrets) {
    let root = client_at(&cluster.endpoints()[0], secrets, "root");
    let member = address_of(cluster.nodes()[1].spec());
    root.add_member(member, false).await.expect("added");
    open_hunt(&root).await;
    let end = end_offset(cluster).await;
    let caught_up =
        async || (cluster.status(2).await?.partitions.first()?.end_offset == end).then_some(());
    until(cluster, "events on the new member", caught_up).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_added_only_under_the_id_in_its_certificate() {
    let (mut cluster, secrets) = secure_cluster(1, "").await;
    let second = start_waiting(&mut cluster, 2).await;
    let channel = cluster.channel(&cluster.endpoints()[0]).await;
    let mut admin = AdminServiceClient::new(channel.expect("admitted"));
    let request = AddMemberRequest {
        partition: 0,
        node: Some(NodeAddress {
            node_id: 3,
            ..address_of(&second)
        }),
        force: true,
        ..Default::default()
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
    until(&cluster, "a refused handshake", refused).await;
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
    until(&cluster, "node 2", async || cluster.status(2).await).await;
    add_second_node(&cluster, &secrets).await;

    // A node certificate from the clients' CA is refused, even if its holder trusts the peers' CA.
    secrets.issue("forged", "node/2", valid_for(1));
    fs::copy(peers.file("ca.pem"), secrets.file("ca.pem")).expect("copied");
    let config = any_port_config(&secrets, Some("forged"));
    let mut stream = shake_hands(&cluster.nodes()[0].spec().peer_address(), config).await;
    let error = stream.read_u8().await.expect_err("an alert");
    assert!(error.to_string().contains("UnknownCA"), "{error}");
}
