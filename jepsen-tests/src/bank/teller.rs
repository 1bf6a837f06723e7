//! The transfer of `docs/developing/event-log.md`, in Rust.

use huntlog_client::proto::{self, CommittedEvent, ErrorReason, event::Kind};
use huntlog_client::{Cause, Client, Reason, event};

use super::Request;

const BOOKING: &str = "booking";

/// The reason why a teller has no answer.
pub(super) enum Stopped {
    /// The request has to be served again.
    Unavailable,
    Violation(String),
}

/// Returns whether the money has moved. The teller reads `page_events` at a time; 0 is all.
pub(super) async fn transfer(
    client: &Client,
    request: &Request,
    page_events: u64,
) -> Result<bool, Stopped> {
    let Request {
        id,
        source,
        target,
        cents,
    } = request;
    let key = format!("{source}/{id}");
    let mut is_possible = true;
    loop {
        let (balance, revision) = read_account(client, source, page_events).await?;
        let is_covered = is_possible && balance >= *cents;
        let events = match is_covered {
            true => vec![
                booking(source, Some(*id), -cents),
                booking(target, Some(*id), *cents),
            ],
            false => vec![event::custom(source, "", "declined", id.to_string())],
        };
        let expected = vec![event::expect_revision(source, revision)];
        let Err(error) = client.append_keyed_expecting(&key, events, expected).await else {
            return Ok(is_covered);
        };
        let Cause::Refused(refusal) = error.cause() else {
            return Err(Stopped::Unavailable);
        };
        match refusal.reason {
            Reason::Known(ErrorReason::RevisionMismatch) => {}
            Reason::Known(ErrorReason::BatchRejected) => is_possible = false,
            Reason::Known(ErrorReason::KeyReused) => return Ok(!is_covered),
            _ => return Err(Stopped::Unavailable),
        }
    }
}

/// Returns the balance and the revision of an account.
async fn read_account(
    client: &Client,
    account: &str,
    page_events: u64,
) -> Result<(i64, u64), Stopped> {
    let mut balance = 0;
    let mut from_revision = 1;
    loop {
        let filter = proto::Filter {
            hunts: vec![account.to_owned()],
            ..proto::Filter::default()
        };
        let mut reader = client.read(proto::ReadRequest {
            filter: Some(filter),
            from_revision,
            max_events: page_events,
            ..proto::ReadRequest::default()
        });
        let mut count = 0;
        while let Some(committed) = reader.next().await.map_err(|_| Stopped::Unavailable)? {
            if committed.revision != from_revision {
                let found = committed.revision;
                let what =
                    format!("I57: {account} has revision {found} in place of {from_revision}");
                return Err(Stopped::Violation(what));
            }
            balance += booked(&committed).map_or(0, |(_, cents)| cents);
            from_revision += 1;
            count += 1;
        }
        let last = from_revision - 1;
        match reader.revision() {
            Some(revision) if revision == last => return Ok((balance, revision)),
            None if page_events > 0 && count == page_events => {}
            given => {
                let what =
                    format!("I57: a read of {account} up to revision {last} gives {given:?}");
                return Err(Stopped::Violation(what));
            }
        }
    }
}

/// Returns the event that adds `cents` to an account, for a request or as its first funds.
pub(super) fn booking(account: &str, request: Option<usize>, cents: i64) -> proto::Event {
    let payload = serde_json::json!([request, cents]).to_string();
    event::custom(account, "", BOOKING, payload)
}

/// Returns the request and the cents of a booking; `None` for any other event.
pub(super) fn booked(committed: &CommittedEvent) -> Option<(Option<usize>, i64)> {
    match committed.event.as_ref()?.kind.as_ref()? {
        Kind::Custom(custom) if custom.r#type == BOOKING => {
            serde_json::from_slice(&custom.payload).ok()
        }
        _ => None,
    }
}
