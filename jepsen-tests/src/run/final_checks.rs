//! The final checks of a run. After healing, the nodes have to accept writes and agree on their
//! state, and their logs must have no unexpected errors.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use huntlog_client::{Client, event};
use tokio::time::{Instant, sleep, timeout_at};

use super::expected_failures::ExpectedFailures;
use super::finding::Finding;
use super::plan::Plan;
use super::stage::Stage;
use super::workload::accepted;
use crate::cluster::Cluster;
use crate::node::NodeProcess;
use crate::values::{definition, hunts_in};

/// The time limit for the cluster to recover fully after healing.
const LIVE_LIMIT: Duration = Duration::from_secs(60);
/// The minimum time allowed for the final reads, on top of [`LIVE_LIMIT`].
const READ_LIMIT: Duration = Duration::from_secs(120);
/// The minimum time that the nodes get to agree on what they have applied.
const AGREE_LIMIT: Duration = Duration::from_secs(5);
/// The pause between two attempts to append.
const PAUSE: Duration = Duration::from_millis(100);
/// The number of unexpected lines reported for each node. The first ones are enough to
/// find the cause.
const LINES: usize = 5;

/// The deadlines after healing.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deadlines {
    /// The deadline for the cluster to recover fully and for every client to finish its
    /// operations.
    pub(super) live: Instant,
    pub(super) read: Instant,
}

impl Deadlines {
    /// Sets the deadlines of a run that has just been healed.
    pub(super) fn from_now(plan: &Plan) -> Self {
        let live = Instant::now() + LIVE_LIMIT;
        Self {
            live,
            // A longer run writes more, so it gets more time for reading.
            read: live + READ_LIMIT.max(plan.time),
        }
    }
}

/// Checks that by the deadline every node is ready and [`writable`].
pub(super) async fn live(stage: &Stage, cluster: &Cluster, deadline: Instant) -> Vec<Finding> {
    let left = deadline.saturating_duration_since(Instant::now());
    let (ready, writes) = tokio::join!(cluster.wait_ready_within(left), writable(stage, deadline));
    let ready = ready.err().map(|error| Finding::NotLive(error.to_string()));
    ready.into_iter().chain(writes).collect()
}

/// Checks that by the deadline every node has acknowledged an append in each partition. The
/// appends are sent by a client that knows only that node.
pub(super) async fn writable(stage: &Stage, deadline: Instant) -> Vec<Finding> {
    let nodes = stage.nodes();
    let appends = nodes.iter().map(async |node| {
        let append = |partition| append_before(stage, &node.client, partition, deadline);
        let why = try_join_all((0..stage.plan.partitions).map(append))
            .await
            .err()?;
        Some(format!("after healing, through node {}, {why}", node.id))
    });
    let wrong = join_all(appends).await.into_iter().flatten();
    wrong.map(Finding::NotLive).collect()
}

/// Appends to `partition` until an append is acknowledged. Returns the reason if this does not
/// happen by the deadline.
pub(super) async fn append_before(
    stage: &Stage,
    client: &Client,
    partition: u32,
    deadline: Instant,
) -> Result<(), String> {
    let mut last = "it does not answer".to_owned();
    let prefix = format!("{}probe-{}", stage.target.prefix, stage.value());
    for name in hunts_in(prefix, partition, stage.plan.partitions) {
        match timeout_at(deadline, append(stage, client, &name)).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(why)) => last = why,
            Err(_) => break,
        }
        sleep(PAUSE).await;
    }
    Err(format!(
        "no append to partition {partition} is acknowledged: {last}"
    ))
}

/// Appends an event that creates the hunt `name`. The session is called `name` too.
async fn append(stage: &Stage, client: &Client, name: &str) -> Result<(), String> {
    let opened = stage.heard_call(client.session(name).await);
    let session = opened.map_err(|error| error.to_string())?;
    let created = vec![event::hunt_created(name, definition())];
    let answer = match session.append_batch(created).await {
        Ok(ticket) => ticket.await,
        Err(error) => Err(error),
    };
    let appended = stage
        .heard_append(answer)
        .map_err(|error| error.to_string())?;
    match accepted(appended.outcomes.as_ref()) {
        Some(_) => Ok(()),
        None => Err(format!("answered {:?}", appended.outcomes)),
    }
}

/// Checks that by the deadline all nodes have the same digest at the same log index, in
/// every partition.
pub(super) async fn agreed(cluster: &Cluster, deadline: Instant) -> Vec<Finding> {
    for id in cluster.nodes().iter().map(|node| node.spec().id) {
        if let Some(stopped) = cluster
            .status(id)
            .await
            .unwrap_or_default()
            .quarantined
            .first()
        {
            let (partition, reason) = (stopped.partition, &stopped.reason);
            return vec![Finding::Diverged(format!(
                "node {id} has quarantined partition {partition}: {reason}"
            ))];
        }
    }
    // The nodes get at least `AGREE_LIMIT`, even if the deadline has passed.
    let left = deadline
        .saturating_duration_since(Instant::now())
        .max(AGREE_LIMIT);
    match cluster.settled_digests_within(left).await {
        Ok((_, digests)) if digests.windows(2).all(|pair| pair[0] == pair[1]) => Vec::new(),
        Ok((index, _)) => vec![Finding::Diverged(format!(
            "the nodes' digests differ after {index} entries"
        ))],
        Err(error) => vec![Finding::NotLive(error.to_string())],
    }
}

/// Reports a node's exit and the errors in its log, unless a fault explains them.
pub(super) fn unexpected_failures(
    node: &mut NodeProcess,
    expected_failures: &ExpectedFailures,
) -> Vec<Finding> {
    let id = node.spec().id;
    let mut findings = Vec::new();
    if let Some(status) = node.take_own_end()
        && !expected_failures.explain_end(id, status)
    {
        findings.push(Finding::Ended(format!("node {id}: {status}")));
    }
    let log = node.log();
    let expected_failures = expected_failures.of_log(id);
    let unexpected = log
        .lines()
        .filter(|line| expected_failures.is_unexpected(line));
    let lines = unexpected
        .take(LINES)
        .map(|line| Finding::UnexpectedError(format!("node {id}: {line}")));
    findings.extend(lines);
    findings
}
