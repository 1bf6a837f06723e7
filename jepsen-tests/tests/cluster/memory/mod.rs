//! No request kills a node (I11): three nodes in memory cgroups, during play.

#![expect(clippy::print_stdout, reason = "the figures are what it is run for")]

mod full;
mod paging;
mod requests;

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures::future::join_all;
use huntlog_client::proto::{self as v1, AppendRequest, Batch, event::Kind};
use huntlog_client::{Client, event};
use huntlog_jepsen::{Cluster, binary};
use tokio::process::Command;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;

use crate::support::{
    Filler, MemoryGroup, clue, events_at, hunt_of, limit_memory, long_timeout_client,
    no_node_panicked, open, prepare, resident_bytes, run, start_nodes, succeed, term_on, until,
};

const HUNT: &str = "big";
const CLUES: usize = 100;
const MB: u64 = 1_000_000;

/// Three nodes with a hunt in which every player has solved [`CLUES`] clues, and goes on guessing.
struct Limited {
    // The nodes end before their groups.
    cluster: Cluster,
    _groups: Vec<MemoryGroup>,
    players: usize,
    /// The revision before the guessing.
    revision: u64,
    leader: u64,
    term: u64,
    acknowledged: Arc<AtomicU64>,
    _play: AbortOnDropHandle<()>,
}

fn player(number: usize) -> String {
    format!("player-{number:05}")
}

async fn fill_hunt(client: &Client, players: usize) -> u64 {
    let mut filler = Filler::open(client, "filler").await;
    let clues = (0..=CLUES).map(|number| clue(&format!("c{number}"), "yes", 1));
    let created = event::hunt_created(HUNT, hunt_of(clues));
    let mut events = vec![created, event::hunt_opened(HUNT)];
    events.extend((0..players).map(|it| event::player_registered(HUNT, &player(it), "")));
    events.push(event::hunt_started(HUNT));
    let mut revision = 0;
    for number in 0..CLUES {
        let solve = |it| event::clue_attempted(HUNT, &player(it), &format!("c{number}"), "yes");
        events.extend((0..players).map(solve));
        revision += events.len() as u64;
        for batch in std::mem::take(&mut events).chunks(1_000) {
            filler.append(batch.to_vec()).await;
        }
    }
    filler.finish().await;
    revision
}

/// Every player guesses once in five seconds, so that whatever holds the present holds a copy.
async fn play(client: Client, players: usize, acknowledged: Arc<AtomicU64>) {
    let (producer, last) = (client.session("play").await, format!("c{CLUES}"));
    let (producer, mut turns) = (producer.expect("a session"), (0..players).cycle());
    loop {
        let guess = |it| event::clue_attempted(HUNT, &player(it), &last, "no");
        let batch = turns.by_ref().take(players / 100).map(guess).collect();
        let ticket = producer.append_batch(batch).await.expect("room");
        ticket.await.expect("acknowledged");
        acknowledged.fetch_add(1, Relaxed);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

impl Limited {
    async fn start(limit_mib: u64, players: usize) -> Self {
        let mut cluster = prepare(3, 1, "");
        let groups = limit_memory(&mut cluster, &[limit_mib; 3]);
        start_nodes(&mut cluster).await;
        let client = long_timeout_client(&cluster);
        let revision = fill_hunt(&client, players).await;
        let acknowledged = Arc::new(AtomicU64::new(0));
        let play = tokio::spawn(play(client, players, acknowledged.clone()));
        // The allocator returns unused memory after three seconds.
        tokio::time::sleep(Duration::from_secs(6)).await;
        let leader = cluster.leader().await.expect("a leader");
        Self {
            term: term_on(&cluster, leader).await,
            cluster,
            _groups: groups,
            players,
            revision,
            leader,
            acknowledged,
            _play: AbortOnDropHandle::new(play),
        }
    }

    /// Checks that all nodes live, the leader is the same, and appends go on. Returns the greatest
    /// peak of a node's memory since the last call, in MB.
    async fn check(&self, after: &str) -> u64 {
        for node in self.cluster.nodes() {
            assert!(
                !node.has_exited(),
                "I11: {after} has killed node {}",
                node.spec().id
            );
        }
        let before = self.acknowledged.load(Relaxed);
        let has_played = async || (self.acknowledged.load(Relaxed) > before).then_some(());
        until(
            &self.cluster,
            &format!("an append after {after}"),
            has_played,
        )
        .await;
        let term = term_on(&self.cluster, self.leader).await;
        assert_eq!(term, self.term, "{after} has caused an election");
        no_node_panicked(&self.cluster);
        let peaks = self.cluster.nodes().iter().map(|node| {
            let peak = node.peak_bytes().expect("it runs");
            node.forget_peak().expect("it runs");
            peak / MB
        });
        let peak = peaks.max().expect("three nodes");
        println!("{} players, {after}: {peak} MB", self.players);
        peak
    }

    fn resident_mb(&self) -> u64 {
        let resident = self.cluster.nodes().iter().map(resident_bytes);
        resident.max().expect("three nodes") / MB
    }

    /// Runs a huntctl command that has to succeed, and returns the peak as [`Self::check`] does.
    async fn after(&self, line: &str) -> u64 {
        let answer = run(&self.cluster, line).await;
        let peak = self.check(&format!("`{line}`")).await;
        assert_eq!(answer.status, 0, "{}", answer.error);
        peak
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn the_most_costly_requests_kill_no_node() {
    for players in [1_000, 10_000] {
        let limited = Limited::start(768, players).await;
        let requests = requests::most_costly(&limited).await;
        for (name, request) in &requests {
            for count in [1, 32] {
                let sent = (0..count).map(|number| request(&limited, number));
                let mut outcomes = join_all(sent).await;
                outcomes.sort();
                outcomes.dedup();
                limited
                    .check(&format!("{count} of {name} ({})", outcomes.join(", ")))
                    .await;
                let allowed: &[&str] = match (count, name.as_str(), players) {
                    (2.., ..) => &["ok", "OVERLOADED", "DEADLINE", "HUNT_TOO_LARGE"],
                    // The preview says so if the amendment itself would not fit.
                    (_, "Amend", 10_000) => &["ok", "HUNT_TOO_LARGE"],
                    _ => &["ok"],
                };
                assert!(
                    outcomes.iter().all(|it| allowed.contains(&&**it)),
                    "{name}: {outcomes:?}"
                );
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn a_definition_of_empty_clues_is_refused_before_it_is_decoded() {
    let limited = Limited::start(256, 100).await;
    let kinds: [fn(Option<v1::HuntDefinition>) -> Kind; 4] = [
        |definition| Kind::HuntCreated(v1::HuntCreated { definition }),
        |definition| Kind::DefinitionReplaced(v1::DefinitionReplaced { definition }),
        |definition| {
            Kind::AmendmentBegun(v1::AmendmentBegun {
                definition,
                of_file: false,
            })
        },
        |definition| {
            Kind::DefinitionAmended(v1::DefinitionAmended {
                definition,
                ..Default::default()
            })
        },
    ];
    for (number, kind) in kinds.into_iter().enumerate() {
        for method in ["Append", "AppendStream"] {
            // These are 3 MB on the wire.
            let definition = v1::HuntDefinition {
                clues: vec![v1::Clue::default(); 1_500_000],
                ..Default::default()
            };
            let outcome = requests::append_one(&limited, method, kind(Some(definition))).await;
            limited.check(&format!("{method} of kind {number}")).await;
            assert!(outcome.contains("`HuntDefinition.clues`"), "{outcome}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn a_history_takes_one_state_and_what_ifs_take_two() {
    let limited = Limited::start(4_000, 10_000).await;
    let idle = limited.resident_mb();
    println!("idle: {idle} MB");
    limited.check("the load").await;
    assert!(limited.after("hunt history big").await * 10 <= idle * 22);
    for points in 2..5 {
        for command in ["hunt whatif", "hunt amend --yes --reason r"] {
            let line = format!("{command} big --points c{points}={points}");
            assert!(limited.after(&line).await * 10 <= idle * 35);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn the_past_of_a_large_hunt_fits_into_little_memory() {
    for (limit_mib, players) in [(256, 4_000), (512, 10_000)] {
        let limited = Limited::start(limit_mib, players).await;
        limited.after("hunt history big").await;
        limited.after("hunt whatif big --points c1=5").await;
        limited.after("hunt freeze big").await;
        let chart = requests::public_chart(&limited).await;
        limited.check("the public chart").await;
        assert_eq!(chart, "ok");
    }
    let limited = Limited::start(512, 10_000).await;
    limited
        .after("hunt amend big --points c1=5 --yes --reason r")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn a_request_beyond_the_budget_is_refused_once_with_its_size() {
    let limited = Limited::start(300, 10_000).await;
    for line in ["hunt history big", "hunt whatif big --points c1=5"] {
        let answer = run(&limited.cluster, line).await;
        limited.check(line).await;
        assert!(answer.refused("HUNT_TOO_LARGE").contains("bytes of memory"));
    }
    let mut refused = 0.0;
    for node in limited.cluster.nodes() {
        refused += crate::support::metric_of(node.spec(), "huntlog_folds_refused_total").await;
    }
    assert_eq!(refused.to_string(), "2");
    limited.after("hunt scoreboard big --at rev:50000").await;
    limited
        .after("hunt amend big --ends-at 2100-01-01T00:00:00Z --yes --reason r")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn the_past_gets_only_the_memory_that_other_hunts_leave() {
    let limited = Limited::start(330, 4_000).await;
    let mut filler = Filler::open(&long_timeout_client(&limited.cluster), "streams").await;
    let definition = v1::HuntDefinition {
        no_clues: true,
        ..v1::HuntDefinition::default()
    };
    for step in 0..200 {
        let create = |it| event::hunt_created(&format!("s{step}-{it}"), definition.clone());
        filler.append((0..1_000).map(create).collect()).await;
    }
    filler.finish().await;
    let what_ifs = [
        "hunt whatif big --points c1=5",
        "hunt whatif big --points c2=5",
    ];
    for line in ["hunt history big"].into_iter().chain(what_ifs) {
        let answer = run(&limited.cluster, line).await;
        limited.check(line).await;
        if answer.status != 0 {
            answer.refused("HUNT_TOO_LARGE");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn huntctl_lists_a_large_hunt_in_100_mb() {
    let group = MemoryGroup::new("huntctl", 100 * MB);
    let limited = Limited::start(1_000, 10_000).await;
    for listing in [
        "player list big",
        "hunt history big --changes",
        "hunt scoreboard big --limit 0",
    ] {
        for format in ["table", "json"] {
            let mut command = Command::new("sh");
            command
                .args(["-c", "echo $$ >\"$0\" && exec \"$@\" >/dev/null"])
                .arg(group.processes());
            command
                .arg(binary("huntctl").expect("built"))
                .stdin(Stdio::null());
            command.args([
                "--endpoints",
                &limited.cluster.endpoints().join(","),
                "-o",
                format,
            ]);
            command.args(listing.split(' '));
            succeed(command).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn idle_streams_give_up_their_buffers() {
    let limited = Limited::start(1_000, 100).await;
    let (before, mut streams) = (limited.resident_mb(), Vec::new());
    for number in 0..120 {
        // Half of the streams are forwarded.
        let node = if number % 2 == 0 {
            limited.leader
        } else {
            limited.leader % 3 + 1
        };
        let (mut client, session) = (
            events_at(&limited.cluster, node).await,
            format!("s{number}"),
        );
        let epoch = open(&mut client, &session).await.epoch;
        let events = vec![event::custom(HUNT, "", "blob", vec![7; 1_000_000]); 4];
        let batch = Some(Batch {
            session,
            epoch,
            sequence: 1,
            events,
            ..Default::default()
        });
        let (sender, requests) = tokio::sync::mpsc::channel(1);
        sender
            .send(AppendRequest {
                partition: 0,
                batch,
            })
            .await
            .expect("room");
        let responses = client.append_stream(ReceiverStream::new(requests)).await;
        let mut responses = responses.expect("a stream").into_inner();
        responses
            .message()
            .await
            .expect("a response")
            .expect("no end");
        streams.push((sender, responses));
    }
    // The caches of the newest entries stay full.
    let has_shrunk = async || (limited.resident_mb() < before + 100).then_some(());
    until(&limited.cluster, "the release of the buffers", has_shrunk).await;
    println!(
        "120 idle streams: from {before} to {} MB",
        limited.resident_mb()
    );
}
