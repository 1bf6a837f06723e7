//! A workload in which few events have many effects. The first clue of each hunt unlocks
//! hundreds of others, a different set for each player, and dozens of players solve that
//! clue in one batch.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::event;
use huntlog_client::proto::effect::Effect;
use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::proto::{Accepted, Clue, Event, EventOutcome, HuntDefinition};
use parking_lot::Mutex;

use super::{Phase, Program, Shared};
use crate::sim::random::Random;

/// The number of clues in each hunt that act as keys. Each locked clue requires the first clue
/// and one of these keys.
const KEYS: u64 = 6;

pub(in crate::sim) struct Unlocker {
    pub(in crate::sim) disk: Mutex<Disk>,
}

pub(in crate::sim) struct Disk {
    random: Random,
    hunts: u64,
    busy: bool,
}

impl Disk {
    pub(in crate::sim) fn new(random: Random) -> Self {
        Self {
            random,
            hunts: 0,
            busy: false,
        }
    }

    /// Returns all events of a new hunt, each with the number of clues that the event unlocks.
    fn next_hunt(&mut self, id_of: impl Fn(&str) -> String) -> Vec<(Event, u64)> {
        self.hunts += 1;
        let hunt = &id_of(&format!("unlocked-{}", self.hunts));
        // Limit the number of clues, so that one batch unlocks less than 8 MiB of clue names.
        // Above that size, the entry's record would omit names at feature levels 1 and 2.
        let behind = 100 + self.random.below(1_500);
        let players = 2 + self.random.below((1 << KEYS) - 1);
        let key = |number: u64| format!("key-{number}");
        let clue = |id: String, requires: Vec<String>| Clue {
            id,
            requires,
            answers: vec!["water".to_owned()],
            ..Clue::default()
        };
        let gate = || "gate".to_owned();
        // The list of clues starts with the gate and ends with the keys. Each clue in between
        // requires the gate and one key, so its two prerequisites are as far apart as possible.
        let clues = [clue(gate(), Vec::new())]
            .into_iter()
            .chain((0..behind).map(|number| {
                let requires = vec![gate(), key(number % KEYS)];
                clue(format!("{number:0>128}"), requires)
            }))
            .chain((0..KEYS).map(|number| clue(key(number), Vec::new())));
        let definition = HuntDefinition {
            clues: clues.collect(),
            ..crate::values::definition()
        };
        let solved = |player: u64, clue: &str| {
            event::clue_attempted(hunt, &player.to_string(), clue, "water")
        };
        // The bits of a player's number select the player's keys, so no two players have
        // the same keys.
        let has_key = |player: u64, number: u64| (player >> (number % KEYS)) & 1 == 1;
        let mut events = vec![
            event::hunt_created(hunt, definition),
            event::hunt_opened(hunt),
            event::hunt_started(hunt),
        ];
        for player in 0..players {
            events.push(event::player_registered(hunt, &player.to_string(), ""));
            let keys = (0..KEYS).filter(|number| has_key(player, *number));
            events.extend(keys.map(|number| solved(player, &key(number))));
        }
        let through_the_gate = (0..players).map(|player| {
            let unlocked = (0..behind).filter(|number| has_key(player, *number));
            (solved(player, &gate()), unlocked.count() as u64)
        });
        let unlocking_none = events.into_iter().map(|event| (event, 0));
        unlocking_none.chain(through_the_gate).collect()
    }
}

impl Program for Unlocker {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let client = {
                let mut disk = self.disk.lock();
                shared.connect(ip, None, &mut disk.random)
            };
            self.disk.lock().busy = false;
            loop {
                let pause = Duration::from_millis(self.disk.lock().random.below(10_000));
                shared.pause(pause).await;
                if shared.phase() != Phase::Chaos {
                    return;
                }
                self.disk.lock().busy = true;
                if let Ok(producer) = client.session("unlocker").await {
                    let hunt = self.disk.lock().next_hunt(|stem| shared.hunt_here(stem));
                    let (events, unlocked): (Vec<_>, Vec<_>) = hunt.into_iter().unzip();
                    let answer = match producer.append_batch(events).await {
                        Ok(ticket) => ticket.await,
                        Err(error) => Err(error),
                    };
                    match answer {
                        Ok(appended) => {
                            judge(&shared, &appended.outcomes.unwrap_or_default(), &unlocked)
                        }
                        Err(error) => shared.judge_append(&error),
                    }
                }
                self.disk.lock().busy = false;
            }
        })
    }

    fn done(&self, _: Phase) -> bool {
        true
    }

    fn quiet(&self) -> bool {
        !self.disk.lock().busy
    }

    fn name(&self) -> String {
        "unlocker".to_owned()
    }
}

/// Checks that the outcome of each correct answer either names or counts every clue that the
/// answer unlocked.
fn judge(shared: &Shared, outcomes: &[EventOutcome], unlocked: &[u64]) {
    for (outcome, unlocked) in outcomes.iter().zip(unlocked) {
        let Some(Outcome::Accepted(accepted)) = &outcome.outcome else {
            shared.violation("what sets a new hunt up, or a right answer in it, was refused");
            continue;
        };
        let (told, by_number) = accounted(accepted);
        if told + by_number != *unlocked {
            shared.violation(format!(
                "I11: of {unlocked} clues unlocked, {told} are named and {by_number} counted"
            ));
        }
        let mut coverage = shared.coverage.lock();
        coverage.unlocked_by_name += u64::from(told > 0);
        coverage.unlocked_by_number += u64::from(by_number > 0);
    }
}

/// Returns how many unlocked clues an event's effects list by name, and how many more they only
/// count.
fn accounted(accepted: &Accepted) -> (u64, u64) {
    let (mut told, mut by_number) = (0, 0);
    for effect in &accepted.effects {
        match &effect.effect {
            Some(Effect::ClueUnlocked(_)) => told += 1,
            Some(Effect::FurtherCluesUnlocked(further)) => by_number += u64::from(further.count),
            _ => {}
        }
    }
    (told, by_number)
}

#[cfg(test)]
mod tests {
    use huntlog_client::proto::Batch;
    use huntlog_machine::{
        BatchResult, CommandResult, EntryBuilder, LATEST_LEVEL, Limits, LogId, Machine,
        encode_open_session, encode_raise_level,
    };
    use huntlog_node::wire::{append_response, batch_command};
    use huntlog_storage::{NodeId, PartitionId};

    use super::*;

    #[test]
    fn generated_hunts_are_valid_and_unlock_the_expected_clues() {
        let mut disk = Disk::new(Random::new(1, 0));
        let mut machine = Machine::new(PartitionId(0), Limits::default());
        let mut index = 0;
        let mut apply = |entry: EntryBuilder| {
            index += 1;
            let log_id = LogId {
                term: 1,
                node_id: NodeId(1),
                index,
            };
            let mut applied = machine.apply(log_id, &entry.finish()).expect("a sound log");
            applied.results.pop().expect("a command")
        };
        let mut opening = EntryBuilder::new(1_000, None);
        opening.push(&encode_raise_level(LATEST_LEVEL));
        opening.push(&encode_open_session("s", b"12345678"));
        let CommandResult::SessionOpened { epoch, .. } = apply(opening) else {
            panic!("a session is opened");
        };
        let mut by_number = 0;
        for sequence in 1..=3 {
            let (events, unlocked): (Vec<_>, Vec<_>) =
                disk.next_hunt(str::to_owned).into_iter().unzip();
            let batch = Batch {
                session: "s".to_owned(),
                epoch,
                sequence,
                events,
                ..Batch::default()
            };
            let mut entry = EntryBuilder::new(1_000, None);
            entry.push(&batch_command(batch).expect("legal").command);
            let CommandResult::Batch(BatchResult::Applied(outcome)) = apply(entry) else {
                panic!("it is applied");
            };
            let answer = append_response(
                PartitionId(0),
                "s".to_owned(),
                sequence,
                false,
                Some(&outcome),
            );
            let told = answer
                .outcomes
                .iter()
                .map(|outcome| match &outcome.outcome {
                    Some(Outcome::Accepted(accepted)) => accounted(accepted),
                    refused => panic!("{refused:?}"),
                });
            let told: Vec<(u64, u64)> = told.collect();
            let sums: Vec<u64> = told.iter().map(|(named, more)| named + more).collect();
            assert_eq!(sums, unlocked);
            by_number += told.iter().map(|(_, more)| more).sum::<u64>();
        }
        assert!(by_number > 0, "more than there is room to name");
    }
}
