//! The cluster for the tests in `jepsen-tests/browser`.

use serde_json::{Value, json};
use tokio::process::Command;

use super::{Console, MARKUP, Site, command};
use crate::past::ask_about_too_large_a_hunt;
use crate::support::{repository, succeed};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all console"]
async fn pages_work_in_a_browser() {
    let Site { cluster, client } = Site::start().await;
    let mut play = command(&cluster, "root", "play --hunt played --events 4000");
    let clock = match std::env::var_os("TEST_RECORDED_HUNT") {
        Some(recording) => {
            play = command(&cluster, "root", "replay --hunt played --batch 512");
            play.arg(recording);
            "occurred"
        }
        None => {
            println!("skipped: the recorded hunt; a generated one takes its place");
            "log"
        }
    };
    succeed(play).await;
    ask_about_too_large_a_hunt(&cluster, &client).await;

    let console = Console::start(&cluster, "root").await;
    let huntctl = command(&cluster, "root", "-o json");
    let huntctl =
        std::iter::once(huntctl.as_std().get_program()).chain(huntctl.as_std().get_args());
    let nodes = cluster.nodes().iter();
    let site = json!({
        "url": console.url,
        "huntctl": Vec::from_iter(huntctl.map(|it| it.to_string_lossy())),
        "clock": clock,
        "markup": MARKUP,
        "pids": Value::from_iter(nodes.map(|it| (it.spec().id.to_string(), it.pid()))),
    });
    let mut node = Command::new("node");
    node.arg(repository().join("jepsen-tests/browser/console.test.js"));
    node.env("TEST_SITE", site.to_string())
        .env_remove("HUNTLOG_CONTEXT");
    let status = node
        .kill_on_drop(true)
        .status()
        .await
        .expect("Node.js starts");
    assert!(status.success(), "the browser tests failed; see above");
}
