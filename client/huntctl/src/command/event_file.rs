//! Appending any number of events, each as a batch of its own.
//!
//! An event's deadline runs from its submission. So only a window of events is submitted at a time,
//! and the next window waits for all their outcomes. So a timeout stops all later windows.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use huntlog_client::limits::{EVENT_BYTES, IN_FLIGHT_BATCHES_PER_SESSION};
use huntlog_client::{Client, Disposition, proto};
use prost::Message as _;

use crate::append::{check_none_rejected, open, print_outcomes};
use crate::failure::Failure;
use crate::interrupt::flag_of_first_signal;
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
    let is_interrupted = flag_of_first_signal(client.timeout())?;
    let (total, mut events) = (events.len(), events.into_iter());
    // No event from `resume` on is applied, or ever will be.
    let (mut sent, mut resume, mut first_failed) = (0, 0, total);
    let (mut stop, mut refusal, mut rejected) = (None, None, Ok::<_, Failure>(0));
    let mut explained = BTreeSet::new();
    while stop.is_none() && sent < total {
        let (mut window, mut window_bytes) = (Vec::new(), 0);
        while stop.is_none()
            && window.len() < IN_FLIGHT_BATCHES_PER_SESSION
            && window_bytes < EVENT_BYTES
            && let Some(event) = events.next()
        {
            if is_interrupted.load(Relaxed) {
                stop = Some(Failure::Other("interrupted".to_owned()));
                break;
            }
            window_bytes += event.encoded_len();
            match producer.append_batch(vec![event]).await {
                Ok(ticket) => {
                    window.push((sent, ticket));
                    sent += 1;
                }
                Err(error) if sent == 0 => return Err(error.into()),
                Err(error) => stop = Some(Failure::Refused(error.to_string())),
            }
        }

        // Neither a refusal nor a closed output stops the other events.
        for (index, ticket) in window {
            let error = match ticket.await {
                Ok(appended) => {
                    resume = index + 1;
                    rejected = rejected.and_then(|sum| {
                        Ok(sum + print_outcomes(format, &appended, count, &mut explained)?)
                    });
                    continue;
                }
                Err(error) => error,
            };
            first_failed = first_failed.min(index);
            if error.disposition() == Disposition::Unknown {
                resume = index + 1;
            }
            output::print_message(&format!("{}: {error}", locate(lines, index)));
            let summary = "the events named above have no outcome".to_owned();
            match Failure::from(error) {
                Failure::Unavailable(_) => stop = Some(Failure::Unavailable(summary)),
                _ => refusal = Some(Failure::Refused(summary)),
            }
        }
    }
    let Some(mut failure) = stop else {
        return refusal.map_or_else(|| check_none_rejected(rejected?, total), Err);
    };
    if sent < total {
        let first = locate(lines, sent);
        failure = failure.during(&format!("{first} and all after it were not sent"));
    }
    if resume < total {
        let first = if first_failed < resume {
            "first see to the earlier lines named above, then "
        } else {
            ""
        };
        let line = locate(lines, resume);
        failure = failure.reworded(|why| format!("{why}\nto resume, {first}append from {line} on"));
    }
    Err(failure)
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
