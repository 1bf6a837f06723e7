//! A cluster with named callers, for the tests of their rights.

use std::time::Duration;

use huntlog_client::{Client, ClientOptions, Start, event};
use huntlog_jepsen::{Cluster, NodeSpec, Secrets, tls_channel};
use huntlog_proto::codec::EventCodec;
use huntlog_proto::v1::{self, event_service_client::EventServiceClient};
use huntlog_tls::issue::valid_for;
use prost::Message;
use sha2::{Digest as _, Sha256};
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::support::{
    append_batch, clue, hunt_of, offsets_of, prepare, spec_of, start_nodes, until,
};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// The right answer to the clue `c` of every hunt.
pub(super) const SOLUTION: &str = "lighthouse";
/// Raft timeouts that are long enough to avoid spurious elections on a busy machine. Raw gRPC calls
/// are not retried, so a leader change would fail them.
const STEADY: &str = "[raft]\nheartbeat_ms = 100\nelection_min_ms = 1000\nelection_max_ms = 1500\n";

pub(super) type Headers<'a> = &'a [(&'static str, &'a str)];
/// Names, each with the other lines of its table in the access file.
type Identities<'a> = &'a [(&'a str, &'a str)];

/// A running cluster. Each of its identities has a certificate, and the token `hlt_NAME`.
pub(crate) struct Callers {
    pub(crate) cluster: Cluster,
    pub(super) secrets: Secrets,
    pub(crate) leader: u64,
    /// Another node than the leader, if there is one.
    pub(super) follower: u64,
}

impl Callers {
    pub(crate) async fn start(count: u64, identities: Identities<'_>) -> Self {
        Self::start_with(count, identities, STEADY).await
    }

    pub(super) async fn start_with(count: u64, identities: Identities<'_>, config: &str) -> Self {
        Self::start_prepared(
            Cluster::prepare(count, config).expect("prepared"),
            identities,
        )
        .await
    }

    /// Starts three nodes. `leader` and `follower` are those of partition 0, and stay so.
    pub(crate) async fn start_partitioned(partitions: u32, identities: Identities<'_>) -> Self {
        let mut cluster = prepare(3, partitions, STEADY);
        for node in cluster.nodes_mut() {
            node.set_env("HUNTLOG_CLUSTER__BALANCE_AFTER_SECONDS", "0");
        }
        Self::start_prepared(cluster, identities).await
    }

    async fn start_prepared(mut cluster: Cluster, identities: Identities<'_>) -> Self {
        let count = cluster.nodes().len() as u64;
        let secrets = cluster.secure(&access_tables(identities));
        for (name, _) in identities {
            secrets.issue(name, &format!("client/{name}"), valid_for(90));
        }
        start_nodes(&mut cluster).await;
        let leader = cluster.leader().await.expect("a leader");
        Self {
            cluster,
            secrets,
            leader,
            follower: leader % count + 1,
        }
    }

    pub(super) fn spec(&self, node: u64) -> &NodeSpec {
        spec_of(&self.cluster, node)
    }

    /// Returns a client of `node` alone, with a long timeout and the certificate `name`.
    pub(crate) fn client(&self, node: u64, name: &str) -> Client {
        let options = ClientOptions {
            tls: Some(self.secrets.tls(Some(name))),
            follow_leader: false,
            timeout: TIMEOUT,
            ..ClientOptions::default()
        };
        Client::connect([self.spec(node).client_address()], options).expect("a client")
    }

    /// Connects to the client port of `node` with the certificate `name`.
    pub(super) async fn channel(&self, node: u64, name: &str) -> Channel {
        let (address, connector) = (
            self.spec(node).client_address(),
            self.secrets.connector(Some(name)),
        );
        tls_channel(&address, connector).await.expect("connected")
    }

    pub(super) async fn events(&self, node: u64, name: &str) -> EventServiceClient<Channel> {
        EventServiceClient::new(self.channel(node, name).await)
    }

    /// Opens `session` as `root`, and returns its first batch without sending it.
    pub(super) async fn first_batch(&self, session: &str, events: Vec<v1::Event>) -> v1::Batch {
        let root = self.client(self.leader, "root");
        let epoch = root.session(session).await.expect("opened").epoch();
        v1::Batch {
            session: session.to_owned(),
            epoch,
            sequence: 1,
            events,
            ..Default::default()
        }
    }

    /// Appends `events` as `root`. All must be accepted.
    pub(crate) async fn append_events(&self, events: Vec<v1::Event>) {
        let root = self.client(self.leader, "root");
        let producer = root.session("organiser").await.expect("opened");
        offsets_of(&append_batch(&producer, events).await);
    }

    pub(super) async fn audit_lines(&self, node: u64) -> Vec<serde_json::Value> {
        super::audit_lines(&self.spec(node).client_address(), &self.secrets).await
    }

    /// Waits until `node` reports the condition `code`, or no longer does. Returns its message.
    pub(super) async fn await_condition(&self, node: u64, code: &str, reported: bool) -> String {
        let root = self.client(node, "root");
        until(&self.cluster, code, async || {
            let conditions = root.diagnostics().await.ok()?.conditions;
            let found = conditions.into_iter().find(|it| it.code == code);
            (found.is_some() == reported).then(|| found.unwrap_or_default().message)
        })
        .await
    }
}

pub(super) fn access_tables(identities: Identities<'_>) -> String {
    let table = |(name, rights): &(&str, &str)| {
        let hash = hex::encode(Sha256::digest(format!("hlt_{name}")));
        format!("[[identity]]\nname = '{name}'\ntoken_sha256 = ['{hash}']\n{rights}\n")
    };
    identities.iter().map(table).collect()
}

/// Returns the four events that start `hunt` with the player `ann`.
pub(crate) fn running_hunt(hunt: &str) -> Vec<v1::Event> {
    let mut clue = clue("c", SOLUTION, 0);
    clue.hints = vec![v1::Hint {
        id: "tip".into(),
        cost: 0,
    }];
    vec![
        event::hunt_created(hunt, hunt_of([clue])),
        event::hunt_opened(hunt),
        event::player_registered(hunt, "ann", "Ann"),
        event::hunt_started(hunt),
    ]
}

pub(super) fn positions(hunt: &str, count: usize) -> Vec<v1::Event> {
    vec![event::custom(hunt, "", "position", "here"); count]
}

pub(super) fn append_request(batch: &v1::Batch) -> v1::AppendRequest {
    v1::AppendRequest {
        partition: 0,
        batch: Some(batch.clone()),
    }
}

/// Reads from the start: `max_events`, or everything if that is 0.
pub(super) async fn read_events(client: &Client, max_events: u64) -> Vec<v1::CommittedEvent> {
    let mut reader = client.read(v1::ReadRequest {
        max_events,
        ..Default::default()
    });
    let mut events = Vec::new();
    while let Some(page) = reader.next_page().await.expect("read") {
        events.extend(page);
    }
    events
}

/// Returns the first `count` events of a subscription from the start.
pub(super) async fn subscribed_events(client: &Client, count: usize) -> Vec<v1::CommittedEvent> {
    let mut subscription = client.subscribe(Start::Offset(0), None);
    let mut events = Vec::new();
    while events.len() < count {
        let next = tokio::time::timeout(TIMEOUT, subscription.next()).await;
        events.push(next.expect("in time").expect("delivered"));
    }
    events
}

/// Sends one message to a `method` of any shape, and waits for its first answer.
pub(super) async fn call_method(
    channel: &Channel,
    method: &str,
    headers: Headers<'_>,
    message: impl Message + 'static,
) -> Result<(), Status> {
    let mut request = Request::new(message);
    for (name, value) in headers {
        request
            .metadata_mut()
            .insert(*name, value.parse().expect("ASCII"));
    }
    let mut grpc = tonic::client::Grpc::new(channel.clone());
    grpc.ready()
        .await
        .map_err(|error| Status::from_error(error.into()))?;
    let path = format!("/{method}").parse().expect("a path");
    let answers = grpc.server_streaming(request, path, EventCodec::<_, ()>::default());
    answers.await?.into_inner().message().await.map(drop)
}
