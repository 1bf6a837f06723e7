//! The state shared by all faults, and the record of an active fault.

use std::path::PathBuf;
use std::sync::Arc;

use rand::rngs::SmallRng;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::super::expected_failures::ExpectedFailures;
use super::super::finding::Finding;
use super::super::journal::Journal;
use super::super::links::Links;
use super::super::stage::Stage;
use crate::cluster::{Cluster, ClusterError};
use crate::disk::DiskError;
use crate::held_links::Schedule;
use crate::injection::Injection;
use crate::liveness::{Probe, Transfer};
use crate::middlebox::Cut;
use crate::network::{Network, NetworkError};
use crate::node::ProcessError;

pub(crate) struct Injector {
    pub(crate) stage: Arc<Stage>,
    pub(crate) cluster: Arc<Mutex<Cluster>>,
    pub(crate) network: Option<Arc<std::sync::Mutex<Network>>>,
    pub(crate) links: Option<Arc<Links>>,
    pub(crate) expected_failures: Arc<ExpectedFailures>,
    pub(crate) journal: Arc<Journal>,
    pub(crate) random: SmallRng,
    /// The partition that the current fault aims at. The partitions take turns.
    pub(crate) partition: u32,
    pub(crate) findings: Vec<Finding>,
}

/// The reason why a fault could not be injected or healed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FaultError {
    #[error("there is nothing to hit: {0}")]
    NoTarget(String),
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Network(#[from] NetworkError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("{what}: {source}")]
    Io {
        what: String,
        source: std::io::Error,
    },
    #[error("it was prepared without what this needs")]
    Unprepared,
}

impl FaultError {
    pub(super) fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }
}

/// A fault that was injected and not healed yet.
pub(super) struct Injected {
    pub(super) nodes: Vec<u64>,
    pub(super) detail: Option<String>,
    pub(super) hold: Hold,
}

/// The effect of a fault that healing has to undo.
pub(super) enum Hold {
    /// The fault was over immediately and leaves nothing to undo.
    Nothing,
    /// The nodes have ended or are about to, and have to be started again.
    Ended,
    /// The nodes are frozen by SIGSTOP.
    Paused,
    /// The bridge drops frames.
    Rules,
    /// The bridge drops frames, and the probe has to make progress.
    Graph(Box<Probe>),
    /// The links to the nodes are limited, and the probe's large batch has to cross them.
    Bandwidth(Box<Probe>, Transfer),
    /// The leader is repeatedly cut off and reconnected.
    Flapping,
    /// The nodes are restarted one after another.
    Restarting,
    /// Connections between peers are slow.
    SlowLinks,
    /// The leader's links are held by this schedule, which began at that time.
    HeldLinks(Schedule, Instant),
    /// The middlebox drops one partition's messages.
    Cut { cut: Cut, dropped_before: u64 },
    /// The file that sets the offset of the node's clock, and that offset in seconds.
    Clock(PathBuf, i32),
    /// strace is attached and slows calls down.
    Slow(Injection),
    /// strace is attached and makes calls fail, so that the node has to end.
    Failing(Injection),
    /// strace is attached and nothing is synced. The power is cut at the end.
    Lie(Vec<Injection>),
    /// The ballast file that fills the disk.
    Ballast(PathBuf),
    /// One bit of the byte `at` in the node's file was flipped.
    Flipped {
        file: PathBuf,
        at: usize,
        /// Whether `huntlog-node inspect --verify` reports the file as damaged.
        named: bool,
    },
    /// The node was started on this empty directory.
    Empty(PathBuf),
}

impl Injected {
    pub(super) fn of(nodes: Vec<u64>) -> Self {
        Self {
            nodes,
            detail: None,
            hold: Hold::Nothing,
        }
    }
}
