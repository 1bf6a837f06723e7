//! A process's memory as Linux counts it: the resident set, including the pages of its binary.

use std::fs;
use std::io;

/// The peak memory of the process `pid`.
///
/// # Errors
/// When the process does not run any more.
pub fn peak_bytes(pid: u32) -> io::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .and_then(|peak| peak.trim().strip_suffix(" kB")?.parse::<u64>().ok())
        .map(|kib| kib * 1024)
        // A zombie's status file lacks this line.
        .ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))
}

/// Resets the peak memory of the process `pid` to its current memory.
///
/// # Errors
/// When the process does not run any more, or is another user's.
pub fn forget_peak(pid: u32) -> io::Result<()> {
    // Writing 5 resets the peak: see the man page proc_pid_clear_refs(5).
    fs::write(format!("/proc/{pid}/clear_refs"), "5")
}
