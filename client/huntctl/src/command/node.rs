//! Commands that drain a node, put it back into service, or make it reload its files.

use crate::nodes::only;
use huntlog_client::Client;
use huntlog_util::time::format_time_if;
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
    let (Drain(target) | Undrain(target) | Reload(target)) = &command;
    let node = destination.choose_node(target.node.clone()).await?;
    let client = only(&node, &destination.options)?;
    match command {
        Drain(_) => drain_node(&client, format, &node, false).await,
        Undrain(_) => drain_node(&client, format, &node, true).await,
        Reload(_) => reload_files(&client, format, &node).await,
    }
}

async fn drain_node(
    client: &Client,
    format: Format,
    node: &str,
    undo: bool,
) -> Result<(), Failure> {
    let before = client.status().await?.draining;
    let response = client.drain_node(undo).await?;
    if response.draining == before {
        output::print_message("nothing changed");
    }
    let state = match response.draining {
        true => "drained",
        false => "in service",
    };
    match format {
        Format::Json => output::json(&json!({
            "node": node,
            "node_id": response.node_id,
            "draining": response.draining,
        })),
        Format::Table => output::line(&format!("{node}: node {} is {state}", response.node_id)),
    }
}

async fn reload_files(client: &Client, format: Format, node: &str) -> Result<(), Failure> {
    let response = client.reload_node().await?;
    let expiry = format_time_if(response.certificate_expires_at.as_ref());
    match format {
        Format::Json => output::json(&json!({
            "node": node,
            "node_id": response.node_id,
            "faults": response.faults,
            "access_hash": response.access_hash,
            "certificate_expires_at": expiry,
        }))?,
        Format::Table => output::line(&format!(
            "{node}: node {} has reloaded its files; active: access rules {}, {}",
            response.node_id,
            response.access_hash,
            expiry.map_or("no TLS".to_owned(), |end| format!(
                "certificates until {end}"
            ))
        ))?,
    }
    if response.faults.is_empty() {
        return Ok(());
    }
    let faults = response.faults.join("\n");
    Err(Failure::Refused(format!(
        "these files are invalid, so the node keeps their previous versions; fix them and reload:\n{faults}"
    )))
}
