//! The arguments of the commands for a local cluster.

use clap::{Args, Subcommand};

use crate::failure::Failure;
use crate::flags::parse_nodes;

const DEFAULT_NAME: &str = "dev";

#[derive(Debug, Subcommand)]
pub(crate) enum LocalCommand {
    /// Start a cluster on this machine, in the background, and make it the current context. Its
    /// files are in XDG_DATA_HOME/huntlog/clusters, or ~/.local/share/huntlog/clusters. Safe to
    /// repeat: it starts the nodes that are not running.
    Up {
        #[command(flatten)]
        layout: LayoutArguments,
        #[command(flatten)]
        name: Name,
    },
    /// Stop a local cluster, and keep its data.
    Down {
        /// Also delete its data and its context.
        #[arg(long)]
        purge: bool,
        #[command(flatten)]
        name: Name,
    },
    /// Print the logs of a local cluster, in order of time.
    Logs {
        /// Only this node.
        node: Option<u64>,
        /// Keep printing new lines until interrupted.
        #[arg(short, long)]
        follow: bool,
        #[command(flatten)]
        name: Name,
    },
    /// Kill a node of a local cluster with SIGKILL, to try a failover.
    Kill {
        /// The node's id, or `leader` for the leader of partition 0.
        #[arg(value_parser = parse_node)]
        node: Which,
        #[command(flatten)]
        name: Name,
    },
    /// Start a node of a local cluster again, after a graceful shutdown if it is running.
    Restart {
        /// The node's id, or `leader` for the leader of partition 0.
        #[arg(value_parser = parse_node)]
        node: Which,
        #[command(flatten)]
        name: Name,
    },
}

/// The choices that are made when a cluster is created.
#[derive(Debug, Args)]
pub(crate) struct LayoutArguments {
    /// The number of nodes: 1, 3 or 5 [default for a new cluster: 3].
    #[arg(long, value_parser = parse_nodes)]
    pub nodes: Option<u16>,
    /// The number of partitions [default for a new cluster: 1].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub partitions: Option<u32>,
    /// Require mutual TLS, with certificates of the cluster's own CA.
    #[arg(long)]
    pub tls: bool,
    /// The client port of node 1. Its peer and admin ports follow, and each further node's ports
    /// are 10 higher [default for a new cluster: 7650].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=65_493))]
    pub port: Option<u16>,
}

#[derive(Debug, Args)]
pub(crate) struct Name {
    /// The name of the local cluster, and of its context [default: dev].
    #[arg(long, value_parser = parse_name)]
    name: Option<String>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Which {
    Id(u64),
    Leader,
}

impl LocalCommand {
    /// Returns the name of the cluster to act on. Refuses options that suggest another cluster,
    /// since these commands kill and delete.
    pub(crate) fn cluster_name(
        &self,
        endpoints_given: bool,
        context: Option<&str>,
    ) -> Result<String, Failure> {
        let (Self::Up { name, .. }
        | Self::Down { name, .. }
        | Self::Logs { name, .. }
        | Self::Kill { name, .. }
        | Self::Restart { name, .. }) = self;
        let other = context.filter(|it| !["", DEFAULT_NAME].contains(it) && name.name.is_none());
        let option = match other {
            _ if endpoints_given => "--endpoints".to_owned(),
            Some(context) => format!("the context {context}"),
            None => return Ok(name.name.as_deref().unwrap_or(DEFAULT_NAME).to_owned()),
        };
        Err(Failure::Usage(format!(
            "a local cluster is chosen by --name, not by {option}"
        )))
    }
}

/// Accepts the names that a node accepts for its cluster. They are safe as file names.
fn parse_name(name: &str) -> Result<String, &'static str> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let is_valid = name.len() <= 64
        && name.chars().all(is_allowed)
        && name.starts_with(|first: char| first.is_ascii_alphanumeric());
    is_valid.then(|| name.to_owned()).ok_or(
        "use 1 to 64 ASCII letters, digits, '.', '_' or '-', starting with a letter or digit",
    )
}

fn parse_node(text: &str) -> Result<Which, &'static str> {
    match text.parse() {
        Ok(id) => Ok(Which::Id(id)),
        Err(_) if text == "leader" => Ok(Which::Leader),
        Err(_) => Err("give a node's id, such as 1, or `leader`"),
    }
}
