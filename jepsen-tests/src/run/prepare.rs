//! Prepares a cluster with the disks, clocks and network links that its nemesis needs.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use super::error::RunError;
use super::faults::{Fault, Nemesis};
use super::links::Links;
use super::plan::{Plan, Workload};
use super::requirements::{Requirement, faketime};
use crate::cluster::{Cluster, ClusterError};
use crate::config::{NodeSpec, specs};
use crate::middlebox::Middlebox;
use crate::network::Network;

/// The size of a node's disk: room for a few segments of 64 MiB, the index and
/// snapshots. The image is sparse.
const DISK_BYTES: u64 = 1 << 30;
/// The same with placement, which copies only to a disk that keeps 1 GiB free.
const PLACED_DISK_BYTES: u64 = 3 << 30;
/// The same under the nemesis `disk-full`. On a larger disk, a node with [`SCARCE_BYTES`] would
/// count as full, and refuse writes without a fault.
const SMALL_DISK_BYTES: u64 = 320 << 20;

/// The free space on a node's disk under the nemesis `disk-full`, until a fault fills
/// it. A segment preallocates only an eighth of that, so the log soon needs more space.
pub(super) const SCARCE_BYTES: u64 = 80 << 20;

/// The file that sets a node's clock offset. `dir` is the node's directory.
pub(super) fn clock_file(dir: &Path) -> PathBuf {
    dir.join("clock")
}

/// The cluster and its network, set up before the first node starts.
pub(super) struct Prepared {
    pub(super) cluster: Cluster,
    pub(super) network: Option<Arc<Mutex<Network>>>,
    pub(super) links: Option<Arc<Links>>,
}

/// Describes the node `id` with files under `dir`, in the network if there is one.
pub(super) fn spec(network: Option<&Network>, dir: &Path, id: u64) -> NodeSpec {
    match network {
        None => crate::config::spec(dir, id),
        Some(network) => NodeSpec {
            id,
            ip: Network::address(id),
            dir: dir.join(format!("node{id}")),
            namespace: Some(network.namespace(id)),
        },
    }
}

pub(super) fn prepare(plan: &Plan, mut network: Option<Network>) -> Result<Prepared, RunError> {
    let specs = match &network {
        None => specs(&plan.out, plan.nodes),
        Some(network) => (1..=plan.nodes)
            .map(|id| spec(Some(network), &plan.out, id))
            .collect(),
    };
    let ids: Vec<u64> = specs.iter().map(|spec| spec.id).collect();
    let mut cluster =
        Cluster::prepare_at(&plan.out, specs, "")?.with_partitions(plan.partitions)?;
    if plan.tls {
        cluster.secure("");
    }
    for id in &ids {
        equip(&mut cluster, plan, *id)?;
    }
    let middlebox = plan.needs_middlebox().then(Middlebox::default);
    let needs_links = |fault: &Fault| matches!(fault, Fault::Delay | Fault::HeldLinks);
    let links = match &mut network {
        Some(network) if middlebox.is_some() || plan.nemesis.faults().iter().any(needs_links) => {
            Some(Arc::new(Links::start_with(network, &ids, middlebox)?))
        }
        _ => None,
    };
    Ok(Prepared {
        cluster,
        network: network.map(|network| Arc::new(Mutex::new(network))),
        links,
    })
}

/// Gives the node `id` the disk and the clock that the nemesis needs, before its
/// first start.
pub(super) fn equip(cluster: &mut Cluster, plan: &Plan, id: u64) -> Result<(), RunError> {
    let needed = plan.nemesis.requirements();
    if needed.contains(&Requirement::LoopDisks) {
        let bytes = match plan.workload {
            Workload::Placement => PLACED_DISK_BYTES,
            _ if plan.nemesis == Nemesis::One(Fault::DiskFull) => SMALL_DISK_BYTES,
            _ => DISK_BYTES,
        };
        cluster.add_disk(id, bytes)?;
    }
    if plan.nemesis == Nemesis::One(Fault::DiskFull) {
        let disk = cluster.disk(id);
        disk.fill(SCARCE_BYTES).map_err(ClusterError::from)?;
    }
    if needed.contains(&Requirement::Faketime) {
        let library = faketime().map_err(RunError::Requirement)?;
        let node = cluster.node(id);
        let file = clock_file(&node.spec().dir);
        fs::write(&file, "+0").map_err(RunError::io("writing a clock file"))?;
        node.set_env("LD_PRELOAD", &library.display().to_string());
        node.set_env("FAKETIME_TIMESTAMP_FILE", &file.display().to_string());
        node.set_env("FAKETIME_NO_CACHE", "1");
        node.set_env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    }
    Ok(())
}
