//! Tests of debug bundles: they contain no secrets, and can be collected from broken clusters.

use std::fs;
use std::path::Path;
use std::process::Command;

use huntlog_access::hash_token;
use huntlog_client::event;
use huntlog_client::proto::HuntDefinition;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_jepsen::{Cluster, channel, write_access};

use crate::support::{ask_text, assert_contains, clue, get, hunt_of, open, request, start_nodes};

/// Returns the names and the contents of an archive's files, as the system's tar reads them.
fn unpacked(archive: &Path, members: &str) -> String {
    let mut tar = Command::new("tar");
    tar.args(["--wildcards", "-xzvOf"])
        .arg(archive)
        .arg(members);
    let output = tar.output().expect("there is tar");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8([output.stderr, output.stdout].concat()).expect("text")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bundle_contains_no_secrets() {
    // Log verbosely, and treat every request as slow.
    let config = "# sesame-comment\n[log]\nslow_request_ms = 1\n\
                  level = 'debug,h2=trace,sled=warn,openraft=info,sesame_filter=off'\n\
                  [tls]\nmode = 'off'\npeer_key = 'sesame-key'\n";
    let mut cluster = Cluster::prepare(1, config).expect("files");
    let hash = hex::encode(hash_token("sesame-token"));
    cluster.secure(&format!(
        "[[identity]]\nname = 'sesame-identity'\nroles = ['producer']\nlifecycle = true\n\
         token_sha256 = ['{hash}']\n\
         [[identity]]\nname = 'local'\nroles = ['producer', 'reader', 'operator']\n"
    ));
    cluster
        .node(1)
        .set_env("HUNTLOG_SESAME_NAME", "sesame-value");
    cluster
        .node(1)
        .set_env("DATABASE_PASSWORD", "sesame-password");
    start_nodes(&mut cluster).await;
    let spec = cluster.node(1).spec().clone();
    for stray in [
        "sesame-file",
        "segments/sesame-file",
        "snapshots/sesame-file",
    ] {
        fs::write(spec.data_dir().join(stray), "sesame-content").expect("written");
    }
    // At startup, the node logs any stray files that it finds.
    cluster.node(1).stop().await.expect("stopped");
    start_nodes(&mut cluster).await;
    get(&spec.admin_address(), "/sesame-path?sesame-query").await;

    // Secrets in requests, accepted and refused.
    let mut events = EventServiceClient::new(channel(&spec.client_address()).await.expect("open"));
    let epoch = open(&mut events, "sesame-session").await.epoch;
    let (hunt, player, clue_id) = ("sesame-hunt", "sesame-player", "sesame-clue");
    let definition = HuntDefinition {
        title: "sesame-title".to_owned(),
        ..hunt_of([clue(clue_id, "sesame-answer", 0)])
    };
    let accepted = vec![
        event::hunt_created(hunt, definition),
        event::hunt_opened(hunt),
        event::player_registered(hunt, player, "sesame-name"),
        event::hunt_started(hunt),
        event::clue_attempted(hunt, player, clue_id, "sesame-guess"),
        event::custom(hunt, player, "sesame-type", "sesame-payload".repeat(70_000)),
    ];
    let invalid = vec![event::hunt_opened(&"sesame-invalid".repeat(20))];
    for (sequence, batch) in [(1, accepted), (2, invalid)] {
        let mut append = tonic::Request::new(request("sesame-session", epoch, sequence, 0));
        append.get_mut().batch.as_mut().expect("it has one").events = batch;
        let token = "Bearer sesame-token".parse().expect("a header");
        append.metadata_mut().insert("authorization", token);
        assert_eq!(events.append(append).await.is_ok(), sequence == 1);
    }
    let endpoints = cluster.endpoints();
    ask_text(&endpoints, "hunt get sesame-missing").await;
    write_access(&spec, "token_sha256 = 'sesame-misplaced'\n");
    assert_eq!(ask_text(&endpoints, "node reload").await.0, 3);
    let (_, plain) = ask_text(&endpoints, "debug log").await;
    assert!(
        plain.contains("sesame-session") && plain.contains("SESAME_NAME"),
        "the log has some"
    );

    // Collect one bundle without `--names` and one with it.
    let file = cluster.dir().join("bundle.tar.gz");
    for names in ["", "--names"] {
        let words = format!("debug bundle --timeout=20s {} {names}", file.display());
        let (status, output) = ask_text(&endpoints, &words).await;
        assert!(status == 0 && !output.contains("warning"), "{output}");
        let all = unpacked(&file, "*").to_lowercase();
        assert_eq!(all.contains("sesame-session"), !names.is_empty());
        assert!(!all.contains(&hash));
        let rest = all.replace("sesame-session", "");
        assert_eq!(rest.lines().find(|line| line.contains("sesame")), None);
        for part in [
            "a slow append",
            "commit_ms",
            "memtotal",
            "warning access_reload_failed",
            "\"tls.mode\": \"off\"",
            "1.segment",
            "metrics-3.txt",
            "\"raft.heartbeat_ms\": 100",
        ] {
            assert!(all.contains(part), "{part}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bundle_of_a_broken_cluster_lists_its_missing_parts() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let endpoints = cluster.endpoints();
    cluster.node(1).kill().await.expect("killed");
    cluster.node(2).pause().expect("paused");
    let file = cluster.dir().join("bundle.tar.gz");
    let words = format!("debug bundle --timeout=1s {}", file.display());
    assert_eq!(ask_text(&endpoints, &words).await.0, 0);
    assert!(unpacked(&file, "*/doctor.txt").contains("CRITICAL no_quorum"));
    assert!(unpacked(&file, "*/node-3/log.jsonl").contains("the data directory is open"));
    let errors = unpacked(&file, "*/errors.txt");
    assert_contains!(errors, &endpoints[0], &endpoints[1]);

    assert_eq!(ask_text(&endpoints[..1], &words).await.0, 4);
    assert!(unpacked(&file, "*/doctor.txt").contains("node_down"));
    assert_eq!(ask_text(&endpoints, "debug bundle -").await.0, 2);
    let (status, output) = ask_text(&endpoints, "debug bundle /no/such/b.tar.gz").await;
    assert!(
        status == 1 && output.contains("writing /no/such/b.tar.gz"),
        "{output}"
    );
}
