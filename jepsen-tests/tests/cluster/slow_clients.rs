//! Large transfers between clients and nodes over slow links, which have to finish at the first try.

use std::io;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use huntlog_client::proto::{CreateGroupRequest, ReadRequest};
use huntlog_client::{
    Appended, ByteStream, Client, ClientOptions, Dialer, Done, WorkerOptions, event,
};
use huntlog_jepsen::Cluster;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::support::{
    HUNT, append_batch, created, long_timeout_client, on_network, run_text, spec_of,
};

/// Four events of this size make nearly the largest batch.
const EVENT_BYTES: usize = 1_040_000;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Carries one direction of a connection at 2 Mbit/s.
async fn carry(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    carried_bytes: &AtomicUsize,
) -> io::Result<()> {
    let mut buffer = [0; 10_000];
    while let bytes @ 1.. = from.read(&mut buffer).await? {
        sleep(Duration::from_micros(4 * bytes as u64)).await;
        to.write_all(&buffer[..bytes]).await?;
        carried_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

/// Returns a client that reaches only the node at `address`, over a slow link whose buffers take a
/// whole batch. Also returns the count of the bytes on that link.
fn slow_client(address: String) -> (Client, Arc<AtomicUsize>) {
    let carried_bytes = Arc::new(AtomicUsize::new(0));
    let (reachable, count) = (address.clone(), carried_bytes.clone());
    let dialer = Dialer::new(move |uri| {
        let (address, count) = (reachable.clone(), count.clone());
        Box::pin(async move {
            if uri.authority().is_none_or(|it| *it != *address) {
                return Err(io::ErrorKind::HostUnreachable.into());
            }
            let (from_node, to_node) = TcpStream::connect(address).await?.into_split();
            let (near, far) = tokio::io::duplex(8 << 20);
            let (from_client, to_client) = tokio::io::split(far);
            tokio::spawn(async move {
                tokio::try_join!(
                    carry(from_client, to_node, &count),
                    carry(from_node, to_client, &count)
                )
            });
            Ok(Box::new(near) as Box<dyn ByteStream>)
        })
    });
    let options = ClientOptions {
        timeout: TIMEOUT,
        answer_timeout: Duration::from_secs(2),
        dialer: Some(dialer),
        ..ClientOptions::default()
    };
    let client = Client::connect([address], options).expect("an address");
    (client, carried_bytes)
}

async fn create_hunt(cluster: &Cluster) {
    let producer = long_timeout_client(cluster).session("setup").await;
    append_batch(&producer.expect("opened"), vec![created(HUNT)]).await;
}

async fn append(client: &Client, events: usize, event_bytes: usize) -> Appended {
    let producer = client.session("large").await.expect("opened");
    let events = vec![event::custom(HUNT, "", "note", vec![7; event_bytes]); events];
    append_batch(&producer, events).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_append_stays_with_its_follower_if_the_leader_is_unreachable() {
    let cluster = Cluster::start(3).await.expect("a cluster");
    create_hunt(&cluster).await;
    let follower = cluster.leader().await.expect("a leader") % 3;
    let address = cluster
        .endpoints()
        .remove(follower.try_into().expect("small"));
    let (client, carried_bytes) = slow_client(address);
    append(&client, 1, 300_000).await;
    assert!(carried_bytes.load(Ordering::Relaxed) < 600_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn the_largest_batch_crosses_a_slow_link_once_in_each_direction() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    create_hunt(&cluster).await;
    let (client, carried_bytes) = slow_client(cluster.endpoints().remove(0));
    assert_eq!(append(&client, 4, EVENT_BYTES).await.attempts, 1);

    carried_bytes.store(0, Ordering::Relaxed);
    let (mut reader, mut events) = (client.read(ReadRequest::default()), 0);
    while reader.next().await.expect("read").is_some() {
        events += 1;
    }
    assert_eq!(events, 5);
    assert!(carried_bytes.load(Ordering::Relaxed) < 5 * EVENT_BYTES);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn a_worker_receives_a_large_event_over_a_slow_link() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    create_hunt(&cluster).await;
    let fast = long_timeout_client(&cluster);
    let group = CreateGroupRequest {
        group: "g".to_owned(),
        ..CreateGroupRequest::default()
    };
    fast.create_group(group).await.expect("created");
    append(&fast, 1, EVENT_BYTES).await;

    let (client, carried_bytes) = slow_client(cluster.endpoints().remove(0));
    let (handled, mut offsets) = tokio::sync::mpsc::unbounded_channel();
    let worker = client.worker("g", WorkerOptions::default());
    let working = worker.run(move |delivery| {
        handled.send(delivery.events[0].offset).expect("awaited");
        async { Ok(Done::default()) }
    });
    tokio::select! {
        ended = timeout(TIMEOUT, working) => panic!("{ended:?}"),
        () = async { while offsets.recv().await != Some(1) {} } => {}
    }
    assert!(carried_bytes.load(Ordering::Relaxed) < 2 * EVENT_BYTES);
}

/// The kernel limits what a follower sends, which slows the batch that it forwards. Then it limits
/// all nodes, which slows a backup and the replication of another batch.
#[test]
#[ignore = "scripts/test --all slow"]
fn large_batches_are_forwarded_backed_up_and_replicated_over_slow_links() {
    let timers = "[raft]\nheartbeat_ms = 100\nelection_min_ms = 1000\nelection_max_ms = 2000\n";
    on_network(3, timers, async |network, cluster| {
        let throttle = |id| {
            let tbf = "qdisc replace dev eth0 root tbf rate 2mbit burst 16kb latency 50ms";
            let mut tc = Command::new("tc");
            tc.args(["-n", &network.namespace(id)]).args(tbf.split(' '));
            assert!(tc.status().expect("tc starts").success());
        };
        create_hunt(cluster).await;

        let follower = cluster.leader().await.expect("a leader") % 3 + 1;
        throttle(follower);
        let options = ClientOptions {
            timeout: TIMEOUT,
            follow_leader: false,
            ..ClientOptions::default()
        };
        let client = Client::connect([spec_of(cluster, follower).client_address()], options);
        let appended = append(&client.expect("an address"), 4, EVENT_BYTES).await;
        assert_eq!(appended.attempts, 1);

        (1..=3).for_each(throttle);
        run_text(cluster, "backup backup").await;

        let appended = append(&long_timeout_client(cluster), 2, EVENT_BYTES).await;
        assert_eq!(appended.attempts, 1);
    });
}
