//! Starting the nodes of a local cluster, all or none.

use std::collections::BTreeSet;
use std::net::{TcpListener, TcpStream};
use std::process::Child;
use std::time::Duration;

use tokio::time::Instant;

use super::process::Process;
use super::store::LocalCluster;
use super::{POLL, leaders_seen_by};
use crate::failure::Failure;
use crate::launch::{LocalNode, node_binary};
use crate::output;

/// The default wait until nodes are ready. It allows for the recovery of a long log.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The longest wait for a new cluster to balance its leaders. It also works without that.
const BALANCE_TIMEOUT: Duration = Duration::from_secs(20);

/// A start in progress. Unless it is kept, dropping it undoes it, so a failure or a Ctrl-C leaves
/// nothing behind.
pub(super) struct Startup<'a> {
    cluster: &'a LocalCluster,
    has_created: bool,
    children: Vec<(&'a LocalNode, Child)>,
    began: Instant,
    timeout: Duration,
}

impl<'a> Startup<'a> {
    /// Starts `nodes`, after creating the cluster's files if it `is_new`.
    pub(super) fn begin(
        cluster: &'a LocalCluster,
        is_new: bool,
        nodes: &[&'a LocalNode],
        timeout: Option<Duration>,
    ) -> Result<Self, Failure> {
        let binary = node_binary()?;
        for node in nodes {
            check_ports(node, is_new)?;
        }
        let mut startup = Self {
            cluster,
            has_created: false,
            children: Vec::new(),
            began: Instant::now(),
            timeout: timeout.unwrap_or(TIMEOUT),
        };
        if is_new {
            cluster.create_directory()?;
            startup.has_created = true;
            cluster.write_files()?;
        }
        let ignored = node_variables();
        for node in nodes {
            let mut command = node.command(&binary)?;
            for name in &ignored {
                command.env_remove(name);
            }
            let child = command.current_dir(&node.directory).spawn();
            let child = child.map_err(Failure::io(format!("starting {}", binary.display())))?;
            let recorded = Process::record(node, &child);
            startup.children.push((node, child));
            recorded?;
        }
        Ok(startup)
    }

    /// Waits until `nodes` are ready, and agree on a leader for every partition. A new cluster
    /// moves its leaders at once, so the next command would otherwise meet an election.
    pub(super) async fn wait_ready(&mut self, nodes: &[&LocalNode]) -> Result<(), Failure> {
        loop {
            let mut views = BTreeSet::new();
            for node in nodes {
                let view = loop {
                    if node.is_ready().await
                        && let Some(leaders) = leaders_seen_by(self.cluster, node).await?
                    {
                        break leaders;
                    }
                    self.pause(node).await?;
                };
                views.insert(view);
            }
            let is_balancing = |leaders: &Vec<u64>| {
                let led_by =
                    |node: &&LocalNode| leaders.iter().filter(|id| **id == node.id).count();
                let (fewest, most) = (
                    nodes.iter().map(led_by).min(),
                    nodes.iter().map(led_by).max(),
                );
                self.has_created
                    && self.began.elapsed() < BALANCE_TIMEOUT.min(self.timeout / 2)
                    && most > fewest.map(|fewest| fewest + 1)
            };
            if views.len() == 1 && !views.iter().any(is_balancing) {
                return Ok(());
            }
            self.pause(nodes[0]).await?;
        }
    }

    /// Waits until `node` accepts connections, which needs no quorum.
    pub(super) async fn wait_listening(&mut self, node: &LocalNode) -> Result<(), Failure> {
        while TcpStream::connect(&node.client).is_err() {
            self.pause(node).await?;
        }
        Ok(())
    }

    /// Pauses between polls of `awaited`. Fails if a started node has ended, or the time is up.
    async fn pause(&mut self, awaited: &LocalNode) -> Result<(), Failure> {
        for (node, child) in &mut self.children {
            node.must_run(child)?;
        }
        if self.began.elapsed() > self.timeout {
            let words = format!("node {} is not ready within --timeout", awaited.id);
            return Err(awaited.failed(&words));
        }
        tokio::time::sleep(POLL).await;
        Ok(())
    }

    /// Leaves the nodes running.
    pub(super) fn keep(mut self) {
        self.children.clear();
        self.has_created = false;
    }
}

impl Drop for Startup<'_> {
    fn drop(&mut self) {
        for (_, child) in &mut self.children {
            // A process that has already ended needs no killing.
            let _ = child.kill().and_then(|()| child.wait());
        }
        if self.has_created
            && let Err(failure) = self.cluster.delete()
        {
            output::warn(&[failure.to_string()]);
        }
    }
}

fn check_ports(node: &LocalNode, is_new: bool) -> Result<(), Failure> {
    for address in [&node.client, &node.peer, &node.admin] {
        TcpListener::bind(address).map_err(|error| {
            let (id, or) = (node.id, if is_new { ", or choose another --port" } else { "" });
            Failure::Usage(format!(
                "node {id} cannot listen on {address} ({error}); stop the program that uses this port{or}"
            ))
        })?;
    }
    Ok(())
}

/// Returns the variables that would override the nodes' files, and warns that they are ignored.
/// Otherwise a cluster would change with the shell that restarts it.
fn node_variables() -> Vec<String> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let names = Vec::from_iter(names.filter(|it| it.starts_with("HUNTLOG_") && it.contains("__")));
    for name in &names {
        output::warn(&[format!(
            "{name} is ignored; local nodes read only their node.toml"
        )]);
    }
    names
}
