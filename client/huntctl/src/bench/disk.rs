//! Benchmark of the disk alone: a write and its fdatasync, again and again, as a node's
//! log does it for small batches. An append waits for the fdatasync of a quorum of nodes.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use rand::Rng as _;
use rustix::fs::{FallocateFlags, fallocate, fstatfs};
use tempfile::NamedTempFile;

use super::args::DiskArguments;
use super::figures::{Figures, SYNCS, add_latencies};
use super::report::Report;
use crate::failure::Failure;
use crate::run::latency::Latencies;

/// The size to which each file is preallocated, the same as for the segments of a node's log.
const FILE_BYTES: u64 = 64 << 20;

/// A node writes this many zeros ahead of its log, if its writes are small (D80).
const ZEROS_BYTES: u64 = 256 << 10;
const SMALL_WRITE_BYTES: u64 = 32 << 10;
const PAGE: [u8; 4096] = [0; 4096];

/// The shortest duration of a sync that counts as a stall.
const STALL: Duration = Duration::from_millis(50);

/// Measures syncs in the directory, once for each run.
pub(super) async fn run(arguments: &DiskArguments) -> Result<Report, Failure> {
    let mut report = Report::default();
    for _ in 0..arguments.runs {
        let directory = arguments.directory.clone();
        let (bytes, duration) = (arguments.bytes, arguments.duration);
        let failed = Failure::io(format!("measuring the disk of {}", directory.display()));
        let measured = tokio::task::spawn_blocking(move || measure(&directory, bytes, duration));
        report.add(measured.await.expect("it does not panic").map_err(failed)?);
    }
    Ok(report)
}

fn measure(directory: &Path, bytes: u32, duration: Duration) -> io::Result<Figures> {
    // Random bytes, because some file systems compress zeros to nothing.
    let mut content = vec![0; bytes as usize];
    rand::rng().fill_bytes(&mut content);
    let bytes = u64::from(bytes);
    let (mut file, mut unwritten) = segment(directory)?;
    let mut offset = 0;
    let mut times_us = Latencies::default();
    let mut stalls = 0_u32;
    let start = Instant::now();
    while start.elapsed() < duration {
        if offset + bytes > FILE_BYTES {
            (file, unwritten) = segment(directory)?;
            offset = 0;
        }
        let begun = Instant::now();
        file.as_file().write_all_at(&content, offset)?;
        offset += bytes;
        if bytes <= SMALL_WRITE_BYTES && offset > unwritten {
            let start = offset.next_multiple_of(PAGE.len() as u64);
            unwritten = (start + ZEROS_BYTES).min(FILE_BYTES);
            for at in (start..unwritten).step_by(PAGE.len()) {
                file.as_file().write_all_at(&PAGE, at)?;
            }
        }
        file.as_file().sync_data()?;
        let took = begun.elapsed();
        times_us.record(took);
        stalls += u32::from(took >= STALL);
    }
    let rate = times_us.len() as f64 / start.elapsed().as_secs_f64();
    let mut figures = Figures::from([("rate", rate), ("stalls", f64::from(stalls))]);
    add_latencies(&mut figures, SYNCS, "", &times_us);
    Ok(figures)
}

/// Creates a named file, which is removed when dropped. Also returns the offset from which it needs
/// zeros: a node writes them only into preallocated blocks of ext4 and XFS.
fn segment(directory: &Path) -> io::Result<(NamedTempFile, u64)> {
    let file = NamedTempFile::with_prefix_in("huntctl-disk-", directory)?;
    // A node also runs without preallocation.
    let is_allocated = fallocate(&file, FallocateFlags::empty(), 0, FILE_BYTES).is_ok();
    let needs_zeros = is_allocated && matches!(fstatfs(&file)?.f_type, 0xEF53 | 0x5846_5342);
    file.as_file().sync_all()?;
    File::open(directory)?.sync_all()?;
    Ok((file, if needs_zeros { 0 } else { FILE_BYTES }))
}
