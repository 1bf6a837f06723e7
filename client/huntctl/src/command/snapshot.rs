//! Snapshots.

use serde_json::json;

use super::nodes::only;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::security::Destination;

pub(crate) async fn run(
    destination: &Destination,
    format: Format,
    node: Option<String>,
) -> Result<(), Failure> {
    let node = destination.choose_node(node)?;
    let answer = only(&node, &destination.options)?.take_snapshot().await?;
    match format {
        Format::Json => output::json(&json!({
            "node": node,
            "log_index": answer.log_index,
            "size_bytes": answer.size_bytes,
        })),
        Format::Table => output::line(&format!(
            "{node}: snapshot of log index {}, {} bytes",
            answer.log_index, answer.size_bytes
        )),
    }
}
