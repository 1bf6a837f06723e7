//! Snapshots.

use crate::nodes::only;
use serde_json::json;

use super::partitions::{call_each, placed_elsewhere};
use crate::destination::Destination;
use crate::failure::Failure;
use crate::output::Format;

pub(crate) async fn run(
    destination: &Destination,
    format: Format,
    node: Option<String>,
    partition: Option<u32>,
) -> Result<(), Failure> {
    let node = destination.choose_node(node).await?;
    let client = only(&node, &destination.options)?;
    let absent = placed_elsewhere(&client.status().await?);
    call_each(&client, format, partition, &absent, async |client| {
        let response = client.take_snapshot().await?;
        let (index, bytes) = (response.log_index, response.size_bytes);
        Ok((
            json!({"node": node, "log_index": index, "size_bytes": bytes}),
            format!("{node}: snapshot of log index {index}, {bytes} bytes"),
        ))
    })
    .await
}
