//! Changed files come into force without a restart, for open connections too.

use std::fs;
use std::time::{Duration, SystemTime};

use huntlog_client::proto::SubscribeResponse;
use huntlog_jepsen::{Secrets, write_access};
use huntlog_node::limits::RELOAD_INTERVAL;
use huntlog_tls::issue::valid_for;
use rustix::process::Signal;
use tokio::time::timeout;
use tonic::Streaming;

use super::connections::{
    TIMEOUT, open_subscription, presented_chain, reader_with_token, reload_sound_files,
    wait_for_end, wait_for_renewal,
};
use super::{client_at, secure_cluster};
use crate::support::{get, open_hunt, send_signal};

async fn wait_for_event(mut subscription: Streaming<SubscribeResponse>) {
    let arriving = async {
        let mut next = async || subscription.message().await.expect("still open");
        while next().await.expect("a page").events.is_empty() {}
    };
    timeout(TIMEOUT, arriving).await.expect("an event");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sighup_reloads_the_files() {
    let (cluster, secrets) = secure_cluster(1, "").await;
    let node = &cluster.nodes()[0];
    let began = tokio::time::Instant::now();
    for reloads in 1..=10 {
        secrets.certify_node(node.spec(), valid_for(90));
        send_signal(node.pid(), Signal::HUP);
        wait_for_renewal(&cluster, node.spec(), &secrets).await;
        let periodic_max = 2 + began.elapsed().as_secs() / RELOAD_INTERVAL.as_secs();
        if reloads > periodic_max {
            return;
        }
    }
    panic!("the files were not reloaded more often than by the timer");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "waits ten seconds for the timer"]
async fn the_timer_reloads_the_files() {
    let (cluster, secrets) = secure_cluster(1, &reader_with_token("board", "hlt_a")).await;
    let spec = cluster.nodes()[0].spec();
    let board = open_subscription(spec, secrets.connector(None), Some("hlt_a")).await;
    secrets.certify_node(spec, valid_for(90));
    write_access(spec, "");
    wait_for_renewal(&cluster, spec, &secrets).await;
    wait_for_end(board, "its identity is removed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_truncated_file_keeps_the_old_one_in_force_and_warns() {
    let (cluster, secrets) = secure_cluster(1, "").await;
    let spec = cluster.nodes()[0].spec();
    let before = presented_chain(spec, &secrets).await;
    let new_client = || client_at(&spec.client_address(), &secrets, "root");
    for (name, code) in [
        ("node.pem", "certificate_reload_failed"),
        ("node.key", "certificate_reload_failed"),
        ("ca.pem", "certificate_reload_failed"),
        ("access.toml", "access_reload_failed"),
    ] {
        let file = spec.dir.join(name);
        let whole = fs::read(&file).expect("readable");
        fs::write(&file, &whole[..whole.len() / 2]).expect("written");
        let faults = new_client().reload_node().await.expect("answered").faults;
        assert!(
            matches!(&faults[..], [fault] if fault.contains(name)),
            "{faults:?}"
        );
        let ready = get(&spec.admin_address(), "/readyz").await;
        for part in ["HTTP/1.1 200", code, name] {
            assert!(ready.contains(part), "{part}: {ready}");
        }
        assert_eq!(presented_chain(spec, &secrets).await, before);
        new_client().status().await.expect("admitted as before");

        fs::write(&file, whole).expect("written");
        reload_sound_files(spec, &secrets).await;
        let ready = get(&spec.admin_address(), "/readyz").await;
        assert!(!ready.contains(code), "{ready}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_certificate_does_not_delay_an_access_revocation() {
    let (cluster, secrets) = secure_cluster(1, &reader_with_token("board", "hlt_a")).await;
    let spec = cluster.nodes()[0].spec();
    let board = open_subscription(spec, secrets.connector(None), Some("hlt_a")).await;
    fs::write(spec.dir.join("node.pem"), "").expect("written");
    write_access(spec, "");
    let root = client_at(&spec.client_address(), &secrets, "root");
    assert_eq!(root.reload_node().await.expect("answered").faults.len(), 1);
    wait_for_end(board, "its identity is removed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocations_close_only_the_affected_connections() {
    let [kept, removed, rekeyed, narrowed] =
        ["kept", "removed", "rekeyed", "narrowed"].map(|name| reader_with_token(name, name));
    let (cluster, secrets) =
        secure_cluster(1, &format!("{kept}{removed}{rekeyed}{narrowed}")).await;
    let spec = cluster.nodes()[0].spec();

    // The node also trusts a guest's CA, and the guest trusts the node's.
    let guest = Secrets::generate(&cluster.dir().join("guest"));
    let cas = [&secrets, &guest].map(|it| fs::read(it.file("ca.pem")).expect("readable"));
    for bundle in [spec.dir.join("ca.pem"), guest.file("ca.pem")] {
        fs::write(bundle, cas.concat()).expect("written");
    }
    reload_sound_files(spec, &secrets).await;
    let by_token = |token| open_subscription(spec, secrets.connector(None), Some(token));
    let by_certificate = |issuer: &Secrets, name: &str| {
        issuer.issue(name, &format!("client/{name}"), valid_for(1));
        open_subscription(spec, issuer.connector(Some(name)), None)
    };
    let ending = [
        (by_certificate(&guest, "kept").await, "its CA is dropped"),
        (
            by_certificate(&secrets, "removed").await,
            "its identity is removed",
        ),
        (
            by_certificate(&secrets, "narrowed").await,
            "its scope is narrowed",
        ),
        (by_token("rekeyed").await, "its token is replaced"),
    ];
    let staying = [
        by_certificate(&secrets, "kept").await,
        by_certificate(&secrets, "rekeyed").await,
        by_token("kept").await,
    ];

    // All files change, the node's own certificate among them.
    let rekeyed = reader_with_token("rekeyed", "another");
    write_access(spec, &format!("{kept}{rekeyed}{narrowed}hunts = ['a']\n"));
    fs::write(spec.dir.join("ca.pem"), &cas[0]).expect("written");
    secrets.certify_node(spec, valid_for(90));
    reload_sound_files(spec, &secrets).await;
    for (subscription, why) in ending {
        wait_for_end(subscription, why).await;
    }
    open_hunt(&client_at(&spec.client_address(), &secrets, "root")).await;
    for subscription in staying {
        wait_for_event(subscription).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expiry_closes_a_connection_and_the_library_reconnects_after_renewal() {
    let (cluster, secrets) = secure_cluster(1, "").await;
    let spec = cluster.nodes()[0].spec();
    let lasting = open_subscription(spec, secrets.connector(Some("root")), None).await;
    let expiry = SystemTime::now() + Duration::from_secs(4);
    secrets.issue("brief", "client/root", valid_for(1).start..expiry);
    let new_client = || client_at(&spec.client_address(), &secrets, "brief");
    let client = new_client();
    client.status().await.expect("still valid");
    let brief = open_subscription(spec, secrets.connector(Some("brief")), None).await;

    wait_for_end(brief, "its certificate has expired").await;
    let error = new_client().status().await.expect_err("expired");
    assert!(
        error.to_string().contains("brief.pem expired on"),
        "{error}"
    );

    secrets.issue("brief", "client/root", valid_for(1));
    open_hunt(&client).await;
    wait_for_event(lasting).await;
}
