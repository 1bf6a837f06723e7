//! Tests of huntctl as a process, against a fake cluster. I2, I3, I5 and I10 are the
//! invariants of `docs/internals/invariants.md` that the tests cover.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::FromRawFd as _;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::ptr::null_mut;

use serde_json::Value;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::peer::Peers;

use crate::assert_says;

pub(crate) fn command(peers: &Peers, arguments: &[&str]) -> Command {
    let mut command = crate::isolated_huntctl();
    command
        .arg("--endpoints")
        .arg(peers.addresses().join(","))
        .args(arguments)
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command
}

pub(crate) async fn huntctl(peers: &Peers, arguments: &[&str]) -> Output {
    let output = command(peers, arguments).output().await;
    output.expect("huntctl starts")
}

pub(crate) fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).expect("UTF-8")
}

pub(crate) fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).expect("UTF-8")
}

/// Runs huntctl with `input` on standard input.
pub(crate) async fn huntctl_given(peers: &Peers, arguments: &[&str], input: &[u8]) -> Output {
    let mut command = command(peers, arguments);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn().expect("it starts");
    let mut stdin = child.stdin.take().expect("piped");
    stdin.write_all(input).await.expect("it reads all of it");
    drop(stdin);
    child.wait_with_output().await.expect("it ends")
}

pub(crate) async fn json(peers: &Peers, arguments: &[&str]) -> Value {
    let output = huntctl(peers, &[arguments, &["-o", "json"]].concat()).await;
    assert!(
        output.status.success(),
        "{arguments:?}: {}",
        stderr(&output)
    );
    serde_json::from_slice(&output.stdout).expect("one JSON document")
}

pub(crate) fn code(output: &Output) -> i32 {
    output.status.code().expect("it was not killed")
}

pub(crate) struct Workspace(TempDir);

impl Workspace {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("a temporary directory"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        std::fs::write(&path, text).expect("writable");
        path.to_str().expect("UTF-8").to_owned()
    }

    fn name(&self, name: &str) -> String {
        self.path(name).to_str().expect("UTF-8").to_owned()
    }
}

/// Creates a recording. Teams guess at puzzles until they are right. One puzzle is never
/// solved; the others have two answers. The last two guesses are at a puzzle that their
/// team has already solved.
fn recording(rows: usize) -> String {
    let mut text = String::from("time,team,puzzle,guess,verdict\n");
    let mut add = |n: usize, team: &str, puzzle: &str, guess: &str, verdict: &str| {
        let (minute, second) = (n / 60, n % 60);
        let time = format!(
            "2020-02-02T{:02}:{:02}:{second:02}Z",
            minute / 60,
            minute % 60
        );
        text.push_str(&format!("{time},{team},{puzzle},{guess},{verdict}\n"));
    };
    for n in 0..rows {
        let (team, puzzle) = (n % 7, n / 21);
        let team = format!("team-{team}");
        let puzzle = format!("\"Puzzle №{puzzle}, part\"");
        match n / 7 % 3 {
            0 => add(n, &team, &puzzle, &format!("WRONG{n}"), "N"),
            1 => add(n, &team, "Unsolvable", "\"A \"\"GUESS\"\"\"", "N"),
            _ if n % 2 == 0 => add(n, &team, &puzzle, "FIRST", "Y"),
            _ => add(n, &team, &puzzle, "SECOND", "Y"),
        }
    }
    let last = "\"Puzzle №0, part\"";
    add(rows, "team-0", last, "FIRST", "Y");
    add(rows, "team-0", last, "TOO LATE", "N");
    text
}

const ROWS: usize = 420;

/// Invariants I2, I3, I5.
#[tokio::test]
async fn a_recording_is_replayed_in_order_and_every_verdict_agrees() {
    let space = Workspace::new();
    let file = space.write("hunt.csv", &recording(ROWS));
    for sessions in ["1", "3"] {
        let peers = Peers::start(3);
        peers.state().begin_chaos(5, 0.1);
        let ledger = space.name("ledger");
        let arguments = [
            "replay",
            &file,
            "--hunt",
            "gph",
            "--sessions",
            sessions,
            "--batch",
            "4",
            "--ledger",
            &ledger,
        ];
        let summary = json(&peers, &arguments).await;
        assert_eq!(summary["agreements"], ROWS, "{summary:#}");
        assert_eq!(summary["disagreements"], 0);
        assert_eq!(summary["rejected_as_already_solved"], 2);
        let times: Vec<i64> = peers
            .state()
            .log
            .iter()
            .filter_map(|event| Some(event.event.as_ref()?.occurred_at?.seconds))
            .collect();
        assert_eq!(times.len(), ROWS);
        assert!(times.is_sorted(), "the log has the file's order");
        peers.state().chaos = None;
        let verified = json(&peers, &["verify", "--ledger", &ledger]).await;
        assert_eq!(
            (&verified["lost"], &verified["duplicated"]),
            (&0.into(), &0.into())
        );
        assert_eq!(verified["nodes"].as_array().map(Vec::len), Some(3));
        let board = json(&peers, &["hunt", "scoreboard", "gph"]).await;
        assert_eq!(board["rows"].as_array().map(Vec::len), Some(7));
        assert_eq!(board["rows"][0]["solved"], ROWS / 21);
    }
}

#[tokio::test]
async fn a_wrong_verdict_is_reported_with_its_line() {
    let space = Workspace::new();
    let text = "time,team,puzzle,guess,verdict\n\
        2020-02-02T00:00:00Z,a,p,RIGHT,Y\n\
        2020-02-02T00:00:01Z,b,p,right!,N\n";
    let file = space.write("hunt.csv", text);
    let peers = Peers::start(1);
    let output = huntctl(&peers, &["replay", &file, "--hunt", "h"]).await;
    assert_eq!(code(&output), 3, "{}", stderr(&output));
    assert!(
        stdout(&output)
            .contains("line 3: \"b\" at \"p\": \"right!\" is judged N, the cluster says solved"),
        "{}",
        stdout(&output)
    );
}

#[tokio::test]
async fn a_faulty_file_sends_nothing() {
    let space = Workspace::new();
    let peers = Peers::start(1);
    let good = "time,team,puzzle,guess,verdict\n2020-02-02T00:00:00Z,a,b,c,Y\n";
    let row = |letters| format!("2020-02-02T00:00:00Z,a,b,{},N\n", "x".repeat(letters));
    for (text, fault) in [
        ("time,team,guess,verdict\n", "has no column `puzzle`"),
        (
            "time,team,puzzle,guess,verdict\nnoon,a,b,c,Y\n",
            "line 2: time \"noon\"",
        ),
        // Content that the cluster would refuse in the middle of the replay.
        (
            &format!("{good}{}", row(1 << 20)),
            "line 3: guess has 1048576 bytes",
        ),
        (
            &format!("{good}{}", row(2_000).repeat(4_096)),
            "lines 2 to 4097, one batch, take",
        ),
        // This batch is too large only because the log stores each guess twice: as typed and
        // normalised.
        (
            &format!("{good}{}", row(3_000).repeat(1_000)),
            "lines 2 to 1002, one batch, take",
        ),
    ] {
        let file = space.write("hunt.csv", text);
        let arguments = ["replay", &file, "--hunt", "h", "--batch", "4096"];
        let output = huntctl(&peers, &arguments).await;
        assert_eq!(code(&output), 2);
        assert!(stderr(&output).contains(fault), "{}", stderr(&output));
    }
    assert!(peers.state().log.is_empty());
    assert_eq!(peers.state().sessions().count(), 0);
}

/// The hunt's id is normalised to NFC, because names on macOS often come in decomposed form.
#[tokio::test]
async fn a_recording_is_replayed_into_a_hunt_with_a_composed_id() {
    let space = Workspace::new();
    let file = space.write("hunt.csv", &recording(21));
    let peers = Peers::start(1);
    let summary = json(&peers, &["replay", &file, "--hunt", "Fa\u{308}hre"]).await;
    assert_eq!(summary["hunt"], "F\u{e4}hre");
}

#[tokio::test]
async fn standard_input_is_read_with_or_without_a_byte_order_mark() {
    let peers = Peers::start(1);
    let text = format!("\u{feff}{}", recording(21));
    let replay = ["replay", "-", "--hunt", "h"];
    let output = huntctl_given(&peers, &replay, text.as_bytes()).await;
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    let event = "\u{feff}{\"hunt\":\"h\",\"custom\":{\"type\":\"t\",\"text\":\"x\"}}\r\n";
    let output = huntctl_given(&peers, &["event", "append"], event.as_bytes()).await;
    assert_eq!(code(&output), 0, "{}", stderr(&output));
}

#[tokio::test]
async fn event_read_skips_deleted_events_only_on_request() {
    let peers = Peers::start(1);
    json(&peers, &["play", "--events", "100"]).await;
    peers.state().released = 40;
    let read = [
        "event",
        "read",
        "--from=earliest",
        "--limit=3",
        "-o",
        "json",
    ];
    let output = huntctl(&peers, &read).await;
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    let first = stdout(&output).lines().next().map(str::to_owned);
    let first: Value = serde_json::from_str(&first.expect("three lines")).expect("JSON");
    assert_eq!(first["offset"], 40);
    assert_says(&output, "from offset 40");
    let output = huntctl(&peers, &["event", "read"]).await;
    assert_eq!(code(&output), 3, "what is asked for is gone");
}

/// Untrusted names cannot send control characters to the operator's terminal.
#[tokio::test]
async fn control_characters_in_names_are_escaped() {
    let space = Workspace::new();
    let peers = Peers::start(1);
    let file = space.write("hunt.toml", "[[clues]]\nid = \"c\"\nanswers = [\"a\"]\n");
    let name = "\u{9b}2J\u{202e}eve\u{200b}";
    json(&peers, &["hunt", "create", name, "--file", &file]).await;
    json(&peers, &["player", "register", name, name, "--name", name]).await;
    for format in ["json", "table"] {
        for arguments in [
            &["event", "read"][..],
            &["hunt", "list"],
            &["hunt", "get", name],
            &["hunt", "scoreboard", name],
            // This command fails, and its error message quotes the name.
            &["hunt", "create", "h", "--file", name],
        ] {
            let output = huntctl(&peers, &[arguments, &["-o", format]].concat()).await;
            let shown = stdout(&output) + &stderr(&output);
            assert!(
                shown.contains(r"\u009b2J\u202eeve\u200b"),
                "{arguments:?}: {shown}"
            );
            assert!(shown.is_ascii(), "{arguments:?}: {shown}");
        }
    }
}

#[tokio::test]
async fn piped_logs_have_no_colours_and_unknown_variables_cause_a_warning() {
    let peers = Peers::start(1);
    let mut command = command(&peers, &["hunt", "list"]);
    command
        .env("HUNTLOG_LOG", "trace")
        .env("HUNTLOG_ENDPOINT", "a:1");
    let output = command.output().await.expect("huntctl starts");
    let told = stderr(&output);
    assert!(told.contains("TRACE"), "{told}");
    assert!(!told.contains('\u{1b}'), "{told}");
    assert!(told.contains("did you mean HUNTLOG_ENDPOINTS"), "{told}");
}

/// I3: the process is killed, and the same command goes on where it stopped.
#[tokio::test]
async fn a_killed_replay_resumes_where_it_stopped() {
    let space = Workspace::new();
    let file = space.write("hunt.csv", &recording(ROWS));
    let peers = Peers::start(3);
    // The cluster stores only two results per session, so the other outcomes have to come
    // from the log.
    peers.state().results_kept = 2;
    let arguments = [
        "replay",
        &file,
        "--hunt",
        "gph",
        "--sessions",
        "2",
        "--batch",
        "3",
    ];
    let slowly = [&arguments[..], &["--rate", "300"]].concat();
    let mut first = command(&peers, &slowly).spawn().expect("huntctl starts");
    peers.until(|state| state.log.len() > 250).await;
    first.kill().await.expect("it runs");
    let ledger = space.name("ledger");
    let again = [&arguments[..], &["--ledger", &ledger]].concat();
    let summary = json(&peers, &again).await;
    assert_eq!(summary["agreements"], ROWS, "{summary:#}");
    let recovered = summary["events"]["recovered"].as_u64().expect("a number");
    assert!(recovered > 200, "{recovered}");
    let verified = json(&peers, &["verify", "--ledger", &ledger]).await;
    assert_eq!(
        (&verified["lost"], &verified["duplicated"]),
        (&0.into(), &0.into())
    );
    // The third run finds nothing left to do.
    let before = peers.state().log.len();
    let summary = json(&peers, &arguments).await;
    assert_eq!(summary["agreements"], ROWS);
    assert_eq!(summary["events"]["sent"], 0);
    assert_eq!(peers.state().log.len(), before);
    // The same command with other flags is a different replay. It finds that the hunt
    // exists, and opens no session.
    let sessions = peers.state().sessions().count();
    let other = huntctl(&peers, &["replay", &file, "--hunt", "gph"]).await;
    assert_eq!(code(&other), 3);
    assert_says(&other, "exists already");
    assert_eq!(peers.state().log.len(), before);
    assert_eq!(peers.state().sessions().count(), sessions);
}

fn wall_ns() -> u128 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.expect("after 1970").as_nanos()
}

#[tokio::test]
async fn a_generated_hunt_is_played_through_a_total_restart() {
    let space = Workspace::new();
    let mut peers = Peers::start(3);
    let (ledger, signal, mark) = (
        space.name("ledger"),
        space.name("signal"),
        space.name("mark"),
    );
    let arguments = [
        "play",
        "--events",
        "3000",
        "--teams",
        "20",
        "--sessions",
        "6",
        "--batch",
        "5",
        "--rate",
        "6000",
        "--ledger",
        &ledger,
        "--signal-at",
        "50%",
        "--signal-file",
        &signal,
        "--mark-file",
        &mark,
        "-o",
        "json",
    ];
    let mut play = command(&peers, &arguments);
    let play = play.stdout(Stdio::piped()).spawn().expect("huntctl starts");
    // `until` looks for the file only when the state changes. The run goes on after it has
    // created the file, so the state does change again.
    peers.until(|_| Path::new(&signal).exists()).await;
    let before = wall_ns();
    for node in 0..3 {
        peers.kill(node);
    }
    std::fs::write(&mark, format!("{before} {}\n", wall_ns())).expect("writable");
    for node in 0..3 {
        peers.restart(node);
    }
    let output = play.wait_with_output().await.expect("it ends");
    assert!(output.status.success());
    let summary: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(summary["surprises"], 0, "{summary:#}");
    assert!(summary["mark"]["to_next_ack_ms"].is_u64(), "{summary:#}");
    let verified = json(&peers, &["verify", "--ledger", &ledger]).await;
    assert_eq!(verified["acknowledged"], summary["events"]["acknowledged"]);
    assert_eq!(verified["same_content"], true);
    // A generated hunt can be played only once.
    let again = huntctl(&peers, &arguments[..9]).await;
    assert_eq!(code(&again), 3, "{}", stderr(&again));
}

#[tokio::test]
async fn verify_detects_lost_changed_and_duplicated_events() {
    let space = Workspace::new();
    let peers = Peers::start(3);
    let ledger = space.name("ledger");
    json(&peers, &["play", "--events", "200", "--ledger", &ledger]).await;
    let log = peers.state().log.clone();
    let truncated = log[..log.len() - 1].to_vec();
    let mut changed = log.clone();
    changed[60].event.as_mut().expect("set").player.push('!');
    for (what, tampered) in [("truncated", truncated), ("changed", changed)] {
        peers.change(|state| drop(state.tampered.insert(1, tampered)));
        let output = huntctl(&peers, &["verify", "--ledger", &ledger, "-o", "json"]).await;
        assert_eq!(code(&output), 3, "{what}: {}", stderr(&output));
        let found: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        assert_eq!(found["lost"], 1, "{what}: {found:#}");
        assert_eq!(found["duplicated"], 0, "{what}: {found:#}");
        assert_eq!(found["same_content"], false, "{what}");
    }
    // An event applied a second time, on every node.
    peers.change(|state| {
        let mut again = log[70].clone();
        again.offset = log.len() as u64;
        again.log_index = state.log_index() + 1;
        state.log.push(again);
        state.tampered.clear();
    });
    let output = huntctl(&peers, &["verify", "--ledger", &ledger, "-o", "json"]).await;
    assert_eq!(code(&output), 3);
    let found: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(found["lost"], 0, "{found:#}");
    assert!(found["duplicated"].as_u64() > Some(0), "{found:#}");
}

#[tokio::test]
async fn basic_commands_create_and_read_hunts_and_events() {
    let space = Workspace::new();
    let peers = Peers::start(3);
    let toml = "title = \"Walk\"\n[[clues]]\nid = \"c\"\nanswers = [\"Yes\"]\npoints = 3\n";
    let file = space.write("hunt.toml", toml);
    json(&peers, &["hunt", "create", "walk", "--file", &file]).await;
    json(
        &peers,
        &["player", "register", "walk", "ada", "--name", "Ada"],
    )
    .await;
    json(&peers, &["hunt", "start", "walk"]).await;
    let event = r#"{"hunt":"walk","player":"ada","clue_attempted":{"clue":"c","answer":"yes"}}"#;
    let appended = json(&peers, &["event", "append", event]).await;
    let effects = &appended["outcomes"][0]["accepted"]["effects"];
    assert_eq!(effects[0]["clue_solved"]["points"], 3, "{appended:#}");
    let hunt = json(&peers, &["hunt", "get", "walk"]).await;
    assert_eq!(hunt["definition"]["title"], "Walk");
    json(&peers, &["hunt", "create", "another", "--file", &file]).await;
    let hunts = json(&peers, &["hunt", "list"]).await;
    assert_eq!(hunts.as_array().map(Vec::len), Some(2));
    let read = huntctl(&peers, &["event", "read", "--hunt", "walk", "-o", "json"]).await;
    let lines: Vec<Value> = stdout(&read)
        .lines()
        .map(|line| serde_json::from_str(line).expect("one JSON document a line"))
        .collect();
    assert_eq!(lines.len(), 4);
    assert_eq!(lines[3]["event"]["clue_attempted"]["answer"], "yes");
    let tail = huntctl(&peers, &["event", "tail", "--from", "1", "--limit", "2"]).await;
    assert!(
        stdout(&tail).contains("player_registered"),
        "{}",
        stdout(&tail)
    );
    let status = huntctl(&peers, &["cluster", "status"]).await;
    // A header line, one line for each of three nodes, and a line with the feature level.
    assert_eq!(stdout(&status).lines().count(), 5, "{}", stdout(&status));
    let health = json(&peers, &["cluster", "health"]).await;
    assert_eq!(health["healthy"], true);
    assert_eq!(
        json(&peers, &["leader", "transfer", "--to", "2"]).await["leader_id"],
        2
    );
    assert!(json(&peers, &["snapshot"]).await["log_index"].is_u64());
    let sessions = json(&peers, &["session", "list"]).await;
    assert!(sessions.as_array().is_some_and(|list| !list.is_empty()));
}

#[tokio::test]
async fn exit_codes_distinguish_usage_refused_and_unavailable() {
    let space = Workspace::new();
    let mut peers = Peers::start(1);
    let file = space.write("hunt.json", r#"{"clues":[{"id":"c","answer":["typo"]}]}"#);
    let output = huntctl(&peers, &["hunt", "create", "h", "--file", &file]).await;
    assert_eq!(code(&output), 2);
    assert_says(&output, "unknown field `answer`");
    for (arguments, expected) in [
        (&["hunt"][..], 2),
        (&["hunt", "create", "h", "--file", "missing.json"], 2),
        (&["event", "append", "--file", "missing.jsonl"], 2),
        (&["event", "append", "{}"], 2),
        (&["event", "read", "--type", "rumour"], 2),
        (&["hunt", "get", "none"], 3),
        (&["hunt", "start", "none"], 3),
        (&["event", "read", "--from", "5"], 3),
    ] {
        let output = huntctl(&peers, arguments).await;
        assert_eq!(
            code(&output),
            expected,
            "{arguments:?}: {}",
            stderr(&output)
        );
        assert!(!output.stderr.is_empty(), "{arguments:?}");
    }
    peers.kill(0);
    for arguments in [
        &["--timeout", "300ms", "hunt", "list"][..],
        &["--timeout", "300ms", "hunt", "start", "h"],
        &["--timeout", "300ms", "cluster", "health"],
    ] {
        let output = huntctl(&peers, arguments).await;
        assert_eq!(code(&output), 4, "{arguments:?}: {}", stderr(&output));
    }
    // An append whose session cannot be opened still says that its events are not
    // applied.
    let event = r#"{"hunt":"h","custom":{"type":"t","text":"x"}}"#;
    let arguments = ["--timeout", "300ms", "event", "append", event];
    let output = huntctl(&peers, &arguments).await;
    assert_eq!(code(&output), 4);
    assert_says(&output, "NOT_APPLIED");
    let help = huntctl(&peers, &["--help"]).await;
    assert!(stdout(&help).contains("Exit codes:"), "{}", stdout(&help));
    let help = stdout(&help);
    assert!(
        help.lines()
            .rev()
            .take(3)
            .all(|line| line.starts_with("  huntctl ")),
        "{help}"
    );
}

#[tokio::test]
async fn a_write_that_the_node_does_not_know_is_refused() {
    let peers = Peers::start(1);
    let output = huntctl(&peers, &["group", "create", "prizes"]).await;
    assert_says(&output, "upgrade the nodes");
    assert_eq!(code(&output), 3);
}

#[tokio::test]
async fn a_rejection_is_explained_in_its_line_only_at_a_terminal() {
    let peers = Peers::start(1);
    let input = r#"{"hunt": "none", "hunt_started": {}}"#.repeat(2);
    let output = huntctl_given(
        &peers,
        &["event", "append", "--file", "-"],
        input.as_bytes(),
    )
    .await;
    assert_eq!(stdout(&output), "rejected: hunt_unknown\n".repeat(2));
    assert_eq!(stderr(&output).matches("there is no such hunt").count(), 1);

    let [user, program] = terminal();
    let mut command = command(&peers, &["hunt", "start", "none"]);
    command.stderr(program.try_clone().expect("a descriptor"));
    command.stdout(program).status().await.expect("it runs");
    let mut line = String::new();
    BufReader::new(user).read_line(&mut line).expect("readable");
    assert_eq!(line, "rejected: hunt_unknown (there is no such hunt)\r\n");
}

/// Returns the user's end and the program's end of a new terminal.
#[expect(unsafe_code, reason = "std has no pseudo-terminals")]
fn terminal() -> [File; 2] {
    let (mut user, mut program) = (0, 0);
    // SAFETY: the null arguments are optional, and nothing else owns the new descriptors.
    unsafe {
        assert_eq!(
            libc::openpty(
                &raw mut user,
                &raw mut program,
                null_mut(),
                null_mut(),
                null_mut()
            ),
            0
        );
        [File::from_raw_fd(user), File::from_raw_fd(program)]
    }
}

#[tokio::test]
async fn finish_and_cancel_never_ask() {
    for verb in ["finish", "cancel"] {
        for flags in [&[][..], &["--yes"]] {
            let peers = Peers::start(1);
            let mut command = command(&peers, &["hunt", verb, "h"]);
            let [mut user, program] = terminal();
            user.write_all(b"n\n").expect("writable");
            let end = || program.try_clone().expect("a descriptor");
            command.args(flags).stdin(end()).stdout(end()).stderr(end());
            command.status().await.expect("it runs");
            let sent = peers.state().received.values().sum::<u64>();
            assert_eq!(sent, 1, "{verb} {flags:?}");
        }
    }
}

#[tokio::test]
async fn a_local_cluster_that_is_down_gets_the_advice_to_start_one() {
    let (mut peers, space) = (Peers::start(1), Workspace::new());
    let run = async |line: &str| {
        let mut command = crate::isolated_huntctl();
        command
            .env("XDG_CONFIG_HOME", space.0.path())
            .args(line.split(' '));
        command.output().await.expect("it runs")
    };
    run(&format!(
        "context add own --endpoints {}",
        peers.addresses()[0]
    ))
    .await;
    assert_eq!(stderr(&run("hunt list --context own").await), "");
    peers.kill(0);
    let output = run("hunt list --context own --timeout 100ms").await;
    assert_eq!(code(&output), 4);
    assert_says(&output, "huntctl cluster up");
}
