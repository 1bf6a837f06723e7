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
        let before = client.status().await?.partitions;
        let answer = client.transfer_leader(to).await?;
        let after = (client.partition(), answer.leader_id, answer.term);
        let note = match before
            .iter()
            .any(|it| (it.partition, it.leader_id, it.term) == after)
        {
            true => "; nothing changed",
            false => "",
        };
        Ok((
            json!({"leader_id": answer.leader_id, "term": answer.term}),
            format!(
                "node {} leads in term {}{note}",
                answer.leader_id, answer.term
            ),
        ))
    })
    .await
}
