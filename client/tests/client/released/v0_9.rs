//! A frozen program: what v0.9.0 added.

use huntlog_client::{CallError, Client, Cut, LogStream, Refusal, VectorCursor, proto};

pub async fn cursor(c: &Client) -> Result<Option<String>, CallError> {
    let id: String = c.cluster_id().await?;
    let cursor = VectorCursor::from(vec![0_u64]).with_cluster_id(&id);
    let () = c.check_cursor(&cursor).await?;
    Ok(cursor.cluster_id().map(str::to_owned))
}

pub fn lost_from(refusal: &Refusal) -> Option<(u64, u64)> {
    let Cut { log_index, offset } = refusal.cut(0_u32)?;
    Some((log_index, offset))
}

pub async fn copy(c: &Client) -> Result<proto::RecordBackupResponse, CallError> {
    let mut log: LogStream = c.read_log(proto::ReadLogRequest::default()).await?;
    let _: Option<proto::read_log_response::Part> = log.next().await?;
    c.record_backup(false).await
}
