//! Nodes that are far apart: an answer takes nearly as long as the shortest election
//! timeout.

use std::io;

use futures::future::BoxFuture;
use http::Uri;
use huntlog_raft::NodeId;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::sleep_until;

use super::*;
use crate::platform::{ByteStream, Dial};

/// The factor by which the delay and the default timers are stretched. Unstretched, a pause of 20 ms
/// on a busy host would end the leader's lease.
const STRETCH: u32 = 4;
/// Delay of each direction between two nodes.
const ONE_WAY: Duration = Duration::from_millis(40).saturating_mul(STRETCH);
/// Bytes that a connection buffers until the far end reads them.
const PIPE_BYTES: usize = 1024 * 1024;

/// A platform whose connections to other nodes are slow.
struct FarHost;

impl Platform for FarHost {
    fn dialer(&self) -> Arc<dyn Dial> {
        Arc::new(FarHost)
    }
}

impl Dial for FarHost {
    fn dial(
        &self,
        uri: Uri,
        _: Option<NodeId>,
    ) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let address = uri.authority().expect("an address").as_str();
            let there = TcpStream::connect(address).await?;
            there.set_nodelay(true)?;
            let (here, inside) = tokio::io::duplex(PIPE_BYTES);
            let (from_here, to_here) = tokio::io::split(inside);
            let (from_there, to_there) = there.into_split();
            tokio::spawn(carry(from_here, to_there));
            tokio::spawn(carry(from_there, to_here));
            Ok(Box::new(here) as Box<dyn ByteStream>)
        })
    }
}

/// Copies bytes from `from` to `to` with a delay of `ONE_WAY`.
async fn carry(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
    let (sent, mut on_the_way) = mpsc::unbounded_channel();
    let read = async move {
        let mut bytes = vec![0; 64 * 1024];
        while let Ok(count @ 1..) = from.read(&mut bytes).await {
            let arrives = tokio::time::Instant::now() + ONE_WAY;
            if sent.send((arrives, bytes[..count].to_vec())).is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((arrives, bytes)) = on_the_way.recv().await {
            sleep_until(arrives).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
        // The other end is gone already, or reads the end of the stream.
        let _ = to.shutdown().await;
    };
    tokio::join!(read, write);
}

fn stretched_timers(config: &mut Config) {
    config.raft = crate::config::RaftConfig {
        heartbeat_ms: (30 * STRETCH).into(),
        election_min_ms: (100 * STRETCH).into(),
        election_max_ms: (200 * STRETCH).into(),
        ..config.raft.clone()
    };
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_is_elected_and_stays_over_high_latency_links() {
    let far = |id| (NodeId(id), Arc::new(FarHost) as Arc<dyn Platform>);
    let platforms = (1..=3).map(far).collect();
    let mut nodes = Nodes::start_all(3, stretched_timers, platforms).await;
    let first = nodes.leader();
    let term = |nodes: &Nodes, id| nodes.partition(id).raft().state().vote.term;
    let elected = term(&nodes, first);
    for number in 0..10 {
        let opened = nodes.write(opening(&format!("s{number}"))).await;
        opened.expect("the leader leads");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(term(&nodes, first), elected);
    nodes.stop(first).await;
    let next = *nodes.running.keys().next().expect("two run");
    nodes.ready(next).await;
    nodes.stop_all().await;
}
