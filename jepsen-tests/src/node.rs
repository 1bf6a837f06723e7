//! One huntlog-node process.

use std::fs::{self, File, OpenOptions};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{
    Pid, PidfdFlags, Signal, WaitId, WaitIdOptions, kill_process, pidfd_open, waitid,
};

use tokio::process::{Child, Command};

use crate::config::NodeSpec;
use crate::memory;
use crate::network::path;

/// The time that `drop` waits for the killed process to exit. A process that is blocked on a
/// frozen disk cannot exit until the disk is thawed.
const DROP_LIMIT: Timespec = Timespec {
    tv_sec: 2,
    tv_nsec: 0,
};

/// The time to wait until all threads of a paused process have stopped.
const PAUSE_LIMIT: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    #[error("{0} is not built; run `cargo build --workspace --bins` with the same profile first")]
    NotBuilt(PathBuf),
    #[error("{what}: {source}")]
    Io {
        what: String,
        source: std::io::Error,
    },
}

impl ProcessError {
    pub(crate) fn io(what: impl Into<String>, source: std::io::Error) -> Self {
        Self::Io {
            what: what.into(),
            source,
        }
    }
}

/// The path of the workspace's binary `name`, built with the current profile. Set
/// JEPSEN_BINARIES to use another directory, such as that of a release build.
pub fn binary(name: &str) -> Result<PathBuf, ProcessError> {
    let own = std::env::current_exe()
        .map_err(|source| ProcessError::io("looking for the own binary", source))?;
    // The current binary is target/debug/huntlog-jepsen, or
    // target/debug/deps/tests-1234.
    let directory = own
        .ancestors()
        .skip(1)
        .find(|directory| !directory.ends_with("deps") && !directory.ends_with("examples"))
        .unwrap_or(Path::new("."));
    let chosen = std::env::var_os("JEPSEN_BINARIES").map(PathBuf::from);
    let path = chosen.as_deref().unwrap_or(directory).join(name);
    if path.is_file() {
        Ok(path)
    } else {
        Err(ProcessError::NotBuilt(path))
    }
}

/// A node's process, running or not. Dropping this kills the process and waits for it to exit.
#[derive(Debug)]
pub struct NodeProcess {
    spec: NodeSpec,
    environment: Vec<(String, String)>,
    /// The binary of another release. `None` stands for the workspace's own.
    program: Option<PathBuf>,
    child: Option<Child>,
    /// The exit status of a process that exited on its own. Kept until `take_own_end` is
    /// called.
    own_end: Option<ExitStatus>,
}

impl NodeProcess {
    /// Makes a node without starting it.
    pub fn new(spec: NodeSpec) -> Self {
        Self {
            spec,
            environment: Vec::new(),
            program: None,
            child: None,
            own_end: None,
        }
    }

    /// Sets an environment variable for all starts from now on.
    pub fn set_env(&mut self, key: &str, value: &str) {
        self.environment.push((key.to_owned(), value.to_owned()));
    }

    /// Sets the binary for all starts from now on.
    pub fn set_program(&mut self, program: &Path) {
        self.program = Some(program.to_owned());
    }

    pub fn spec(&self) -> &NodeSpec {
        &self.spec
    }

    /// Whether the process was started and not stopped.
    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// Whether the process is not running: it was never started, was stopped, or exited on its
    /// own.
    pub fn has_ended(&mut self) -> bool {
        match &mut self.child {
            None => true,
            Some(child) => match child.try_wait() {
                Ok(Some(status)) => {
                    self.child = None;
                    self.own_end = Some(status);
                    true
                }
                // If its status is unavailable, the process counts as running.
                Ok(None) | Err(_) => false,
            },
        }
    }

    /// Returns the exit status if the process has ended by itself since the last call of
    /// this function. The status is kept even if the process is started again, or if
    /// [`Self::kill`] finds it already dead.
    pub fn take_own_end(&mut self) -> Option<ExitStatus> {
        self.has_ended();
        self.own_end.take()
    }

    /// Starts the process, whose output is appended to the log file.
    pub fn start(&mut self) -> Result<(), ProcessError> {
        self.start_with(&[])
    }

    /// Starts the process with additional environment variables, for this start only.
    pub fn start_with(&mut self, environment: &[(&str, &str)]) -> Result<(), ProcessError> {
        let log_file = self.spec.log_file();
        let open = || -> std::io::Result<File> {
            OpenOptions::new().create(true).append(true).open(&log_file)
        };
        let failed = |source| ProcessError::io(format!("opening {}", log_file.display()), source);
        let node = match &self.program {
            Some(program) => program.clone(),
            None => binary("huntlog-node")?,
        };
        let mut command = match &self.spec.namespace {
            None => Command::new(node),
            // nsenter execs the node, so the child's process id is the node's.
            Some(namespace) => {
                let mut command = Command::new("nsenter");
                command.arg(format!("--net={}", path(namespace).display()));
                command.arg("--").arg(node);
                command
            }
        };
        let child = command
            .arg("run")
            .arg("--config")
            .arg(self.spec.config_file())
            // An inherited value would make the node write into the user's own data.
            .env_remove("HUNTLOG_NODE__DATA_DIR")
            .env("JEPSEN_FORM_AT_ONCE", "1")
            .envs(self.environment.iter().cloned())
            .envs(environment.iter().copied())
            .stdin(Stdio::null())
            .stdout(open().map_err(failed)?)
            .stderr(open().map_err(failed)?)
            .kill_on_drop(true)
            .spawn()
            .map_err(|source| ProcessError::io("starting huntlog-node", source))?;
        self.child = Some(child);
        Ok(())
    }

    /// The process id, while the process runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().and_then(Child::id)
    }

    /// The process's peak memory since its start, or since the last
    /// [`Self::forget_peak`].
    ///
    /// # Errors
    /// When the process does not run.
    pub fn peak_bytes(&self) -> Result<u64, ProcessError> {
        memory::peak_bytes(self.pid().unwrap_or_default())
            .map_err(|source| ProcessError::io("reading what a node has in memory", source))
    }

    /// Resets the peak memory to the current memory.
    ///
    /// # Errors
    /// When the process does not run.
    pub fn forget_peak(&self) -> Result<(), ProcessError> {
        memory::forget_peak(self.pid().unwrap_or_default())
            .map_err(|source| ProcessError::io("resetting a node's peak of memory", source))
    }

    fn raw_pid(&self) -> Option<Pid> {
        Pid::from_raw(i32::try_from(self.pid()?).ok()?)
    }

    /// Whether the process was started and has ended by itself. Unlike
    /// [`Self::has_ended`] this does not collect the exit status.
    pub fn has_exited(&self) -> bool {
        let Some(pid) = self.raw_pid() else {
            return false;
        };
        let look = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
        !matches!(waitid(WaitId::Pid(pid), look), Ok(None))
    }

    fn signal(&self, signal: Signal) -> Result<(), ProcessError> {
        match self.raw_pid() {
            Some(pid) => kill_process(pid, signal)
                .map_err(|error| ProcessError::io(format!("sending {signal:?}"), error.into())),
            None => Ok(()),
        }
    }

    /// Kills the process with SIGKILL and waits for its end.
    pub async fn kill(&mut self) -> Result<(), ProcessError> {
        if self.has_ended() {
            return Ok(());
        }
        self.signal(Signal::KILL)?;
        let status = self.wait().await?;
        // The process may have ended by itself before the signal.
        if status.is_some_and(|status| status.signal() != Some(Signal::KILL.as_raw())) {
            self.own_end = status;
        }
        Ok(())
    }

    /// Asks the process to stop gracefully, with SIGTERM.
    pub fn terminate(&self) -> Result<(), ProcessError> {
        self.signal(Signal::TERM)
    }

    /// Stops the process gracefully with SIGTERM, and waits for its end.
    pub async fn stop(&mut self) -> Result<Option<ExitStatus>, ProcessError> {
        self.terminate()?;
        self.wait().await
    }

    /// Freezes the process with SIGSTOP, and waits until all its threads have stopped.
    pub fn pause(&self) -> Result<(), ProcessError> {
        self.signal(Signal::STOP)?;
        // The threads stop one by one, and a thread in disk I/O stops only when the I/O
        // completes. `waitid` has no time-out, so it is polled.
        let still_runs = |pid| {
            let stopped = WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
            matches!(waitid(WaitId::Pid(pid), stopped), Ok(None))
        };
        let started = Instant::now();
        while self.raw_pid().is_some_and(still_runs) && started.elapsed() < PAUSE_LIMIT {
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Resumes the process with SIGCONT.
    pub fn resume(&self) -> Result<(), ProcessError> {
        self.signal(Signal::CONT)
    }

    pub async fn wait(&mut self) -> Result<Option<ExitStatus>, ProcessError> {
        let Some(child) = &mut self.child else {
            return Ok(None);
        };
        // If this future is dropped while it waits, `self.child` still holds the
        // process.
        let ended = child.wait().await;
        self.child = None;
        ended
            .map(Some)
            .map_err(|source| ProcessError::io("waiting for huntlog-node", source))
    }

    /// Runs `huntlog-node inspect --verify` on the data directory and returns its findings as
    /// JSON. The node has to be stopped.
    pub async fn inspect(&self) -> Result<serde_json::Value, ProcessError> {
        let what = format!("inspecting {}", self.spec.data_dir().display());
        let output = Command::new(binary("huntlog-node")?)
            .arg("inspect")
            .arg(self.spec.data_dir())
            .args(["--verify", "-o", "json"])
            .output()
            .await
            .map_err(|source| ProcessError::io(&what, source))?;
        serde_json::from_slice(&output.stdout).map_err(|_| {
            let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
            ProcessError::io(what, std::io::Error::other(stderr))
        })
    }

    /// Truncates the file with the process's output to `position` bytes.
    pub fn forget_log_from(&self, position: usize) -> Result<(), ProcessError> {
        OpenOptions::new()
            .write(true)
            .open(self.spec.log_file())
            .and_then(|file| file.set_len(position as u64))
            .map_err(|source| ProcessError::io("cutting a node's log", source))
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.spec.log_file()).unwrap_or_default()
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // The files, the disk and the network can be removed only once the process is
        // gone.
        let Some(pid) = self.raw_pid() else {
            return;
        };
        let process = pidfd_open(pid, PidfdFlags::empty());
        if self.signal(Signal::KILL).is_ok()
            && let Ok(process) = process
        {
            // Ignore the result: if the process does not exit in time, nothing more can be
            // done.
            let _ = poll(
                &mut [PollFd::new(&process, PollFlags::IN)],
                Some(&DROP_LIMIT),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(script: &str) -> NodeProcess {
        let mut node = NodeProcess::new(crate::config::spec(Path::new("."), 1));
        let child = Command::new("sh").args(["-c", script]).spawn();
        node.child = Some(child.expect("started"));
        node
    }

    async fn ended(node: &mut NodeProcess) {
        while !node.has_ended() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn a_crash_is_distinguished_from_a_kill() {
        let mut node = running("exec sleep 60");
        node.kill().await.expect("killed");
        assert_eq!(node.take_own_end(), None);

        let mut node = running("kill -SEGV $$");
        ended(&mut node).await;
        node.kill().await.expect("nothing to kill");
        let own = node.take_own_end().and_then(|status| status.signal());
        assert_eq!(own, Some(Signal::SEGV.as_raw()));
        assert_eq!(node.take_own_end(), None, "told once");
    }

    #[tokio::test]
    async fn a_node_still_runs_after_a_wait_times_out() {
        let mut node = running("exec sleep 60");
        let limit = Duration::from_millis(50);
        let stopped = tokio::time::timeout(limit, node.wait()).await;
        assert!(stopped.is_err() && node.runs());
        node.kill().await.expect("killed");
        assert_eq!(node.take_own_end(), None);
    }
}
