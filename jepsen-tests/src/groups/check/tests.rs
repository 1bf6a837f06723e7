//! Each checker passes a sound journal, and fails on the smallest change that breaks its invariant.

use huntlog_client::event;

use super::*;

const DONE: Option<SettlementOutcome> = Some(SettlementOutcome::Done);

#[derive(Default)]
struct Story(Vec<Noted>);

impl Story {
    fn add(&mut self, note: Note) -> usize {
        self.0.push(Noted { time_ns: 0, note });
        self.0.len() - 1
    }

    fn begin(&mut self, life: Life, offset: u64, fence: u64, attempt: u32) -> usize {
        let receipt = Receipt {
            hunt: "h".to_owned(),
            first_offset: offset,
            last_offset: offset,
            fence,
            attempt,
            ..Receipt::default()
        };
        self.add(Note::Begin {
            life,
            partition: 0,
            receipt,
            offsets: vec![offset],
        })
    }

    fn end(&mut self, begin: usize, outcome: Option<SettlementOutcome>, is_confirmed: bool) {
        self.add(Note::End { begin, outcome });
        if let (Note::Begin { life, receipt, .. }, Some(outcome), true) =
            (self.0[begin].note.clone(), outcome, is_confirmed)
        {
            self.add(Note::Confirmed {
                life,
                partition: 0,
                receipt,
                outcome,
            });
        }
    }

    fn handle(&mut self, offset: u64) {
        let begin = self.begin(0, offset, 5, 1);
        self.end(begin, DONE, true);
    }
}

/// Judges a story of two workers, over jobs at the offsets 1 and 2 and these outputs. Returns the
/// invariants that it breaks.
fn broken(outputs: &[&str], tell: impl FnOnce(&mut Story)) -> Vec<String> {
    let mut story = Story::default();
    (0..2).for_each(|slot| {
        _ = story.add(Note::Start {
            slot,
            twin_of: None,
        })
    });
    tell(&mut story);
    let jobs = [(); 2].map(|()| event::custom("h", "", "job", vec![0]));
    let events = jobs
        .into_iter()
        .chain(outputs.iter().map(|text| event::announced("h", "", text)));
    let log = (1..)
        .zip(events)
        .map(|(offset, event)| proto::CommittedEvent {
            offset,
            log_index: 10,
            event: Some(event),
            ..Default::default()
        });
    let final_state = FinalState {
        log: log.collect(),
        by_index: Vec::new(),
    };
    let violations = judge(&story.0, Some(&final_state), KeyOrdering::Hunt).violations;
    BTreeSet::from_iter(violations.iter().map(|text| text[..3].to_owned()))
        .into_iter()
        .collect()
}

fn both(story: &mut Story) {
    story.handle(1);
    story.handle(2);
}

#[test]
fn a_correct_history_breaks_no_invariant() {
    assert_eq!(broken(&["2 5"], both), [""; 0]);
}

#[test]
fn an_event_without_a_handler_and_a_wrong_lag_break_i16() {
    assert_eq!(broken(&["2 5"], |story| story.handle(1)), ["I16"]);
    let idle = proto::GroupPartition {
        as_of: Some(proto::AsOf {
            offset: 3,
            ..Default::default()
        }),
        ..Default::default()
    };
    let early = |story: &mut Story| {
        story.add(Note::Seen {
            asked: 0,
            state: idle,
        });
        both(story);
    };
    assert_eq!(broken(&["2 5"], early), ["I16"]);
}

#[test]
fn a_delivery_after_its_confirmation_breaks_i17() {
    let again = |story: &mut Story| {
        both(story);
        story.add(Note::Stop {
            life: 0,
            is_fenced: false,
        });
        story.begin(1, 1, 11, 1);
    };
    assert_eq!(broken(&["2 5"], again), ["I17"]);
}

#[test]
fn a_wrong_order_and_an_overlap_break_i18() {
    assert_eq!(
        broken(&["2 5"], |story| [2, 1]
            .into_iter()
            .for_each(|offset| story.handle(offset))),
        ["I18"]
    );
    let overlap = |stands_still: bool| {
        move |story: &mut Story| {
            story.handle(1);
            story.begin(0, 2, 5, 1);
            story.add(if stands_still {
                Note::Standstill { slot: 0 }
            } else {
                Note::LeaseLost {
                    life: 0,
                    partition: 0,
                }
            });
            let begin = story.begin(1, 2, 7, 2);
            story.end(begin, DONE, true);
        }
    };
    assert_eq!(broken(&["2 7"], overlap(false)), ["I18"]);
    assert_eq!(broken(&["2 7"], overlap(true)), [""; 0]);
    assert_eq!(
        broken(&["2 5"], overlap(true)),
        ["I19"],
        "an output under the older fence"
    );
}

#[test]
fn no_output_and_two_outputs_break_i19() {
    assert_eq!(broken(&[], both), ["I19"]);
    assert_eq!(broken(&["2 5", "2 5"], both), ["I19"]);
}

#[test]
fn a_needless_delivery_and_a_forgotten_attempt_break_i20() {
    for (outcome, is_confirmed) in [(DONE, false), (Some(SettlementOutcome::Retry), true)] {
        let twice = |story: &mut Story| {
            let begin = story.begin(0, 1, 5, 1);
            story.end(begin, outcome, is_confirmed);
            both(story);
        };
        assert_eq!(broken(&["2 5"], twice), ["I20"], "{outcome:?}");
    }
}

#[test]
fn a_delivery_started_as_its_worker_dies_may_be_repeated() {
    let dying = |dies: Life| {
        move |story: &mut Story| {
            story.add(Note::Stop {
                life: dies,
                is_fenced: false,
            });
            let begin = story.begin(1, 1, 3, 1);
            story.end(begin, DONE, false);
            both(story);
        }
    };
    assert_eq!(broken(&["2 5"], dying(1)), [""; 0]);
    assert_eq!(broken(&["2 5"], dying(0)), ["I20"], "another's death");
}
