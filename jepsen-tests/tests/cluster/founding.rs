//! I51 on real nodes: a new cluster accepts nothing before it has today's rules.
//!
//! `FOUNDING_STARTS` sets the number of clusters that each test starts.

use std::time::Duration;

use futures::future::{OptionFuture, join};
use huntlog_client::event;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::{AppendRequest, Batch, OpenSessionRequest};
use huntlog_jepsen::Cluster;
use rustix::process::Signal;
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use crate::support::{
    clue, hunt_of, long_timeout_client, player_request, prepare, send_signal, setting, spec_of,
};

type Events = EventServiceClient<Channel>;

const PAUSE: Duration = Duration::from_millis(1);

/// Repeats `call` on the nodes in turn, as fast as it fails, until one accepts it.
async fn insist<T>(
    cluster: &Cluster,
    call: impl AsyncFn(Events) -> Result<tonic::Response<T>, tonic::Status>,
) -> T {
    let connect = |id| {
        let address = format!("http://{}", spec_of(cluster, id).client_address());
        let endpoint = Endpoint::from_shared(address).expect("an address");
        EventServiceClient::new(endpoint.connect_lazy())
    };
    let clients = [1, 2, 3].map(connect);
    for client in clients.iter().cycle() {
        match call(client.clone()).await {
            Ok(response) => return response.into_inner(),
            // A killed node's connection breaks with either code.
            Err(status) if matches!(status.code(), Code::Unavailable | Code::Unknown) => {}
            Err(status) => panic!("{status:?}"),
        }
        tokio::time::sleep(PAUSE).await;
    }
    unreachable!("the cycle has no end")
}

/// Plays a hunt in the cluster's first batch. The guess is right only by today's rule for answers,
/// and yet the first level accepts every event.
async fn play(cluster: &Cluster) {
    let opening = OpenSessionRequest {
        session: "early".to_owned(),
        nonce: "any nonce".into(),
        ..OpenSessionRequest::default()
    };
    let open = async |mut client: Events| client.open_session(opening.clone()).await;
    let batch = Batch {
        session: opening.session.clone(),
        epoch: insist(cluster, open).await.epoch,
        sequence: 1,
        events: vec![
            event::hunt_created("h", hunt_of([clue("road", "Stra\u{df}e", 5)])),
            event::hunt_opened("h"),
            event::player_registered("h", "ada", ""),
            event::hunt_started("h"),
            event::clue_attempted("h", "ada", "road", "STRA\u{1e9e}E"),
        ],
        ..Batch::default()
    };
    let request = AppendRequest {
        partition: 0,
        batch: Some(batch),
    };
    let append = async |mut client: Events| client.append(request.clone()).await;
    insist(cluster, append).await;
}

/// Kills the node `victim` as soon as the coordinator has sent node 2 the first membership.
async fn kill_once_formed(cluster: &Cluster, victim: u64) {
    while (cluster.replica(2, 0).await).is_none_or(|it| it.members.is_empty()) {
        tokio::time::sleep(PAUSE).await;
    }
    let pid = cluster.nodes()[usize::try_from(victim - 1).expect("small")].pid();
    send_signal(pid, Signal::KILL);
}

async fn check_start(victim: Option<u64>) {
    let mut cluster = prepare(3, 1, "");
    cluster.start_all().expect("started");
    let killing = OptionFuture::from(victim.map(|id| kill_once_formed(&cluster, id)));
    let started = timeout(Duration::from_secs(60), join(play(&cluster), killing)).await;
    started.unwrap_or_else(|_| panic!("nothing is accepted: {}", cluster.last_lines()));
    let client = long_timeout_client(&cluster);
    let ada = client.player(player_request("h", "ada")).await;
    assert_eq!(ada.expect("known").player.expect("there").points, 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_is_already_retrying_gets_todays_rules() {
    for _ in 0..setting("FOUNDING_STARTS", 3) {
        check_start(None).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_loses_a_node_as_it_forms_has_todays_rules() {
    for start in 0..setting("FOUNDING_STARTS", 3) {
        check_start(Some(3 - start % 3)).await;
    }
}
