//! Reads between two times, and of the newest events, judged by a plain filter over the log (I46).

use huntlog_client::Client;
use huntlog_client::proto::{CommittedEvent, EventType, ReadRequest};

use super::filters::{Selection, is_before, later};
use crate::past::Stop;
use crate::sim::random::Random;

/// Reads a random part of `log`, which is not empty, through `selection`.
pub(super) async fn check(
    client: &Client,
    mut selection: Selection,
    log: &[CommittedEvent],
    random: &mut Random,
) -> Result<(), Stop> {
    if selection.is_public {
        // Of the public view, the plain filter knows only the rules for play.
        selection.filter.types = vec![
            EventType::ClueAttempted.into(),
            EventType::TreasureClaimed.into(),
        ];
        selection.filter.effects.clear();
    }
    let mut ends = [random.pick(log), random.pick(log)];
    ends.sort_by_key(|event| event.offset);
    // Each bound is at an event's time, or just after it.
    let shift_ms = random.below(2);
    let [from_time, until_time] = ends.map(|event| {
        let time = event.committed_at.expect("a time");
        random.one_in(2).then(|| later(time, shift_ms))
    });
    selection.from_time = from_time;
    let until_offset = 1 + random.pick(&[ends[1], &log[log.len() - 1]]).offset;
    let request = ReadRequest {
        from_offset: log[0].offset,
        filter: Some(selection.filter.clone()),
        from_time,
        until_time,
        until_offset: Some(until_offset),
        last: *random.pick(&[0, 1, 2, 7, 40]),
        ..ReadRequest::default()
    };

    let is_within = |event: &&CommittedEvent| {
        event.offset < until_offset && until_time.is_none_or(|time| is_before(event, time))
    };
    let selected = log
        .iter()
        .filter(is_within)
        .filter(|event| selection.selects(event));
    let mut expected = Vec::from_iter(selected.map(|event| event.offset));
    if request.last > 0 {
        expected.drain(..expected.len().saturating_sub(request.last as usize));
    }
    let mut reader = client.read(request.clone());
    if selection.is_public {
        reader = reader.public_view();
    }
    let mut offsets = Vec::new();
    while let Some(event) = reader.next().await? {
        offsets.push(event.offset);
    }
    if offsets != expected {
        return Err(Stop::Violation(format!(
            "I46: {request:?} for {selection:?} got the offsets {offsets:?} instead of {expected:?}"
        )));
    }
    Ok(())
}
