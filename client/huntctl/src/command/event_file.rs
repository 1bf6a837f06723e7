//! Appending any number of events, each as a batch of its own.
//!
//! An event's deadline runs from its submission. So only a window of events is submitted at a time.

use std::collections::{BTreeSet, VecDeque};

use huntlog_client::limits::{EVENT_BYTES, IN_FLIGHT_BATCHES_PER_SESSION};
use huntlog_client::{Client, proto};
use prost::Message as _;

use crate::append::{check_none_rejected, open, print_outcomes};
use crate::failure::Failure;
use crate::output::{self, Format};

/// Prints the outcome of each event, and names every event that has none by its entry in `lines`.
pub(super) async fn append(
    client: &Client,
    format: Format,
    session: &str,
    events: Vec<proto::Event>,
    lines: &[usize],
) -> Result<(), Failure> {
    let producer = open(client, session, &events[0].hunt).await?;
    let count = client.layout().await?.total();
    let (total, mut events) = (events.len(), events.into_iter());
    let (mut window, mut window_bytes, mut sent) = (VecDeque::new(), 0, 0);
    let (mut stop, mut refusal, mut rejected) = (None, None, Ok::<_, Failure>(0));
    let mut explained = BTreeSet::new();
    loop {
        // Fill the window.
        while stop.is_none()
            && window.len() < IN_FLIGHT_BATCHES_PER_SESSION
            && window_bytes < EVENT_BYTES
            && let Some(event) = events.next()
        {
            let bytes = event.encoded_len();
            match producer.append_batch(vec![event]).await {
                Ok(ticket) => {
                    window.push_back((sent, bytes, ticket));
                    (sent, window_bytes) = (sent + 1, window_bytes + bytes);
                }
                Err(error) if sent == 0 => return Err(error.into()),
                Err(error) => stop = Some(Failure::Refused(error.to_string())),
            }
        }

        // Wait for its oldest event. Neither a refusal nor a closed output stops the others.
        let Some((index, bytes, ticket)) = window.pop_front() else {
            break;
        };
        window_bytes -= bytes;
        match ticket.await.map_err(Failure::from) {
            Ok(appended) => {
                rejected = rejected.and_then(|sum| {
                    Ok(sum + print_outcomes(format, &appended, count, &mut explained)?)
                });
            }
            Err(failure) => {
                output::print_message(&format!("{}: {failure}", locate(lines, index)));
                let summary = "the events named above have no outcome".to_owned();
                match failure {
                    Failure::Unavailable(_) => stop = Some(Failure::Unavailable(summary)),
                    _ => refusal = Some(Failure::Refused(summary)),
                }
            }
        }
    }
    match stop.or(refusal) {
        Some(failure) if sent < total => {
            let first = locate(lines, sent);
            Err(failure.during(&format!("{first} and all after it were not sent")))
        }
        Some(failure) => Err(failure),
        None => check_none_rejected(rejected?, total),
    }
}

/// Names an event by its line, and by its number in that line if it shares the line.
fn locate(lines: &[usize], index: usize) -> String {
    let line = lines[index];
    let first = lines.partition_point(|other| *other < line);
    match lines.get(first + 1) == Some(&line) {
        true => format!("event {} of line {line}", index - first + 1),
        false => format!("line {line}"),
    }
}
