//! The platform's operations on Linux.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::fs::{Advice, fadvise};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// The directory that lists this process's open descriptors.
pub(crate) const DESCRIPTORS: &str = "/proc/self/fd";

/// Whether `SO_REUSEADDR` lets a socket listen on an address that an idle socket has bound.
pub(crate) const CAN_LISTEN_ON_BOUND_PORT: bool = true;

/// Returns a path of this program that stays valid if its file is replaced.
pub(crate) fn own_program() -> io::Result<PathBuf> {
    Ok("/proc/self/exe".into())
}

/// A descriptor that keeps referring to one process if the pid is reused.
pub(crate) struct ProcessHandle(OwnedFd);

impl ProcessHandle {
    pub(crate) fn open(pid: Pid) -> Result<Self, Errno> {
        pidfd_open(pid, PidfdFlags::empty()).map(Self)
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<(), Errno> {
        pidfd_send_signal(&self.0, signal)
    }
}

/// Returns the pid, the start time and the boot id, which no two processes share; `None` if the
/// process has ended.
pub(crate) fn identify(pid: Pid) -> io::Result<Option<String>> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    let stat = match fs::read(format!("/proc/{pid}/stat")) {
        Ok(text) => Stat::from_read(text.as_slice()).map_err(io::Error::other)?,
        Err(error) => match Errno::from_io_error(&error) {
            Some(Errno::NOENT | Errno::SRCH | Errno::ACCESS | Errno::PERM) => return Ok(None),
            _ => return Err(error),
        },
    };
    // In a container, nobody may reap a zombie. Its files are closed once its threads are gone.
    if matches!(stat.state, 'Z' | 'X') && stat.num_threads <= 1 {
        return Ok(None);
    }
    Ok(Some(format!("{pid} {} {}", stat.starttime, boot.trim())))
}

pub(crate) fn drop_cached(file: &File) -> io::Result<()> {
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}
