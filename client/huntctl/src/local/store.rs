//! The files of local clusters, in the user's data directory.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::POLL;
use super::args::LayoutArguments;
use crate::context::{Context, ContextsFile, user_directory};
use crate::failure::Failure;
use crate::launch::{LocalNode, write_files};

const LAYOUT_FILE: &str = "cluster.toml";

/// The directory of all local clusters.
pub(super) struct Store {
    data_home: PathBuf,
    clusters: PathBuf,
}

/// A local cluster, which may be stopped, or not created yet.
pub(super) struct LocalCluster {
    pub name: String,
    pub directory: PathBuf,
    pub layout: Layout,
    pub nodes: Vec<LocalNode>,
}

/// The properties that a cluster keeps for life.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Layout {
    nodes: u16,
    pub partitions: u32,
    tls: bool,
    port: u16,
}

impl Default for Layout {
    fn default() -> Self {
        Self {
            nodes: 3,
            partitions: 1,
            tls: false,
            port: 7650,
        }
    }
}

impl Layout {
    /// Returns this layout, changed as far as `arguments` say.
    pub(super) fn with(self, arguments: &LayoutArguments) -> Self {
        Self {
            nodes: arguments.nodes.unwrap_or(self.nodes),
            partitions: arguments.partitions.unwrap_or(self.partitions),
            tls: arguments.tls || self.tls,
            port: arguments.port.unwrap_or(self.port),
        }
    }

    pub(super) fn as_flags(self) -> String {
        let (nodes, partitions, port) = (self.nodes, self.partitions, self.port);
        let tls = if self.tls { " --tls" } else { "" };
        format!("--nodes {nodes} --partitions {partitions} --port {port}{tls}")
    }
}

impl Store {
    pub(super) fn locate() -> Result<Self, Failure> {
        // The paths go into TOML files, which hold only UTF-8.
        let fault = "local clusters are kept under XDG_DATA_HOME or HOME; set one to a UTF-8 path";
        let data_home = user_directory("XDG_DATA_HOME", ".local/share")
            .and_then(|path| std::path::absolute(path).ok())
            .filter(|path| path.to_str().is_some())
            .ok_or_else(|| Failure::Usage(fault.to_owned()))?;
        Ok(Self {
            clusters: data_home.join("huntlog/clusters"),
            data_home,
        })
    }

    /// Waits until no other huntctl changes a local cluster, and keeps them out while the returned
    /// file is open. The lock is on the data directory, since all below it can be deleted.
    pub(super) async fn lock(&self) -> Result<File, Failure> {
        let failure = || Failure::io(format!("opening {}", self.data_home.display()));
        let opened = fs::create_dir_all(&self.data_home).and_then(|()| File::open(&self.data_home));
        let directory = opened.map_err(failure())?;
        loop {
            match directory.try_lock() {
                Ok(()) => return Ok(directory),
                Err(TryLockError::WouldBlock) => tokio::time::sleep(POLL).await,
                Err(TryLockError::Error(error)) => return Err(failure()(error)),
            }
        }
    }

    pub(super) fn describe(&self, name: &str, layout: Layout) -> LocalCluster {
        let directory = self.clusters.join(name);
        let node = |index: u16| {
            let ports = [0, 1, 2].map(|offset| layout.port + 10 * index + offset);
            LocalNode::new(&directory, u64::from(index) + 1, ports)
        };
        LocalCluster {
            name: name.to_owned(),
            nodes: (0..layout.nodes).map(node).collect(),
            directory,
            layout,
        }
    }

    pub(super) fn find(&self, name: &str) -> Result<Option<LocalCluster>, Failure> {
        let path = self.clusters.join(name).join(LAYOUT_FILE);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(Failure::io(format!("reading {}", path.display())))?,
        };
        let is_valid = |it: &Layout| (1..=5).contains(&it.nodes) && it.port <= 65_493;
        let layout = toml::from_str(&text).ok().filter(is_valid).ok_or_else(|| {
            let path = path.display();
            Failure::Usage(format!(
                "{path} is damaged; correct nodes, partitions, tls and port"
            ))
        })?;
        Ok(Some(self.describe(name, layout)))
    }

    /// Returns the cluster, which must exist.
    pub(super) fn get(&self, name: &str) -> Result<LocalCluster, Failure> {
        self.find(name)?
            .ok_or_else(|| Failure::Usage(self.describe_absence(name)))
    }

    /// Returns the clusters whose layout can be read, by name.
    pub(super) fn all(&self) -> Vec<LocalCluster> {
        let entries = fs::read_dir(&self.clusters).into_iter().flatten().flatten();
        let found = entries.filter_map(|it| self.find(it.file_name().to_str()?).ok()?);
        let mut all = Vec::from_iter(found);
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    /// Fails if the new `cluster` would share a port with a stopped one, whose context would then
    /// lead to it.
    pub(super) fn check_ports_apart(&self, cluster: &LocalCluster) -> Result<(), Failure> {
        let addresses = |it: &LocalCluster| {
            let all = it
                .nodes
                .iter()
                .flat_map(|it| [&it.client, &it.peer, &it.admin]);
            BTreeSet::from_iter(all.cloned())
        };
        let mut all = self.all().into_iter();
        match all.find(|other| !addresses(other).is_disjoint(&addresses(cluster))) {
            None => Ok(()),
            Some(other) => Err(Failure::Usage(format!(
                "these ports belong to the local cluster {}; choose another --port",
                other.name
            ))),
        }
    }

    pub(super) fn describe_absence(&self, name: &str) -> String {
        let names = Vec::from_iter(self.all().into_iter().map(|it| it.name));
        let advice = match names.is_empty() {
            true => "`huntctl cluster up` creates one".to_owned(),
            false => format!("--name can be {}", names.join(", ")),
        };
        format!("there is no local cluster {name}; {advice}")
    }
}

impl LocalCluster {
    fn certs(&self) -> Option<PathBuf> {
        self.layout.tls.then(|| self.directory.join("certs"))
    }

    /// Makes the cluster's directory, which must not exist.
    pub(super) fn create_directory(&self) -> Result<(), Failure> {
        if self.directory.exists() {
            return Err(Failure::Usage(format!(
                "{} has no {LAYOUT_FILE}; remove that directory, or choose another --name",
                self.directory.display()
            )));
        }
        let parent = self.directory.parent().map_or(Ok(()), fs::create_dir_all);
        parent
            .and_then(|()| fs::create_dir(&self.directory))
            .map_err(Failure::io(format!(
                "creating {}",
                self.directory.display()
            )))
    }

    pub(super) fn write_files(&self) -> Result<(), Failure> {
        let layout = toml::to_string(&self.layout).expect("it has only plain fields");
        fs::write(self.directory.join(LAYOUT_FILE), layout).map_err(Failure::io(format!(
            "writing to {}",
            self.directory.display()
        )))?;
        let (name, partitions) = (&self.name, self.layout.partitions);
        let settings =
            format!("name = \"{name}\"\npartitions = {partitions}\n\n[log]\nformat = \"human\"\n");
        write_files(&self.nodes, &settings, self.certs().as_deref())
    }

    /// Deletes the cluster's directory, and huntlog's directories above it if they are then empty.
    pub(super) fn delete(&self) -> Result<(), Failure> {
        fs::remove_dir_all(&self.directory).map_err(Failure::io(format!(
            "deleting {}",
            self.directory.display()
        )))?;
        let _ = (self.directory.ancestors().skip(1).take(2)).try_for_each(fs::remove_dir);
        Ok(())
    }

    /// Fails if any process holds the lock of a node's data directory.
    pub(super) fn check_unused(&self) -> Result<(), Failure> {
        let is_locked = |path: &Path| {
            File::open(path.join("data/lock"))
                .is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
        };
        match self.nodes.iter().find(|node| is_locked(&node.directory)) {
            None => Ok(()),
            Some(node) => Err(Failure::Refused(format!(
                "{} is in use by a process that huntctl did not start; stop it yourself",
                node.directory.display()
            ))),
        }
    }

    pub(super) fn node(&self, id: u64) -> Result<&LocalNode, Failure> {
        self.nodes.iter().find(|node| node.id == id).ok_or_else(|| {
            let ids = Vec::from_iter(self.nodes.iter().map(|node| node.id.to_string()));
            let (name, ids) = (&self.name, ids.join(", "));
            Failure::Usage(format!("cluster {name} has no node {id}, only {ids}"))
        })
    }

    pub(super) fn context(&self) -> Context {
        let file = |name| Some(self.certs()?.join(name));
        Context {
            endpoints: self.nodes.iter().map(|node| node.client.clone()).collect(),
            tls_ca: file("ca.pem"),
            tls_cert: file("admin.pem"),
            tls_key: file("admin.key"),
            ..Context::default()
        }
    }

    /// Returns whether the context with this cluster's name is that of another cluster.
    pub(super) fn name_is_taken(&self, contexts: &ContextsFile) -> bool {
        let own = self.context();
        let stored = contexts.contexts.get(&self.name);
        stored.is_some_and(|it| it.endpoints != own.endpoints || it.tls_ca != own.tls_ca)
    }
}
