//! Clusters that keep each partition on only some of their nodes.

mod clients;
mod commands;
mod dedicated;
mod dormant;
mod history;
mod moves;
mod observe;
mod operator;
mod progress;
mod recovery;
mod room;
mod tracks;
mod upgrade;

use std::time::Duration;

use huntlog_client::proto::admin_service_client::AdminServiceClient;
use huntlog_client::proto::{ErrorReason, NodeAddress, SetPlacementRequest};
use huntlog_client::{CallError, event};
use huntlog_jepsen::{Cluster, NodeSpec};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::support::{
    Answer, LONG_TIMERS, Load, address_of, append_batch, ask, check_all_nodes, ends_removed,
    long_timeout_client, no_node_logged_an_error, open_hunts, prepare, relay, start_nodes, until,
    waits,
};
use observe::shown_so;
pub(crate) use observe::{settled, settled_so};

/// The time limit for all moves, on unoptimised nodes that share few cores.
const SETTLES_WITHIN: Duration = Duration::from_secs(180);
/// The shortest healing delay there is.
const HEAL_AFTER: Duration = Duration::from_secs(5);

/// Environment variables for one node, such as [`ZONE`] and [`POOLS`].
pub(crate) type Settings<'a> = &'a [(&'a str, &'a str)];

pub(crate) const ZONE: &str = "HUNTLOG_NODE__ZONE";
pub(crate) const POOLS: &str = "HUNTLOG_NODE__POOLS";
const MAX_AGE: &str = "HUNTLOG_RETENTION__MAX_AGE_SECONDS";
/// The setting that leaves the leaders where they are.
const BALANCE_OFF: (&str, &str) = ("HUNTLOG_CLUSTER__BALANCE_AFTER_SECONDS", "0");
/// The delay of a relay that passes at most 3 MB a second.
const SLOW_LINK: Duration = Duration::from_millis(22);
/// A retention that deletes every full segment.
const RETENTION: Settings<'static> = &[
    (MAX_AGE, "1"),
    ("HUNTLOG_SNAPSHOT__EVERY_BYTES", "16777216"),
];

/// Starts nodes 1 to `nodes` without placement. The first nodes get the `settings`, in order.
pub(crate) async fn start_unplaced(
    nodes: u64,
    partitions: u32,
    settings: &[Settings<'_>],
) -> Cluster {
    let mut cluster = prepare(nodes, partitions, LONG_TIMERS);
    for (node, settings) in cluster.nodes_mut().iter_mut().zip(settings) {
        for (variable, value) in *settings {
            node.set_env(variable, value);
        }
    }
    start_nodes(&mut cluster).await;
    cluster
}

/// Does the same as [`start_unplaced`], then places three replicas of each partition, and waits
/// until they have settled. The healing delay is the default, which outlasts any test.
pub(crate) async fn start_placed(
    nodes: u64,
    partitions: u32,
    settings: &[Settings<'_>],
) -> Cluster {
    let cluster = start_unplaced(nodes, partitions, settings).await;
    place(&cluster, None).await;
    settled(&cluster).await;
    cluster
}

/// Asks for three replicas of each partition, and sets the healing delay if one is given.
pub(crate) async fn place(cluster: &Cluster, heal_after: Option<Duration>) {
    let request = SetPlacementRequest {
        replicas: 3,
        heal_after: heal_after.map(|delay| delay.try_into().expect("a short delay")),
    };
    let set = async || {
        // The first node may be drained.
        let node = cluster.nodes().iter().rfind(|node| node.runs())?;
        let channel = cluster.channel(&node.spec().client_address()).await?;
        let mut admin = AdminServiceClient::new(channel);
        admin.set_placement(request).await.ok()
    };
    until(cluster, "placement", set).await;
}

/// Starts the new node `id`, which may have been prepared, and returns once it waits to be added.
async fn start_node(cluster: &mut Cluster, id: u64, settings: Settings<'_>) -> NodeSpec {
    if cluster.find(id).is_none() {
        cluster.prepare_node(id, LONG_TIMERS).expect("files");
    }
    for (variable, value) in settings {
        cluster.node(id).set_env(variable, value);
    }
    cluster.node(id).start().expect("started");
    waits(cluster, id).await;
    cluster.node(id).spec().clone()
}

/// Does the same as [`start_node`], and adds the node to the cluster. It does not wait for moves.
pub(crate) async fn add_node(cluster: &mut Cluster, id: u64, settings: Settings<'_>) {
    let client = long_timeout_client(cluster);
    let address = address_of(&start_node(cluster, id, settings).await);
    let added = persist(|| client.add_member(address.clone(), false)).await;
    added.expect("added");
}

/// Does the same as [`add_node`], but the peers reach the node through a [`relay`] with `delay`.
async fn add_node_behind_relay(
    cluster: &mut Cluster,
    id: u64,
    settings: Settings<'_>,
    delay: watch::Receiver<Duration>,
) {
    let client = long_timeout_client(cluster);
    let node = start_node(cluster, id, settings).await;
    let address = NodeAddress {
        peer_address: format!("{}:7654", node.ip),
        ..address_of(&node)
    };
    let listener = TcpListener::bind(&address.peer_address).await;
    tokio::spawn(relay(listener.expect("a port"), node.peer_address(), delay));
    let added = persist(|| client.add_member(address.clone(), false)).await;
    added.expect("added");
}

/// Repeats a change of the members while it is refused because of a step of a move, or of a node
/// that responds late on a busy host.
pub(crate) async fn persist<T, F>(change: impl Fn() -> F) -> Result<T, CallError>
where
    F: Future<Output = Result<T, CallError>>,
{
    let deadline = tokio::time::Instant::now() + SETTLES_WITHIN;
    loop {
        let result = change().await;
        let passing = [
            ErrorReason::ChangeInProgress,
            ErrorReason::NodeUnreachable,
            ErrorReason::TooFewNodes,
        ];
        let is_passing = matches!(&result, Err(CallError::Refused(refusal))
            if passing.iter().any(|reason| refusal.reason == *reason));
        if !is_passing || tokio::time::Instant::now() >= deadline {
            return result;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Starts a task that ends once the node `id` is removed.
fn start_removal(cluster: &Cluster, id: u64) -> JoinHandle<()> {
    let client = long_timeout_client(cluster);
    tokio::spawn(async move {
        let removed = persist(|| client.remove_member(id, false)).await;
        removed.expect("removed in time");
    })
}

/// Waits until the removed node has exited, and takes it out of `cluster`.
async fn forget_removed(cluster: &mut Cluster, id: u64) {
    ends_removed(cluster, id).await;
    cluster.remove(id).await.expect("it has ended");
}

/// Starts `huntctl member remove`, and returns its task once the node `id` is leaving.
async fn start_remove_command(cluster: &Cluster, id: u64) -> JoinHandle<Answer> {
    let all = cluster.endpoints();
    let command = tokio::spawn(async move { ask(&all, &format!("member remove {id}")).await });
    shown_so(cluster, id, "a removal", |placement| {
        let mut nodes = placement.nodes.iter();
        nodes.any(|it| it.node_id == id && it.leaving)
    })
    .await;
    command
}

/// Opens `hunts`, and appends this many megabytes to them, one to each in turn.
async fn fill_hunts(cluster: &Cluster, hunts: &[String], megabytes: usize) {
    let client = long_timeout_client(cluster);
    open_hunts(&client, hunts).await;
    let producer = client.session("filler").await.expect("a session");
    for hunt in hunts.iter().cycle().take(megabytes) {
        let filler = event::custom(hunt, "", "filler", vec![0; 1_000_000]);
        append_batch(&producer, vec![filler]).await;
    }
}

/// Ends a load after further rounds, and reads all that was acknowledged through every node.
async fn check_load(cluster: &Cluster, load: Load) {
    load.progress(cluster, 4).await;
    check_all_nodes(cluster, &load.finish().await).await;
    no_node_logged_an_error(cluster);
}
