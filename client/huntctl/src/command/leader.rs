//! Leadership.

use huntlog_client::Client;
use serde_json::json;

use super::args::LeaderCommand;
use super::partitions::call_each;
use crate::failure::Failure;
use crate::output::Format;

pub(crate) async fn run(
    client: &Client,
    format: Format,
    command: LeaderCommand,
) -> Result<(), Failure> {
    let LeaderCommand::Transfer { to, partition } = command;
    call_each(client, format, partition, async |client| {
        let answer = client.transfer_leader(to).await?;
        Ok((
            json!({"leader_id": answer.leader_id, "term": answer.term}),
            format!("node {} leads in term {}", answer.leader_id, answer.term),
        ))
    })
    .await
}
