//! Clusters from before TLS keep their plain ports after an upgrade, and no other node does.

use std::fs;

use huntlog_jepsen::Cluster;
use huntlog_proto::peer::AdoptRequest;
use huntlog_storage::{Identity, Options, Storage};
use prost::Message as _;
use tokio::net::TcpStream;

use super::startup::check_says;
use crate::support::{assert_contains, edit_file, ended, get, on_fixture, start_nodes};

/// Moves the peer port of node 1 beyond loopback. A single node never uses that port.
fn expose(cluster: &mut Cluster) {
    let spec = cluster.node(1).spec();
    let listen = format!("peer = \"{}\"", spec.peer_address());
    edit_file(spec.config_file(), |text| {
        text.replace(&listen, "peer = \"0.0.0.0:0\"")
    });
}

async fn assert_refused(cluster: &mut Cluster, case: &str) {
    check_says(cluster, 2, &["listen.peer", "huntctl cert init"]).await;
    cluster.node(1).start().expect("started");
    assert_eq!(ended(cluster.node(1)).await, 2, "{case}");
}

async fn accepts_dns_name(cluster: &mut Cluster) -> bool {
    let stream = TcpStream::connect(cluster.node(1).spec().admin_address()).await;
    let request = "GET /metrics HTTP/1.0\r\nHost: node1.example.org:7652";
    let response = huntlog_jepsen::http_exchange(stream.expect("it listens"), request).await;
    response.expect("text").starts_with("HTTP/1.0 200")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pre_tls_founding_member_is_exempt_until_its_first_tls_start() {
    for level in [1, 2] {
        let mut cluster = on_fixture(level);
        expose(&mut cluster);
        check_says(&cluster, 0, &["formed before release 0.3.0", "ok: node 1"]).await;
        for _ in 0..2 {
            start_nodes(&mut cluster).await;
            assert!(accepts_dns_name(&mut cluster).await);
            let ready = get(&cluster.node(1).spec().admin_address(), "/readyz").await;
            assert_contains!(ready, "insecure");
            cluster.node(1).stop().await.expect("stopped");
        }

        // This rewrites the file as it was. TLS is set by variables, for this process alone.
        let spec = cluster.node(1).spec().clone();
        let secured = Cluster::prepare_at(cluster.dir(), vec![spec], "");
        let mut secured = secured.expect("files");
        secured.secure("");
        start_nodes(&mut secured).await;
        secured.node(1).stop().await.expect("stopped");
        expose(&mut cluster);
        assert_refused(&mut cluster, "it has used TLS").await;
    }
}

/// Returns a node on the directory of release 0.1.0, after `change` has rewritten its identity.
fn with_identity(change: fn(&mut Identity, &mut AdoptRequest)) -> Cluster {
    let mut cluster = on_fixture(1);
    let dir = cluster.node(1).spec().data_dir();
    let mut identity = Identity::read(&dir).expect("sound").expect("there");
    let mut adoption = AdoptRequest::decode(identity.members.clone()).expect("it decodes");
    change(&mut identity, &mut adoption);
    identity.members = adoption.encode_to_vec().into();
    fs::remove_dir_all(&dir).expect("removed");
    fs::create_dir(&dir).expect("made");
    let (storage, _) = Storage::open(&dir, Options::default()).expect("opened");
    storage.save_identity(&identity).expect("saved");
    storage.close().expect("closed");
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_other_node_is_exempt() {
    let mut control = with_identity(|_, _| {});
    expose(&mut control);
    check_says(&control, 0, &["ok: node 1"]).await;

    let with_setting = |section: &'static str| {
        let mut cluster = on_fixture(1);
        edit_file(cluster.node(1).spec().config_file(), |text| text + section);
        cluster
    };
    let cases = [
        ("fresh", Cluster::prepare(1, "").expect("files")),
        ("unformed", with_identity(|it, _| it.cluster_id.clear())),
        ("added", with_identity(|_, it| it.exists = true)),
        ("formed at level 3", on_fixture(3)),
        ("TLS is off", with_setting("[tls]\nmode = 'off'\n")),
        ("refusing", with_setting("[security]\ninsecure = false\n")),
    ];
    for (case, mut cluster) in cases {
        expose(&mut cluster);
        assert_refused(&mut cluster, case).await;
    }
}

/// A node that joins a new cluster by asking its peers learns the founding level only later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_created_by_this_release_is_never_exempt() {
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    assert!(!accepts_dns_name(&mut cluster).await);
    cluster.node(1).stop().await.expect("stopped");
    let identity = Identity::read(&cluster.node(1).spec().data_dir());
    let members = identity.expect("sound").expect("there").members;
    assert!(
        AdoptRequest::decode(members)
            .expect("it decodes")
            .closed_by_default
    );
}
