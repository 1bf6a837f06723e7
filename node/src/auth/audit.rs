//! The audit log: a line of JSON for each administrative call, organiser's event, refusal and
//! reload.
//!
//! One task writes the file. Only administrative calls wait for it, so a full or hung disk
//! holds up nothing else.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use huntlog_raft::NodeId;
use huntlog_raft::blocking::spawn_blocking;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::audit_file::{append_lines, last_lines};
use crate::errors::ApiError;
use crate::limits;
use crate::telemetry::{Condition, Health, LineRate, SecurityMetrics};

/// The fields of a line, besides `time`, `node`, and `dropped`: the number of lines that are
/// missing before it.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct AuditLine {
    /// `start`, `call`, `result`, `append`, `refused`, `outsider`, `closed`, `reload`, `resumed` or
    /// `placement`.
    pub(crate) event: &'static str,
    pub(crate) identity: Option<String>,
    pub(crate) remote: Option<SocketAddr>,
    /// The node that has forwarded the request.
    pub(crate) via: Option<NodeId>,
    /// The method, or the port if no gRPC request was made.
    pub(crate) method: Option<&'static str>,
    /// The id that a `call` shares with its `result`.
    pub(crate) request: Option<String>,
    pub(crate) arguments: Option<String>,
    /// `OK`, or the stable name of the failure.
    pub(crate) outcome: Option<String>,
    pub(crate) reason: Option<String>,
}

/// The event and the identity of a line.
type Source = (&'static str, Option<String>);
type Reply<T> = oneshot::Sender<Result<T, String>>;

pub(crate) enum AuditJob {
    Write(Value, Option<Reply<()>>),
    Tail(usize, Reply<Vec<String>>),
}

pub(crate) struct Audit {
    node: NodeId,
    /// `None` on a host that keeps no audit log.
    path: Option<PathBuf>,
    jobs: mpsc::Sender<AuditJob>,
    /// The rate limits on refusal lines. Each identity has its own, so that it cannot crowd out
    /// another's refusals. Unauthenticated callers share one entry.
    refusals: Mutex<BTreeMap<Source, (LineRate<1>, LineRate<60>)>>,
    metrics: SecurityMetrics,
}

impl Audit {
    /// Creates the log, and the queue that [`Self::write_queue`] has to be run with.
    pub(crate) fn new(
        node: NodeId,
        path: Option<PathBuf>,
        metrics: SecurityMetrics,
    ) -> (Self, mpsc::Receiver<AuditJob>) {
        let (jobs, queue) = mpsc::channel(limits::AUDIT_QUEUE_LINES_MAX);
        let refusals = Mutex::default();
        (
            Self {
                node,
                path,
                jobs,
                refusals,
                metrics,
            },
            queue,
        )
    }

    fn encode_line(&self, line: &AuditLine) -> Value {
        let Ok(Value::Object(mut fields)) = serde_json::to_value(line) else {
            unreachable!("a struct is an object");
        };
        let time = prost_types::Timestamp::from(SystemTime::now());
        fields.insert("time".into(), time.to_string().into());
        fields.insert("node".into(), self.node.0.into());
        fields.retain(|_, value| {
            if let Value::String(text) = value {
                text.truncate(text.floor_char_boundary(limits::AUDIT_VALUE_BYTES_MAX));
            }
            !value.is_null()
        });
        Value::Object(fields)
    }

    fn count_dropped(&self) {
        self.metrics.audit_lines_dropped.inc();
    }

    /// Queues a line without waiting.
    pub(crate) fn note_line(&self, line: &AuditLine) {
        match self.jobs.try_reserve() {
            _ if self.path.is_none() => {}
            Ok(room) => room.send(AuditJob::Write(self.encode_line(line), None)),
            Err(_) => self.count_dropped(),
        }
    }

    /// Queues the line of an append without waiting. A burst of them leaves room in the queue, so
    /// that administration is not refused.
    pub(crate) fn note_append(&self, line: &AuditLine) {
        match self.jobs.capacity() > limits::AUDIT_QUEUE_LINES_MAX / 16 {
            true => self.note_line(line),
            false => self.count_dropped(),
        }
    }

    /// Queues a line that callers can trigger at any rate. Drops it if the rate limit is exceeded.
    pub(crate) fn note_refusal(&self, line: &AuditLine) {
        let mut sources = self.refusals.lock();
        if sources.len() > huntlog_access::IDENTITIES_MAX {
            sources.clear();
        }
        let (second, minute) = sources
            .entry((line.event, line.identity.clone()))
            .or_default();
        let admitted = second.admit_line(limits::AUDIT_REFUSALS_PER_SECOND_MAX)
            && minute.admit_line(limits::AUDIT_REFUSALS_PER_MINUTE_MAX);
        match admitted {
            true => self.note_line(line),
            false => self.count_dropped(),
        }
    }

    /// Waits until `line` is on disk.
    pub(crate) async fn write_line(&self, line: &AuditLine) -> Result<(), ApiError> {
        self.ask_writer(|reply| AuditJob::Write(self.encode_line(line), Some(reply)))
            .await
    }

    /// Returns the last `count` lines, those that are still queued included.
    pub(crate) async fn last_lines(&self, count: usize) -> Result<Vec<String>, ApiError> {
        self.ask_writer(|reply| AuditJob::Tail(count, reply)).await
    }

    /// Waits until the queued lines are written, or for [`limits::AUDIT_TIMEOUT`].
    pub(crate) async fn flush_queue(&self) {
        let _ = self.last_lines(0).await;
    }

    async fn ask_writer<T: Default>(
        &self,
        job: impl FnOnce(Reply<T>) -> AuditJob,
    ) -> Result<T, ApiError> {
        let Some(path) = &self.path else {
            return Ok(T::default());
        };
        let (reply, answer) = oneshot::channel();
        // A full queue drops `reply`, which ends the wait.
        let _ = self.jobs.try_send(job(reply));
        let answer = timeout(limits::AUDIT_TIMEOUT, answer)
            .await
            .ok()
            .and_then(Result::ok);
        let answer = answer.unwrap_or_else(|| Err(hangs(path)));
        answer.map_err(|fault| ApiError::AuditUnavailable(format!("node {}, {fault}", self.node)))
    }

    /// Runs the jobs of `queue`, and warns while the file cannot be written.
    pub(crate) async fn write_queue(&self, mut queue: mpsc::Receiver<AuditJob>, health: &Health) {
        let Some(path) = &self.path else { return };
        let (mut failing, mut reported, mut is_sync_due) = (false, 0, false);
        loop {
            let job = tokio::select! {
                Some(job) = queue.recv() => Some(job),
                // Retry a failing file, or the warning would last until the next audited call.
                () = tokio::time::sleep(limits::REVIEW_INTERVAL), if failing => None,
                else => return,
            };
            let is_probe = job.is_none();
            let (mut line, reply) = match job {
                Some(AuditJob::Write(line, reply)) => (line, reply),
                Some(AuditJob::Tail(count, reply)) => {
                    if std::mem::take(&mut is_sync_due) {
                        let _ = on_disk(path, |path| append_lines(path, "", true)).await;
                    }
                    let _ = reply.send(on_disk(path, move |path| last_lines(path, count)).await);
                    continue;
                }
                None => (
                    self.encode_line(&AuditLine {
                        event: "resumed",
                        ..AuditLine::default()
                    }),
                    None,
                ),
            };
            let dropped = self.metrics.audit_lines_dropped.get();
            if dropped > reported {
                line["dropped"] = (dropped - reported).into();
            }
            // Refusals are not synced, or an unauthenticated caller could keep the disk busy.
            is_sync_due |= !["refused", "outsider", "closed"]
                .iter()
                .any(|it| line["event"] == *it);
            // Lines that nobody waits for share one sync.
            let sync = (reply.is_some() || queue.is_empty()) && std::mem::take(&mut is_sync_due);
            let line = format!("{line}\n");
            let mut writing =
                std::pin::pin!(on_disk(path, move |path| append_lines(path, &line, sync)));
            let written = match timeout(limits::AUDIT_TIMEOUT, &mut writing).await {
                Ok(written) => written,
                Err(_) => {
                    health.set_warning(Condition::AuditUnavailable, Some(hangs(path)));
                    writing.await
                }
            };
            failing = written.is_err();
            if !failing {
                self.metrics.audit_lines.inc();
                reported = dropped;
            } else if !is_probe {
                self.count_dropped();
            }
            health.set_warning(Condition::AuditUnavailable, written.clone().err());
            if let Some(reply) = reply {
                let _ = reply.send(written);
            }
        }
    }
}

fn hangs(path: &Path) -> String {
    format!("{}: the disk does not respond", path.display())
}

async fn on_disk<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    let file = path.to_owned();
    let done = spawn_blocking(move || work(&file)).await;
    let done = done.unwrap_or_else(|panic| Err(io::Error::other(panic.to_string())));
    done.map_err(|error| format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn refusals_under_the_per_second_limit_hit_the_per_minute_limit() {
        let (audit, queue) = Audit::new(NodeId(1), Some("log".into()), SecurityMetrics::default());
        for minutes in 1..=2 {
            for _ in 0..120 {
                audit.note_refusal(&AuditLine::default());
                tokio::time::advance(Duration::from_millis(500)).await;
            }
            assert_eq!(queue.len(), minutes * limits::AUDIT_REFUSALS_PER_MINUTE_MAX);
        }
    }
}
