//! Appending, reading and following events.

use huntlog_client::{Client, Conditions, Start, StartAll, proto};
use huntlog_util::time::format_time;
use serde_json::json;

use super::args::{EventCommand, Position, RangeArguments};
use super::event_file::Session;
use super::event_spool::Spool;
use super::selection::{Selection, note_skipped, read_last, read_partition};
use super::{event_file, export, partitions};
use crate::append::{append_keyed, append_one, describe_effect};
use crate::destination::Destination;
use crate::failure::{Failure, usage};
use crate::interrupt::{interruptible, unless_interrupted};
use crate::lookup;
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
            let mut selection = Selection::resolve(client, filter, from, range).await?;
            if from_revision.is_some() && selection.filter.hunts.len() != 1 {
                return usage("--from-revision needs exactly one --hunt");
            }
            selection.from_revision = from_revision.unwrap_or(0);
            let Some(count) = range.start.last else {
                return read(client, format, limit, &selection).await;
            };
            let (events, after) = read_last(client, &selection, count).await?;
            events
                .iter()
                .try_for_each(|event| print(format, event, selection.count))?;
            output::print_message(&format!("continue with --from {after}"));
            Ok(())
        }
        EventCommand::Export {
            format,
            from,
            range,
            filter,
        } => {
            let selection = Selection::resolve(client, filter, from, range).await?;
            export::events(client, format, &selection).await
        }
        EventCommand::Tail {
            from,
            with_cluster_id: _,
            limit,
            start,
            filter,
        } => {
            let from = match from {
                _ if start.from_time.is_some() && (from.is_some() || start.last.is_some()) => {
                    return usage("give only one of --from, --from-time and --last");
                }
                None if client.is_stale() && start.from_time.is_none() && start.last.is_none() => {
                    Some(own_end(client).await?)
                }
                from => from,
            };
            let range = RangeArguments {
                start,
                until_time: None,
            };
            let mut selection = Selection::resolve(client, filter, from, range).await?;
            if let Some(count) = start.last {
                let (events, after) = read_last(client, &selection, count).await?;
                events
                    .iter()
                    .try_for_each(|event| print(format, event, selection.count))?;
                selection.from = Some(Position::Cursor(after));
            }
            tail(client, format, selection, limit.unwrap_or(u64::MAX)).await
        }
    }
}

/// Returns the end of each partition on the node that responds.
async fn own_end(client: &Client) -> Result<Position, Failure> {
    let ends = partitions::end_offsets(client).await?.into_iter();
    let offsets = Vec::from_iter(ends.map(Option::unwrap_or_default));
    Ok(Position::Cursor(offsets.into()))
}

/// Prints events as they are committed. At the end, prints the position to continue from.
async fn tail(
    client: &Client,
    format: Format,
    selection: Selection,
    limit: u64,
) -> Result<(), Failure> {
    let (count, from_time) = (selection.count, selection.range.start.from_time);
    if let [partition] = selection.partitions[..]
        && !selection.can_grow
    {
        let start = selection
            .first_offset(partition)
            .map_or(from_time.map_or(Start::End, Start::Time), Start::Offset);
        let mut subscription = client
            .at(partition)
            .subscribe(start, Some(selection.filter_of(partition)));
        for left in (0..limit).rev() {
            let event = subscription.next().await?;
            print(format, &event, count)?;
            if left == 0 {
                let mut offsets = selection.first_offsets();
                offsets[partition as usize] = event.offset + 1;
                let from = selection.position(offsets);
                output::print_message(&format!("continue with --from {from}"));
            }
        }
        return Ok(());
    }
    let is_single = selection.partitions.len() == 1;
    let start = match &selection.from {
        None => from_time.map_or(StartAll::End, StartAll::Time),
        Some(_) if is_single => StartAll::Cursor(selection.first_offsets().into()),
        Some(Position::Offset(_)) => StartAll::Beginning,
        Some(Position::Cursor(cursor)) => {
            // A cursor has offset 0 for each partition that the earlier read did not reach.
            let mut offsets = cursor.offsets().to_vec();
            for (partition, offset) in (0..).zip(&mut offsets).filter(|(_, offset)| **offset == 0) {
                let client = client.at(partition);
                let mut reader = lookup::earliest_event(&client, None);
                // The subscription meets any error again, if it needs this partition.
                let _ = reader.next_page().await;
                *offset = note_skipped(&client, &reader, count).unwrap_or(0);
            }
            StartAll::Cursor(offsets.into())
        }
    };
    let mut subscription = client
        .subscribe_all(start, Some(selection.filter.clone()))
        .await?;
    let following = async {
        for _ in 0..limit {
            let event = subscription.next().await?;
            print(
                format,
                &event,
                count.max(u32::try_from(subscription.cursor().offsets().len()).unwrap_or(u32::MAX)),
            )?;
        }
        Ok(())
    };
    // A tail that began with one partition is ended by a signal's default action, and prints its
    // position only at the limit. If writing the output failed, the cursor is already past an event
    // that was not printed.
    let ended = match is_single {
        true => following.await,
        false => interruptible(following).await,
    };
    let has_position = match is_single {
        true => ended.is_ok() && limit > 0,
        false => !matches!(ended, Err(Failure::Io { .. })),
    };
    if has_position {
        let from = subscription.cursor();
        output::print_message(&format!("continue with --from {from}"));
    }
    ended
}

/// Prints the events of one partition after the other. If the limit ends the read before the end
/// of the log, it says how to continue.
async fn read(
    client: &Client,
    format: Format,
    mut limit: u64,
    selection: &Selection,
) -> Result<(), Failure> {
    let mut offsets = selection.first_offsets();
    for &partition in &selection.partitions {
        let each = |event: proto::CommittedEvent, _| print(format, &event, selection.count);
        let (events, reader) =
            read_partition(&client.at(partition), selection, limit, each).await?;
        let next = reader.next_offset();
        let is_at_end = reader.end_offset().is_some_and(|end| end <= next);
        offsets[partition as usize] = next;
        // Only a reader that names its first revision is sure to have missed no event.
        if let Some(revision) = reader.revision().filter(|_| selection.from_revision > 0) {
            output::print_message(&format!("the hunt is at revision {revision}"));
        }
        if (1..=events).contains(&limit) {
            let from = selection.position(offsets);
            if !is_at_end || selection.partitions.last() != Some(&partition) {
                output::print_message(&format!(
                    "stopped at the limit; read all with --limit 0, or continue with --from {from}"
                ));
            }
            break;
        }
        limit = limit.saturating_sub(events);
    }
    Ok(())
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
    let place = match partition_count {
        1 => committed.offset.to_string(),
        _ => format!("{}:{}", committed.partition, committed.offset),
    };
    output::line(&format!(
        "{place:>8}  {at}  {}  {}  {kind} {detail}{metadata}{mark}  {}",
        event.hunt,
        event.player,
        effects.join(", ")
    ))
}
