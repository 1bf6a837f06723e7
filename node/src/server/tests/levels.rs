//! Feature levels of whole nodes: how they are chosen, refused, raised and stored.

use huntlog_machine::{
    ApplyError, FIRST_LEVEL, LATEST_LEVEL, LOWEST_SERVED_LEVEL, LevelRange, encode_raise_level,
};
use huntlog_proto::peer::peer_service_client::PeerServiceClient;
use huntlog_proto::v1::event_service_client::EventServiceClient;
use huntlog_proto::{peer, v1};
use huntlog_raft::{NodeId, PROTOCOL_VERSION};
use huntlog_storage::OpenError;

use super::snapshots::purge;
use super::*;
use crate::cluster::{Change, MemberError, Raised};

/// A platform that imitates another release by reporting that release's feature levels.
struct Release(LevelRange);

impl Platform for Release {
    fn feature_levels(&self) -> LevelRange {
        self.0
    }
}

const fn up_to(max: u32) -> LevelRange {
    LevelRange {
        min: FIRST_LEVEL,
        max,
    }
}

/// A release whose level this one does not serve.
const OUTDATED: LevelRange = up_to(LOWEST_SERVED_LEVEL - 1);
const OLD: LevelRange = up_to(LOWEST_SERVED_LEVEL);
const NEW: LevelRange = LevelRange::SUPPORTED;
/// The first release that reads the latest level.
const RELEASE: &str = "0.16.0";

async fn start(levels: &[LevelRange]) -> Nodes {
    let platforms = (1..).zip(levels).map(|(id, levels)| {
        let platform: Arc<dyn Platform> = Arc::new(Release(*levels));
        (NodeId(id), platform)
    });
    Nodes::start_on(platforms.collect()).await
}

fn unknown_level(failure: &NodeError) -> Option<u32> {
    match failure {
        NodeError::Apply {
            source: ApplyError::LevelUnknown { level, .. },
            ..
        } => Some(*level),
        _ => None,
    }
}

impl Nodes {
    /// Starts `id` again, under a release that reads `levels`.
    async fn switch(&mut self, id: NodeId, levels: LevelRange) {
        if self.running.contains_key(&id) {
            self.stop(id).await;
        }
        self.platforms.insert(id, Arc::new(Release(levels)));
        let count = self.platforms.len() as u64;
        self.start_node(id, count).await;
    }

    /// Does the same as [`Self::switch`], and waits until the node serves.
    async fn restart(&mut self, id: NodeId, levels: LevelRange) {
        self.switch(id, levels).await;
        self.ready(id).await;
        self.founded(id).await;
    }

    /// Waits until `id` gives a reason for being unready that contains `words`.
    async fn unready_saying(&self, id: NodeId, words: &str) {
        let mut health = self.context(id).health().watch();
        let said = health.wait_for(|it| it.unready.values().any(|why| why.contains(words)));
        let said = tokio::time::timeout(TIMEOUT, said).await;
        assert!(said.is_ok(), "node {id} does not say: {words}");
    }

    /// Hands leadership to node 1 or 2, if node 3 has it.
    async fn have_a_new_one_lead(&self) {
        if self.leader() == NodeId(3) {
            let successors = std::collections::BTreeSet::from([1, 2].map(NodeId));
            let handed = self.partition(NodeId(3)).lead().transfer(&successors).await;
            handed.expect("another leads");
            self.ready(NodeId(1)).await;
        }
    }

    /// Hands leadership to node 3, if another has it.
    async fn have_the_third_lead(&self) {
        let leader = self.leader();
        if leader != NodeId(3) {
            let third = std::collections::BTreeSet::from([NodeId(3)]);
            let handed = self.partition(leader).lead().transfer(&third).await;
            handed.expect("it is up to date");
        }
        self.ready(NodeId(3)).await;
    }

    async fn finalize(&self) -> Result<Raised, MemberError> {
        let leader = self.leader();
        let changer = MemberChanger::new(self.running[&leader].cluster.clone());
        changer.finalize(&self.partition(leader)).await
    }

    /// Waits until every node has applied `level`.
    async fn level_on_all(&self, level: u32) {
        let reached = async {
            while self
                .running
                .keys()
                .any(|id| self.partition(*id).level() != level)
            {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let waited = tokio::time::timeout(TIMEOUT, reached).await;
        waited.unwrap_or_else(|_| panic!("level {level} is not in force everywhere"));
    }

    fn data_version(&self, id: NodeId) -> u32 {
        self.running[&id].storage.data_version()
    }
}

async fn epoch(nodes: &Nodes) -> u64 {
    match nodes.write(opening("s")).await {
        Ok(CommandResult::SessionOpened { epoch, .. }) => epoch,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_forms_at_the_highest_level_that_all_members_support() {
    let nodes = start(&[NEW, NEW, NEW]).await;
    nodes.level_on_all(LATEST_LEVEL).await;
    for id in 1..=3 {
        assert_eq!(nodes.data_version(NodeId(id)), LATEST_LEVEL);
    }
    let raised = nodes.finalize().await.expect("it is in force");
    assert_eq!(
        (raised.level, raised.change),
        (LATEST_LEVEL, Change::AlreadyMade)
    );
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_level_rises_once_all_members_support_it() {
    let mut nodes = start(&[NEW, NEW, OLD]).await;
    nodes.level_on_all(OLD.max).await;
    epoch(&nodes).await;

    // Until the new level is in force, commands that need it are refused.
    let refused = nodes.partition(nodes.leader()).check_level(LATEST_LEVEL);
    assert!(
        matches!(
            refused,
            Err(WriteError::FeatureLevel {
                have: LOWEST_SERVED_LEVEL,
                need: LATEST_LEVEL
            })
        ),
        "{refused:?}"
    );
    // A leader of the old release would not know the new level, so node 3 must not lead.
    nodes.have_a_new_one_lead().await;
    let refused = nodes.finalize().await.expect_err("node 3 is too old");
    assert!(
        matches!(&refused, MemberError::LevelsDiffer { have: LOWEST_SERVED_LEVEL, need: LATEST_LEVEL, unable } if unable.len() == 1 && unable[0].0 == NodeId(3)),
        "{refused}"
    );

    // Node 3 can be upgraded and downgraded again, as long as the level is not in force.
    nodes.restart(NodeId(3), NEW).await;
    assert_eq!(nodes.data_version(NodeId(3)), OLD.max);
    nodes.restart(NodeId(3), OLD).await;
    nodes.restart(NodeId(3), NEW).await;

    // A member that is down could come back under any release, so finalize is refused.
    let away = nodes.followers()[0];
    nodes.stop(away).await;
    let refused = nodes.finalize().await.expect_err("a member is away");
    assert!(
        matches!(&refused, MemberError::LevelSilent { have: LOWEST_SERVED_LEVEL, need: LATEST_LEVEL, silent } if silent.len() == 1 && silent[0].0 == away),
        "{refused}"
    );
    nodes.restart(away, NEW).await;

    let raised = nodes.finalize().await.expect("all are there and new");
    let expected = Raised {
        level: LATEST_LEVEL,
        change: Change::Made,
        behind: Vec::new(),
    };
    assert_eq!(raised, expected);
    // No node is behind, so every node immediately takes commands that need the new level.
    for id in 1..=3 {
        nodes
            .partition(NodeId(id))
            .check_level(LATEST_LEVEL)
            .expect("in force");
    }
    let again = nodes.finalize().await.expect("it is in force");
    assert_eq!(again.change, Change::AlreadyMade);

    // The old release refuses a directory of the new level.
    let node = nodes.followers()[0];
    assert_eq!(nodes.data_version(node), LATEST_LEVEL);
    nodes.stop(node).await;
    let (config, metrics) = nodes.configuration(node, NodeId(3).0);
    let started = Node::start_on(Arc::new(Release(OLD)), config, metrics).await;
    let error = started.err().expect("the directory is of a later release");
    assert!(
        matches!(&error, NodeError::Open(OpenError::Version { found: LATEST_LEVEL, supported: LOWEST_SERVED_LEVEL, release, .. }) if release == RELEASE),
        "{error}"
    );
    nodes.restart(node, NEW).await;
    nodes.stop_all().await;
}

/// Shows the failure that finalize prevents: a node that cannot read the new level stops. It
/// loses no data, and resumes once it is upgraded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_below_the_level_exits_and_names_the_required_release() {
    let mut nodes = start(&[NEW, NEW, OLD]).await;
    nodes.have_a_new_one_lead().await;
    let raised = nodes.write(encode_raise_level(LATEST_LEVEL)).await;
    assert!(
        matches!(raised, Ok(CommandResult::Level(LATEST_LEVEL))),
        "{raised:?}"
    );
    let failure = nodes.failure(NodeId(3)).await;
    assert_eq!(unknown_level(&failure), Some(LATEST_LEVEL), "{failure}");
    assert!(failure.to_string().contains(RELEASE), "{failure}");
    nodes.stop(NodeId(3)).await;
    // After a restart the node fails at the same entry, before it is up. The error says
    // that restarting does not help, so a supervisor can stop trying.
    nodes.start_node(NodeId(3), 3).await;
    let failure = nodes.failure(NodeId(3)).await;
    assert!(
        matches!(&failure, NodeError::Partition(error) if error.is_lasting()),
        "{failure}"
    );
    assert!(failure.to_string().contains(RELEASE), "{failure}");
    nodes.stop(NodeId(3)).await;
    nodes.restart(NodeId(3), NEW).await;
    nodes.level_on_all(LATEST_LEVEL).await;
    nodes.stop_all().await;
}

/// A node that was down while the level was raised learns the level from a snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_of_a_later_level_is_refused_or_raises_the_data_version() {
    let mut nodes = start(&[NEW, NEW, OLD]).await;
    nodes.have_a_new_one_lead().await;
    nodes.stop(NodeId(3)).await;
    let raised = nodes.write(encode_raise_level(LATEST_LEVEL)).await;
    assert!(matches!(raised, Ok(CommandResult::Level(LATEST_LEVEL))));
    for id in [1, 2] {
        nodes.ready(NodeId(id)).await;
        purge(&nodes, NodeId(id)).await;
    }

    nodes.start_node(NodeId(3), 3).await;
    let failure = nodes.failure(NodeId(3)).await;
    assert_eq!(unknown_level(&failure), Some(LATEST_LEVEL), "{failure}");
    assert_eq!(nodes.data_version(NodeId(3)), OLD.max, "nothing was kept");
    nodes.stop(NodeId(3)).await;
    nodes.restart(NodeId(3), NEW).await;
    nodes.level_on_all(LATEST_LEVEL).await;
    assert_eq!(nodes.data_version(NodeId(3)), LATEST_LEVEL);
    nodes.stop_all().await;
}

/// Builds a batch that creates a hunt and ends with a player's attempt at a clue. The batch's
/// ids and answer are treated differently at level 3 than at lower levels.
fn hunt_with_an_attempt(epoch: u64, sequence: u64, hunt: &str) -> v1::Batch {
    use v1::event::Kind;
    let clue = v1::Clue {
        id: "stra\u{df}e".to_owned(),
        answers: vec!["Stra\u{df}e".to_owned()],
        ..v1::Clue::default()
    };
    let definition = Some(v1::HuntDefinition {
        clues: vec![clue],
        ..v1::HuntDefinition::default()
    });
    let attempted = v1::ClueAttempted {
        clue: "stra\u{df}e".to_owned(),
        answer: "STRA\u{1e9e}E".to_owned(),
    };
    let events = [
        ("", Kind::HuntCreated(v1::HuntCreated { definition })),
        ("", Kind::HuntOpened(v1::HuntOpened {})),
        (
            "Ame\u{301}lie",
            Kind::PlayerRegistered(v1::PlayerRegistered::default()),
        ),
        ("", Kind::HuntStarted(v1::HuntStarted {})),
        ("Ame\u{301}lie", Kind::ClueAttempted(attempted)),
    ];
    let events = events.map(|(player, kind)| v1::Event {
        hunt: hunt.to_owned(),
        player: player.to_owned(),
        kind: Some(kind),
        ..v1::Event::default()
    });
    v1::Batch {
        session: "s".to_owned(),
        epoch,
        sequence,
        events: events.to_vec(),
        ..v1::Batch::default()
    }
}

/// I3: a leader recognises a repeated batch, even if the first copy was encoded by a release
/// that did not normalise ids.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_attempt_is_recognised_across_releases_and_levels() {
    let mut nodes = start(&[up_to(FIRST_LEVEL)]).await;
    let epoch = epoch(&nodes).await;
    let append = async |nodes: &Nodes, batch| {
        let leader = format!("http://{}:7650", address(nodes.leader(), &nodes.dir));
        let client = EventServiceClient::connect(leader).await;
        let request = v1::AppendRequest {
            partition: 0,
            batch: Some(batch),
        };
        let answer = client.expect("it listens").append(request).await;
        answer.expect("appended").into_inner().duplicate
    };
    let solved = |nodes: &Nodes, hunt: &str, player: &str| {
        let view = nodes
            .partition(nodes.leader())
            .replica()
            .machine()
            .view()
            .clone();
        let player = view.player(hunt, player).expect("registered");
        player.solved_clues().next().is_some()
    };
    let first = hunt_with_an_attempt(epoch, 1, "old");
    let unchecked = crate::wire::batch_command(first.clone()).expect("valid");
    nodes.write(unchecked.command).await.expect("appended");

    nodes.restart(NodeId(1), NEW).await;
    assert!(append(&nodes, first).await, "at the next level");
    assert!(
        !solved(&nodes, "old", "Ame\u{301}lie"),
        "by the rule of then"
    );

    let second = hunt_with_an_attempt(epoch, 2, "new");
    assert!(!append(&nodes, second.clone()).await);
    assert!(append(&nodes, second).await);
    assert!(solved(&nodes, "new", "Am\u{e9}lie"), "by the rule of now");
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_that_do_not_support_the_level_are_refused() {
    let nodes = start(&[NEW]).await;
    nodes.level_on_all(LATEST_LEVEL).await;
    let own = nodes.running[&NodeId(1)].context.peers().identity();
    let server = format!("http://{}:7651", address(NodeId(1), &nodes.dir));
    let mut client = PeerServiceClient::connect(server)
        .await
        .expect("it listens");
    let mut ask = async |feature_level_max| {
        let header = peer::Header {
            protocol_version: PROTOCOL_VERSION,
            cluster_id: own.cluster_id.clone(),
            from_node_id: 7,
            from_node_uuid: "7".repeat(32),
            to_node_id: 1,
            to_node_uuid: own.node_uuid.clone(),
            feature_level_max,
        };
        let request = peer::ReadIndexRequest {
            awaited_time_ms: 0,
            header: Some(header),
            partition: 0,
        };
        client.read_index(request).await
    };
    let refused = ask(OLD.max).await.expect_err("it does not read the level");
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition);
    let lacks = format!("lacks feature level {LATEST_LEVEL}");
    for part in [&lacks, RELEASE, "node 7"] {
        assert!(refused.message().contains(part), "{refused}");
    }
    ask(LATEST_LEVEL)
        .await
        .expect("it is not known, and may ask");
    nodes.stop_all().await;
}

/// I51. The operator upgrades one node at a time, from a release that is too old for that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_directory_is_raised_only_once_the_old_nodes_have_stopped() {
    let mut nodes = start(&[OUTDATED; 3]).await;
    nodes.have_a_new_one_lead().await;
    nodes.switch(NodeId(3), NEW).await;
    nodes.unready_saying(NodeId(3), "node 1, node 2.").await;
    let read = nodes.context(NodeId(3)).to_read(PartitionId(0));
    let refusal = read.err().expect("it does not serve").to_string();
    assert!(refusal.contains("Stop those members"), "{refusal}");
    nodes.restart(NodeId(3), OUTDATED).await;

    for id in [2, 3] {
        nodes.switch(NodeId(id), NEW).await;
    }
    nodes.unready_saying(NodeId(2), ": node 1.").await;
    nodes.ready(NodeId(2)).await;
    for id in [2, 3].map(NodeId) {
        let refused = nodes.partition(id).submit(opening("s"));
        assert!(matches!(refused, Err(WriteError::LevelNotServed { .. })));
        assert_eq!(nodes.data_version(id), OUTDATED.max);
    }

    nodes.stop(NodeId(1)).await;
    nodes.level_on_all(LOWEST_SERVED_LEVEL).await;
    epoch(&nodes).await;
    nodes.restart(NodeId(1), NEW).await;
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_cannot_raise_the_level_gives_way_to_a_quorum_of_old_nodes() {
    let mut nodes = start(&[OUTDATED; 3]).await;
    nodes.have_the_third_lead().await;
    for id in 1..=3 {
        nodes.stop(NodeId(id)).await;
    }
    // Node 3 refuses its vote to node 1, so only node 3 can win.
    nodes.switch(NodeId(1), OUTDATED).await;
    nodes.switch(NodeId(3), NEW).await;
    nodes.ready(NodeId(3)).await;

    nodes.switch(NodeId(2), OUTDATED).await;
    nodes.ready(NodeId(2)).await;
    nodes.stop(NodeId(3)).await;
    nodes.level_on_all(OUTDATED.max).await;
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_below_the_level_forwards_nothing_and_asks_for_finalize() {
    let mut nodes = start(&[OLD, OLD, OUTDATED]).await;
    nodes.have_a_new_one_lead().await;
    nodes.switch(NodeId(3), NEW).await;
    nodes.unready_saying(NodeId(3), "finalize` first").await;
    // The leader would accept the request.
    let server = format!("http://{}:7650", address(NodeId(3), &nodes.dir));
    let mut client = EventServiceClient::connect(server)
        .await
        .expect("it listens");
    let request = v1::OpenSessionRequest {
        session: "s".to_owned(),
        nonce: "any nonce".into(),
        ..Default::default()
    };
    let refused = client
        .open_session(request)
        .await
        .expect_err("not forwarded");
    assert!(refused.message().contains("serves only from"), "{refused}");

    nodes.restart(NodeId(3), OLD).await;
    nodes.finalize().await.expect("all support the level");
    nodes.restart(NodeId(3), NEW).await;
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cluster_is_formed_with_an_outdated_member() {
    let mut nodes = start(&[]).await;
    let outdated = Arc::new(Release(OUTDATED));
    nodes.platforms.insert(NodeId(2), outdated);
    for id in [1, 2] {
        nodes.start_node(NodeId(id), 2).await;
    }
    let failure = nodes.failure(NodeId(1)).await.to_string();
    let lacks = format!("lacks feature level {LOWEST_SERVED_LEVEL}");
    assert!(failure.contains(&lacks), "{failure}");
    nodes.stop_all().await;
}
