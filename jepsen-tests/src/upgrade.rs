//! A rolling upgrade of a real cluster under load, from the binaries of the previous release to
//! those of this one. The nodes are upgraded one by one, the leader last, and one node is also
//! downgraded and upgraded again. Then the upgrade is finalized. Before and after finalizing,
//! the run also checks that operations invalid at that stage are refused.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use huntlog_machine::LATEST_LEVEL;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::Deserialize;
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::Instant;

use crate::cluster::{Cluster, ClusterError};
use crate::config::specs;
use crate::node::{ProcessError, binary};
use crate::run::STOPPED;
use crate::run::expected_failures::ExpectedFailures;

/// The number of events that the load appends per second.
const RATE: u64 = 20_000;
/// The minimum throughput between the steps of the upgrade, in acknowledged events per second.
const RATE_MIN: u64 = RATE / 10 * 9;
/// The longest allowed time in which a session gets no acknowledgement.
const STALL_MAX: Duration = Duration::from_secs(1);
/// The stall limit for runs that kill processes. A kill costs an election and a node restart.
const STALL_MAX_KILLED: Duration = Duration::from_secs(3);
/// The time limit for retrying a refused command.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The time for which the nodes keep working after each step.
const WORK: Duration = Duration::from_secs(3);
/// Frequent snapshots, so that each release has to start from a snapshot of the other.
const SNAPSHOTS: &str = "[snapshot]\nevery_bytes = 16777216\nevery_seconds = 2\n";
/// The pause between two attempts at a command.
const PAUSE: Duration = Duration::from_millis(200);
/// The exit status of `huntlog-node` for unusable data.
const EXIT_DATA: i32 = 4;

/// Events that need no finalize. They create hunts and a player, for [`NEW_EVENTS`] to name.
const OLD_EVENTS: [&str; 6] = [
    r#"{"hunt":"old","hunt_created":{"definition":{"clues":[{"id":"a","answers":["a"]}]}}}"#,
    r#"{"hunt":"old","hunt_opened":{}}"#,
    r#"{"hunt":"old","player":"ada","player_registered":{}}"#,
    r#"{"hunt":"old","player":"ada","player_withdrawn":{}}"#,
    r#"{"hunt":"old","announced":{"text":"a"},"metadata":{"teller":"7"}}"#,
    r#"{"hunt":"stream","hunt_created":{"definition":{"no_clues":true}}}"#,
];
/// Atomic batches, which need the newest feature level. Spaces separate their events.
const NEW_EVENTS: [&str; 1] =
    [r#"{"hunt":"stream","custom":{"type":"t"}} {"hunt":"stream","custom":{"type":"u"}}"#];
/// Commands of huntctl that need the newest feature level. They would change the cluster under the
/// load, so only their refusal is checked.
const NEW_COMMANDS: [&str; 0] = [];

#[derive(Debug, Clone)]
pub struct Plan {
    /// The `huntlog-node` binary of the earlier release. Its `huntctl` is in the same directory.
    pub old: PathBuf,
    /// The duration of the load. The steps of the upgrade must end before the load
    /// does.
    pub time: Duration,
    /// The seed for random kills; `None` for no kills. With a seed, some restarts kill the node
    /// instead of stopping it, and some steps include an extra kill.
    pub kills: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Process(#[from] ProcessError),
    /// A step had a wrong result.
    #[error("{0}")]
    Wrong(String),
}

#[derive(Debug)]
pub struct Report {
    /// The steps with their durations.
    pub steps: Vec<(String, Duration)>,
    pub load: Value,
    /// The number of events acknowledged per second between the steps.
    pub rate: u64,
    /// The longest time in which a session got no acknowledgement, once the load had begun.
    pub stall: Duration,
    /// The output of `huntctl verify`, which reads everything back and compares it.
    pub verified: String,
    pub kills: u32,
}

struct Upgrade {
    cluster: Cluster,
    old: PathBuf,
    new: PathBuf,
    huntctl: PathBuf,
    random: Option<StdRng>,
    kills: u32,
    steps: Vec<(String, Duration)>,
    /// The start of each undisturbed [`WORK`] period, in ns since 1970.
    left_alone_ns: Vec<u64>,
    _dir: TempDir,
}

/// An acknowledged batch, as recorded in the load's ledger.
#[derive(Debug, Deserialize)]
struct Acknowledged {
    session: String,
    events: u64,
    /// The wall time, in ns since 1970.
    acked_ns: u64,
}

/// Runs `plan`.
///
/// # Errors
/// With the first wrong result.
pub async fn execute(plan: &Plan) -> Result<Report, UpgradeError> {
    let mut upgrade = Upgrade::prepare(plan)?;
    let ledger = upgrade.cluster.dir().join("ledger");
    for node in upgrade.cluster.nodes_mut() {
        node.set_program(&plan.old);
    }
    upgrade.cluster.start_all()?;
    upgrade.cluster.wait_ready().await?;
    let began = Instant::now();
    let (load, flowing_ns) = upgrade.begin_load(plan.time, &ledger).await?;
    // Without a new feature level, finalize changes nothing, and shuts no release out.
    let has_new_level = upgrade.active_level().await? < LATEST_LEVEL;
    upgrade.roll(has_new_level).await?;
    upgrade.finalize(has_new_level).await?;
    if has_new_level {
        upgrade.refuse_old().await?;
    }
    if began.elapsed() > plan.time {
        return Err(wrong("the load ended before the steps; give it more time"));
    }
    let load = end_load(load).await?;
    let batches = read_ledger(&ledger)?;
    let rate = rate_between_steps(&batches, &upgrade.left_alone_ns);
    if rate < RATE_MIN {
        return Err(wrong(format!(
            "{rate} events/s were acknowledged between the steps, {RATE_MIN} are required; {load}"
        )));
    }
    let stall = longest_stall(&batches, flowing_ns);
    let limit = match plan.kills {
        None => STALL_MAX,
        Some(_) => STALL_MAX_KILLED,
    };
    if stall > limit {
        return Err(wrong(format!(
            "a session got no acknowledgement for {} ms, {} are allowed; {load}",
            stall.as_millis(),
            limit.as_millis()
        )));
    }
    let verified = upgrade.verify(&ledger).await?;
    Ok(Report {
        steps: upgrade.steps,
        load,
        rate,
        stall,
        verified,
        kills: upgrade.kills,
    })
}

/// Waits for the load to end and returns its summary.
async fn end_load(load: Child) -> Result<Value, UpgradeError> {
    let output = load
        .wait_with_output()
        .await
        .map_err(|source| ProcessError::io("waiting for huntctl", source))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(wrong(format!("the load failed: {stderr}")));
    }
    serde_json::from_slice(&output.stdout)
        .map_err(|error| wrong(format!("the load's summary is no JSON: {error}")))
}

/// Reads the acknowledged batches, except the last. That batch ends the hunt and waits for all
/// other sessions first, which would look like a stall.
fn read_ledger(ledger: &Path) -> Result<Vec<Acknowledged>, UpgradeError> {
    let text = std::fs::read_to_string(ledger)
        .map_err(|source| ProcessError::io("reading the ledger", source))?;
    // Records of other kinds lack some of the fields.
    let batches = text
        .lines()
        .filter_map(|line| serde_json::from_str::<Acknowledged>(line).ok());
    let mut batches: Vec<_> = batches.collect();
    batches.pop();
    Ok(batches)
}

/// The number of events acknowledged per second during the [`WORK`] periods. `left_alone_ns`
/// has their start times.
fn rate_between_steps(batches: &[Acknowledged], left_alone_ns: &[u64]) -> u64 {
    let left_alone = |batch: &&Acknowledged| {
        let mut since = left_alone_ns
            .iter()
            .filter_map(|from_ns| batch.acked_ns.checked_sub(*from_ns));
        since.any(|since_ns| Duration::from_nanos(since_ns) < WORK)
    };
    let events = batches.iter().filter(left_alone).map(|batch| batch.events);
    events.sum::<u64>() / (WORK.as_secs() * left_alone_ns.len() as u64)
}

/// The longest time in which a session got no acknowledgement, from `from_ns` on.
fn longest_stall(batches: &[Acknowledged], from_ns: u64) -> Duration {
    let mut latest_ns = BTreeMap::new();
    let stalls = batches
        .iter()
        .filter(|batch| batch.acked_ns >= from_ns)
        .map(|batch| {
            let before_ns = latest_ns.insert(&batch.session, batch.acked_ns);
            batch.acked_ns.saturating_sub(before_ns.unwrap_or(from_ns))
        });
    Duration::from_nanos(stalls.max().unwrap_or_default())
}

fn wrong(what: impl Into<String>) -> UpgradeError {
    UpgradeError::Wrong(what.into())
}

/// Checks that a command of huntctl was refused, and that its error has all `words`.
fn check_refused(answer: Result<String, UpgradeError>, words: &[&str]) -> Result<(), UpgradeError> {
    let told = match answer {
        Err(UpgradeError::Wrong(told)) => told,
        Err(other) => return Err(other),
        Ok(text) => return Err(wrong(format!("done instead of refused: {text}"))),
    };
    match words.iter().all(|word| told.contains(word)) {
        true => Ok(()),
        false => Err(wrong(format!("{words:?} are not in: {told}"))),
    }
}

impl Upgrade {
    fn prepare(plan: &Plan) -> Result<Self, UpgradeError> {
        let dir = TempDir::with_prefix("huntlog-upgrade-")
            .map_err(|source| ProcessError::io("making a temporary directory", source))?;
        let specs = specs(dir.path(), 3);
        Ok(Self {
            cluster: Cluster::prepare_at(dir.path(), specs, SNAPSHOTS)?,
            old: plan.old.clone(),
            new: binary("huntlog-node")?,
            huntctl: binary("huntctl")?,
            random: plan.kills.map(StdRng::seed_from_u64),
            kills: 0,
            steps: Vec::new(),
            left_alone_ns: Vec::new(),
            _dir: dir,
        })
    }

    fn huntctl(&self, endpoints: &[String]) -> Command {
        Self::command(&self.huntctl, endpoints)
    }

    fn command(huntctl: &Path, endpoints: &[String]) -> Command {
        let mut command = Command::new(huntctl);
        command
            .env_remove("HUNTLOG_CONTEXT")
            .arg("--endpoints")
            .arg(endpoints.join(","))
            .stdin(Stdio::null());
        command
    }

    /// Runs a command of huntctl and returns its output. If the command fails, the
    /// error contains its output.
    async fn ask(&self, arguments: &[&str]) -> Result<String, UpgradeError> {
        self.ask_at(&self.cluster.endpoints(), arguments).await
    }

    /// Does the same as [`Self::ask`], with `endpoints` as huntctl's initial endpoints.
    async fn ask_at(
        &self,
        endpoints: &[String],
        arguments: &[&str],
    ) -> Result<String, UpgradeError> {
        let output = self
            .huntctl(endpoints)
            .args(arguments)
            .output()
            .await
            .map_err(|source| ProcessError::io("running huntctl", source))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match output.status.success() {
            true => Ok(text(&output.stdout)),
            false => Err(wrong(format!(
                "huntctl {}: {}{}",
                arguments.join(" "),
                text(&output.stdout),
                text(&output.stderr)
            ))),
        }
    }

    /// Repeats a command until it succeeds, for at most [`TIMEOUT`]. The cluster
    /// refuses some commands for a while after a node has started.
    async fn ask_with_retries(&self, arguments: &[&str]) -> Result<String, UpgradeError> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.ask(arguments).await {
                Err(_) if Instant::now() < deadline => tokio::time::sleep(PAUSE).await,
                answered => return answered,
            }
        }
    }

    /// Starts the load, and waits until 1% of its events are acknowledged. This takes a while,
    /// because the load plans all events before it sends the first. Returns the load's process,
    /// and the wall time at which 1% was reached, in ns since 1970.
    async fn begin_load(
        &self,
        time: Duration,
        ledger: &Path,
    ) -> Result<(Child, u64), UpgradeError> {
        let events = RATE * time.as_secs();
        let flowing = self.cluster.dir().join("flowing");
        // Clients are upgraded last, so the load comes from the old release.
        let old_huntctl = self.old.with_file_name("huntctl");
        let mut load = Self::command(&old_huntctl, &self.cluster.endpoints());
        load.args(["-o", "json", "play", "--hunt", "upgraded"])
            .args(["--sessions", "8", "--batch", "32"])
            .args(["--rate", &RATE.to_string()])
            .args(["--events", &events.to_string()])
            .arg("--ledger")
            .arg(ledger)
            .args(["--signal-at", "1%", "--signal-file"])
            .arg(&flowing)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let load = load
            .spawn()
            .map_err(|source| ProcessError::io("starting huntctl", source))?;
        let signal = self
            .cluster
            .wait_for("the load", async || std::fs::read(&flowing).ok())
            .await?;
        let signal: Value = serde_json::from_slice(&signal).unwrap_or_default();
        let flowing_ns = signal["wall_ns"].as_u64();
        let flowing_ns = flowing_ns.ok_or_else(|| wrong("the load does not say when"))?;
        Ok((load, flowing_ns))
    }

    /// Returns the active feature level.
    async fn active_level(&self) -> Result<u32, UpgradeError> {
        let leader = self.cluster.leader().await?;
        let status = async || self.cluster.replica(leader, 0).await;
        let status = self.cluster.wait_for("the leader's status", status).await?;
        Ok(status.feature_level)
    }

    /// Upgrades every node to this release. One of them is downgraded and upgraded
    /// again.
    async fn roll(&mut self, has_new_level: bool) -> Result<(), UpgradeError> {
        let mut taken = Vec::new();
        while taken.len() < self.cluster.nodes().len() {
            let text = self
                .ask_with_retries(&["-o", "json", "cluster", "upgrade-check"])
                .await?;
            let check: Value = serde_json::from_str(&text)
                .map_err(|error| wrong(format!("upgrade-check is no JSON: {error}")))?;
            let next = check["next_node_id"]
                .as_u64()
                .filter(|id| !taken.contains(id));
            let Some(next) = next else {
                return Err(wrong(format!(
                    "{taken:?} are upgraded, and next is: {check}"
                )));
            };
            if taken.len() < 2 && check["leader_id"] == next {
                return Err(wrong(format!("the leader goes last, and is next: {check}")));
            }
            let new = self.new.clone();
            self.swap_program(next, &new, "upgraded").await?;
            taken.push(next);
            if taken.len() == 2 {
                if has_new_level {
                    // An upgraded node refuses to finalize and names the remaining old node, even
                    // if the old node is the leader.
                    let upgraded = [self.cluster.node(next).spec().client_address()];
                    let left = (1..=3)
                        .find(|id| !taken.contains(id))
                        .expect("two of three");
                    let told = self.ask_at(&upgraded, &["cluster", "finalize"]).await;
                    check_refused(told, &["feature level", &format!("node {left}")])?;
                }
                let old = self.old.clone();
                self.swap_program(next, &old, "downgraded").await?;
                self.ask_with_retries(&["cluster", "upgrade-check"]).await?;
                self.swap_program(next, &new, "upgraded again").await?;
            }
        }
        Ok(())
    }

    /// Restarts a node with another binary.
    async fn swap_program(
        &mut self,
        id: u64,
        program: &Path,
        what: &str,
    ) -> Result<(), UpgradeError> {
        let began = Instant::now();
        let dies = self.random.as_mut().is_some_and(|random| random.random());
        let node = self.cluster.node(id);
        match dies {
            true => {
                self.kills += 1;
                node.kill().await?;
            }
            false => drop(node.stop().await?),
        }
        node.set_program(program);
        node.start()?;
        self.kill_somebody().await?;
        self.cluster.wait_ready().await?;
        self.steps
            .push((format!("node {id} {what}"), began.elapsed()));
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        self.left_alone_ns
            .push(u64::try_from(now.as_nanos()).unwrap_or(u64::MAX));
        tokio::time::sleep(WORK).await;
        Ok(())
    }

    /// Kills the leader or a random node in the middle of a step and starts it again,
    /// if the plan asks for kills.
    async fn kill_somebody(&mut self) -> Result<(), UpgradeError> {
        let Some(random) = &mut self.random else {
            return Ok(());
        };
        if !random.random::<bool>() {
            return Ok(());
        }
        let pause = Duration::from_millis(random.random_range(0..400));
        tokio::time::sleep(pause).await;
        let victim = match random.random::<bool>() {
            true => self.cluster.leader().await?,
            false => random.random_range(1..=3),
        };
        let node = self.cluster.node(victim);
        node.kill().await?;
        node.start()?;
        self.kills += 1;
        Ok(())
    }

    /// Checks that every feature of the newest level is refused.
    async fn refuse_new(&self) -> Result<(), UpgradeError> {
        let needs = format!("needs feature level {LATEST_LEVEL},");
        for batch in NEW_EVENTS {
            let file = self.write_batch(batch)?;
            let told = self.ask(&["event", "append", "--atomic", &file]).await;
            check_refused(told, &[&needs, "not applied"])?;
        }
        for line in NEW_COMMANDS {
            let told = self.ask(&Vec::from_iter(line.split(' '))).await;
            check_refused(told, &[&needs, "this request was not applied"])?;
        }
        Ok(())
    }

    /// Writes one of [`NEW_EVENTS`] to a file, and returns the option that names it.
    fn write_batch(&self, batch: &str) -> Result<String, ProcessError> {
        let file = self.cluster.dir().join("batch.jsonl");
        std::fs::write(&file, batch.replace(' ', "\n"))
            .map_err(|source| ProcessError::io("writing a batch", source))?;
        Ok(format!("--file={}", file.display()))
    }

    /// Finalizes the upgrade. Checks that new features are refused before, and that [`NEW_EVENTS`]
    /// are accepted afterwards.
    async fn finalize(&mut self, has_new_level: bool) -> Result<(), UpgradeError> {
        for event in OLD_EVENTS {
            self.ask_with_retries(&["event", "append", event]).await?;
        }
        if has_new_level {
            self.refuse_new().await?;
        }
        let began = Instant::now();
        self.ask_with_retries(&["cluster", "finalize"]).await?;
        let took = began.elapsed();
        self.ask(&["cluster", "finalize"]).await?;
        let told = self.ask(&["cluster", "status"]).await?;
        let wanted = format!("feature level {LATEST_LEVEL} is active");
        if !told.contains(&wanted) {
            return Err(wrong(format!("no `{wanted}` in: {told}")));
        }
        for batch in NEW_EVENTS {
            let file = self.write_batch(batch)?;
            self.ask_with_retries(&["event", "append", "--atomic", &file])
                .await?;
        }
        self.steps.push(("finalized".to_owned(), took));
        Ok(())
    }

    /// Checks that a node of the old release refuses to start on a finalized directory.
    async fn refuse_old(&mut self) -> Result<(), UpgradeError> {
        let began = Instant::now();
        let leader = self.cluster.leader().await?;
        let id = (1..=3).find(|id| *id != leader).expect("two of three");
        let node = self.cluster.node(id);
        node.stop().await?;
        let before = node.log().len();
        let (old, new) = (self.old.clone(), self.new.clone());
        node.set_program(&old);
        node.start()?;
        let status = tokio::time::timeout(TIMEOUT, node.wait())
            .await
            .map_err(|_| wrong(format!("node {id} of the old release runs")))??;
        let told = node.log().split_off(before);
        // The old release's error is expected here. It is removed from the node's
        // output, which `verify` checks for errors.
        node.forget_log_from(before)?;
        node.set_program(&new);
        node.start()?;
        if status.and_then(|status| status.code()) != Some(EXIT_DATA)
            || !told.contains("data version")
        {
            return Err(wrong(format!(
                "the old release ended with {status:?} on a finalized directory: {told}"
            )));
        }
        self.cluster.wait_ready().await?;
        self.steps.push((
            format!("node {id} refused to the old release"),
            began.elapsed(),
        ));
        Ok(())
    }

    async fn verify(&self, ledger: &Path) -> Result<String, UpgradeError> {
        let (index, digests) = self.cluster.settled_digests().await?;
        if digests.iter().any(|digest| *digest != digests[0]) {
            return Err(wrong(format!("the digests differ at log index {index}")));
        }
        let expected_failures = ExpectedFailures::default();
        let ids: Vec<u64> = self
            .cluster
            .nodes()
            .iter()
            .map(|node| node.spec().id)
            .collect();
        expected_failures.begin(&ids, &STOPPED, SystemTime::UNIX_EPOCH);
        for node in self.cluster.nodes() {
            let (id, log) = (node.spec().id, node.log());
            let unexplained = expected_failures.of_log(id);
            if let Some(line) = log.lines().find(|line| unexplained.is_unexpected(line)) {
                return Err(wrong(format!("node {id} has logged: {line}")));
            }
        }
        let ledger = ledger.display().to_string();
        self.ask(&["verify", "--ledger", &ledger]).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalls_are_measured_per_session_and_the_rate_between_steps() {
        const MS: u64 = 1_000_000;
        let batch = |(session, acked_ms): (&str, u64)| Acknowledged {
            session: session.to_owned(),
            events: 30,
            acked_ns: acked_ms * MS,
        };
        let batches = [
            ("a", 100),
            ("b", 100),
            ("a", 600),
            ("a", 1_100),
            ("b", 1_400),
        ];
        let batches = batches.map(batch);
        assert_eq!(longest_stall(&batches, 0), Duration::from_millis(1_300));
        assert_eq!(
            longest_stall(&batches, 700 * MS),
            Duration::from_millis(700)
        );
        assert_eq!(rate_between_steps(&batches, &[0]), 50);
        assert_eq!(rate_between_steps(&batches, &[1_000 * MS]), 20);
    }
}
