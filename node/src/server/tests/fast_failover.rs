//! Elections after a leader's connection breaks.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;

use futures::future::BoxFuture;
use huntlog_raft::{NodeId, PartitionId};

use super::*;
use crate::config::ListenConfig;
use crate::platform::{BindError, ByteStream, Dial, Listen, OsPlatform, Port};

/// The size of each accepted connection's pipe buffer, in bytes.
const PIPE_BYTES: usize = 64 * 1024;

/// A platform whose peer port accepts no connections, and closes the existing ones, while it is
/// `cut`.
struct CuttableHost {
    cut: watch::Receiver<bool>,
}

impl Platform for CuttableHost {
    fn bind<'a>(
        &'a self,
        listen: &'a ListenConfig,
        port: Port,
    ) -> BoxFuture<'a, Result<Box<dyn Listen>, BindError>> {
        Box::pin(async move {
            let listener = OsPlatform::default().bind(listen, port).await?;
            if port != Port::Peer {
                return Ok(listener);
            }
            let cut = self.cut.clone();
            Ok(Box::new(CuttablePort { listener, cut }) as Box<dyn Listen>)
        })
    }
}

#[derive(Debug)]
struct CuttablePort {
    listener: Box<dyn Listen>,
    cut: watch::Receiver<bool>,
}

impl Listen for CuttablePort {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>> {
        Box::pin(async move {
            loop {
                let (mut outside, address) = self.listener.accept().await?;
                let mut cut = self.cut.clone();
                if *cut.borrow_and_update() {
                    continue;
                }
                let (taken, mut inside) = tokio::io::duplex(PIPE_BYTES);
                tokio::spawn(async move {
                    tokio::select! {
                        _ = tokio::io::copy_bidirectional(&mut outside, &mut inside) => {}
                        // Both ends are dropped, and read as closed.
                        _ = cut.changed() => {}
                    }
                });
                return Ok((Box::new(taken) as Box<dyn ByteStream>, address));
            }
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// A platform that ends its connections to the nodes in `refused`, and is refused new ones.
#[derive(Clone, Default)]
pub(super) struct Firewall {
    refused: watch::Sender<BTreeSet<NodeId>>,
    attempts: watch::Sender<u64>,
}

impl Firewall {
    pub(super) fn refuse(&self, id: NodeId) {
        self.refused.send_modify(|all| all.extend([id]));
    }

    /// Waits for three more attempts to connect to a peer, so that earlier ones have had their effect.
    async fn attempted(&self) {
        let mut attempts = self.attempts.subscribe();
        let enough = *attempts.borrow() + 3;
        let waited = tokio::time::timeout(TIMEOUT, attempts.wait_for(|it| *it >= enough)).await;
        waited.expect("attempts").expect("a sender");
    }
}

impl Platform for Firewall {
    fn dialer(&self) -> Arc<dyn Dial> {
        Arc::new(self.clone())
    }
}

impl Dial for Firewall {
    fn dial(
        &self,
        uri: http::Uri,
        peer: Option<NodeId>,
    ) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        self.attempts.send_modify(|count| *count += 1);
        let mut refused = self.refused.subscribe();
        let refuses = move |all: &BTreeSet<NodeId>| peer.is_some_and(|id| all.contains(&id));
        Box::pin(async move {
            if refuses(&refused.borrow()) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let mut outside = huntlog_raft::Tcp.dial(uri, peer).await?;
            let (taken, mut inside) = tokio::io::duplex(PIPE_BYTES);
            tokio::spawn(async move {
                tokio::select! {
                    _ = tokio::io::copy_bidirectional(&mut outside, &mut inside) => {}
                    _ = refused.wait_for(refuses) => {}
                }
            });
            Ok(Box::new(taken) as Box<dyn ByteStream>)
        })
    }
}

impl Nodes {
    /// Starts nodes whose lease outlasts the test, so that only refusals can explain an election.
    pub(super) async fn behind_firewalls(count: u64) -> (Self, BTreeMap<NodeId, Firewall>) {
        let walls = BTreeMap::from_iter((1..=count).map(|id| (NodeId(id), Firewall::default())));
        let on =
            |(id, wall): (&NodeId, &Firewall)| (*id, Arc::new(wall.clone()) as Arc<dyn Platform>);
        let long_lease = |config: &mut Config| config.raft.election_max_ms = 60_000;
        let platforms = walls.iter().map(on).collect();
        (Self::start_all(count, long_lease, platforms).await, walls)
    }

    /// Waits until `witness` knows another leader than `old`, and returns it.
    async fn leader_after(&self, old: NodeId, witness: NodeId) -> NodeId {
        let mut raft = self.partition(witness).raft().watch();
        let elected = raft.wait_for(|it| it.leader.filter(|id| *id != old));
        let elected = tokio::time::timeout(TIMEOUT, elected).await;
        elected.expect("a new leader").expect("it runs")
    }

    fn successions_begun(&self, id: NodeId) -> u64 {
        let metrics = self.running[&id]
            .context
            .metrics()
            .partition(PartitionId(0));
        metrics.replica.successions_begun.get()
    }

    fn term(&self, id: NodeId) -> u64 {
        self.partition(id).raft().state().vote.term
    }

    /// Waits until node `id` has asked for votes `count` times since its start because its
    /// connection to the leader broke.
    async fn asked_for_votes(&self, id: NodeId, count: u64) {
        let asked = async {
            while self.successions_begun(id) < count {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let waited = tokio::time::timeout(TIMEOUT, asked).await;
        waited.unwrap_or_else(|_| panic!("node {id} does not ask for votes"));
    }
}

/// The other voters still hear the leader, so they grant no vote. The test cuts the connection
/// twice, because the first round's assertions can run before the votes are counted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_follower_losing_its_leader_connection_causes_no_leader_change() {
    let cuts: BTreeMap<NodeId, _> = (1..=3)
        .map(|id| (NodeId(id), watch::Sender::new(false)))
        .collect();
    let on = |(id, cut): (&NodeId, &watch::Sender<bool>)| {
        let cut = cut.subscribe();
        (*id, Arc::new(CuttableHost { cut }) as Arc<dyn Platform>)
    };
    let nodes = Nodes::start_on(cuts.iter().map(on).collect()).await;
    let leader = nodes.leader();
    let term = nodes.term(leader);
    let follower = nodes.followers()[0];
    let before = nodes.successions_begun(follower);
    for time in 1..=2 {
        cuts[&follower].send_replace(true);
        nodes.asked_for_votes(follower, before + time).await;
        cuts[&follower].send_replace(false);
        let opened = nodes.write(opening(&format!("s{time}"))).await;
        opened.expect("committed");
        // Once the follower has the new entry, it hears the leader again.
        nodes.ready(follower).await;
        assert_eq!((nodes.leader(), nodes.term(leader)), (leader, term));
        assert_eq!(nodes.term(follower), term);
    }
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_is_disregarded_only_once_the_leaders_port_refuses_a_quorum() {
    let (nodes, walls) = Nodes::behind_firewalls(3).await;
    let (leader, followers) = (nodes.leader(), nodes.followers());
    let (first, second, term) = (followers[0], followers[1], nodes.term(leader));
    let terms = || [first, second].map(|id| nodes.term(id));

    walls[&first].refuse(leader);
    walls[&leader].refuse(first);
    walls[&first].attempted().await;
    assert_eq!(terms(), [term; 2], "one follower is refused");

    walls[&leader].refuse(second);
    walls[&second].attempted().await;
    assert_eq!(terms(), [term; 2], "the other has only lost its connection");

    walls[&second].refuse(leader);
    nodes.leader_after(leader, first).await;
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_leader_is_replaced_within_the_lease_of_the_first() {
    let (nodes, mut walls) = Nodes::behind_firewalls(5).await;
    let mut leader = nodes.leader();
    for _ in 0..2 {
        let dead = walls.remove(&leader).expect("a node");
        for (id, wall) in &walls {
            wall.refuse(leader);
            dead.refuse(*id);
        }
        let mut next = leader;
        for id in walls.keys() {
            next = nodes.leader_after(leader, *id).await;
        }
        leader = next;
    }
    nodes.stop_all().await;
}
