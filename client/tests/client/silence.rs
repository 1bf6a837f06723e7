//! Failover from a node that hangs or drains. No attempt times out here, and a hung node still
//! responds to pings, so only the leader queries can move a request.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use huntlog_client::{ByteStream, Client, ClientOptions, Dialer, Start, event, proto};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::peer::Peers;
use crate::peer::state::{State, refuse};

fn options() -> ClientOptions {
    ClientOptions {
        timeout: Duration::from_secs(30),
        answer_timeout: Duration::from_mins(10),
        ..ClientOptions::default()
    }
}

async fn introduced_client(peers: &Peers) -> Client {
    let client = Client::connect(peers.addresses(), options()).expect("valid");
    client.partitions().await.expect("the first node responds");
    client
}

fn note() -> Vec<proto::Event> {
    vec![event::custom("h", "", "m", "")]
}

fn replace_hung_leader(state: &mut State) {
    (state.hung, state.leader, state.term) = (Some(0), Some(2), 1);
}

async fn until_queried(peers: &Peers, times: u64) {
    let is_queried = |state: &State| state.asked.get(&2) >= Some(&times);
    peers.until(is_queried).await;
}

#[tokio::test]
async fn keyed_appends_reads_and_subscriptions_leave_a_hung_leader() {
    let peers = Peers::start(3);
    let (writer, reader) = tokio::join!(introduced_client(&peers), introduced_client(&peers));
    let mut subscription = introduced_client(&peers).await.subscribe(Start::End, None);
    subscription.next_page().await.expect("it is open");
    peers.change(replace_hung_leader);
    let (appended, listed, followed) = tokio::join!(
        writer.append_keyed("k", note()),
        reader.hunts(proto::ListHuntsRequest::default()),
        timeout(options().timeout, subscription.next()),
    );
    assert_eq!(appended.expect("repeated").attempts, 2);
    listed.expect("repeated");
    assert_eq!(followed.expect("moved").expect("an event").offset, 0);
    assert_eq!(peers.state().log.len(), 1);
}

#[tokio::test]
async fn amendments_and_histories_leave_a_leader_that_hangs_after_their_first_message() {
    let peers = Peers::start(3);
    let (writer, reader) = tokio::join!(introduced_client(&peers), introduced_client(&peers));
    peers.change(replace_hung_leader);
    let request = proto::AmendRequest {
        confirmation: vec![1].into(),
        ..Default::default()
    };
    let (amended, frames) = tokio::join!(
        timeout(options().timeout, writer.amend(request, |_| {})),
        timeout(
            options().timeout,
            reader.scoreboard_history(Default::default())
        ),
    );
    let amended = amended.expect("moved").expect("repeated");
    assert!(amended.was_repeated);
    let amended = amended.response;
    assert!(amended.complete);
    assert_eq!(amended.appended, 2, "one event at each leader");
    assert_eq!(frames.expect("moved").expect("repeated").len(), 2);
}

#[tokio::test]
async fn the_first_contact_skips_a_hung_endpoint_and_finds_an_unlisted_leader() {
    let peers = Peers::start(3);
    peers.change(replace_hung_leader);
    let client = Client::connect(&peers.addresses()[..2], options()).expect("valid");
    client.take_snapshot().await.expect("it had not been sent");
}

#[tokio::test]
async fn a_call_that_is_unsafe_to_repeat_stays_with_a_hung_node() {
    let peers = Peers::start(3);
    let client = introduced_client(&peers).await;
    peers.change(replace_hung_leader);
    tokio::select! {
        biased;
        _ = client.take_snapshot() => panic!("another node has taken the snapshot"),
        _ = client.drain_node(false) => panic!("another node was drained"),
        () = async {
            client.status().await.expect("this call moves");
            until_queried(&peers, 4).await;
        } => {}
    }
}

#[tokio::test]
async fn a_slow_leader_gets_no_repeats_and_all_requests_share_the_queries() {
    let peers = Peers::start(3);
    let client = &introduced_client(&peers).await;
    peers.change(|state| state.hung = Some(0));
    let appends =
        (0..200).map(async |key: u32| client.append_keyed(&key.to_string(), note()).await);
    let (appended, ()) = tokio::join!(join_all(appends), async {
        until_queried(&peers, 4).await;
        peers.change(|state| state.hung = None);
    });
    for appended in appended {
        assert_eq!(appended.expect("acknowledged").attempts, 1);
    }
    assert!(peers.state().asked[&2] < 200);
}

#[tokio::test]
async fn a_request_leaves_a_node_that_the_client_reaches_but_the_new_leader_does_not() {
    let peers = Peers::start(3);
    let client = introduced_client(&peers).await;
    peers.change(|state| state.hold = true);
    let (appended, ()) = tokio::join!(client.append_keyed("k", note()), async {
        peers.until(|state| state.asked[&0] >= 4).await;
        peers.change(|state| (state.leader, state.term) = (Some(2), 1));
    });
    assert!(appended.expect("repeated").duplicate);
}

#[tokio::test]
async fn behind_a_balancer_a_drain_leads_to_new_connections() {
    let peers = Peers::start(2);
    let healthy = Arc::new(AtomicUsize::new(0));
    let (addresses, chosen) = (peers.addresses(), Arc::clone(&healthy));
    let balancer = Dialer::new(move |_| {
        let connecting = TcpStream::connect(addresses[chosen.load(Ordering::SeqCst)].clone());
        Box::pin(async { Ok(Box::new(connecting.await?) as Box<dyn ByteStream>) })
    });
    let options = ClientOptions {
        dialer: Some(balancer),
        follow_leader: false,
        ..options()
    };
    let client = Client::connect(["balancer:1"], options).expect("valid");
    let producer = client.session("s").await.expect("opens");
    let append_both_ways = async |key| {
        let ticket = producer.append_batch(note()).await.expect("valid");
        let (in_session, keyed) = tokio::join!(ticket, client.append_keyed(key, note()));
        [in_session, keyed].map(|appended| appended.expect("acknowledged").attempts)
    };
    append_both_ways("before").await;
    healthy.store(1, Ordering::SeqCst);
    peers.change(|state| (state.draining, state.leader) = (Some(0), Some(1)));
    append_both_ways("during").await;
    assert_eq!(append_both_ways("after").await, [1, 1]);
}

#[tokio::test]
async fn a_missing_leader_causes_no_new_connections() {
    let peers = Peers::start(1);
    let client = introduced_client(&peers).await;
    peers.state().faults = vec![Some(refuse("NO_LEADER", true)); 5].into();
    client.append_keyed("k", note()).await.expect("repeated");
    assert_eq!(peers.state().connections, 2, "for calls and for the stream");
}

#[tokio::test]
async fn a_slow_first_contact_is_not_overtaken_by_another_cluster() {
    let (own, other) = (Peers::start(1), Peers::start(1));
    other.change(|state| state.cluster_id = "d".repeat(32));
    own.change(|state| state.hung = Some(0));
    let endpoints = [own.addresses(), other.addresses()].concat();
    let client = Client::connect(endpoints, options()).expect("valid");
    let (status, ()) = tokio::join!(client.status(), async {
        other.until(|state| state.asked.get(&0) >= Some(&2)).await;
        own.change(|state| state.hung = None);
    });
    assert_eq!(status.expect("responds").cluster_id, own.state().cluster_id);
}
