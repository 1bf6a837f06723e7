//! A small game day. It asserts the benchmark's checks, and none of its times.

use huntlog_jepsen::binary;
use tokio::process::Command;

use crate::support::{Answer, assert_contains};

async fn play(options: &str) {
    let huntctl = binary("huntctl").expect("huntctl is built");
    let load = "--players 100 --seconds 12 --arrival-seconds 2 --guesses 40 --positions 50 --page-views 10";
    let mut command = Command::new(binary("huntlog-game-day").expect("the benchmark is built"));
    command
        .args(["play", "--binaries"])
        .arg(huntctl.parent().expect("it is in a directory"))
        .args(load.split(' ').chain(options.split(' ')));
    let answer = Answer::of(&mut command).await;
    assert_eq!(answer.status, 0, "{}", answer.text());
    assert_contains!(answer.text(), "check scores: ok", "check streams: ok");
}

#[tokio::test]
async fn a_game_day_with_grpc_streams_passes_its_checks() {
    play("--streams grpc --history 2500 --stream-positions --break-seconds 3").await;
}

#[tokio::test]
async fn a_game_day_with_server_sent_events_passes_its_checks() {
    play("--streams sse --spectators 6 --break-seconds 3 --round-trip-ms 2").await;
}
