//! The backup, the export and the kill, and the watch on leaders and resources.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Game, checks};
use crate::cluster::{Cluster, Leader};
use crate::hunt::HUNT;
use crate::process::Process;

const LEADER_POLL: Duration = Duration::from_millis(250);

pub(super) struct Operations {
    /// The backup and the export.
    pub jobs: Vec<Job>,
    /// The first sixth of the game, and the last sixth before the kill.
    pub periods: [Period; 2],
    pub kill: Kill,
    pub first_leader: Leader,
    /// Those that polling has seen. The terms also reveal the others.
    pub leaders: BTreeSet<Leader>,
    /// Of each node and the generator, until the kill or the end of the schedule.
    pub usage: Vec<(String, Result<Usage>)>,
}

pub(super) struct Period {
    pub span: Range<Instant>,
    /// The CPU time of all nodes.
    pub cpu_time: Duration,
    /// The memory of the largest node at the end.
    pub memory_kb: u64,
}

pub(super) struct Job {
    pub name: &'static str,
    pub span: Range<Instant>,
    pub verdict: Result<()>,
}

pub(super) struct Kill {
    pub time: Instant,
    pub leader: Leader,
}

pub(super) struct Usage {
    pub cpu_time: Duration,
    pub peak_memory_mb: u64,
    pub until: Instant,
}

pub(super) async fn operate(game: &Game, cluster: &Cluster) -> Result<Operations> {
    let quarter = |count: u32| game.start + game.length() * count / 4;
    let first_leader = cluster.leader().await?;
    // Appending the history does not count.
    let processes = cluster
        .nodes
        .iter()
        .map(|node| node.process)
        .chain([Process::own()]);
    let set_up: BTreeMap<_, _> = processes
        .map(|process| Ok((process, process.cpu_time()?)))
        .collect::<Result<_>>()?;
    let usage_of = |process| usage_since(process, set_up[&process]);
    let backup = run_job("backup", quarter(1), async {
        cluster.huntctl("backup backup").await.map(drop)
    });
    let export = run_job("export", quarter(2), async {
        let registered = game.arrived();
        checks::check_export(
            &cluster.huntctl(&format!("hunt export {HUNT}")).await?,
            registered,
        )
    });
    let jobs = async {
        if game.options.without_copies {
            Vec::new()
        } else {
            <[_; 2]>::from(tokio::join!(backup, export)).into()
        }
    };
    let kill_and_measure = async {
        let sixth = game.length() / 6;
        let periods = [
            measure(cluster, game.start..game.start + sixth).await?,
            measure(cluster, quarter(3) - sixth..quarter(3)).await?,
        ];
        // A cluster that is too busy to name its leader still loses a node, and gets its report.
        let leader = cluster.leader().await.unwrap_or_else(|error| {
            eprintln!("huntlog-game-day: killing the first leader instead: {error:#}");
            first_leader
        });
        let victim = &cluster.nodes[leader.index];
        let mut usage = vec![(
            format!("node {} (killed)", victim.id),
            usage_of(victim.process),
        )];
        // The time is taken first, because requests can fail before this task runs again.
        let kill = Kill {
            time: Instant::now(),
            leader,
        };
        victim.process.kill()?;
        sleep_until(quarter(4)).await;
        for node in cluster.nodes.iter().filter(|node| node.id != victim.id) {
            usage.push((format!("node {}", node.id), usage_of(node.process)));
        }
        usage.push(("generator".to_owned(), usage_of(Process::own())));
        anyhow::Ok((kill, usage, periods))
    };
    let watch = async {
        let mut leaders = BTreeSet::from([first_leader]);
        while Instant::now() < quarter(4) {
            sleep(LEADER_POLL).await;
            leaders.extend(cluster.leader().await.ok());
        }
        leaders
    };
    let (jobs, killed, mut leaders) = tokio::join!(jobs, kill_and_measure, watch);
    let (kill, usage, periods) = killed?;
    leaders.insert(kill.leader);
    Ok(Operations {
        jobs,
        periods,
        kill,
        first_leader,
        leaders,
        usage,
    })
}

async fn measure(cluster: &Cluster, span: Range<Instant>) -> Result<Period> {
    let processes = || cluster.nodes.iter().map(|node| node.process);
    let cpu_time = || processes().map(Process::cpu_time).sum::<Result<Duration>>();
    sleep_until(span.start).await;
    let before = cpu_time()?;
    sleep_until(span.end).await;
    Ok(Period {
        span,
        cpu_time: cpu_time()? - before,
        memory_kb: processes().flat_map(Process::memory_kb).max().unwrap_or(0),
    })
}

async fn run_job(name: &'static str, due: Instant, job: impl Future<Output = Result<()>>) -> Job {
    sleep_until(due).await;
    let verdict = job.await;
    Job {
        name,
        span: due..Instant::now(),
        verdict,
    }
}

fn usage_since(process: Process, earlier: Duration) -> Result<Usage> {
    Ok(Usage {
        cpu_time: process.cpu_time()? - earlier,
        peak_memory_mb: process.peak_memory_mb()?,
        until: Instant::now(),
    })
}
