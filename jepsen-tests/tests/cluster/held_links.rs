//! A leader whose links delay bytes until it has been deposed.

use std::time::Duration;

use huntlog_client::event;
use huntlog_client::proto::hunt_service_client::HuntServiceClient;
use huntlog_jepsen::run::{Links, Plan};
use huntlog_jepsen::{Cluster, Flow, Network};
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::support::{
    HUNT, channel_to, client_of, direct_client, open_hunt, player_request, prepare_on, require,
    spec_of, start_nodes,
};

/// A leader refuses reads once it has heard no quorum for a second, or for a lease if that is
/// longer. With these timers an election fits into that second, even on a busy machine.
const TIMERS: &str = "[raft]\nheartbeat_ms = 30\nelection_min_ms = 100\nelection_max_ms = 200\n";
/// The pause between the steps of a round. If it is too short, the test is weaker but does not fail.
const STEP: Duration = Duration::from_millis(40);

/// I6: responses that the followers sent before the election confirm no read after it.
#[test]
fn old_responses_confirm_no_read_at_a_deposed_leader() {
    require(Plan::namespaces_missing().as_deref());
    // The runtime's threads inherit this thread's namespace.
    let mut network = Network::create(3).expect("a network");
    network.enter().expect("entered");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let links = Links::start(&mut network, &[1, 2, 3]).expect("links");
        let dir = tempfile::tempdir().expect("a directory");
        let mut cluster = prepare_on(&network, dir.path(), 3, TIMERS);
        start_nodes(&mut cluster).await;
        open_hunt(&client_of(&cluster)).await;
        for number in 0..5 {
            round(&cluster, &links, &format!("player-{number}")).await;
            cluster.wait_ready().await.expect("ready again");
        }
    });
}

/// Opens a session through the node `id` alone, which puts an entry into the log.
async fn session_at(address: String, name: String) -> Option<huntlog_client::Producer> {
    direct_client(&address).session(&name).await.ok()
}

async fn round(cluster: &Cluster, links: &Links, player: &str) {
    let old = cluster.leader().await.expect("a leader");
    let others = [old % 3 + 1, (old + 1) % 3 + 1];
    let flow = |dialer, listener, responses| Flow {
        dialer,
        listener,
        responses,
    };
    let reader = channel_to(cluster, old).await;

    // The followers acknowledge an entry, and their responses stay on the links.
    for other in others {
        links.hold(flow(old, other, true));
    }
    tokio::spawn(session_at(
        spec_of(cluster, old).client_address(),
        format!("before-{player}"),
    ));
    sleep(STEP).await;
    for other in others {
        links.hold(flow(old, other, false));
        links.hold(flow(other, old, false));
        links.hold(flow(other, old, true));
    }
    let isolated = Instant::now();

    // They elect a leader, which acknowledges a registration.
    let elected = cluster.wait_for("a new leader", async || {
        let leader = cluster.replica(others[0], 0).await?.leader_id;
        others.contains(&leader).then_some(leader)
    });
    let new = spec_of(cluster, elected.await.expect("elected")).client_address();
    let producer = session_at(new, player.to_owned()).await.expect("opened");
    let registered = producer.append(event::player_registered(HUNT, player, ""));
    let registered = registered.await.expect("taken").await;
    registered.expect("acknowledged");

    // A read begins at the old leader, which then gets the old responses, link by link.
    let request = player_request(HUNT, player);
    let read = tokio::spawn(async { HuntServiceClient::new(reader).get_player(request).await });
    for other in others {
        sleep(STEP).await;
        links.release(flow(old, other, true));
    }
    let refused = read.await.expect("no panic").expect_err("it has no quorum");
    assert_eq!(refused.code(), Code::Unavailable, "I6: {refused}");

    // Nor do the old responses count as recent contact, on which transfers and health depend.
    let silence = isolated.elapsed();
    let status = cluster.replica(old, 0).await.expect("it answers");
    for member in status.members.iter().filter(|it| it.node_id != old) {
        let since = member.since_contact.map(Duration::try_from);
        let since = since.transpose().expect("not negative");
        assert!(since.is_none_or(|since| since >= silence), "{member:?}");
    }
    links.release_all();
}
