//! The platform's operations without /proc and pidfds, as on macOS.

use std::fs::File;
use std::io;
use std::process::Command;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};

/// The directory that lists this process's open descriptors.
pub(crate) const DESCRIPTORS: &str = "/dev/fd";

/// Whether `SO_REUSEADDR` lets a socket listen on an address that an idle socket has bound.
pub(crate) const CAN_LISTEN_ON_BOUND_PORT: bool = false;

pub(crate) fn own_program() -> io::Result<std::path::PathBuf> {
    std::env::current_exe()
}

/// A process's pid. The caller checks with [`identify`] that the pid has not been reused.
pub(crate) struct ProcessHandle(Pid);

impl ProcessHandle {
    pub(crate) fn open(pid: Pid) -> Result<Self, Errno> {
        Ok(Self(pid))
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<(), Errno> {
        kill_process(self.0, signal)
    }
}

/// Returns the pid and the start time; `None` if the process has ended.
pub(crate) fn identify(pid: Pid) -> io::Result<Option<String>> {
    // The time has to read the same in every shell.
    let output = Command::new("/bin/ps")
        .args(["-o", "stat=", "-o", "lstart=", "-p", &pid.to_string()])
        .env_clear()
        .env("TZ", "UTC0")
        .output()?;
    // For an unknown pid, ps fails without a message.
    if !output.status.success() && !output.stderr.is_empty() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
    }
    let line = String::from_utf8_lossy(&output.stdout);
    Ok(match line.trim().split_once(' ') {
        Some((state, start)) if !state.starts_with('Z') => Some(format!("{pid} {}", start.trim())),
        _ => None,
    })
}

pub(crate) fn drop_cached(_: &File) -> io::Result<()> {
    Err(io::Error::other("emptying the page cache needs Linux"))
}

#[cfg(test)]
mod tests {
    use rustix::process::{WaitId, WaitIdOptions, waitid};

    use super::*;

    #[test]
    #[ignore = "needs ps: scripts/test --ci"]
    fn a_process_keeps_its_identity_until_it_ends() {
        let mut child = Command::new("sleep").arg("60").spawn().expect("started");
        let pid = Pid::from_child(&child);
        let identity = || identify(pid).expect("ps runs");
        let first = identity().expect("it runs");
        assert!(first.starts_with(&format!("{pid} ")), "{first}");

        let handle = ProcessHandle::open(pid).expect("opened");
        handle.signal(Signal::STOP).expect("sent");
        assert_eq!(identity(), Some(first));

        handle.signal(Signal::KILL).expect("sent");
        waitid(
            WaitId::Pid(pid),
            WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
        )
        .expect("ended");
        assert_eq!(identity(), None, "a zombie");
        child.wait().expect("reaped");
        assert_eq!(identity(), None);
    }
}
