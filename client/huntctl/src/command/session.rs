//! Sessions.

use std::time::Duration;

use crate::nodes::choose_partitions;
use huntlog_client::{Client, proto};
use serde_json::json;

use super::args::SessionCommand;
use crate::failure::Failure;
use crate::output::{self, Format};

pub(crate) async fn run(
    client: &Client,
    format: Format,
    command: SessionCommand,
) -> Result<(), Failure> {
    let SessionCommand::List { partition } = command;
    let count = client.layout().await?.total();
    let mut sessions = Vec::new();
    for partition in choose_partitions(count, partition)? {
        let mut page_token = String::new();
        loop {
            let request = proto::ListSessionsRequest {
                partition,
                page_size: 1_000,
                page_token,
                consistency: None,
            };
            let page = client.at(partition).sessions(request).await?;
            sessions.extend(page.sessions.into_iter().map(|it| (partition, it)));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                break;
            }
        }
    }
    let idle = |session: &proto::SessionInfo| {
        session
            .idle
            .and_then(|idle| Duration::try_from(idle).ok())
            .unwrap_or_default()
    };
    if format == Format::Json {
        let sessions = sessions.iter().map(|(partition, session)| {
            json!({
                "session": session.session,
                "partition": partition,
                "epoch": session.epoch,
                "last_sequence": session.last_sequence,
                "idle_ms": u64::try_from(idle(session).as_millis()).unwrap_or(u64::MAX),
            })
        });
        return output::json_array(sessions);
    }
    let rows = sessions.iter().map(|(partition, session)| {
        vec![
            session.session.clone(),
            session.epoch.to_string(),
            session.last_sequence.to_string(),
            format!("{:.1?}", idle(session)),
            partition.to_string(),
        ]
    });
    let mut columns = vec!["SESSION", "EPOCH#", "LAST SEQUENCE#", "IDLE#"];
    columns.extend((count > 1).then_some("PARTITION#"));
    output::table(&columns, rows)
}
