//! Lists of several pages behind a balancer that chooses a node for each request.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use huntlog_client::event;
use tonic::body::Body;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tower::ServiceExt as _;

use crate::support::{
    HUNT, append, ask, channel_to, client_of, edit_file, open_hunt, prepare, spec_of, start_nodes,
};

/// One more than a page of the scoreboard.
const PLAYERS: usize = 10_001;

/// Reads both lists. `node_of` chooses a node by the number of a list's request.
async fn lists_show_one_moment(node_of: fn(usize) -> usize) {
    // Each node advertises a port of the balancer, so that huntctl cannot go around it.
    let mut cluster = prepare(2, 1, "");
    let ports = [1, 2].map(|_| TcpIncoming::bind(([127, 0, 0, 1], 0).into()).expect("a port"));
    let addresses = ports
        .each_ref()
        .map(|port| port.local_addr().expect("bound").to_string());
    for (id, address) in (1..).zip(&addresses) {
        let [own, balanced] = [&spec_of(&cluster, id).client_address(), address]
            .map(|address| format!("client_address = \"{address}\""));
        for file in [1, 2].map(|id| spec_of(&cluster, id).config_file()) {
            edit_file(file, |text| text.replace(&own, &balanced));
        }
    }
    start_nodes(&mut cluster).await;
    let nodes = [channel_to(&cluster, 1).await, channel_to(&cluster, 2).await];
    let (client, requests) = (client_of(&cluster), Arc::new(AtomicUsize::new(0)));
    let shared = (nodes, client.clone(), requests.clone());
    let balancer = tower::service_fn(move |request: http::Request<Body>| {
        let (nodes, client, requests) = shared.clone();
        async move {
            let mut node = 0;
            if ["GetScoreboard", "ListPlayers"]
                .iter()
                .any(|method| request.uri().path().ends_with(method))
            {
                node = node_of(requests.fetch_add(1, Relaxed));
                append(&client, vec![event::custom(HUNT, "", "position", "")]).await;
            }
            Ok::<_, Infallible>(
                nodes[node]
                    .clone()
                    .oneshot(request)
                    .await
                    .expect("a response"),
            )
        }
    });
    for port in ports {
        tokio::spawn(Server::builder().serve_with_incoming(balancer.clone(), port));
    }

    open_hunt(&client).await;
    let players: Vec<_> = (0..PLAYERS)
        .map(|number| event::player_registered(HUNT, &format!("n{number}"), ""))
        .collect();
    for batch in players.chunks(2_000) {
        append(&client, batch.to_vec()).await;
    }
    for (line, list) in [
        (format!("hunt scoreboard {HUNT} --limit 0"), "/rows"),
        (format!("player list {HUNT}"), ""),
    ] {
        requests.store(0, Relaxed);
        let listed = ask(&addresses, &line).await.done_quietly();
        assert_eq!(
            listed
                .pointer(list)
                .and_then(|rows| rows.as_array())
                .expect("a list")
                .len(),
            PLAYERS
        );
        assert!(
            requests.load(Relaxed) > 2,
            "huntctl has gone around the balancer"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_returns_to_the_node_that_keeps_its_view() {
    lists_show_one_moment(|number| number % 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_is_finished_by_a_replay_on_another_node() {
    lists_show_one_moment(|number| number.min(1)).await;
}
