//! A node with a bad file, or with a plaintext port on a non-loopback address, says why and does
//! not start.

use std::fs;
use std::time::{Duration, SystemTime};

use huntlog_jepsen::{Cluster, NodeSpec, Secrets, binary, write_access};
use huntlog_tls::issue::valid_for;
use tokio::process::Command;

use crate::support::{bring_up, edit_file, ends_saying};

const MINUTE: Duration = Duration::from_secs(60);

/// Prepares nodes whose configurations name their files, since `check` reads no environment
/// variables.
pub(crate) fn prepare_with_files(count: u64, mode: &str) -> (Cluster, Secrets) {
    let mut cluster = Cluster::prepare(count, "").expect("prepared");
    let secrets = cluster.secure("");
    for node in cluster.nodes() {
        let dir = node.spec().dir.display();
        let sections = format!(
            "[tls]\nmode = '{mode}'\ncert = '{dir}/node.pem'\nkey = '{dir}/node.key'\n\
             ca = '{dir}/ca.pem'\n[security]\naccess_file = '{dir}/access.toml'\n"
        );
        edit_file(node.spec().config_file(), |text| text + &sections);
    }
    (cluster, secrets)
}

/// Expects `huntlog-node check` of all nodes to exit with `status`, and to say all `parts`.
pub(crate) async fn check_says(cluster: &Cluster, status: i32, parts: &[&str]) {
    let mut command = Command::new(binary("huntlog-node").expect("built"));
    let files = cluster.nodes().iter().map(|node| node.spec().config_file());
    let output = command
        .arg("check")
        .args(files)
        .output()
        .await
        .expect("it starts");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(status), "{parts:?}: {output:?}");
    assert!(
        parts.iter().all(|part| stdout.contains(part)),
        "{parts:?}: {output:?}"
    );
}

async fn run_and_check_refuse(cluster: &mut Cluster, parts: &[&str]) {
    check_says(cluster, 2, parts).await;
    let node = cluster.node(1);
    node.start().expect("started");
    ends_saying(node, 2, parts).await;
}

/// Expects a node to name `file` and `reason` after `damage`, even if it could run without TLS.
async fn is_refused(file: &str, reason: &str, damage: impl Fn(&NodeSpec, &Secrets)) {
    for mode in ["auto", "permissive"] {
        let (mut cluster, secrets) = prepare_with_files(1, mode);
        let spec = cluster.nodes()[0].spec();
        damage(spec, &secrets);
        let file = format!("{}:", spec.dir.join(file).display());
        run_and_check_refuse(&mut cluster, &[&file, reason]).await;
    }
}

#[tokio::test]
async fn a_missing_truncated_or_wrong_file_is_named() {
    for (file, instead, reason) in [
        ("node.key", "root.key", "does not fit the certificate"),
        ("node.key", "root.pem", "no whole private key"),
        ("ca.pem", "ca.key", "holds no certificate"),
        ("ca.pem", "root.pem", "is not a CA's"),
    ] {
        let mistake = |spec: &NodeSpec, secrets: &Secrets| {
            fs::copy(secrets.file(instead), spec.dir.join(file)).expect("copied");
        };
        is_refused(file, reason, mistake).await;
    }
    for file in ["node.pem", "access.toml"] {
        is_refused(file, "cannot be read", |spec, _| {
            fs::remove_file(spec.dir.join(file)).expect("removed");
        })
        .await;
    }
    is_refused("node.pem", "cut off", |spec, _| {
        edit_file(spec.dir.join("node.pem"), |text| {
            text[..text.len() / 2].to_owned()
        });
    })
    .await;
}

#[tokio::test]
async fn a_certificate_that_others_would_refuse_is_named() {
    let now = SystemTime::now();
    for (validity, reason) in [
        (now - 2 * MINUTE..now - MINUTE, "expired on"),
        (now + 10 * MINUTE..now + 20 * MINUTE, "is not valid before"),
    ] {
        is_refused("node.pem", reason, |spec, secrets| {
            secrets.certify_node(spec, validity.clone());
        })
        .await;
    }
    is_refused(
        "node.pem",
        "names the hosts [elsewhere]",
        |spec, secrets| {
            let ip = "elsewhere".to_owned();
            secrets.certify_node(&NodeSpec { ip, ..spec.clone() }, valid_for(1));
        },
    )
    .await;
    is_refused("node.pem", "and this is node 1", |spec, secrets| {
        let id = 2;
        secrets.certify_node(&NodeSpec { id, ..spec.clone() }, valid_for(1));
    })
    .await;
    is_refused("node.pem", "was not issued by a CA in", |spec, _| {
        Secrets::generate(&spec.dir.join("other")).certify_node(spec, valid_for(1));
    })
    .await;
}

#[tokio::test]
async fn a_fault_of_the_access_file_is_named() {
    for (rights, reason) in [
        ("roles = ['writer']", "unknown role `writer`"),
        ("roles = ['reader']\nhunts = []", "`hunts` matches nothing"),
        (
            "roles = ['producer']\nsessions = ['*-1']",
            "`sessions` matches nothing",
        ),
    ] {
        let identity = format!("[[identity]]\nname = 'game'\n{rights}\n");
        is_refused("access.toml", reason, |spec, _| {
            write_access(spec, &identity)
        })
        .await;
    }
}

#[tokio::test]
async fn check_compares_the_files_of_one_cluster() {
    let (cluster, _) = prepare_with_files(3, "required");
    let third = cluster.nodes()[2].spec();
    write_access(third, "[[identity]]\nname = 'board'\nroles = ['reader']\n");
    check_says(&cluster, 0, &["the access file differs", "ok: node 3"]).await;
    Secrets::generate(&third.dir).certify_node(third, valid_for(1));
    check_says(
        &cluster,
        2,
        &["node3/node.pem: the certificate was not issued"],
    )
    .await;
}

#[tokio::test]
async fn a_non_loopback_port_needs_tls_or_the_insecure_setting() {
    let mut cluster = Cluster::prepare(1, "").expect("prepared");
    let spec = cluster.nodes()[0].spec();
    edit_file(spec.config_file(), |text| {
        text.replace(&spec.admin_address(), "0.0.0.0:0")
    });
    let parts = [
        "listen.admin",
        "huntctl cert init",
        "security.insecure = true",
    ];
    run_and_check_refuse(&mut cluster, &parts).await;

    let insecure = [("HUNTLOG_SECURITY__INSECURE", "true")];
    cluster.node(1).start_with(&insecure).expect("started");
    cluster.wait_ready().await.expect("it runs insecurely");
    cluster.node(1).stop().await.expect("stopped");

    cluster.secure("");
    bring_up(&mut cluster, 1).await;
}
