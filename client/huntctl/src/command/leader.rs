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
    let mut absent = Vec::new();
    if to != 0 && client.status().await?.placement_replicas > 0 {
        let all = client.placement().await?.partitions.into_iter();
        absent.extend(
            all.filter(|it| !it.voter_ids.contains(&to))
                .map(|it| it.partition),
        );
    }
    call_each(client, format, partition, &absent, async |client| {
        let before = client.status().await?.partitions;
        let response = client.transfer_leader(to).await?;
        let after = (client.partition(), response.leader_id, response.term);
        let note = match before
            .iter()
            .any(|it| (it.partition, it.leader_id, it.term) == after)
        {
            true => "; nothing changed",
            false => "",
        };
        Ok((
            json!({"leader_id": response.leader_id, "term": response.term}),
            format!(
                "node {} leads in term {}{note}",
                response.leader_id, response.term
            ),
        ))
    })
    .await
}
