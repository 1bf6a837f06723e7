//! The columns of the table.

/// Everything that operators are told about a condition.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// The stable code, for scripts.
    pub id: &'static str,
    /// The name of the Prometheus alert.
    pub alert: &'static str,
    pub severity: Severity,
    /// The role in `/readyz`; `None` unless nodes report the condition themselves.
    pub readiness: Option<Readiness>,
    /// The condition in one line, without a full stop.
    pub meaning: &'static str,
    /// The reason why it matters.
    pub impact: &'static str,
    pub next_step: &'static str,
    /// The first command for the operator to run. `{node}`, `{address}` and `{data_dir}` stand
    /// for the id, the client address and the data directory of the affected node.
    pub command: &'static str,
}

impl Row {
    /// Returns the path of the runbook, from the root of the repository.
    #[must_use]
    pub fn runbook(&self) -> String {
        format!("cluster-configs/operating/runbooks.md#{}", self.id)
    }

    #[must_use]
    pub fn command_for(&self, node: &str, address: &str, data_dir: &str) -> String {
        let command = self.command.replace("{node}", node);
        command
            .replace("{address}", address)
            .replace("{data_dir}", data_dir)
    }
}

/// The urgency of a condition, lowest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// It may be intended.
    Info,
    /// It needs attention during working hours.
    Warning,
    /// Writes have stopped or are about to, or data is at risk.
    Critical,
}

impl Severity {
    /// Every severity, lowest first.
    pub const ALL: [Self; 3] = [Self::Info, Self::Warning, Self::Critical];

    /// Returns the value of an alert's label `severity`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// The effect of a condition on a node's probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The node is neither live nor ready.
    Failure,
    /// The node is not ready, unless only some of its partitions are leaderless or stalled.
    Reason,
    /// The node stays ready.
    Warning,
}

impl Readiness {
    /// Returns the value of the label `kind` of `huntlog_health`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Failure => "failure",
            Self::Reason => "reason",
            Self::Warning => "warning",
        }
    }
}
