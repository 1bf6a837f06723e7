//! A frozen program: what v0.13.0 added.

use huntlog_client::{CallError, Client, Reader, Skipped, proto};

pub async fn amend(client: &Client, request: proto::AmendRequest) -> Result<bool, CallError> {
    client.observe_replays(|_percent: u64| {});
    let mut appended: u64 = 0;
    let observe = |report: &proto::AmendResponse| appended = report.appended;
    let last: proto::AmendResponse = client.amend(request, observe).await?;
    Ok(last.complete && appended > 0)
}

pub fn skipped(reader: Reader) -> Option<(u64, bool)> {
    let reader: Reader = reader.or_earliest();
    let skipped: Skipped = reader.skipped()?;
    Some((skipped.to_offset, skipped.older_elsewhere))
}
