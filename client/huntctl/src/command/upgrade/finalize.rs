//! `cluster finalize`: the last step of an upgrade.

use huntlog_client::Client;
use serde_json::json;

use crate::failure::Failure;
use crate::output::{self, Format};
use crate::repeated::response_of;

/// Activates the highest feature level that any member supports.
pub(crate) async fn finalize(client: &Client, format: Format) -> Result<(), Failure> {
    let written = client.finalize_upgrade().await?;
    let response = response_of(written, |it| &mut it.already_done);
    let behind = &response.behind_node_ids;
    match format {
        Format::Json => output::json(&json!({
            "feature_level": response.feature_level,
            "already_done": response.already_done,
            "behind_node_ids": behind,
        })),
        Format::Table => {
            let level = response.feature_level;
            output::line(&match response.already_done {
                true => format!("feature level {level} was already active"),
                false => format!("feature level {level} is active; this cannot be undone"),
            })?;
            match behind.is_empty() {
                true => Ok(()),
                false => output::line(&format!("nodes that have not applied it yet: {behind:?}")),
            }
        }
    }
}
