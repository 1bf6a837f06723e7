//! `huntctl group work`, with handlers in shell.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use huntlog_machine::groups::Key;
use rustix::process::Signal;
use tokio::process::{Child, Command};

use super::{HUNTS, Stage, TIMEOUT};
use crate::support::{assert_contains, huntctl, huntctl_on, send_signal, until, wait_for_file};

/// Starts a worker that runs `script` in the cluster's directory.
pub(super) fn work(stage: &Stage, script: &str, flags: &str) -> Child {
    fs::write(stage.cluster.dir().join("handler"), script).expect("written");
    huntctl_on(&stage.cluster, &format!("group work g {flags}"))
        .args(["--exec", "sh handler"])
        .stderr(fs::File::create(stage.cluster.dir().join("stderr")).expect("created"))
        .spawn()
        .expect("huntctl starts")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commands_exit_status_settles_its_delivery() {
    let stage = Stage::start(1, 1, "--max-deliveries 1 --on-rejected done").await;
    stage.append(&HUNTS, "one").await;
    for (name, text) in [
        ("plain", "exit"),
        ("foreign", "#!/usr/bin/env nosuch"),
        ("dos", "#!/bin/sh\r\n"),
    ] {
        let path = stage.cluster.dir().join(name);
        fs::write(&path, text).expect("written");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("ours");
    }
    for missing in [
        "no-such-program",
        "./handler",
        "./plain",
        "./foreign",
        "./dos",
    ] {
        let refused = stage.ask(&format!("work g --exec {missing}")).await;
        refused.misused("no delivery was received");
    }
    let script = r#"case $(cat) in
        *'"h0"'*) printf '{\n  "hunt": "h0",\n  "custom": {"type": "badge"}\n}\n'
            echo '{"hunt":"nowhere","custom":{"type":"badge"}}'
            echo "$HUNTLOG_GROUP $HUNTLOG_PARTITION $HUNTLOG_OFFSET $HUNTLOG_ATTEMPT $((HUNTLOG_FENCE > 0))" > environment;;
        *'"h1"'*) exit 75;;
        *'"h2"'*) echo never >&2; exit 65;;
        *'"h3"'*) echo connecting >&2; kill -9 $$;;
        *'"h4"'*) printf '%0300d' 7 >&2; exit 1;;
        *'"h5"'*) echo connecting >&2; trap '' TERM; sleep 600;;
        *'"h6"'*) echo nonsense;;
        *) [ -e rested ] || { : > rested; echo 'it is down' >&2; exit 69; };;
    esac"#;
    let _worker = work(&stage, script, "-j 8 --append --timeout 2s");
    stage.reaches(5, |it| it.held_keys.into()).await;
    stage.lags(5).await;
    let keys = stage.order("keys g").await;
    for (place, reason) in [
        "exit status 75",
        "killed by signal 9",
        "exit status 1",
        "it ran longer than 2s",
        "its output is not valid event JSON",
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(keys[place]["reason"], reason, "{keys:#}");
    }
    assert_eq!(
        stage.order("parked list g").await[0]["reason"],
        "exit status 65"
    );
    assert_eq!(
        fs::read_to_string(stage.cluster.dir().join("environment")).expect("written"),
        "g 0 8 1 1\n"
    );
    assert_eq!(stage.count_effects().await, 1);
    let output = fs::read_to_string(stage.cluster.dir().join("stderr")).expect("written");
    assert_contains!(
        output,
        "rejected: REJECT_REASON_HUNT_UNKNOWN",
        "it is down",
        "the output of a command: ",
        "working for group g as worker-"
    );
    assert_eq!(stage.order("get g").await["rejected_effects"], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn output_is_read_to_eof_and_fails_the_delivery_if_left_open() {
    let stage = Stage::start(1, 1, "--max-deliveries 1").await;
    stage.append(&["h0", "h1"], "one").await;
    let script = r#"effect='{"hunt":"h0","custom":{"type":"badge"}}'
        case $(cat) in
        *'"h0"'*) (sleep 0.3; echo "$effect") & ;;
        *) echo "$effect"; sleep 600 & echo $! > pid;;
    esac"#;
    let _worker = work(&stage, script, "-j 2 --append");
    stage.reaches(1, |it| it.held_keys.into()).await;
    let held = &stage.order("keys g").await[0];
    assert!(
        held["hunt"] == "h1" && held["reason"] == "its output was still open 5s after its end",
        "{held}"
    );
    assert_eq!(stage.count_effects().await, 1);
    wait_for_death(&stage, "pid").await;
}

/// Waits for the end of the process whose id is in `file`. Nobody may be there to reap an orphan.
async fn wait_for_death(stage: &Stage, file: &str) {
    let pid = fs::read_to_string(stage.cluster.dir().join(file)).expect("written");
    let stat = format!("/proc/{}/stat", pid.trim());
    let has_ended =
        async || (!fs::read_to_string(&stat).is_ok_and(|it| !it.contains(") Z "))).then_some(());
    until(&stage.cluster, "the command's end", has_ended).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_that_kills_its_worker_is_parked_alone_and_leaves_no_command_behind() {
    let stage = Stage::start(1, 4, "--max-deliveries 2 --backoff 1ms --on-exhausted park").await;
    stage.append(&HUNTS, "one").await;
    let script = r#"case $(cat) in
        *'"h0"'*) sleep 600 & echo $! > pid; kill -9 $PPID; wait;;
        *) sleep 0.1;;
    esac"#;
    // The first death may not be counted, if it outruns the announcement of its start.
    for deaths in 0.. {
        let mut worker = work(&stage, script, "-j 1 --name w");
        tokio::select! {
            _ = worker.wait() => wait_for_death(&stage, "pid").await,
            () = stage.lags(0) => {
                assert!((2..=3).contains(&deaths), "{deaths}");
                break;
            }
        }
    }
    let parked = stage.order("parked list g").await;
    assert!(
        parked[0]["hunt"] == "h0" && parked[0]["attempts"] == 2 && parked[1].is_null(),
        "{parked}"
    );
    // Offsets repeat across partitions, but only one has this one parked.
    let shown = stage
        .order(&format!("parked show g {}", parked[0]["offset"]))
        .await;
    assert_eq!(shown["hunt"], "h0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_worker_releases_keys_and_a_second_signal_costs_no_attempt() {
    let stage = Stage::start(1, 1, "--lease 5m --max-deliveries 1").await;
    // This hunt has the share of the running key.
    let shard = |hunt: &str| Key::new(hunt, "").shard();
    let twin = (0..)
        .map(|it| format!("t{it}"))
        .find(|it| shard(it) == shard("h0"));
    let twin = twin.expect("one in 256");
    stage.create_hunts(&[&twin]).await;
    stage.append(&["h0"], "slow").await;
    let mut stopping = work(&stage, "echo $$ > pid; : > runs; exec sleep 600", "-j 8");
    wait_for_file(&stage.cluster.dir().join("runs"), &mut stopping).await;
    send_signal(stopping.id(), Signal::TERM);
    stage
        .reaches(0, |it| {
            it.workers.iter().map(|it| u64::from(it.shares)).sum()
        })
        .await;

    let mut other = stage.worker("other");
    stage
        .append(&[&HUNTS[..], &[&twin]].concat(), "later")
        .await;
    for _ in HUNTS {
        let handler = other.next().await;
        assert!(
            handler.seen() == ("later", 1) && handler.delivery.receipt.hunt != "h0",
            "I18"
        );
        handler.done();
    }
    send_signal(stopping.id(), Signal::TERM);
    assert_eq!(
        stopping.wait().await.expect("a child of ours").code(),
        Some(1)
    );
    wait_for_death(&stage, "pid").await;
    assert_eq!(other.next().await.seen(), ("slow", 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_unavailable_key_is_reported_and_blocks_no_other() {
    let stage = Stage::start(1, 1, "--max-deliveries 1").await;
    stage.append(&["h0"], "one").await;
    let script = r#"if grep -q '"h0"'; then echo 'its webhook is down' >&2; exit 69; fi"#;
    let _worker = work(&stage, script, "-j 2 --name w");
    stage.reaches(1, |it| it.retrying_keys.into()).await;
    stage.append(&HUNTS[1..], "two").await;
    stage.lags(1).await;
    let key = &stage.order("keys g").await[0];
    assert_eq!(key["reason"], "unavailable on w: exit status 69");
    assert!(key["attempts"] == 0 && key["held"] == false, "{key}");
    stage.order("skip g h0").await;
    stage.lags(0).await;
    stage.order("skip g h0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_passes_output_to_a_file_ends_before_its_event_is_done() {
    let stage = Stage::start(1, 1, "--lease 5m").await;
    stage.append(&HUNTS, "one").await;
    let script = "exec >>late 2>&1; (sleep 0.2; echo line) &";
    let _worker = work(&stage, script, "-j 8");
    stage.lags(0).await;
    let late = fs::read_to_string(stage.cluster.dir().join("late")).expect("written");
    assert_eq!(late.lines().count(), HUNTS.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_stderr_blocks_neither_timeouts_nor_signals() {
    let stage = Stage::start(1, 1, "--lease 2s --max-deliveries 1").await;
    stage.append(&HUNTS[..4], "one").await;
    let mut worker = huntctl(&stage.cluster.endpoints())
        .args(["group", "work", "g", "-j", "4", "--timeout", "2s", "--exec"])
        .arg("sh -c 'head -c 100000 /dev/zero >&2; exec sleep 600'")
        .stderr(std::process::Stdio::piped())
        .spawn()
        .expect("huntctl starts");
    stage.reaches(4, |it| it.held_keys.into()).await;
    for key in stage.order("keys g").await.as_array().expect("a list") {
        assert!(
            key["reason"]
                .as_str()
                .is_some_and(|it| it.starts_with("it ran longer")),
            "{key}"
        );
    }
    send_signal(worker.id(), Signal::TERM);
    let ended = tokio::time::timeout(TIMEOUT, worker.wait()).await;
    assert!(ended.expect("it ends").expect("a child of ours").success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigterm_stops_new_deliveries_and_waits_for_running_commands() {
    let stage = Stage::start(1, 1, "--lease 5m").await;
    stage.append(&["h0"], "one").await;
    stage.append(&["h0"], "two").await;
    let dir = stage.cluster.dir();
    // The signal is sent from within, so it comes while the command runs.
    let mut worker = work(&stage, "echo >> runs; kill $PPID; sleep 1", "-j 2");
    assert!(worker.wait().await.expect("a child of ours").success());
    assert_eq!(fs::read_to_string(dir.join("runs")).expect("written"), "\n");
    // It has left the group, so the next worker does not wait for a lease.
    assert_eq!(stage.worker("next").next().await.seen(), ("two", 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn under_nohup_a_hangup_stops_nothing() {
    let stage = Stage::start(1, 1, "").await;
    for word in ["one", "two", "three"] {
        stage.append(&["h0"], word).await;
    }
    let huntctl = huntctl(&stage.cluster.endpoints());
    let _worker = Command::new("nohup")
        .arg(huntctl.as_std().get_program())
        .args(huntctl.as_std().get_args())
        .args(["group", "work", "g", "--exec", "sh -c 'kill -HUP $PPID'"])
        .env_remove("HUNTLOG_CONTEXT")
        .current_dir(stage.cluster.dir())
        .kill_on_drop(true)
        .spawn()
        .expect("nohup starts");
    stage.lags(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_descriptor_of_the_caller_reaches_the_command_but_not_the_watchdog() {
    let stage = Stage::start(1, 1, "").await;
    stage.append(&["h0"], "one").await;
    let dir = stage.cluster.dir();
    let script = "for child in $(cat /proc/$PPID/task/*/children); do
        [ $child = $$ ] || ls /proc/$child/fd >&9
    done";
    fs::write(dir.join("handler"), script).expect("written");
    let huntctl = huntctl(&stage.cluster.endpoints());
    let _worker = Command::new("sh")
        .args(["-c", r#"exec "$0" "$@" 9>listed"#])
        .arg(huntctl.as_std().get_program())
        .args(huntctl.as_std().get_args())
        .args(["group", "work", "g", "--exec", "sh handler"])
        .env_remove("HUNTLOG_CONTEXT")
        .current_dir(dir)
        .kill_on_drop(true)
        .spawn()
        .expect("sh starts");
    stage.lags(0).await;
    let listed = fs::read_to_string(dir.join("listed")).expect("written");
    assert_eq!(listed, "0\n1\n2\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_worker_loses_its_keys_and_its_late_effects_are_refused() {
    let stage = Stage::start(1, 1, "--lease 2s --backoff 10ms").await;
    stage.append(&["h0", "h1"], "one").await;
    let script = r#"case $(cat) in
        *'"h0"'*) echo $$ > pid.new; mv pid.new pid; exec sleep 600;;
        *) until [ -e pid ]; do sleep 0.05; done; kill -STOP $PPID; : > stopped
            echo '{"hunt":"h1","custom":{"type":"badge"}}';;
    esac"#;
    let mut stopped = work(&stage, script, "-j 2 --append");
    wait_for_file(&stage.cluster.dir().join("stopped"), &mut stopped).await;
    let mut other = stage.worker("other");
    for _ in 0..2 {
        let handler = other.next().await;
        // The stop may have outrun the announcement of a start.
        assert!(matches!(handler.seen(), ("one", 1 | 2)));
        handler.append_to("h0");
    }
    stage.lags(0).await;

    send_signal(stopped.id(), Signal::CONT);
    wait_for_death(&stage, "pid").await;
    stage.reaches(2, |it| it.workers.len() as u64).await;
    send_signal(stopped.id(), Signal::TERM);
    assert!(stopped.wait().await.expect("a child of ours").success());
    assert_eq!(stage.count_effects().await, 2, "I19");
}
