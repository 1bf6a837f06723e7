//! Local clusters: `huntctl cluster up`, `down`, `logs`, `kill` and `restart`.

pub(crate) mod args;
mod logs;
mod process;
mod startup;
mod store;

use std::time::Duration;

use huntlog_client::{CallError, ClientOptions};
use rustix::process::Signal;
use serde_json::json;

use crate::context::{ContextsFile, locate_file};
use crate::destination::Destination;
use crate::failure::Failure;
use crate::launch::{LocalNode, node_binary};
use crate::nodes::only;
use crate::output::{self, Format};
use args::{LayoutArguments, LocalCommand, Which};
use process::Process;
use startup::Startup;
use store::{Layout, LocalCluster, Store};

/// The interval at which processes and nodes are polled.
const POLL: Duration = Duration::from_millis(10);

const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The longest wait for an election, when a command names the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn run(
    name: &str,
    format: Format,
    command: LocalCommand,
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    let store = Store::locate()?;
    let _lock = match command {
        LocalCommand::Logs { .. } => None,
        _ => Some(store.lock().await?),
    };
    let (cluster, summary) = match command {
        LocalCommand::Up { layout, .. } => up(&store, name, &layout, timeout).await?,
        LocalCommand::Down { purge, .. } => {
            let Some(cluster) = store.find(name)? else {
                output::warn(&[store.describe_absence(name)]);
                return Ok(());
            };
            let summary = down(&store, &cluster, purge).await?;
            (cluster, summary)
        }
        LocalCommand::Logs { node, follow, .. } => {
            let cluster = store.get(name)?;
            let nodes = match node {
                Some(id) => std::slice::from_ref(cluster.node(id)?),
                None => &cluster.nodes[..],
            };
            return logs::print(nodes, format, follow).await;
        }
        LocalCommand::Kill { node, .. } => {
            let cluster = store.get(name)?;
            let summary = kill(&cluster, choose(&cluster, node).await?).await?;
            (cluster, summary)
        }
        LocalCommand::Restart { node, .. } => {
            let cluster = store.get(name)?;
            let summary = restart(&cluster, choose(&cluster, node).await?, timeout).await?;
            (cluster, summary)
        }
    };
    match format {
        Format::Table => output::lines(&summary),
        Format::Json => print_json(&cluster),
    }
}

async fn up(
    store: &Store,
    name: &str,
    arguments: &LayoutArguments,
    timeout: Option<Duration>,
) -> Result<(LocalCluster, String), Failure> {
    // Check the request against the existing cluster and contexts.
    let existing = store.find(name)?;
    let is_new = existing.is_none();
    let cluster =
        existing.unwrap_or_else(|| store.describe(name, Layout::default().with(arguments)));
    if cluster.layout.with(arguments) != cluster.layout {
        return Err(Failure::Usage(format!(
            "cluster {name} was created with {}, which cannot be changed; choose another --name, \
             or delete it with `huntctl cluster down --purge --name {name}`",
            cluster.layout.as_flags()
        )));
    }
    // A context that the user has made is not adopted, since `down --purge` would delete it.
    let contexts = ContextsFile::read(locate_file()?)?;
    if cluster.name_is_taken(&contexts) || (is_new && contexts.contexts.contains_key(name)) {
        return Err(Failure::Usage(format!(
            "the context {name} is that of another cluster; choose another --name, or remove the context"
        )));
    }
    if is_new {
        store.check_ports_apart(&cluster)?;
    }

    // Start the nodes that are not running.
    let (_, stopped) = running_and_stopped(&cluster)?;
    let started = stopped.len();
    let mut startup = Startup::begin(&cluster, is_new, &stopped, timeout)?;
    startup.wait_ready(&Vec::from_iter(&cluster.nodes)).await?;

    // Make it the current context.
    let mut contexts = ContextsFile::read(locate_file()?)?;
    let entry = contexts.contexts.entry(name.to_owned());
    entry.or_insert_with(|| cluster.context());
    let previous = contexts.current.replace(name.to_owned());
    contexts.save()?;
    startup.keep();

    let previous = previous.filter(|previous| previous != name);
    let summary = format!(
        "cluster {name} is ready at {}; started {}\nits files are in {}\nthe current context is {name}{}",
        cluster.context().endpoints.join(","),
        output::counted(started, "node"),
        cluster.directory.display(),
        previous.map_or(String::new(), |it| format!(", no longer {it}")),
    );
    Ok((cluster, summary))
}

async fn down(store: &Store, cluster: &LocalCluster, purge: bool) -> Result<String, Failure> {
    let name = &cluster.name;
    let processes = cluster.nodes.iter().map(Process::find);
    let processes = processes.collect::<Result<Vec<_>, _>>()?;
    // Data that is about to be deleted needs no graceful shutdown.
    let signal = if purge { Signal::KILL } else { Signal::TERM };
    let ending = processes.iter().flatten().map(|it| it.end(signal));
    let ended = futures::future::join_all(ending).await;
    let stopped = output::counted(ended.len(), "node");
    ended.into_iter().collect::<Result<(), _>>()?;
    cluster.check_unused()?;
    if !purge {
        let directory = cluster.directory.display();
        return Ok(format!(
            "cluster {name} is down; stopped {stopped}\nits data is kept in {directory}"
        ));
    }
    let mut contexts = ContextsFile::read(locate_file()?)?;
    let mut summary = format!("cluster {name} is deleted; stopped {stopped}");
    if !cluster.name_is_taken(&contexts) && contexts.contexts.remove(name).is_some() {
        // Only a running local cluster becomes current, so that no command reaches a remote one.
        let next = store.all().into_iter().find(|it| {
            let is_running = running_and_stopped(it).is_ok_and(|(up, _)| !up.is_empty());
            is_running && contexts.contexts.contains_key(&it.name) && !it.name_is_taken(&contexts)
        });
        if let (Some(_), Some(next)) = (contexts.current.take_if(|it| it == name), next) {
            summary = format!("{summary}\nthe current context is {}", next.name);
            contexts.current = Some(next.name);
        }
        contexts.save()?;
    }
    cluster.delete()?;
    Ok(summary)
}

async fn kill(cluster: &LocalCluster, node: &LocalNode) -> Result<String, Failure> {
    let which = format!("node {} of cluster {}", node.id, cluster.name);
    let Some(process) = Process::find(node)? else {
        return Err(Failure::Refused(format!("{which} is not running")));
    };
    process.end(Signal::KILL).await?;
    Ok(format!("killed {which}"))
}

async fn restart(
    cluster: &LocalCluster,
    node: &LocalNode,
    timeout: Option<Duration>,
) -> Result<String, Failure> {
    // Do not stop a node that cannot be started again.
    node_binary()?;
    if let Some(process) = Process::find(node)? {
        process.end(Signal::TERM).await?;
    }
    let mut startup = Startup::begin(cluster, false, &[node], timeout)?;
    let (running, stopped) = running_and_stopped(cluster)?;
    let state = if running.len() > stopped.len() {
        startup.wait_ready(&[node]).await?;
        "is ready"
    } else {
        startup.wait_listening(node).await?;
        "is running, but has no quorum; `huntctl cluster up` starts the others"
    };
    startup.keep();
    Ok(format!(
        "node {} of cluster {} {state}",
        node.id, cluster.name
    ))
}

fn running_and_stopped(
    cluster: &LocalCluster,
) -> Result<(Vec<&LocalNode>, Vec<&LocalNode>), Failure> {
    let (mut running, mut stopped) = (Vec::new(), Vec::new());
    for node in &cluster.nodes {
        match Process::find(node)? {
            Some(_) => running.push(node),
            None => stopped.push(node),
        }
    }
    Ok((running, stopped))
}

async fn choose(cluster: &LocalCluster, which: Which) -> Result<&LocalNode, Failure> {
    if let Which::Id(id) = which {
        return cluster.node(id);
    }
    let (running, _) = running_and_stopped(cluster)?;
    let deadline = tokio::time::Instant::now() + LEADER_TIMEOUT;
    while !running.is_empty() && tokio::time::Instant::now() < deadline {
        for node in &running {
            let leaders = leaders_seen_by(cluster, node).await?;
            if leaders.is_some_and(|leaders| leaders[0] == node.id) {
                return Ok(*node);
            }
        }
        tokio::time::sleep(POLL).await;
    }
    let name = &cluster.name;
    Err(Failure::Unavailable(format!(
        "cluster {name} has no leader; give a node's id"
    )))
}

/// Returns the leader of each partition, if `node` responds and knows them all.
async fn leaders_seen_by(
    cluster: &LocalCluster,
    node: &LocalNode,
) -> Result<Option<Vec<u64>>, Failure> {
    let options = ClientOptions {
        timeout: STATUS_TIMEOUT,
        ..ClientOptions::default()
    };
    let options = Destination::read(cluster.context(), options)?.options;
    let client = only(&node.client, &options)?;
    let seen = async {
        let status = client.status().await?;
        let mut leaders = Vec::from_iter(status.partitions.iter().map(|it| it.leader_id));
        if status.placement_replicas > 0 {
            let all = client.placement().await?.partitions;
            leaders = all.iter().map(|it| it.leader_id).collect();
        }
        Ok((leaders, status.pools))
    };
    let (mut leaders, pools) = match seen.await {
        Ok(seen) => seen,
        Err(CallError::Unavailable { .. }) => return Ok(None),
        Err(error) => return Err(Failure::from(error).during(&node.client)),
    };
    leaders.retain(|id| *id != 0);
    let in_pools: u32 = pools.iter().map(|pool| pool.partition_count).sum();
    let is_complete =
        !leaders.is_empty() && leaders.len() == (cluster.layout.partitions + in_pools) as usize;
    Ok(is_complete.then_some(leaders))
}

fn print_json(cluster: &LocalCluster) -> Result<(), Failure> {
    let mut nodes = Vec::new();
    for node in &cluster.nodes {
        nodes.push(json!({
            "id": node.id,
            "client_address": node.client,
            "admin_address": node.admin,
            "pid": Process::find(node)?.map(|process| process.pid.as_raw_pid()),
        }));
    }
    output::json(&json!({"name": cluster.name, "directory": cluster.directory, "nodes": nodes}))
}
