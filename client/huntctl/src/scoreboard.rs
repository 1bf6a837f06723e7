//! Paged reading of a scoreboard.

use huntlog_client::{CallError, Client, proto};

/// The maximum number of rows to request at once.
const PAGE: u32 = 10_000;

/// Fetches the best `limit` rows (all when 0). Returns the last page with the rows of all pages.
pub(crate) async fn fetch(
    client: &Client,
    hunt: &str,
    limit: u64,
    at: Option<proto::Moment>,
) -> Result<proto::GetScoreboardResponse, CallError> {
    let wanted = if limit == 0 { u64::MAX } else { limit };
    let mut rows = Vec::new();
    loop {
        let left = wanted - rows.len() as u64;
        let request = proto::GetScoreboardRequest {
            partition: client.partition(),
            hunt: hunt.to_owned(),
            page_size: u32::try_from(left).unwrap_or(PAGE).min(PAGE),
            skip: rows.len() as u64,
            at,
            ..Default::default()
        };
        let mut page = client.scoreboard(request).await?;
        let got = page.rows.len();
        rows.append(&mut page.rows);
        if got == 0 || rows.len() as u64 >= wanted.min(page.total) {
            return Ok(proto::GetScoreboardResponse { rows, ..page });
        }
    }
}
