//! The calls that a backup makes.

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use huntlog_backup::{entry_id, known_digest, log_id};
use huntlog_machine::encode_backup_time;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_proto::v1::{self, read_log_response::Part};
use huntlog_raft::{LogId, PartitionId};
use tonic::{Response, Status};

use super::AdminApi;
use super::members::{RpcResult, forward};
use crate::api::append::committed;
use crate::api::read::read_mark;
use crate::errors::{ApiError, Operation, refused};
use crate::partition::{LogCopy, LogPart, Partition};
use crate::routing::{Call, Route};
use crate::wire::{InvalidRequest, ReadLevel, consistency_from_proto, timestamp_of_ms};

pub(super) type LogStream = BoxStream<'static, Result<v1::ReadLogResponse, Status>>;

impl AdminApi {
    pub(super) async fn stream_log(
        &self,
        request: v1::ReadLogRequest,
        call: Call,
    ) -> Result<LogStream, ApiError> {
        let partition = self.context.to_read(PartitionId(request.partition))?;
        if !call.knows_pools && !self.context.partitions().refresh_layout().pools.is_empty() {
            return Err(ApiError::BackupOmitsPools);
        }
        let permit = self.context.budgets().reserve_backup_read()?;
        let mut copy = partition.copy_log();
        let level = consistency_from_proto(request.consistency);
        let asked_at_ms = partition.replica().log_time_ms();
        if request.after.is_none() || !planted!(BackupSkipsReadIndex) {
            read_mark(&partition, level, &call).await?;
        }

        // Only applied entries are known to be committed (I22).
        let view = partition.replica().machine().view().clone();
        let (Some(mut last), Some(check)) = (view.last_applied(), view.digest()) else {
            return Err(ApiError::Starting);
        };
        if planted!(BackupTakesUncommitted) {
            last = partition.replica().log().last().unwrap_or(last);
        }
        let snapshot = match request.after.map(log_id) {
            None => copy.open_base(view.clone()).await?,
            Some(after) => {
                check_continuation(&partition, after, last)?;
                if let Some(known) = request.digest.filter(|_| !planted!(BackupIgnoresDigest)) {
                    check_digest(&copy, known, after).await?;
                }
                copy.skip_to(after.index + 1);
                None
            }
        };
        if snapshot.is_some_and(|base| base.index > last.index) {
            // The leader's snapshot is being installed.
            return Err(ApiError::Starting);
        }

        let head = Part::Head(v1::LogHead {
            last: Some(entry_id(last)),
            digest: check.digest.0.to_vec().into(),
            end_offset: view.end_offset(),
            snapshot: snapshot.map(entry_id),
            complete_until: (level == ReadLevel::Linearizable)
                .then(|| timestamp_of_ms(asked_at_ms)),
        });
        // The transport pulls each part, so nothing is read ahead of a slow client.
        let rest = stream::try_unfold(
            (copy, view, permit),
            move |(mut copy, view, permit)| async move {
                let part = copy.next(last.index, &view).await?;
                Ok(part.map(|part| (part_to_proto(part), (copy, view, permit))))
            },
        );
        let parts = stream::iter([Ok(head)]).chain(rest);
        Ok(parts
            .map_ok(|part| v1::ReadLogResponse { part: Some(part) })
            .map_err(|error: ApiError| error.into_status(Operation::Read))
            .boxed())
    }

    pub(super) async fn set_backup_time(
        &self,
        request: v1::RecordBackupRequest,
        call: Call,
    ) -> RpcResult<v1::RecordBackupResponse> {
        let partition = self.context.to_write(PartitionId(0)).map_err(refused)?;
        if let Route::Forward(leader) = Route::of(&partition, call.forwarded).map_err(refused)? {
            return forward!(self.record_backup(request), partition, leader, call);
        }
        let receiver = partition.submit(encode_backup_time(request.forget));
        committed(receiver.map_err(refused)?, call.deadline)
            .await
            .map_err(refused)?;
        Ok(Response::new(v1::RecordBackupResponse {}))
    }
}

/// Checks that this node's log, which is committed through `last`, continues the entry `after`.
fn check_continuation(partition: &Partition, after: LogId, last: LogId) -> Result<(), ApiError> {
    let log = partition.replica().log();
    let is_other = log.id_at(after.index).is_some_and(|id| id != after);
    if is_other || after.index > last.index {
        let message = format!("this node's committed log ends at {last}, and has no entry {after}");
        return Err(InvalidRequest::of_field("after", &message).into());
    }
    let (asked, earliest) = (after.index + 1, log.history_start());
    match asked < earliest {
        true => Err(ApiError::LogNotRetained { asked, earliest }),
        false => Ok(()),
    }
}

/// Checks that the caller's entries are this node's. Log ids alone repeat after a node's data was set
/// back to an older copy (I22).
async fn check_digest(
    copy: &LogCopy,
    known: v1::KnownDigest,
    after: LogId,
) -> Result<(), ApiError> {
    let index = known.log_index;
    match copy.digest_at(index).await {
        Some(own) if known_digest(index, own.0) == known => Ok(()),
        Some(own) => {
            let message = format!("this node has digest {own} at log index {index}");
            Err(InvalidRequest::of_field("digest", &message).into())
        }
        // Another node may be able to tell.
        None => Err(ApiError::LogNotRetained {
            asked: index,
            earliest: after.index + 1,
        }),
    }
}

fn part_to_proto(part: LogPart) -> Part {
    match part {
        LogPart::Snapshot(bytes) => Part::Snapshot(bytes.into()),
        LogPart::Entries(entries, digest) => {
            let entries = entries.into_iter().map(|entry| v1::LogEntry {
                id: Some(entry_id(entry.id)),
                payload: entry.payload,
            });
            Part::Entries(v1::LogEntries {
                entries: entries.collect(),
                digest: digest.map(|it| it.0.to_vec()).unwrap_or_default().into(),
            })
        }
    }
}
