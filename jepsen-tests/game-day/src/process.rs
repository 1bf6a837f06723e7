//! The CPU time and memory of a Linux process, and its abrupt end.

#![expect(
    unsafe_code,
    reason = "std has no clocks or signals for other processes"
)]

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) struct Process(libc::pid_t);

impl Process {
    pub(crate) fn own() -> Self {
        Self(std::process::id().cast_signed())
    }

    /// Reads the process's CPU clock. In /proc, `stat` has steps of 10 ms, and `schedstat` forgets
    /// the threads that have ended.
    pub(crate) fn cpu_time(self) -> Result<Duration> {
        let mut clock = 0;
        let mut time = libc::timespec {
            tv_sec: 0,
            tv_nsec: 0,
        };
        // SAFETY: both calls only write to the local variable that they are given.
        let is_read = unsafe {
            libc::clock_getcpuclockid(self.0, &raw mut clock) == 0
                && libc::clock_gettime(clock, &raw mut time) == 0
        };
        ensure!(is_read, "process {} has ended", self.0);
        Ok(Duration::new(
            time.tv_sec.try_into()?,
            time.tv_nsec.try_into()?,
        ))
    }

    pub(crate) fn peak_memory_mb(self) -> Result<u64> {
        Ok(self.status_kb("VmHWM:")? / 1_000)
    }

    /// Returns the resident memory without mapped files.
    pub(crate) fn memory_kb(self) -> Result<u64> {
        self.status_kb("RssAnon:")
    }

    fn status_kb(self, field: &str) -> Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0))?;
        let value = status
            .lines()
            .find_map(|line| line.strip_prefix(field)?.strip_suffix("kB"));
        let kib: u64 = value.context("the process has ended")?.trim().parse()?;
        Ok(kib * 1024 / 1_000)
    }

    /// Sends SIGKILL. With `huntctl cluster kill`, the moment would be known only roughly.
    pub(crate) fn kill(self) -> Result<()> {
        // SAFETY: the call touches no memory.
        let status = unsafe { libc::kill(self.0, libc::SIGKILL) };
        ensure!(status == 0, "process {} has ended", self.0);
        Ok(())
    }
}
