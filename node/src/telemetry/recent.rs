//! A node's recent logs and metrics, kept in memory for the doctor and for debug bundles. They
//! may be available nowhere else: standard error goes to the supervisor, and there may be no
//! Prometheus.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits;

/// The newest log lines and slow requests, and the metrics of some minutes ago.
#[derive(Debug)]
pub struct Recent {
    /// All log lines, as JSON.
    pub lines: LineRing,
    /// The log lines of slow requests, kept separately so that other lines cannot evict them.
    pub slow_requests: LineRing,
    /// The last two samples of the encoded metrics, the older one first.
    metrics: Mutex<[Option<(Instant, String)>; 2]>,
}

impl Default for Recent {
    fn default() -> Self {
        Self {
            lines: LineRing::new(limits::LOG_RING_BYTES_MAX),
            slow_requests: LineRing::new(limits::SLOW_RING_BYTES_MAX),
            metrics: Mutex::default(),
        }
    }
}

impl Recent {
    /// Stores a sample of the current metrics. Called every
    /// [`limits::EARLIER_METRICS_INTERVAL`].
    pub(crate) fn keep_metrics(&self, encoded: String) {
        let mut kept = self.metrics.lock();
        kept[0] = kept[1].replace((Instant::now(), encoded));
    }

    /// Returns the metrics of one to two intervals ago, with their age.
    pub(crate) fn earlier_metrics(&self) -> Option<(Duration, String)> {
        let (kept, encoded) = self.metrics.lock()[0].clone()?;
        Some((kept.elapsed(), encoded))
    }
}

/// A ring buffer of the newest lines, limited in bytes. Lines are numbered from 0.
#[derive(Debug)]
pub struct LineRing {
    bytes_max: usize,
    kept: Mutex<KeptLines>,
}

#[derive(Debug, Default)]
struct KeptLines {
    lines: VecDeque<Box<str>>,
    first_number: u64,
    bytes: usize,
}

impl LineRing {
    fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            kept: Mutex::default(),
        }
    }

    pub(super) fn push_line(&self, line: &str) {
        let line = &line[..line.floor_char_boundary(limits::RING_LINE_BYTES_MAX)];
        let mut kept = self.kept.lock();
        kept.bytes += line.len();
        kept.lines.push_back(line.into());
        while kept.bytes > self.bytes_max
            && let Some(oldest) = kept.lines.pop_front()
        {
            kept.bytes -= oldest.len();
            kept.first_number += 1;
        }
    }

    /// Returns the page of lines just before line number `end`, at most
    /// [`limits::PAGE_BYTES_MAX`]. If older lines remain, also returns the `end` for the next
    /// call. Paging goes backwards, so it terminates no matter how fast new lines arrive.
    pub(crate) fn page_before(&self, end: u64) -> (Vec<String>, Option<u64>) {
        let kept = self.kept.lock();
        let count = usize::try_from(end.saturating_sub(kept.first_number));
        let count = count.unwrap_or(usize::MAX).min(kept.lines.len());
        let mut bytes = 0;
        let too_old = kept.lines.range(..count).rposition(|line| {
            bytes += line.len();
            bytes > limits::PAGE_BYTES_MAX
        });
        let start = too_old.map_or(0, |position| position + 1);
        let page = kept.lines.range(start..count).map(|line| line.to_string());
        (
            page.collect(),
            too_old.map(|_| kept.first_number + start as u64),
        )
    }
}

impl Write for &LineRing {
    /// Stores the bytes as one whole line, since `tracing` writes each line in a single call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push_line(String::from_utf8_lossy(line).trim_end());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_lines_are_kept_truncated_and_paged_without_gaps() {
        let ring = Recent::default().lines;
        let too_long = "é".repeat(limits::RING_LINE_BYTES_MAX);
        for number in 0..1_000 {
            ring.push_line(&format!("{number:03}{too_long}"));
        }
        let (mut all, mut end) = (Vec::new(), Some(u64::MAX));
        while let Some(before) = end {
            let (page, next) = ring.page_before(before);
            assert!(page.concat().len() <= limits::PAGE_BYTES_MAX);
            all.splice(..0, page.iter().map(|line| line[..3].to_owned()));
            end = next;
        }
        let fit = limits::LOG_RING_BYTES_MAX / limits::RING_LINE_BYTES_MAX;
        let newest: Vec<_> = (1_000 - fit..1_000).map(|it| it.to_string()).collect();
        assert_eq!(all, newest);
        assert_eq!(ring.page_before(5), (Vec::new(), None));
    }
}
