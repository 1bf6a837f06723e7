//! `event append` of a file, against a fake cluster: every ending says which lines are applied (I10).

use std::io::Write as _;
use std::process::Stdio;

use huntlog_client::limits::BATCH_EVENTS;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};

use crate::assert_says;
use crate::commands::{Workspace, code, command, huntctl, huntctl_given, json, stdout};
use crate::peer::Peers;
use crate::peer::state::{Fault, failure, refuse, refuse_for_room};

/// The events of a file that takes three batches.
const EVENTS: usize = 2 * BATCH_EVENTS + 1;

fn note(bytes: usize) -> Value {
    json!({"hunt": "h", "custom": {"type": "t", "text": "x".repeat(bytes)}})
}

/// Creates the hunt `h`, and returns a file with [`EVENTS`] events of about `bytes` each.
async fn event_file(peers: &Peers, space: &Workspace, bytes: usize) -> String {
    let file = space.write("hunt.toml", "[[clues]]\nid = \"c\"\nanswers = [\"a\"]\n");
    json(peers, &["hunt", "create", "h", "--file", &file]).await;
    space.write("events.jsonl", &format!("{}\n", note(bytes)).repeat(EVENTS))
}

fn applied(peers: &Peers) -> usize {
    peers.state().log.len() - 1
}

#[tokio::test]
async fn batches_are_filled_by_count_and_by_size() {
    for (bytes, batches) in [(1, 3), (500, 11)] {
        let (peers, space) = (Peers::start(1), Workspace::new());
        let file = event_file(&peers, &space, bytes).await;
        let output = huntctl(&peers, &["event", "append", "--file", &file, "-o", "json"]).await;
        let documents = Vec::from_iter(
            stdout(&output)
                .lines()
                .flat_map(serde_json::from_str::<Value>),
        );
        assert_eq!(
            (code(&output), documents.len(), applied(&peers)),
            (0, EVENTS, EVENTS)
        );
        assert_eq!(documents[EVENTS - 1]["sequence"], batches);
    }
}

#[tokio::test]
async fn a_bad_line_is_named_and_nothing_is_sent() {
    let (small, large) = (note(1), note(2 << 20));
    let playerless = json!({"hunt": "h", "clue_attempted": {"clue": "c", "answer": "a"}});
    for (input, fault) in [
        (format!("\n{small}\r\n\n{large}\n"), "line 4: event: "),
        (format!("{small:#}\n{large:#}"), "line 8: event: "),
        (format!("{small}\n[{small},{large}]"), "event 2 of line 2: "),
        (
            format!("{small}\n").repeat(EVENTS) + &playerless.to_string(),
            "line 8194: player: an id is needed",
        ),
    ] {
        let peers = Peers::start(1);
        let output = huntctl_given(&peers, &["event", "append"], input.as_bytes()).await;
        assert_says(&output, fault);
        assert_eq!((code(&output), peers.state().received.len()), (2, 0));
    }
}

#[tokio::test]
async fn a_batch_without_a_response_is_named_with_its_session() {
    let (peers, space) = (Peers::start(1), Workspace::new());
    let file = event_file(&peers, &space, 1).await;
    peers.state().hold = true;
    let arguments = [
        "event",
        "append",
        "--file",
        &file,
        "--timeout",
        "2s",
        "--session",
        "s",
    ];
    let output = huntctl(&peers, &arguments).await;
    assert_eq!((code(&output), applied(&peers)), (4, BATCH_EVENTS));
    assert_says(&output, "line 1 to line 4096: unknown whether applied");
    assert_says(&output, "shows s at sequence 1");
    assert_says(&output, "to lose none of the others, give --skip 0,");
    assert_says(&output, "repeats those up to line 4097 that are applied");
}

#[tokio::test]
async fn no_line_overtakes_a_batch_that_fails_and_the_rest_can_follow() {
    // The wait outlasts the deadline. A retry that is in flight at the deadline would make the
    // batch unknown (I10).
    let mut quota = failure(tonic::Code::ResourceExhausted, "QUOTA", true);
    quota.retry_after = Some(std::time::Duration::from_secs(60));
    let waits = Fault::Refuse {
        failure: quota,
        applied: false,
    };
    for (fault, status) in [
        (waits, 4),
        (refuse("INVALID", true), 3),
        (refuse_for_room(), 3),
    ] {
        let (peers, space) = (Peers::start(1), Workspace::new());
        let file = event_file(&peers, &space, 1).await;
        peers.state().faults = [None, Some(fault)].into();
        let output = huntctl(
            &peers,
            &["event", "append", "--file", &file, "--timeout", "3s"],
        )
        .await;
        assert_eq!((code(&output), applied(&peers)), (status, BATCH_EVENTS));
        assert_says(&output, "line 4097 to line 8192: not applied");
        assert_says(&output, "all lines before line 4097 are applied");
        assert_says(&output, "give --skip 4096");

        let output = huntctl(
            &peers,
            &["event", "append", "--file", &file, "--skip", "4096"],
        )
        .await;
        assert_eq!((code(&output), applied(&peers)), (0, EVENTS));
    }
}

#[tokio::test]
async fn a_resumable_file_with_an_invalid_batch_says_where_to_go_on() {
    let (peers, space) = (Peers::start(1), Workspace::new());
    let file = event_file(&peers, &space, 1).await;
    peers.state().faults = [None, Some(refuse("INVALID", true))].into();
    let output = huntctl(
        &peers,
        &["event", "append", "--file", &file, "--resume", "r"],
    )
    .await;
    assert_eq!((code(&output), applied(&peers)), (3, BATCH_EVENTS));
    assert_says(&output, "give --skip 4096");
}

#[tokio::test]
async fn a_resumable_file_stops_at_a_full_cluster_and_goes_on_later() {
    let (peers, space) = (Peers::start(1), Workspace::new());
    let file = event_file(&peers, &space, 1).await;
    peers.state().faults = [None, Some(refuse_for_room())].into();
    let arguments = ["event", "append", "--file", &file, "--resume", "r"];
    let output = huntctl(&peers, &arguments).await;
    assert_eq!((code(&output), applied(&peers)), (3, BATCH_EVENTS));
    assert_says(&output, "if you repeat the command");

    let output = huntctl(&peers, &arguments).await;
    assert_eq!((code(&output), applied(&peers)), (0, EVENTS));
}

#[tokio::test]
async fn a_resumable_file_needs_a_name() {
    let (peers, space) = (Peers::start(1), Workspace::new());
    let file = event_file(&peers, &space, 1).await;
    let output = huntctl(
        &peers,
        &["event", "append", "--file", &file, "--resume", ""],
    )
    .await;
    assert_eq!((code(&output), applied(&peers)), (2, 0));
}

#[tokio::test]
async fn a_resumable_file_without_a_response_only_has_to_be_repeated() {
    let (peers, space) = (Peers::start(1), Workspace::new());
    let file = event_file(&peers, &space, 1).await;
    peers.state().hold = true;
    let arguments = [
        "event",
        "append",
        "--file",
        &file,
        "--resume=r",
        "--timeout=2s",
    ];
    let output = huntctl(&peers, &arguments).await;
    assert_eq!(code(&output), 4);
    assert_says(&output, "line 1 to line 4096: unknown whether applied");
    assert_says(&output, "if you repeat the command");
    assert!(!String::from_utf8_lossy(&output.stderr).contains("read the log back"));
}

/// Starts `command` while the node holds its responses, and sends `signal` once it has a batch.
async fn signalled(peers: &Peers, mut command: Command, signal: Signal) -> (Child, Pid) {
    peers.state().hold = true;
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.spawn().expect("it starts");
    peers.until(|state| state.log.len() > 1).await;
    let pid = Pid::from_raw(child.id().expect("it runs").cast_signed()).expect("not 0");
    kill_process(pid, signal).expect("it runs");
    (child, pid)
}

async fn interrupted_file(peers: &Peers, space: &Workspace, signal: Signal) -> (Child, Pid) {
    let file = event_file(peers, space, 1).await;
    let (mut child, pid) = signalled(
        peers,
        command(peers, &["event", "append", "--file", &file]),
        signal,
    )
    .await;
    let mut said = Vec::new();
    while !said.ends_with(b"\n") {
        let stderr = child.stderr.as_mut().expect("piped");
        said.push(stderr.read_u8().await.expect("a message"));
    }
    assert!(String::from_utf8_lossy(&said).contains("waiting for the events in flight"));
    (child, pid)
}

#[tokio::test]
async fn an_interrupted_file_names_the_line_at_which_to_continue() {
    // If the tests run under nohup, a handler here keeps the children from ignoring the signal too.
    let _handler = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup());
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let (peers, space) = (Peers::start(1), Workspace::new());
        let (child, _) = interrupted_file(&peers, &space, signal).await;
        peers.state().hold = false;
        let output = child.wait_with_output().await.expect("it ends");
        assert_eq!(
            (applied(&peers), stdout(&output).lines().count()),
            (BATCH_EVENTS, BATCH_EVENTS)
        );
        assert_says(&output, "all lines before line 4097 are applied");
        assert_eq!(code(&output), 1);
    }
}

#[tokio::test]
async fn under_nohup_a_hangup_stops_nothing() {
    let (peers, space) = (Peers::start(1), Workspace::new());
    let file = event_file(&peers, &space, 1).await;
    let plain = command(&peers, &["event", "append", "--file", &file]);
    let (plain, mut nohup) = (plain.as_std(), Command::new("nohup"));
    nohup
        .arg(plain.get_program())
        .args(plain.get_args())
        .stdin(Stdio::null())
        .kill_on_drop(true);
    nohup.envs(
        plain
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    let (child, _) = signalled(&peers, nohup, Signal::HUP).await;
    peers.state().hold = false;
    let output = child.wait_with_output().await.expect("it ends");
    assert_eq!((code(&output), applied(&peers)), (0, EVENTS));
}

#[tokio::test]
async fn a_second_signal_ends_a_file_at_once() {
    let (peers, space) = (Peers::start(1), Workspace::new());
    let (child, pid) = interrupted_file(&peers, &space, Signal::INT).await;
    kill_process(pid, Signal::INT).expect("it runs");
    let output = child.wait_with_output().await.expect("it ends");
    assert_says(
        &output,
        "all lines before line 1 are applied, and none from line 4097 on; the others may",
    );
    assert_eq!(code(&output), 4);
}

#[tokio::test]
async fn one_sigterm_ends_a_file_whose_output_is_blocked() {
    let (peers, space) = (Peers::start(1), Workspace::new());
    let file = event_file(&peers, &space, 1).await;
    let (_reader, mut writer) = std::io::pipe().expect("a pipe");
    rustix::io::ioctl_fionbio(&writer, true).expect("a pipe");
    while writer.write(b"x").is_ok() {}
    rustix::io::ioctl_fionbio(&writer, false).expect("a pipe");
    let arguments = ["event", "append", "--file", &file, "--timeout", "3s"];
    let mut command = command(&peers, &arguments);
    command.stdout(writer).stderr(Stdio::piped());
    let child = command.spawn().expect("it starts");
    peers.until(|state| state.log.len() > 1).await;
    let pid = Pid::from_raw(child.id().expect("it runs").cast_signed()).expect("not 0");
    kill_process(pid, Signal::TERM).expect("it runs");
    let ending = tokio::time::timeout(std::time::Duration::from_mins(1), child.wait_with_output());
    let output = ending.await.expect("it does not hang").expect("it ends");
    assert_says(&output, "on; the others may or may not be");
    assert_eq!(code(&output), 4);
}

#[tokio::test]
async fn a_closed_output_does_not_stop_a_file() {
    let (peers, space) = (Peers::start(1), Workspace::new());
    let file = event_file(&peers, &space, 1).await;
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let mut command = command(&peers, &["event", "append", "--file", &file]);
    let status = command.stdout(writer).status().await.expect("it runs");
    assert_eq!((status.code(), applied(&peers)), (Some(0), EVENTS));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn an_output_on_a_full_disk_is_reported_with_what_is_applied() {
    let (peers, space) = (Peers::start(1), Workspace::new());
    let (file, event) = (event_file(&peers, &space, 1).await, note(1).to_string());
    for (input, words) in [
        (format!("--file={file}"), "all lines are applied"),
        (event, "the events are applied"),
    ] {
        let full = std::fs::File::create("/dev/full").expect("Linux has it");
        let mut command = command(&peers, &["event", "append", &input]);
        let child = command
            .stdout(full)
            .stderr(Stdio::piped())
            .spawn()
            .expect("it starts");
        let output = child.wait_with_output().await.expect("it ends");
        assert_says(&output, words);
        assert_eq!(code(&output), 1);
    }
    assert_eq!(applied(&peers), EVENTS + 1);
}
