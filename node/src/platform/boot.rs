//! The machine's present boot, and the file that carries a reading of its clocks across a restart.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

const CLOCK_FILE: &str = "clock";

pub(super) fn id() -> Option<String> {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    // A time namespace has a boot-time clock of its own.
    Some(id + &fs::read_to_string("/proc/self/timens_offsets").unwrap_or_default())
}

pub(super) fn uptime() -> Duration {
    // The monotonic clock of macOS goes on during a suspension, and that of Linux does not.
    let clock = cfg_select! {
        target_os = "linux" => ClockId::Boottime,
        _ => ClockId::Monotonic,
    };
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}

pub(super) fn load_clock(dir: &Path) -> Option<Vec<u8>> {
    fs::read(dir.join(CLOCK_FILE)).ok()
}

pub(super) fn store_clock(dir: &Path, record: &[u8]) -> io::Result<()> {
    let path = dir.join(CLOCK_FILE);
    let draft = path.with_extension("tmp");
    let mut file = File::create(&draft)?;
    file.write_all(record)?;
    file.sync_data()?;
    fs::rename(draft, path)
}
