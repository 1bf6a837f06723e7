//! Appending, reading and following events.

use huntlog_client::{Client, Conditions, proto};
use huntlog_proto::LATEST;
use huntlog_util::time::format_time;
use serde_json::json;

use super::args::{EventCommand, RangeArguments};
use super::event_file::Session;
use super::event_spool::Spool;
use super::selection::{note_skipped, read_request};
use super::{event_file, export};
use crate::append::{append_keyed, append_one, describe_effect};
use crate::destination::Destination;
use crate::failure::Failure;
use crate::interrupt::{interruptible, unless_interrupted};
use crate::output::{self, Format};

pub(crate) async fn run(
    destination: &Destination,
    format: Format,
    command: EventCommand,
) -> Result<(), Failure> {
    let client = &destination.client()?;
    match command {
        EventCommand::Append {
            event,
            file,
            session,
            resume,
            skip,
            atomic,
            expect,
            key,
            short_window,
        } => {
            let spool = Spool::read(event, file, skip).await?;
            let conditions = Conditions {
                expected: expect,
                atomic,
            };
            if let Some(key) = key {
                let client = if short_window {
                    &client.with_short_keys()
                } else {
                    client
                };
                let events = spool.into_batch()?;
                let append = append_keyed(client, format, &key, events, conditions);
                return unless_interrupted(append).await;
            }
            let session = Session {
                is_resumable: resume.is_some(),
                // The suffix keeps a `--session` of the same name from overwriting the progress.
                name: resume
                    .map(|name| format!("{name}.resume"))
                    .or(session)
                    .unwrap_or_else(|| destination.throwaway_session()),
            };
            let is_one_batch = conditions != Conditions::default();
            if is_one_batch || spool.count == 1 && !session.is_resumable {
                let events = spool.into_batch()?;
                let append = append_one(client, format, &session.name, events, conditions);
                return unless_interrupted(append).await;
            }
            event_file::append(client, format, &session, spool).await
        }
        EventCommand::Read {
            from,
            with_cluster_id: _,
            limit,
            from_revision,
            range,
            filter,
        } => {
            let request = proto::ReadAllRequest {
                max_events: if range.start.last.is_some() { 0 } else { limit },
                from_revision: from_revision.unwrap_or(0),
                ..read_request(from, range, filter)?
            };
            read(client, format, request).await
        }
        EventCommand::Export {
            format,
            from,
            range,
            filter,
        } => export::events(client, format, read_request(from, range, filter)?).await,
        EventCommand::Tail {
            from,
            with_cluster_id: _,
            limit,
            start,
            filter,
        } => {
            let range = RangeArguments {
                start,
                until_time: None,
            };
            let request = read_request(from, range, filter)?;
            tail(client, format, request, limit.unwrap_or(u64::MAX)).await
        }
    }
}

/// Prints events as they are committed. At the end, prints the position to continue from.
async fn tail(
    client: &Client,
    format: Format,
    request: proto::ReadAllRequest,
    limit: u64,
) -> Result<(), Failure> {
    let start = if request.last > 0 {
        print_all(client, format, request.clone()).await?.cursor
    } else if request.start.is_empty() && request.from_time.is_none() {
        LATEST.to_owned()
    } else {
        request.start
    };
    let subscribing = client.subscribe_all_with(proto::SubscribeAllRequest {
        start,
        filter: request.filter,
        from_time: request.from_time,
        partition: request.partition,
        ..Default::default()
    });
    let mut subscription = subscribing.await?;
    let count = client.layout().await?.total();
    note_skipped(subscription.skipped(), count);
    let following = async {
        for _ in 0..limit {
            print(format, &subscription.next().await?, count)?;
        }
        Ok(())
    };

    // If writing the output failed, the cursor is already past an event that was not printed.
    let ended = interruptible(following).await;
    if !matches!(ended, Err(Failure::Io { .. })) {
        let from = subscription.cursor();
        output::print_message(&format!("continue with --from {from}"));
    }
    ended
}

/// Prints the events of a read. If the limit ends it before the end of the log, says how to continue.
async fn read(
    client: &Client,
    format: Format,
    request: proto::ReadAllRequest,
) -> Result<(), Failure> {
    let has_last = request.last > 0;
    // Only a reader that names its first revision is sure to have missed no event.
    let has_revision = request.from_revision > 0;
    let end = print_all(client, format, request).await?;
    if let Some(revision) = end.revision.filter(|_| has_revision) {
        output::print_message(&format!("the hunt is at revision {revision}"));
    }
    let from = end.cursor;
    if has_last {
        output::print_message(&format!("continue with --from {from}"));
    } else if !end.at_end {
        output::print_message(&format!(
            "stopped at the limit; read all with --limit 0, or continue with --from {from}"
        ));
    }
    Ok(())
}

/// Prints the events of a read, and returns its last page.
async fn print_all(
    client: &Client,
    format: Format,
    request: proto::ReadAllRequest,
) -> Result<proto::ReadAllResponse, Failure> {
    let count = client.layout().await?.total();
    let mut reader = client.read_all(request);
    let mut last_page = proto::ReadAllResponse::default();
    while let Some(page) = reader.next_page().await? {
        note_skipped(&page.skipped, count);
        for event in &page.events {
            print(format, event, count)?;
        }
        last_page = page;
    }
    Ok(last_page)
}

fn print(
    format: Format,
    committed: &proto::CommittedEvent,
    partition_count: u32,
) -> Result<(), Failure> {
    if committed.texts_cut {
        let offset = committed.offset;
        output::print_message(&format!(
            "the texts of offset {offset} are too long, and are cut"
        ));
    }
    if format == Format::Json {
        return output::json_line(&huntlog_json::committed(committed));
    }
    let event = committed.event.clone().unwrap_or_default();
    let document = json!(huntlog_json::Event::from(&event));
    let kind = huntlog_json::kind_name(&event);
    let detail = document
        .get(kind)
        .map_or_else(String::new, ToString::to_string);
    let metadata = document
        .get("metadata")
        .map_or_else(String::new, |it| format!(" metadata {it}"));
    let mark = match (committed.erased, committed.redacted) {
        (true, _) => " (erased)",
        (_, true) => " (redacted)",
        _ => "",
    };
    let effects: Vec<String> = committed.effects.iter().map(describe_effect).collect();
    let at = committed
        .committed_at
        .as_ref()
        .map_or_else(String::new, format_time);
    let place = match (partition_count, committed.partition) {
        (1, 0) => committed.offset.to_string(),
        _ => format!("{}:{}", committed.partition, committed.offset),
    };
    output::line(&format!(
        "{place:>8}  {at}  {}  {}  {kind} {detail}{metadata}{mark}  {}",
        event.hunt,
        event.player,
        effects.join(", ")
    ))
}
