//! The periods in which a node is allowed to exit or to log certain errors. Such failures are
//! expected during a fault on that node, and for a short time afterwards. Any other exit or error
//! is reported as a finding.

use std::process::ExitStatus;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use prost_types::Timestamp;
use serde_json::Value;

/// The time after a fault during which a node may still log errors because of it. The
/// node starts again and reads its data in that time.
const MARGIN: Duration = Duration::from_secs(10);

/// The exit statuses and log lines that a fault explains.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Expected {
    /// The allowed exit statuses. A panic's status is never allowed, nor is death by a signal
    /// that the harness did not send.
    pub(crate) statuses: &'static [i32],
    /// The allowed log lines at level ERROR.
    pub(crate) errors: &'static [&'static [LogPattern]],
}

/// An expected line of a log.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LogPattern {
    /// The beginning of the message.
    pub(crate) begins: &'static str,
    /// The possible causes. The line has to contain one of them.
    pub(crate) because: &'static [&'static str],
}

/// All expected failures of a run: the faults by node and time.
#[derive(Debug, Default)]
pub(crate) struct ExpectedFailures {
    all: Mutex<Vec<ExpectedFailure>>,
    clocks: Mutex<Vec<WrongClock>>,
}

#[derive(Debug)]
struct ExpectedFailure {
    node: u64,
    expected: &'static Expected,
    from: SystemTime,
    /// The end of the fault; none while it persists.
    until: Option<SystemTime>,
}

/// A period during which a node's wall clock is wrong, and so are the timestamps in the
/// node's log.
#[derive(Debug)]
struct WrongClock {
    node: u64,
    ahead_s: i32,
    from: SystemTime,
    /// The end of the period; none while the clock is wrong.
    until: Option<SystemTime>,
}

impl WrongClock {
    /// Converts a timestamp in the log of `node` to real time. Returns `None` if the result is
    /// outside this period, or if the period is another node's.
    fn real(&self, node: u64, stamp: SystemTime) -> Option<SystemTime> {
        let by = Duration::from_secs(self.ahead_s.unsigned_abs().into());
        let real = match self.ahead_s > 0 {
            true => stamp - by,
            false => stamp + by,
        };
        let over = self.until.is_some_and(|until| real > until);
        (self.node == node && real >= self.from && !over).then_some(real)
    }
}

impl Expected {
    fn explains(&self, message: &str, line: &str) -> bool {
        let mut all = self.errors.iter().copied().flatten();
        all.any(|pattern| {
            let mut causes = pattern.because.iter();
            message.starts_with(pattern.begins) && causes.any(|cause| line.contains(cause))
        })
    }
}

impl ExpectedFailure {
    fn holds(&self, node: u64, at: SystemTime) -> bool {
        let over = self.until.is_some_and(|until| at > until + MARGIN);
        self.node == node && at >= self.from && !over
    }
}

impl ExpectedFailures {
    /// Allows the exit statuses and log lines in `expected` on these nodes. The period
    /// begins at the time `from`.
    pub(crate) fn begin(&self, nodes: &[u64], expected: &'static Expected, from: SystemTime) {
        self.all().extend(nodes.iter().map(|node| ExpectedFailure {
            node: *node,
            expected,
            from,
            until: None,
        }));
    }

    /// Ends the period in which `expected` is allowed on `nodes`.
    pub(crate) fn end(&self, nodes: &[u64], expected: &'static Expected) {
        let now = SystemTime::now();
        let mut all = self.all();
        let open = all.iter_mut().filter(|failure| {
            failure.until.is_none()
                && nodes.contains(&failure.node)
                && *failure.expected == *expected
        });
        for failure in open {
            failure.until = Some(now);
        }
    }

    /// Notes that the clock of `node` is about to be ahead by `ahead_s` seconds, or
    /// behind if that is negative.
    pub(crate) fn clock_goes_wrong(&self, node: u64, ahead_s: i32) {
        self.clocks().push(WrongClock {
            node,
            ahead_s,
            from: SystemTime::now(),
            until: None,
        });
    }

    pub(crate) fn clock_is_right(&self, node: u64) {
        let mut clocks = self.clocks();
        let off = clocks
            .iter_mut()
            .filter(|clock| clock.node == node && clock.until.is_none());
        for clock in off {
            clock.until = Some(SystemTime::now());
        }
    }

    /// Whether a fault explains why `node` has just exited with this status.
    pub(crate) fn explain_end(&self, node: u64, status: ExitStatus) -> bool {
        let now = SystemTime::now();
        let all = self.all();
        let mut holding = all.iter().filter(|failure| failure.holds(node, now));
        status
            .code()
            .is_some_and(|code| holding.any(|failure| failure.expected.statuses.contains(&code)))
    }

    /// Returns a checker for the log of `node`.
    pub(crate) fn of_log(&self, node: u64) -> ExpectedLogErrors<'_> {
        ExpectedLogErrors {
            expected_failures: self,
            node,
        }
    }

    /// Whether `explain` accepts at least one expected failure of `node` at the time `at`. `at`
    /// comes from the node's clock, which may have been wrong.
    fn any(&self, node: u64, at: SystemTime, explain: impl Fn(&Expected) -> bool) -> bool {
        let clocks = self.clocks();
        let really = clocks.iter().filter_map(|clock| clock.real(node, at));
        let moments: Vec<SystemTime> = really.chain([at]).collect();
        let all = self.all();
        let mut holding = all
            .iter()
            .filter(|failure| moments.iter().any(|at| failure.holds(node, *at)));
        holding.any(|failure| explain(failure.expected))
    }

    fn clocks(&self) -> MutexGuard<'_, Vec<WrongClock>> {
        self.clocks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn all(&self) -> MutexGuard<'_, Vec<ExpectedFailure>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
pub(crate) struct ExpectedLogErrors<'a> {
    expected_failures: &'a ExpectedFailures,
    node: u64,
}

impl ExpectedLogErrors<'_> {
    /// Whether `line` reports an error or a panic that no fault explains.
    pub(crate) fn is_unexpected(&self, line: &str) -> bool {
        // A line that is not JSON has no level.
        let fields = serde_json::from_str(line).unwrap_or(Value::Null);
        let at = fields["timestamp"].as_str().and_then(time);
        if fields["level"] != "ERROR" {
            return line.contains("panicked at");
        }
        let (Some(at), Some(message)) = (at, fields["message"].as_str()) else {
            return true;
        };
        let explains = |expected: &Expected| expected.explains(message, line);
        !self.expected_failures.any(self.node, at, explains)
    }
}

fn time(text: &str) -> Option<SystemTime> {
    text.parse::<Timestamp>().ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    static FULL: Expected = Expected {
        statuses: &[1],
        errors: &[&[LogPattern {
            begins: "the node stops",
            because: &["No space left on device"],
        }]],
    };

    fn is_unexpected(expected_failures: &ExpectedFailures, node: u64, line: &str) -> bool {
        expected_failures.of_log(node).is_unexpected(line)
    }

    fn line(at: SystemTime, message: &str, error: &str) -> String {
        let timestamp = Timestamp::from(at);
        format!(
            r#"{{"timestamp":"{timestamp}","level":"ERROR","message":"{message}","error":"{error}"}}"#
        )
    }

    #[test]
    fn only_matching_errors_of_a_faults_victims_are_expected() {
        let expected_failures = ExpectedFailures::default();
        let now = SystemTime::now();
        let error = "storage failed: No space left on device";
        let stops = line(now, "the node stops", error);
        assert!(
            is_unexpected(&expected_failures, 2, &stops),
            "before any fault"
        );
        expected_failures.begin(&[2], &FULL, now);
        assert!(!is_unexpected(&expected_failures, 2, &stops));
        assert!(is_unexpected(&expected_failures, 1, &stops), "not a victim");
        let other = line(now, "the node stops", "the digest of entry 7 differs");
        assert!(
            is_unexpected(&expected_failures, 2, &other),
            "another cause"
        );
        let before = line(now - Duration::from_secs(1), "the node stops", error);
        assert!(is_unexpected(&expected_failures, 2, &before));
        expected_failures.end(&[2], &FULL);
        let soon = line(now + MARGIN / 2, "the node stops", error);
        assert!(!is_unexpected(&expected_failures, 2, &soon));
        let late = line(now + MARGIN * 2, "the node stops", error);
        assert!(is_unexpected(&expected_failures, 2, &late));
    }

    #[test]
    fn failures_stay_expected_while_a_nodes_clock_is_skewed() {
        for ahead_s in [1_800, -1_800] {
            let stamp = |real: SystemTime| match ahead_s > 0 {
                true => real + Duration::from_secs(1_800),
                false => real - Duration::from_secs(1_800),
            };
            let expected_failures = ExpectedFailures::default();
            let full = |at| line(at, "the node stops", "No space left on device");
            expected_failures.begin(&[1, 2], &FULL, SystemTime::now());
            let before = SystemTime::now();
            expected_failures.clock_goes_wrong(1, ahead_s);
            let wrong = full(stamp(SystemTime::now() + Duration::from_secs(1)));
            assert!(!is_unexpected(&expected_failures, 1, &wrong));
            expected_failures.clock_is_right(1);
            expected_failures.end(&[1, 2], &FULL);
            assert!(
                !is_unexpected(&expected_failures, 1, &full(before)),
                "when it was right"
            );
            assert!(
                is_unexpected(&expected_failures, 1, &wrong),
                "it is right again"
            );
            let early = full(stamp(before - Duration::from_secs(1)));
            assert!(
                is_unexpected(&expected_failures, 1, &early),
                "it was right still"
            );
            let of_another = full(stamp(before));
            assert!(
                is_unexpected(&expected_failures, 2, &of_another),
                "{ahead_s}"
            );
        }
    }

    #[test]
    fn no_fault_explains_a_panic() {
        let expected_failures = ExpectedFailures::default();
        expected_failures.begin(&[1], &FULL, SystemTime::now());
        let panic = "thread 'main' panicked at src/main.rs:1: No space left on device";
        assert!(is_unexpected(&expected_failures, 1, panic));
        assert!(!is_unexpected(
            &expected_failures,
            1,
            "a line of somebody else's"
        ));
    }

    #[test]
    fn a_fault_explains_an_exit_status_and_never_a_signal() {
        let exited = |code: i32| ExitStatus::from_raw(code << 8);
        let killed = ExitStatus::from_raw(9);
        let aborted = ExitStatus::from_raw(6);
        let expected_failures = ExpectedFailures::default();
        assert!(!expected_failures.explain_end(1, exited(1)));
        expected_failures.begin(&[1], &FULL, SystemTime::now());
        assert!(expected_failures.explain_end(1, exited(1)));
        assert!(!expected_failures.explain_end(2, exited(1)));
        for status in [exited(0), exited(101), killed, aborted] {
            assert!(!expected_failures.explain_end(1, status), "{status}");
        }
    }
}
