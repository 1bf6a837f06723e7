//! I55 and I56: the accounts agree with the requests, and with the answers that the tellers gave.

use std::collections::BTreeMap;

use huntlog_client::proto::CommittedEvent;

use super::Request;
use super::teller::booked;

/// Judges one read of all accounts. `answers` are those from before the read began.
pub(super) fn judge(
    events: &[CommittedEvent],
    total_cents: i64,
    requests: &[Request],
    answers: &BTreeMap<usize, bool>,
) -> Result<(), String> {
    let mut balances: BTreeMap<&str, i64> = BTreeMap::new();
    let mut bookings: BTreeMap<usize, Vec<(&str, i64)>> = BTreeMap::new();
    for committed in events {
        let (Some(event), Some((request, cents))) = (&committed.event, booked(committed)) else {
            continue;
        };
        let account = event.hunt.as_str();
        let balance = balances.entry(account).or_default();
        *balance += cents;
        if *balance < 0 {
            let offset = committed.offset;
            return Err(format!(
                "I55: {account} has {balance} cents at offset {offset}"
            ));
        }
        if let Some(id) = request {
            bookings.entry(id).or_default().push((account, cents));
        }
    }

    let found_cents: i64 = balances.values().sum();
    if found_cents != total_cents {
        return Err(format!(
            "I56: the accounts have {found_cents} cents, not {total_cents}"
        ));
    }

    for request in requests {
        let Request {
            id,
            source,
            target,
            cents,
        } = request;
        let found = bookings.get(id).map_or(&[][..], Vec::as_slice);
        let is_booked = found == [(source.as_str(), -cents), (target.as_str(), *cents)];
        if !is_booked && !found.is_empty() {
            return Err(format!("I55: {request:?} is booked as {found:?}"));
        }
        if answers.get(id) == Some(&!is_booked) {
            let told = if is_booked { "declined" } else { "booked" };
            return Err(format!(
                "I55: {request:?} was reported as {told}, and the log has {found:?}"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::teller::booking;
    use super::*;

    /// Judges the `bookings` of a request for 6 of the 10 cents in `a`.
    fn verdict(bookings: &[(&str, i64)], answer: Option<bool>) -> Result<(), String> {
        let request = Request {
            id: 0,
            source: "a".into(),
            target: "b".into(),
            cents: 6,
        };
        let moves = bookings
            .iter()
            .map(|(account, cents)| booking(account, Some(0), *cents));
        let events = [booking("a", None, 10)].into_iter().chain(moves);
        let events = Vec::from_iter(events.map(|event| CommittedEvent {
            event: Some(event),
            ..CommittedEvent::default()
        }));
        let answers = BTreeMap::from_iter(answer.map(|it| (0, it)));
        judge(&events, 10, &[request], &answers)
    }

    #[test]
    fn only_a_whole_transfer_that_agrees_with_its_answer_passes() {
        let whole = [("a", -6), ("b", 6)];
        for (bookings, answer) in [
            (&whole[..], Some(true)),
            (&whole, None),
            (&[], Some(false)),
            (&[], None),
        ] {
            assert_eq!(verdict(bookings, answer), Ok(()));
        }
        let there_and_back = [("a", -6), ("b", 6), ("b", -6), ("a", 6)];
        for (bookings, answer, fault) in [
            (&whole[..1], None, "4 cents, not 10"),
            (&[whole, whole].concat(), None, "a has -2 cents"),
            (&there_and_back, None, "is booked as"),
            (&whole, Some(false), "reported as declined"),
            (&[], Some(true), "reported as booked"),
        ] {
            let found = verdict(bookings, answer).expect_err(fault);
            assert!(found.contains(fault), "{found}");
        }
    }
}
