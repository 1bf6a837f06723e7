//! The checkers of a group: one file for each invariant. They are pure functions of the journal and
//! the log.

mod delivered;
mod fenced_once;
mod for_cause;
mod in_order_alone;
mod lag;
mod settled_final;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use huntlog_client::proto::{self, KeyOrdering, Receipt, SettlementOutcome, event::Kind};

use super::journal::{FinalState, Life, Note, Noted};

/// The names of the situations that are counted.
pub(crate) const COUNTS: [&str; 12] = [
    "group_handled",
    "group_again_after_retry",
    "group_again_after_unavailable",
    "group_again_after_lease",
    "group_again_by_replay",
    "group_shares_moved",
    "group_parked",
    "group_held",
    "group_acks_refused",
    "group_workers_fenced",
    "group_full",
    "group_lags_judged",
];

#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) violations: Vec<String>,
    /// How often each of [`COUNTS`] occurred.
    pub(crate) counts: BTreeMap<&'static str, u64>,
}

impl Findings {
    fn count(&mut self, name: &'static str, has_occurred: bool) {
        debug_assert!(COUNTS.contains(&name));
        *self.counts.entry(name).or_default() += u64::from(has_occurred);
    }
}

/// An event's partition and offset.
type Place = (u32, u64);
/// A hunt, and a player or nothing.
type Key<'a> = (&'a str, &'a str);

/// One call of a handler. Moments are positions in the journal.
struct Call<'a> {
    life: Life,
    partition: u32,
    receipt: &'a Receipt,
    offsets: &'a [u64],
    begin: usize,
    end: usize,
    /// `None` if the handler was cancelled.
    outcome: Option<SettlementOutcome>,
    /// The moment at which the settlement was confirmed, with its outcome.
    confirmed: Option<(usize, SettlementOutcome)>,
}

impl<'a> Call<'a> {
    fn key(&self) -> Key<'a> {
        (&self.receipt.hunt, &self.receipt.player)
    }
}

/// The journal and the log, arranged for the checkers.
struct Facts<'a> {
    journal: &'a [Noted],
    /// The calls, in the order in which they began.
    calls: Vec<Call<'a>>,
    /// The calls of each event, as positions in `calls`.
    calls_of: BTreeMap<Place, Vec<usize>>,
    /// The events that match the group's filter, with their keys.
    inputs: BTreeMap<Place, Key<'a>>,
    /// The events that were parked at some time. In the end, every parked event is replayed.
    parked: BTreeSet<Place>,
}

impl<'a> Facts<'a> {
    fn new(journal: &'a [Noted], log: &'a [proto::CommittedEvent], ordering: KeyOrdering) -> Self {
        let mut facts = Self {
            journal,
            calls: Vec::new(),
            calls_of: BTreeMap::new(),
            inputs: BTreeMap::new(),
            parked: BTreeSet::new(),
        };
        for (at, Noted { note, .. }) in journal.iter().enumerate() {
            match note {
                &Note::Begin {
                    life,
                    partition,
                    ref receipt,
                    ref offsets,
                } => {
                    for offset in offsets {
                        facts
                            .calls_of
                            .entry((partition, *offset))
                            .or_default()
                            .push(facts.calls.len());
                    }
                    facts
                        .parked
                        .extend(receipt.replay.then_some((partition, receipt.first_offset)));
                    facts.calls.push(Call {
                        life,
                        partition,
                        receipt,
                        offsets,
                        begin: at,
                        end: usize::MAX,
                        outcome: None,
                        confirmed: None,
                    });
                }
                Note::End { begin, outcome } => {
                    let position = facts.calls.partition_point(|call| call.begin < *begin);
                    (facts.calls[position].end, facts.calls[position].outcome) = (at, *outcome);
                }
                Note::Confirmed {
                    life,
                    partition,
                    receipt,
                    outcome,
                } => {
                    let calls = facts
                        .calls_of
                        .get(&(*partition, receipt.first_offset))
                        .into_iter()
                        .flatten();
                    let is_its = |call: &Call<'_>| {
                        call.life == *life && call.receipt == receipt && call.end < at
                    };
                    if let Some(position) = calls
                        .rev()
                        .find(|position| is_its(&facts.calls[**position]))
                    {
                        facts.calls[*position].confirmed = Some((at, *outcome));
                    }
                }
                _ => {}
            }
        }
        for committed in log {
            if let Some(
                event @ proto::Event {
                    kind: Some(Kind::Custom(_) | Kind::ClueAttempted(_)),
                    ..
                },
            ) = &committed.event
            {
                let player = if ordering == KeyOrdering::Player {
                    &event.player[..]
                } else {
                    ""
                };
                facts.inputs.insert(
                    (committed.partition, committed.offset),
                    (&event.hunt, player),
                );
            }
        }
        facts
    }

    fn calls_of(&self, place: Place) -> impl DoubleEndedIterator<Item = &Call<'a>> {
        self.calls_of
            .get(&place)
            .into_iter()
            .flatten()
            .map(|position| &self.calls[*position])
    }

    /// Whether a handler of the event had succeeded before the moment `at`.
    fn was_handled(&self, place: Place, at: usize) -> bool {
        self.calls_of(place)
            .any(|call| call.outcome == Some(SettlementOutcome::Done) && call.end < at)
    }

    /// Whether `life` could not know, by the moment `at`, that it had lost its keys: it stood still,
    /// or its name was taken: by a twin, or by the delayed first `Attach` of an earlier process.
    fn is_zombie(&self, life: Life, at: usize) -> bool {
        let Note::Start { slot: own, .. } = self.journal[life].note else {
            unreachable!("a life is named by its start");
        };
        self.journal[life..at.min(self.journal.len())]
            .iter()
            .any(|noted| match noted.note {
                Note::Standstill { slot } => slot == own,
                Note::Start { twin_of, .. } => twin_of == Some(life),
                _ => false,
            })
            || self.is_fenced(life)
    }

    /// Whether `life` was told to leave before the moment `at`.
    fn is_leaving(&self, life: Life, at: usize) -> bool {
        self.journal[life..at]
            .iter()
            .any(|noted| matches!(noted.note, Note::Leave { life: own } if own == life))
    }

    fn is_fenced(&self, life: Life) -> bool {
        self.journal[life..].iter().any(
            |noted| matches!(noted.note, Note::Stop { life: own, is_fenced: true } if own == life),
        )
    }

    fn describe(&self, call: &Call<'_>) -> String {
        let (ms, receipt) = (self.journal[call.begin].time_ns / 1_000_000, call.receipt);
        format!(
            "[worker {} at {ms} ms: offsets {:?} of {}/{}, attempt {}, fence {}]",
            call.life, call.offsets, receipt.hunt, receipt.player, receipt.attempt, receipt.fence
        )
    }
}

/// Judges a run. Without a final state, only the invariants that need no log are judged.
pub(super) fn judge(
    journal: &[Noted],
    final_state: Option<&FinalState>,
    ordering: KeyOrdering,
) -> Findings {
    let facts = Facts::new(
        journal,
        final_state.map_or(&[], |final_state| &final_state.log),
        ordering,
    );
    let mut found = Findings::default();
    if let Some(final_state) = final_state {
        delivered::check(&facts, final_state, &mut found);
        fenced_once::check(&facts, &final_state.log, &mut found);
        lag::check(&facts, &mut found);
    }
    settled_final::check(&facts, &mut found);
    in_order_alone::check(&facts, &mut found);
    for_cause::check(&facts, &mut found);
    for Noted { note, .. } in journal {
        found.count("group_handled", matches!(note, Note::End { .. }));
        found.count("group_acks_refused", matches!(note, Note::Refused));
        found.count(
            "group_workers_fenced",
            matches!(
                note,
                Note::Stop {
                    is_fenced: true,
                    ..
                }
            ),
        );
        if let Note::Seen { state, .. } = note {
            found.count("group_parked", state.parked_events > 0);
            found.count("group_held", state.held_keys > 0);
            found.count("group_full", state.stalled);
        }
    }
    found.violations.truncate(10);
    found
}
