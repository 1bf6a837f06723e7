//! Raw connections that bypass the client library, which would hide a closed connection by
//! reconnecting.

use std::sync::Arc;
use std::time::Duration;

use huntlog_client::proto::SubscribeResponse;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_jepsen::{Cluster, NodeSpec, Secrets, tls_channel};
use huntlog_node::limits::DESCRIPTORS_MIN;
use huntlog_tls::rustls::ClientConfig;
use huntlog_tls::tokio_rustls::{TlsConnector, client::TlsStream};
use huntlog_tls::{Chain, Connector};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::{Request, Streaming};

use super::client_at;
use crate::support::{from_end, limit_descriptors, start_nodes, until};

/// The time limit for anything that a node does at once, or after a timeout of a few seconds.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the access file's table for a reader whose token is `token`.
pub(super) fn reader_with_token(name: &str, token: &str) -> String {
    let hash = hex::encode(huntlog_access::hash_token(token));
    format!("[[identity]]\nname = '{name}'\nroles = ['reader']\ntoken_sha256 = ['{hash}']\n")
}

/// Starts a secure node with 26 slots on its client port and 6 on its admin port.
pub(super) async fn cramped_node() -> (Cluster, Secrets) {
    let mut cluster = Cluster::prepare(1, "").expect("prepared");
    let secrets = cluster.secure("");
    limit_descriptors(&mut cluster, DESCRIPTORS_MIN as u64);
    start_nodes(&mut cluster).await;
    (cluster, secrets)
}

/// Makes a node read its files again, and expects them to be sound.
pub(super) async fn reload_sound_files(spec: &NodeSpec, secrets: &Secrets) {
    let reloaded = client_at(&spec.client_address(), secrets, "root")
        .reload_node()
        .await;
    assert_eq!(reloaded.expect("answered").faults, [""; 0]);
}

/// Returns TLS settings with the certificate `name`. They name no protocol, so they fit any port.
pub(super) fn any_port_config(secrets: &Secrets, name: Option<&str>) -> Arc<ClientConfig> {
    let mut config = secrets.connector(name).config().clone();
    config.alpn_protocols.clear();
    config.into()
}

/// Connects, and sends nothing but the handshake.
pub(super) async fn shake_hands(address: &str, config: Arc<ClientConfig>) -> TlsStream<TcpStream> {
    let stream = TcpStream::connect(address).await.expect("it listens");
    stream.set_nodelay(true).expect("connected");
    let host = stream.peer_addr().expect("connected").ip();
    let connecting = TlsConnector::from(config).connect(host.into(), stream);
    timeout(TIMEOUT, connecting)
        .await
        .expect("a slot")
        .expect("a handshake")
}

/// Returns the certificates that a node presents to a new client.
pub(super) async fn presented_chain(spec: &NodeSpec, secrets: &Secrets) -> Chain {
    let stream = shake_hands(&spec.client_address(), any_port_config(secrets, None)).await;
    let presented = stream.get_ref().1.peer_certificates();
    presented.and_then(Chain::parse).expect("a certificate")
}

/// Waits until a node presents the certificate that is in its file.
pub(super) async fn wait_for_renewal(cluster: &Cluster, spec: &NodeSpec, secrets: &Secrets) {
    let written = Chain::read(&spec.dir.join("node.pem")).expect("a certificate");
    let renewed = async || (presented_chain(spec, secrets).await == written).then_some(());
    until(cluster, "the new certificate", renewed).await;
}

/// Subscribes to new events, on a connection of its own.
pub(super) async fn open_subscription(
    spec: &NodeSpec,
    connector: Connector,
    token: Option<&str>,
) -> Streaming<SubscribeResponse> {
    let channel = tls_channel(&spec.client_address(), connector).await;
    let mut request = Request::new(from_end());
    if let Some(token) = token {
        let value = format!("Bearer {token}").parse().expect("ASCII");
        request.metadata_mut().insert("authorization", value);
    }
    let mut events = EventServiceClient::new(channel.expect("admitted"));
    events
        .subscribe(request)
        .await
        .expect("subscribed")
        .into_inner()
}

/// Waits until the node ends a subscription, for the reason `why`.
pub(super) async fn wait_for_end(mut subscription: Streaming<SubscribeResponse>, why: &str) {
    let ending = async { while let Ok(Some(_)) = subscription.message().await {} };
    assert!(
        timeout(TIMEOUT, ending).await.is_ok(),
        "a subscription goes on although {why}"
    );
}
