//! `huntctl group work`, with handlers in shell.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tokio::process::{Child, Command};

use super::{HUNTS, Stage};
use crate::support::{huntctl, wait_for_file};

/// Starts a worker that runs `script` in the cluster's directory.
fn work(stage: &Stage, script: &str, flags: &str) -> Child {
    fs::write(stage.cluster.dir().join("handler"), script).expect("written");
    let mut command = huntctl(&stage.cluster.endpoints());
    command
        .args(["group", "work", "g", "--exec", "sh handler"])
        .args(flags.split(' '));
    command
        .current_dir(stage.cluster.dir())
        .stderr(fs::File::create(stage.cluster.dir().join("said")).expect("created"))
        .spawn()
        .expect("huntctl starts")
}

fn signal(child: &Child, signal: Signal) {
    let pid = Pid::from_raw(child.id().expect("it runs").cast_signed());
    kill_process(pid.expect("not 0"), signal).expect("sent");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_way_in_which_a_command_ends_settles_its_delivery() {
    let stage = Stage::start(1, 1, "--max-deliveries 1").await;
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
        let mut command = huntctl(&stage.cluster.endpoints());
        let output = command
            .current_dir(stage.cluster.dir())
            .args(["group", "work", "g", "--exec", missing])
            .output()
            .await
            .expect("huntctl starts");
        assert!(
            output.status.code() == Some(2)
                && String::from_utf8_lossy(&output.stderr).contains("nothing was taken")
        );
    }
    let script = r#"case $(cat) in
        *'"h0"'*) echo '{"hunt":"h0","custom":{"type":"badge"}}'
            echo '{"hunt":"nowhere","custom":{"type":"badge"}}'
            echo "$HUNTLOG_GROUP $HUNTLOG_OFFSET $HUNTLOG_ATTEMPT $((HUNTLOG_FENCE > 0))" > environment;;
        *'"h1"'*) exit 75;;
        *'"h2"'*) echo never >&2; exit 65;;
        *'"h3"'*) kill -9 $$;;
        *'"h4"'*) printf '%0300d' 7 >&2; exit 1;;
        *'"h5"'*) trap '' TERM; sleep 600;;
        *'"h6"'*) echo nonsense;;
        *) [ -e rested ] || { : > rested; echo 'it is down' >&2; exit 69; };;
    esac"#;
    let _worker = work(&stage, script, "-j 8 --append --timeout 2s");
    stage.reaches(5, |it| it.held_keys.into()).await;
    stage.lags(5).await;
    let keys = stage.order("keys g").await;
    let tail = format!("{:0200}", 7);
    for (place, reason) in [
        "exit status 75",
        "killed by signal 9",
        &tail,
        "it ran longer than 2s",
        "its output is not events",
    ]
    .into_iter()
    .enumerate()
    {
        assert!(
            keys[place]["reason"]
                .as_str()
                .is_some_and(|it| it.starts_with(reason)),
            "{keys:#}"
        );
    }
    assert_eq!(stage.order("parked list g").await[0]["reason"], "never");
    assert_eq!(
        fs::read_to_string(stage.cluster.dir().join("environment")).expect("written"),
        "g 8 1 1\n"
    );
    assert_eq!(stage.count_effects().await, 1);
    let said = fs::read_to_string(stage.cluster.dir().join("said")).expect("written");
    assert!(
        said.contains("rejected: REJECT_REASON_HUNT_UNKNOWN") && said.contains("it is down"),
        "{said}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigterm_takes_nothing_more_and_waits() {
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
async fn a_worker_that_stands_still_loses_its_keys_and_its_late_effects_are_refused() {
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
        assert_eq!(handler.seen(), ("one", 2));
        handler.append_to("h0");
    }
    stage.lags(0).await;

    signal(&stopped, Signal::CONT);
    let pid = fs::read_to_string(stage.cluster.dir().join("pid")).expect("written");
    let pid = Pid::from_raw(pid.trim().parse().expect("a number")).expect("not 0");
    let is_killed = async || test_kill_process(pid).err();
    stage
        .cluster
        .wait_for("the command's end", is_killed)
        .await
        .expect("a lost lease kills it");
    stage.reaches(2, |it| it.workers.len() as u64).await;
    signal(&stopped, Signal::TERM);
    assert!(stopped.wait().await.expect("a child of ours").success());
    assert_eq!(stage.count_effects().await, 2, "I19");
}
