//! Commands that drain a node, put it back into service, or make it reload its files.

use crate::nodes::only;
use huntlog_client::Client;
use huntlog_json::time::format_time_if;
use serde_json::json;

use super::args::NodeCommand;
use crate::destination::Destination;
use crate::failure::Failure;
use crate::output::{self, Format};

pub(crate) async fn run(
    destination: &Destination,
    format: Format,
    command: NodeCommand,
) -> Result<(), Failure> {
    use NodeCommand::{Drain, Reload, Undrain};
    let (Drain { node } | Undrain { node } | Reload { node }) = &command;
    let node = destination.choose_node(node.clone())?;
    let client = only(&node, &destination.options)?;
    match command {
        Drain { .. } => drain_node(&client, format, &node, false).await,
        Undrain { .. } => drain_node(&client, format, &node, true).await,
        Reload { .. } => reload_files(&client, format, &node).await,
    }
}

async fn drain_node(
    client: &Client,
    format: Format,
    node: &str,
    undo: bool,
) -> Result<(), Failure> {
    let before = client.status().await?.draining;
    let answer = client.drain_node(undo).await?;
    if answer.draining == before {
        output::print_message("nothing changed");
    }
    let state = match answer.draining {
        true => "drained",
        false => "in service",
    };
    match format {
        Format::Json => output::json(&json!({
            "node": node,
            "node_id": answer.node_id,
            "draining": answer.draining,
        })),
        Format::Table => output::line(&format!("{node}: node {} is {state}", answer.node_id)),
    }
}

async fn reload_files(client: &Client, format: Format, node: &str) -> Result<(), Failure> {
    let answer = client.reload_node().await?;
    let expiry = format_time_if(answer.certificate_expires_at.as_ref());
    match format {
        Format::Json => output::json(&json!({
            "node": node,
            "node_id": answer.node_id,
            "faults": answer.faults,
            "access_hash": answer.access_hash,
            "certificate_expires_at": expiry,
        }))?,
        Format::Table => output::line(&format!(
            "{node}: node {} has reloaded its files; active: access rules {}, {}",
            answer.node_id,
            answer.access_hash,
            expiry.map_or("no TLS".to_owned(), |end| format!(
                "certificates until {end}"
            ))
        ))?,
    }
    if answer.faults.is_empty() {
        return Ok(());
    }
    let faults = answer.faults.join("\n");
    Err(Failure::Refused(format!(
        "these files are invalid, so the node keeps their previous versions; fix them and reload:\n{faults}"
    )))
}
