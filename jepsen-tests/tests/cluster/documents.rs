//! Tests of the commands in the documents. A page's code blocks are run in order. Each page
//! gets its own network namespace, so that the nodes can use the ports that the page names.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tempfile::TempDir;
use tokio::process::Command;

use crate::support::repository;

const TLS_PAGE: &str = "docs/operating/tls.md";
const PARTITIONS_PAGE: &str = "docs/operating/partitions.md";
const GRPC_PAGE: &str = "docs/developing/grpc.md";
const TUTORIAL_PAGE: &str = "docs/organising/tutorial.md";
const INSTALL_PAGE: &str = "docs/operating/install.md";
const LOCAL_PAGE: &str = "docs/developing/local-cluster.md";
const STATUSES_PAGE: &str = "docs/reference/exit-statuses.md";
const ACCESS_PAGE: &str = "docs/operating/access.md";

/// A test program for the producer in docs/developing/grpc.md. Threads share the producer, whose
/// first node is down, and it must survive a batch that breaks a rule.
const PRODUCER_GOES_ON: &str = "python - 127.0.0.1:1 127.0.0.1:7650 <<'PYTHON'
from concurrent.futures import ThreadPoolExecutor

import grpc
from producer import append, event_pb2, note, preferred

assert preferred == 1, 'the next append would wait for the first node again'

try:
    append('invalid', event_pb2.Event(hunt='pier'))
    raise AssertionError('an event without a kind was accepted')
except grpc.RpcError as error:
    assert error.code() == grpc.StatusCode.INVALID_ARGUMENT, error

event = event_pb2.Event(hunt='pier', player='ada', custom=note)
keys = [f'key-{number // 2}' for number in range(80)]
with ThreadPoolExecutor(8) as threads:
    responses = list(threads.map(lambda key: append(key, event), keys))
offsets = [response.outcomes[0].accepted.offset for response in responses]
assert len(set(offsets)) == 40 and offsets[::2] == offsets[1::2], offsets
assert sum(response.duplicate for response in responses) >= 40
PYTHON
";

/// A stub for `huntctl`. It fails if given `--sessions`, and otherwise prints dummy figures.
const MEASURES_LITTLE: &str = r#"case "$*" in *--sessions*) exit 1 ;; esac
echo '{"figures": {"rate_per_second": 1, "cpu_seconds": 1, "memory_bytes": 1}}'"#;

/// A page's commands, and the output shown after them.
struct Block {
    commands: String,
    /// The expected output; empty where none is shown. `...` matches anything.
    shown: String,
}

/// The blocks of `page` that are commands. A block of Python becomes a command that
/// writes it to `producer.py`.
fn blocks(page: &str) -> Vec<Block> {
    let text = fs::read_to_string(repository().join(page)).expect(page);
    let mut blocks: Vec<Block> = Vec::new();
    // After a split at the code fences, every second part is a block.
    for part in text.split("```").skip(1).step_by(2) {
        let (language, content) = part.split_once('\n').expect("a block has lines");
        match language {
            "sh" => blocks.push(Block {
                commands: content.to_owned(),
                shown: String::new(),
            }),
            "python" => blocks.push(Block {
                commands: format!("cat > producer.py <<'PYTHON'\n{content}PYTHON\n"),
                shown: String::new(),
            }),
            "text" => {
                let last = blocks.last_mut().expect("output follows its commands");
                content.clone_into(&mut last.shown);
            }
            _ => {}
        }
    }
    blocks
}

/// Makes a directory in which the repository's commands work without building anything: the
/// binaries are linked, and `scripts/test`, `cargo` and `pip` are stubs. The release build of
/// `huntctl` is the stub [`MEASURES_LITTLE`].
fn checkout() -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    let at = |name: &str| dir.path().join(name);
    let link = |from: PathBuf, to: &str| symlink(from, at(to)).expect("linked");
    fs::create_dir(at("docs")).expect("made");
    for name in [
        "Cargo.toml",
        "cluster-configs",
        "client",
        "proto",
        "docs/organising",
    ] {
        link(repository().join(name), name);
    }
    for name in [
        "scripts",
        "scripts/measure",
        "stubs",
        "target",
        "target/release",
    ] {
        fs::create_dir(at(name)).expect("made");
    }
    let built = huntlog_jepsen::binary("huntctl").expect("huntctl is built");
    let built = built.parent().expect("a directory");
    link(built.to_owned(), "target/demo");
    for name in [
        "bench",
        "demo",
        "measure/into",
        "measure/measure.bash",
        "measure/pressure",
        "toolchain.bash",
    ] {
        let name = format!("scripts/{name}");
        link(repository().join(&name), &name);
    }
    let script = |name: &str, text: &str| {
        fs::write(at(name), format!("#!/bin/sh\n{text}\n")).expect("written");
        fs::set_permissions(at(name), fs::Permissions::from_mode(0o755)).expect("executable");
    };
    // The stub prints the real summary, for a run without tests.
    let library = repository().join("scripts/test.d/default.bash");
    let summary = format!(
        "bash -c '. \"$0\"; print_summary 0 0' '{}'",
        library.display()
    );
    script("scripts/test", &summary);
    script("stubs/cargo", "exit 0");
    script("stubs/pip", "exit 0");
    script("target/release/huntctl", MEASURES_LITTLE);
    dir
}

/// Whether `shown` describes `output`, ignoring differences in white space.
fn describes(shown: &str, output: &str) -> bool {
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut rest = words(output);
    shown.split("...").map(words).all(|piece| {
        let found = rest.find(&piece).map(|at| at + piece.len());
        found.is_some_and(|end| {
            rest.drain(..end);
            true
        })
    })
}

/// Runs `blocks` in one shell and returns the output of each.
async fn run(blocks: &[Block], python: Option<&Path>) -> Vec<String> {
    let dir = checkout();
    let mut script = "set -euo pipefail\nip link set lo up\n".to_owned();
    for block in blocks {
        script.push_str("echo '@@'\n");
        script.push_str(&block.commands);
    }
    // All processes that the shell starts end with it.
    let namespaces = [
        "--map-root-user",
        "--net",
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
    ];
    let paths = ["stubs", "target/demo"].map(|path| dir.path().join(path));
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let paths = paths.into_iter().chain(python.map(Path::to_owned));
    let paths = paths.chain(std::env::split_paths(&inherited));
    let running = Command::new("unshare")
        .args(namespaces)
        .args(["bash", "-c", &format!("exec >.transcript 2>&1\n{script}")])
        .current_dir(dir.path())
        .env("PATH", std::env::join_paths(paths).expect("no colons"))
        .env("CARGO_TARGET_DIR", dir.path().join("target"))
        // The pages neither use nor change the contexts and clusters of the user who runs the tests.
        .env("XDG_CONFIG_HOME", dir.path().join("config"))
        .env("XDG_DATA_HOME", dir.path().join("share"))
        .env_remove("HUNTLOG_ENDPOINTS")
        .env_remove("HUNTLOG_CONTEXT")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(Duration::from_mins(5), running).await;
    let printed = fs::read(dir.path().join(".transcript")).unwrap_or_default();
    let printed = String::from_utf8_lossy(&printed);
    let output = output.unwrap_or_else(|_| panic!("the commands do not end: {printed}"));
    let output = output.expect("this test needs unshare");
    assert!(output.status.success(), "{output:?}: {printed}");
    printed.split("@@\n").skip(1).map(str::to_owned).collect()
}

/// Runs the commands of `page` and compares their output with the page.
async fn check(page: &str) {
    check_blocks(page, blocks(page), None).await;
}

/// Runs `own`, the code blocks of `page`, and compares their output with the output on the
/// page. The blocks use the README's cluster and hunt, unless the page starts or names another.
async fn check_blocks(page: &str, own: Vec<Block>, python: Option<&Path>) {
    let mut all: Vec<Block> = match page {
        "README.md" | INSTALL_PAGE | LOCAL_PAGE | TUTORIAL_PAGE | TLS_PAGE | PARTITIONS_PAGE => {
            Vec::new()
        }
        ACCESS_PAGE => {
            let mut tls = blocks(TLS_PAGE);
            let healthy = tls.iter().position(|it| it.shown.starts_with("healthy"));
            tls.truncate(healthy.expect("the page starts a cluster") + 1);
            tls
        }
        _ => {
            let mut readme = blocks("README.md");
            readme.retain(|block| !block.commands.starts_with("scripts/"));
            // The last block stops the cluster.
            readme.pop();
            if page.starts_with("docs/operating/") || page == STATUSES_PAGE {
                // Operators start nodes by hand. Of the README's blocks, only the hunt is used.
                let mut install = blocks(INSTALL_PAGE).into_iter();
                let start = install.find(|it| it.shown.starts_with("healthy"));
                readme.retain(|block| block.commands.contains("hunt create"));
                readme.insert(0, start.expect("the page starts a cluster"));
            }
            readme
        }
    };
    let before = all.len();
    all.extend(own);
    let printed = run(&all, python).await;
    assert_eq!(printed.len(), all.len(), "{page}");
    for (block, printed) in all.iter().zip(&printed).skip(before) {
        assert!(
            describes(&block.shown, printed),
            "{page} shows\n{}\nwhere\n{}\nprints\n{printed}",
            block.shown,
            block.commands
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_readme_commands_work() {
    check("README.md").await;
}

/// Runs every page of a folder that has commands and no test of its own.
async fn check_folder(folder: &str) {
    let mut pages = crate::support::pages();
    pages.retain(|page| page.starts_with(folder) && !blocks(page).is_empty());
    assert!(!pages.is_empty(), "{folder}");
    for page in pages {
        if ![TLS_PAGE, ACCESS_PAGE, GRPC_PAGE].contains(&&*page) {
            check(&page).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn the_operators_commands_work() {
    check_folder("docs/operating/").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_other_pages_commands_work() {
    for folder in ["docs/organising/", "docs/developing/", "docs/reference/"] {
        check_folder(folder).await;
    }
}

/// The page also checks the samples for three machines, using certificates made by `cert init`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_for_tls_work() {
    check(TLS_PAGE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_for_access_work() {
    check(ACCESS_PAGE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_documented_python_producer_works() {
    let python = crate::support::interpreter();
    let page = GRPC_PAGE;
    let mut all = blocks(page);
    all.push(Block {
        commands: PRODUCER_GOES_ON.to_owned(),
        shown: String::new(),
    });
    check_blocks(page, all, python.parent()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn the_documented_performance_measurement_works() {
    check("docs/performance.md").await;
}

#[test]
fn figures_are_replaced_after_a_complete_measurement_only() {
    let dir = checkout();
    let page = dir.path().join("docs/performance.md");
    fs::copy(repository().join("docs/performance.md"), &page).expect("copied");
    let before = fs::read_to_string(&page).expect("readable");
    for command in [
        "bench --write",
        "measure/pressure --write",
        "measure/pressure --write hunts",
    ] {
        let output = std::process::Command::new("bash")
            .args(["-c", &format!("PATH=$PWD/stubs:$PATH scripts/{command}")])
            .current_dir(dir.path())
            .env("CARGO_TARGET_DIR", "target")
            .output()
            .expect("there is bash");
        assert!(!output.status.success(), "{command}: {output:?}");
        let after = fs::read_to_string(&page).expect("readable");
        assert_eq!(after, before, "{command}");
    }
}

#[test]
fn an_ellipsis_in_documented_output_matches_any_text() {
    assert!(describes("a ... d", "a  b\nc d e"));
    assert!(!describes("a ... d", "d a"));
    assert!(!describes("a b", "a c b"));
}
