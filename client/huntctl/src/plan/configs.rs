//! The node configurations of a plan.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use crate::capacity::{Deployment, Plan, TRACK_POOL};

use crate::failure::Failure;

/// Returns a node's client, peer and admin address, with the ports of the sample clusters.
fn addresses(id: u32) -> [String; 3] {
    [0, 1, 2].map(|port| format!("127.0.0.1:{}", 7_640 + 10 * id + port))
}

/// Returns the commands that finish the cluster once its nodes run.
fn next_steps(plan: &Plan) -> Vec<String> {
    let Deployment {
        nodes,
        partitions,
        replicas,
        ..
    } = plan.deployment;
    let mut steps = vec!["huntctl cluster health".to_owned()];
    steps
        .extend((nodes > replicas).then(|| format!("huntctl placement set --replicas {replicas}")));
    steps.extend((replicas + 1..=nodes).map(|id| {
        let [client, peer, _] = addresses(id);
        format!("huntctl member add {id} --peer-address {peer} --client-address {client}")
    }));
    if plan.has_track() {
        steps.push(format!(
            "huntctl pool add {TRACK_POOL} --partitions {partitions}"
        ));
        steps.push(format!(
            "huntctl track create {TRACK_POOL} HUNT --shards {partitions}"
        ));
    }
    steps
}

fn configuration(plan: &Plan, id: u32) -> String {
    let Deployment {
        partitions,
        replicas,
        ..
    } = plan.deployment;
    let mut text = format!(
        "# Node {id} of a plan for {}.\n\
         # It runs on loopback. For a machine of its own, change the addresses and add TLS.\n",
        super::report::describe(&plan.deployment)
    );
    if id == 1 {
        let _ = writeln!(
            text,
            "# Start all nodes, and then run:\n#   {}",
            next_steps(plan).join("\n#   ")
        );
    }
    // A track's partitions come with its pool.
    let partitions = if plan.has_track() { 1 } else { partitions };
    let [client, peer, admin] = addresses(id);
    let _ = write!(
        text,
        "\n[node]\nid = {id}\ndata_dir = \"data/node{id}\"\n\n\
         [listen]\nclient = \"{client}\"\npeer = \"{peer}\"\nadmin = \"{admin}\"\n\n\
         [cluster]\nname = \"planned\"\npartitions = {partitions}\n"
    );
    // The other nodes wait to be added.
    for member in (1..=replicas).filter(|_| id <= replicas) {
        let [client, peer, _] = addresses(member);
        let _ = write!(
            text,
            "\n[[cluster.initial_members]]\nid = {member}\npeer_address = \"{peer}\"\nclient_address = \"{client}\"\n"
        );
    }
    // Only a retention that the load file asks for deletes events.
    if let Some(retention) = plan.load.retention {
        let _ = write!(
            text,
            "\n[retention]\nmax_age_seconds = {}\n",
            retention.as_secs().max(1)
        );
    }
    text
}

/// Writes `nodeN.toml` for each node, and returns the paths. Replaces no file.
pub(super) fn write(plan: &Plan, directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let files = Vec::from_iter(
        (1..=plan.deployment.nodes).map(|id| directory.join(format!("node{id}.toml"))),
    );
    if let Some(file) = files.iter().find(|file| file.exists()) {
        return Err(Failure::Usage(format!(
            "{} exists; no configuration was written",
            file.display()
        )));
    }
    fs::create_dir_all(directory)
        .map_err(Failure::io(format!("making {}", directory.display())))?;
    for (id, file) in (1..).zip(&files) {
        fs::write(file, configuration(plan, id))
            .map_err(Failure::io(format!("writing {}", file.display())))?;
    }
    Ok(files)
}
