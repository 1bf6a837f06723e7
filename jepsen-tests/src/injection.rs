//! Faults in the system calls of a running node, injected by strace: calls that fail,
//! are delayed, or only pretend to succeed.

use std::collections::BTreeMap;
use std::fs;
use std::io::BufRead as _;
use std::process::Stdio;
use std::sync::OnceLock;
use std::time::Duration;

use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::node::{NodeProcess, ProcessError};

const ATTACH_LIMIT: Duration = Duration::from_secs(10);

/// Faults in a node's system calls. They last until this is dropped or the node ends.
#[derive(Debug)]
pub struct Injection {
    _strace: Child,
    /// The file with strace's report of each call.
    calls: NamedTempFile,
}

impl Injection {
    /// The reason why faults cannot be injected here, or `None` if they can. The first
    /// call attaches strace to a waiting process to find out.
    pub fn unavailable() -> Option<&'static str> {
        static REASON: OnceLock<Option<String>> = OnceLock::new();
        REASON.get_or_init(|| probe().err()).as_deref()
    }

    /// Attaches to `node`. `fault` has the syntax of strace's `inject=`, such as
    /// `fdatasync:error=EIO:when=3` (the third call of each thread). `paths` limits the
    /// fault to calls on these files.
    ///
    /// # Errors
    /// When strace is missing, or is not allowed to attach.
    pub async fn attach(
        node: &NodeProcess,
        fault: &str,
        paths: &[&str],
    ) -> Result<Self, ProcessError> {
        let refused = |message: String| {
            ProcessError::io("attaching strace to a node", std::io::Error::other(message))
        };
        let Some(pid) = node.pid() else {
            return Err(refused("the node does not run".into()));
        };
        let log = NamedTempFile::with_prefix("huntlog-strace-")
            .map_err(|source| ProcessError::io("making a temporary file", source))?;
        let (calls, _) = fault.split_once(':').unwrap_or((fault, ""));
        let mut command = Command::new("strace");
        command
            .args(["-f", "-y"])
            .arg("-o")
            .arg(log.path())
            .args(["-p", &pid.to_string()])
            .arg(format!("--trace={calls}"))
            .arg(format!("--inject={fault}"))
            .args(paths.iter().flat_map(|path| ["-P", path]))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let mut strace = command
            .spawn()
            .map_err(|source| ProcessError::io("starting strace", source))?;
        let stderr = strace.stderr.take().expect("it is piped");
        let mut lines = BufReader::new(stderr).lines();
        let attached = async {
            let mut all = String::new();
            while let Ok(Some(line)) = lines.next_line().await {
                if line.contains(" attached") {
                    return Ok(());
                }
                all.push_str(&line);
            }
            Err(refused(all))
        };
        tokio::time::timeout(ATTACH_LIMIT, attached)
            .await
            .unwrap_or_else(|_| Err(refused("it takes too long".into())))?;
        // strace reports every new thread, and would block once the pipe is full. So
        // the reports are read and dropped.
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
        Ok(Self {
            _strace: strace,
            calls: log,
        })
    }

    /// The number of system calls that strace has changed or delayed so far. Calls on the audit log
    /// do not count, because a node has to keep running when they fail.
    pub fn count(&self) -> usize {
        // An unreadable report counts as empty.
        let text = fs::read_to_string(self.calls.path()).unwrap_or_default();
        count_injected(&text)
    }
}

fn count_injected(report: &str) -> usize {
    // A call that overlaps with another thread's takes two lines. Only the first names the file.
    let mut unfinished = BTreeMap::new();
    let counted = report.lines().filter(|line| {
        let thread = line.split(' ').next();
        let beginning = unfinished.remove(&thread).unwrap_or(*line);
        if line.ends_with("<unfinished ...>") {
            unfinished.insert(thread, *line);
        }
        is_injected(line) && !beginning.contains("/audit.log>")
    });
    counted.count()
}

/// Whether strace reports that it changed this call.
fn is_injected(line: &str) -> bool {
    line.ends_with("INJECTED)") || line.ends_with("DELAYED)")
}

/// Tests whether strace can attach to a child of this process, as it has to for a node.
fn probe() -> Result<(), String> {
    let mut waiting = std::process::Command::new("cat")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .map_err(|error| format!("no process to try strace on can be started: {error}"))?;
    let attached = attach_once(waiting.id());
    // `kill` fails if the process has already ended. It has to be reaped in any case.
    let _ = waiting.kill();
    let _ = waiting.wait();
    attached
}

fn attach_once(pid: u32) -> Result<(), String> {
    let mut strace = std::process::Command::new("strace")
        .args(["-o", "/dev/null", "-p", &pid.to_string()])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|_| "strace is not installed; install the package strace".to_owned())?;
    let stderr = strace.stderr.take().expect("it is piped");
    let mut all = String::new();
    let attached = std::io::BufReader::new(stderr)
        .lines()
        .map_while(Result::ok)
        .any(|line| {
            all.push_str(&line);
            line.contains(" attached")
        });
    let _ = strace.kill();
    let _ = strace.wait();
    match attached {
        true => Ok(()),
        false => Err(format!("strace is not allowed to attach: {all}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_of_the_audit_log_do_not_count() {
        let report = "\
7  fdatasync(9</data/audit.log> <unfinished ...>
8  fdatasync(5</data/mark> <unfinished ...>
7  <... fdatasync resumed>) = -1 EIO (Input/output error) (INJECTED)
8  <... fdatasync resumed>) = -1 EIO (Input/output error) (INJECTED)
7  fdatasync(5</data/mark>) = 0 (DELAYED)
7  fdatasync(9</data/audit.log>) = 0 (DELAYED)
8  fdatasync(5</data/mark>) = 0";
        assert_eq!(count_injected(report), 2);
    }

    #[test]
    #[ignore = "needs strace: scripts/test --ci"]
    fn a_failed_attach_reports_the_reason() {
        // The process does not exist, so that attaching fails.
        let refused = attach_once(u32::MAX >> 1).expect_err("there is no such process");
        assert!(
            refused.contains("not allowed to attach: strace: "),
            "{refused}"
        );
    }
}
