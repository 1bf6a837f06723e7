//! The standard metrics of a process, read from /proc at each scrape. Names and units follow
//! Prometheus's client libraries. The metrics for bytes read, bytes written, peak memory and
//! context switches are our own.

use std::fmt;

use procfs::process::Process;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{counter::ConstCounter, gauge::ConstGauge},
};
use rustix::process::{Resource, getrlimit};

#[derive(Debug)]
pub(super) struct ProcessCollector {
    /// The boot time, in seconds since 1970. It is read only once, because the reported value
    /// shifts whenever the clock is stepped, which would look like a restart.
    booted_seconds: u64,
}

impl ProcessCollector {
    pub(super) fn new() -> Self {
        Self {
            booted_seconds: procfs::boot_time_secs().unwrap_or_default(),
        }
    }
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        // Values that /proc does not report (hidden, or not Linux) are left out.
        let Ok(process) = Process::myself() else {
            return Ok(());
        };
        let mut put = |name: &str, help: &str, metric: &dyn EncodeMetric| {
            let encoder = encoder.encode_descriptor(name, help, None, metric.metric_type())?;
            metric.encode(encoder)
        };
        // Time, memory and threads.
        if let Ok(stat) = process.stat() {
            let ticks = stat.utime + stat.stime;
            let seconds = ticks as f64 / procfs::ticks_per_second() as f64;
            let started = self.booted_seconds as f64
                + stat.starttime as f64 / procfs::ticks_per_second() as f64;
            put(
                "process_cpu_seconds",
                "CPU time used, user and system.",
                &ConstCounter::new(seconds),
            )?;
            put(
                "process_start_time_seconds",
                "When the process started, since 1970.",
                &ConstGauge::new(started),
            )?;
            put(
                "process_resident_memory_bytes",
                "Resident memory.",
                &ConstGauge::new(stat.rss * procfs::page_size()),
            )?;
            put(
                "process_virtual_memory_bytes",
                "Virtual memory.",
                &ConstGauge::new(stat.vsize),
            )?;
            put(
                "process_threads",
                "Threads of the process.",
                &ConstGauge::new(stat.num_threads),
            )?;
        }
        if let Ok(status) = process.status()
            && let Some(peak_kib) = status.vmhwm
        {
            put(
                "process_resident_memory_peak_bytes",
                "Most memory that was ever resident.",
                &ConstGauge::new(peak_kib * 1024),
            )?;
        }
        if let Some(switches) = context_switches() {
            put(
                "process_context_switches",
                "Context switches of all threads, voluntary or not.",
                &ConstCounter::new(switches),
            )?;
        }
        // Descriptors.
        if let Ok(open) = process.fd_count() {
            put(
                "process_open_fds",
                "Open file descriptors.",
                &ConstGauge::new(open as u64),
            )?;
        }
        if let Some(max) = getrlimit(Resource::Nofile).current {
            put(
                "process_max_fds",
                "The limit of open file descriptors.",
                &ConstGauge::new(max),
            )?;
        }
        // The disk.
        if let Ok(io) = process.io() {
            put(
                "process_disk_read_bytes",
                "Bytes fetched from disk.",
                &ConstCounter::new(io.read_bytes),
            )?;
            put(
                "process_disk_written_bytes",
                "Bytes sent towards the disk.",
                &ConstCounter::new(io.write_bytes),
            )?;
        }
        Ok(())
    }
}

/// Returns the context switches of all threads. /proc has them only for threads that still run.
#[expect(unsafe_code, reason = "rustix has no getrusage")]
fn context_switches() -> Option<u64> {
    // SAFETY: `rusage` consists of integers, so zeros are valid, and the call only fills it in.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        (libc::getrusage(libc::RUSAGE_SELF, &raw mut usage) == 0).then_some(usage)
    }?;
    u64::try_from(usage.ru_nvcsw + usage.ru_nivcsw).ok()
}
