//! The exit statuses and log lines that each fault explains.

use super::super::expected_failures::{Expected, LogPattern};
use super::super::faults::Fault;

/// A node's exit statuses. `FAILED` is a failure while running, `LACKING` is a missing resource
/// such as disk space, and `DATA` is unusable data.
const FAILED: i32 = 1;
const LACKING: i32 = 3;
const DATA: i32 = 4;

/// Error texts that indicate a failing or full disk.
const DISK: &[&str] = &[
    "Input/output error",
    "No space left on device",
    "fdatasync failed on",
    // The file system was shut down under the node.
    "Read-only file system",
];
/// Matches every cause, so that only the beginning of the message counts.
const ANYTHING: &[&str] = &[""];

/// The errors logged during and after a failed write to the log or the index.
const STORAGE_FAILS: &[LogPattern] = &[
    pattern("the storage has failed and refuses everything", DISK),
    pattern("the node stops", DISK),
    pattern("the storage did not close cleanly", DISK),
    pattern("the index did not close cleanly", DISK),
    pattern("io_completed: IOFlushed error", DISK),
    pattern(
        "RaftCore received Notification::StorageError: when Write ",
        DISK,
    ),
    pattern("RaftCore::main error: when Write ", DISK),
    pattern("state machine worker failed", DISK),
    // Logged if the task that applies entries ends before Raft's core does.
    pattern("the state machine worker stopped", ANYTHING),
    // After one entry fails to be written, the next is refused because it would leave a gap.
    pattern(
        "io_completed: IOFlushed error: refused, nothing was written",
        &["does not follow the last one"],
    ),
    pattern("raft did not stop cleanly", ANYTHING),
    // The scrubber may hit a read error before the log's writer notices the failed disk.
    pattern("a segment is damaged", DISK),
    pattern("a snapshot is damaged and set aside", DISK),
    pattern("the snapshot's header is damaged", ANYTHING),
];
/// The errors logged if replication reads the log from a failed disk. The node's exit also cancels
/// a read that is under way.
const READS_FAIL: &[LogPattern] = &[
    pattern("when Read Logs: ", READ_CAUSES),
    pattern("state machine worker failed", READ_CAUSES),
    pattern(
        "RaftCore received Notification::StorageError: when Read Logs: ",
        READ_CAUSES,
    ),
    pattern("RaftCore::main error: when Read Logs: ", READ_CAUSES),
];
const READ_CAUSES: &[&str] = &["Input/output error", "was cancelled"];
/// openraft logs an error for each request that reaches it while it stops.
const RAFT_STOPS: &[LogPattern] = &[
    pattern("stream_append: RaftCore stopped", ANYTHING),
    pattern("failed to send RaftMsg to RaftCore", ANYTHING),
    pattern("failed to receive from RaftCore", ANYTHING),
    pattern("failed to report metrics, error: watch channel", ANYTHING),
    pattern(
        "openraft::raft::raft_inner::RaftInner<_>::recv_msg: error",
        ANYTHING,
    ),
    pattern("HeartbeatWorker(", &["failed to send HeartbeatProgress"]),
];
/// The errors logged when the index has lost its unsynced data and is rebuilt.
const INDEX_BEHIND: &[LogPattern] = &[
    pattern("the index is damaged; ", ANYTHING),
    pattern("the index has blobs", ANYTHING),
];
const STARTS_FULL: &[LogPattern] = &[pattern("the disk is full; starting with the ", ANYTHING)];
const DAMAGED: &[&str] = &["is damaged"];
const DAMAGE: &[LogPattern] = &[
    pattern("the node stops", DAMAGED),
    pattern("the storage has failed", DAMAGED),
    pattern("a segment is damaged", DAMAGED),
    pattern("RaftCore::main error: when ", DAMAGED),
    pattern("state machine worker failed", DAMAGED),
    pattern("RaftCore received Notification::StorageError", DAMAGED),
];
const EMPTIED: &[LogPattern] = &[
    pattern("the node stops", &["it was emptied or "]),
    pattern("a peer refuses this node", &["it was emptied or "]),
];
const CHANGE_REFUSED: &[LogPattern] = &[
    pattern("the first step error: has to forward request to", ANYTHING),
    pattern("the second step error: has to forward request to", ANYTHING),
    pattern(
        "the first step error: log entry discarded on leader change",
        ANYTHING,
    ),
    pattern(
        "the second step error: log entry discarded on leader change",
        ANYTHING,
    ),
];
const REMOVED: &[LogPattern] = &[
    pattern("the node stops", &["removed"]),
    pattern("a peer refuses this node", &["removed"]),
];

const fn pattern(begins: &'static str, because: &'static [&'static str]) -> LogPattern {
    LogPattern { begins, because }
}

/// The node's syncs fail. They also fail in a power cut, because the disk is shut down
/// before the node is killed. A node that is just starting finds its directory unwritable.
static DISK_FAILS: Expected = Expected {
    statuses: &[FAILED, LACKING],
    errors: &[STORAGE_FAILS, READS_FAIL, RAFT_STOPS, INDEX_BEHIND],
};
static DISK_FULL: Expected = Expected {
    statuses: &[FAILED, LACKING],
    errors: &[STORAGE_FAILS, RAFT_STOPS, STARTS_FULL],
};
/// The node starts on whatever data the lying disk has stored.
static DISK_LYING: Expected = Expected {
    statuses: &[FAILED, DATA],
    errors: &[STORAGE_FAILS, RAFT_STOPS, INDEX_BEHIND, DAMAGE],
};
static DAMAGED_LOG: Expected = Expected {
    statuses: &[FAILED, DATA],
    errors: &[DAMAGE, RAFT_STOPS],
};
static EMPTIED_NODE: Expected = Expected {
    statuses: &[DATA],
    errors: &[EMPTIED, RAFT_STOPS],
};
/// A node is stopped gracefully.
pub(crate) static STOPPED: Expected = Expected {
    statuses: &[],
    errors: &[],
};
/// The node must neither exit nor log an error.
static NOTHING: Expected = Expected {
    statuses: &[],
    errors: &[],
};
/// During a membership change, a node that has lost leadership may log an error.
pub(crate) static MEMBERS_CHANGE: Expected = Expected {
    statuses: &[],
    errors: &[CHANGE_REFUSED],
};
/// A node is removed from the members, and ends.
pub(crate) static MEMBER_LEAVES: Expected = Expected {
    statuses: &[DATA],
    errors: &[REMOVED, RAFT_STOPS],
};

impl Fault {
    /// The exit statuses and log lines that the fault explains on the nodes it hits.
    pub(super) fn expected(self) -> &'static Expected {
        match self {
            Self::PowerCut | Self::PowerCutAll | Self::DiskFailing => &DISK_FAILS,
            Self::DiskFull => &DISK_FULL,
            Self::DiskLying => &DISK_LYING,
            Self::Damage => &DAMAGED_LOG,
            Self::Emptied => &EMPTIED_NODE,
            Self::RollingRestart => &STOPPED,
            _ => &NOTHING,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use prost_types::Timestamp;

    use super::super::super::expected_failures::ExpectedFailures;
    use super::*;

    fn is_unexpected(fault: Fault, message: &str, error: &str) -> bool {
        let now = SystemTime::now();
        let expected_failures = ExpectedFailures::default();
        expected_failures.begin(&[1], fault.expected(), now);
        let timestamp = Timestamp::from(now);
        let line = format!(
            r#"{{"timestamp":"{timestamp}","level":"ERROR","message":"{message}","error":"{error}"}}"#
        );
        expected_failures.of_log(1).is_unexpected(&line)
    }

    #[test]
    fn only_disk_faults_explain_a_storage_failure() {
        let eio = "storage failed, the node stops: write failed on data/mark: \
                   Input/output error (os error 5)";
        for fault in Fault::survivable() {
            let of_the_disk = matches!(
                fault,
                Fault::PowerCut | Fault::PowerCutAll | Fault::DiskFull | Fault::DiskFailing
            );
            assert_eq!(
                is_unexpected(fault, "the node stops", eio),
                !of_the_disk,
                "{fault:?}"
            );
        }
    }

    #[test]
    fn a_failing_disk_explains_a_failed_read_but_not_damage() {
        for (cause, unexpected) in [
            ("reading 6.segment failed: Input/output error", false),
            ("task 1119 was cancelled", false),
            ("6.segment is damaged", true),
        ] {
            let message = format!("RaftCore::main error: when Read Logs: {cause}");
            assert_eq!(is_unexpected(Fault::PowerCut, &message, ""), unexpected);
        }
    }

    #[test]
    fn no_fault_explains_a_state_divergence() {
        let differs = "its state differs from the leader's at log index 7";
        for fault in Fault::survivable() {
            for message in [
                "the node stops",
                "when Write Apply(LogId)",
                "RaftCore::main error: when Write Apply(LogId)",
                "openraft says something new",
            ] {
                assert!(is_unexpected(fault, message, differs), "{fault:?}");
            }
        }
    }

    #[test]
    fn a_failing_disk_explains_a_raft_core_stop_but_a_restart_does_not() {
        let stopped = "stream_append: RaftCore stopped";
        assert!(is_unexpected(Fault::RollingRestart, stopped, ""));
        assert!(!is_unexpected(Fault::DiskFailing, stopped, ""));
    }

    #[test]
    fn only_injected_damage_is_explained() {
        let damaged = "segments/1.segment is damaged at byte 9510";
        let stops = |fault| is_unexpected(fault, "the node stops", damaged);
        assert!(!stops(Fault::Damage));
        assert!(stops(Fault::PowerCut) && stops(Fault::DiskFailing) && stops(Fault::KillAll));
    }
}
