//! I11: tests of the largest results that valid requests can produce. At every feature level,
//! the resulting records, answers (also to retries) and reads stay within their size limits.

use huntlog_machine::committed::events;
use huntlog_machine::limits::{CLUES_MAX, RECORD_BYTES_MAX};
use huntlog_machine::{
    BatchOutcome, BatchResult, CommandResult, EncodedCommand, FIRST_LEVEL, LATEST_LEVEL,
    LEVEL_INPUT_CHECKS,
};
use huntlog_proto::encoded::Page;
use huntlog_proto::v1::{self, event::Kind};
use huntlog_raft::PartitionId;
use proptest::prelude::*;
use prost::Message as _;

use super::testing::{Replica, batch_of, clue_attempted, event, hunt_created, player_registered};
use super::{
    append_response, batch_command, encode_committed, hunt_to_proto, player_to_proto,
    settled_batch_command,
};
use crate::limits;

/// The default message size limit of gRPC clients.
const CLIENT_DEFAULT_BYTES: usize = 4 << 20;

/// A scenario with a large fan-out. The hunt's first clues, called gates, unlock all other
/// clues. All players solve their last gate in the same log entry.
#[derive(Debug, Clone)]
struct Fan {
    level: u32,
    clues: usize,
    gates: usize,
    /// Whether each clue requires all gates. Otherwise each requires one gate, and no two
    /// gates unlock the same clue.
    is_wide: bool,
    id_bytes: usize,
    text_bytes: usize,
    players: usize,
    /// The number of batches in the entry, among which the players' solutions are divided.
    batches: usize,
}

fn fan() -> impl Strategy<Value = Fan> {
    let clues = prop_oneof![2_usize..=100, 2..=CLUES_MAX];
    let texts = prop_oneof![
        Just(0),
        Just(limits::TEXT_BYTES_MAX),
        0..limits::TEXT_BYTES_MAX
    ];
    let gates = prop_oneof![Just(1), 2..=8_usize];
    let sizes = (clues, gates, any::<bool>(), 4..=limits::ID_BYTES_MAX, texts);
    (sizes, 1_usize..5).prop_flat_map(|((clues, gates, is_wide, id_bytes, text_bytes), batches)| {
        // Limit the clues so that the hunt's definition fits into one event. Each clue takes an
        // id, a title, a hash, and the ids of the clues that it requires.
        let required = if is_wide { gates } else { 1 };
        let clue_bytes = id_bytes + text_bytes + required * (id_bytes + 3) + 40;
        let clues = clues
            .min(limits::EVENT_BYTES_MAX / clue_bytes)
            .max(gates + 1);
        // As many players as a test has time for.
        let players = batches..=(300_000 / clues).clamp(8, 2_000);
        (FIRST_LEVEL..=LATEST_LEVEL, players).prop_map(move |(level, players)| Fan {
            level,
            clues,
            gates,
            is_wide,
            id_bytes,
            text_bytes,
            players,
            batches,
        })
    })
}

/// Returns the command that a node proposes for a request at the replica's feature level.
fn command(
    replica: &Replica,
    session: usize,
    sequence: u64,
    events: Vec<v1::Event>,
) -> EncodedCommand {
    let batch = batch_of(&session.to_string(), sequence, events);
    let view = replica.machine.view();
    let named = match view.level() < LEVEL_INPUT_CHECKS {
        true => batch_command(batch),
        false => settled_batch_command(batch, view, false, 0),
    };
    named.expect("it is legal").command
}

impl Fan {
    fn id(&self, clue: usize) -> String {
        format!("{clue:0>width$}", width = self.id_bytes)
    }

    fn text(&self) -> String {
        "x".repeat(self.text_bytes)
    }

    fn required(&self, clue: usize) -> Vec<String> {
        match clue < self.gates {
            true => Vec::new(),
            false if self.is_wide => (0..self.gates).map(|gate| self.id(gate)).collect(),
            false => vec![self.id(clue % self.gates)],
        }
    }

    fn definition(&self) -> v1::HuntDefinition {
        let clue = |number| v1::Clue {
            id: self.id(number),
            title: self.text(),
            answers: vec!["a".to_owned()],
            requires: self.required(number),
            ..v1::Clue::default()
        };
        v1::HuntDefinition {
            clues: (0..self.clues).map(clue).collect(),
            ..v1::HuntDefinition::default()
        }
    }

    /// Returns the gate that a player solves last, and the number of clues that it unlocks.
    fn last_gate(&self, player: usize) -> (usize, usize) {
        let gate = player % self.gates;
        let behind =
            (self.gates..self.clues).filter(|clue| self.is_wide || clue % self.gates == gate);
        (gate, behind.count())
    }

    fn solved(&self, player: usize, gate: usize) -> v1::Event {
        event(&player.to_string(), clue_attempted(&self.id(gate), "a"))
    }

    /// Sets up a replica with a running hunt, in which each player has one gate left to solve.
    fn set_up(&self) -> Replica {
        let sessions: Vec<_> = (0..=self.batches)
            .map(|session| session.to_string())
            .collect();
        let mut replica = Replica::new(self.level, 1_000, &sessions);
        let mut setup = vec![
            event("", hunt_created(self.definition())),
            event("", Kind::HuntOpened(v1::HuntOpened {})),
            event("", Kind::HuntStarted(v1::HuntStarted {})),
        ];
        for player in 0..self.players {
            setup.push(event(&player.to_string(), player_registered(&self.text())));
            let gates = (0..self.gates).filter(|gate| *gate != self.last_gate(player).0);
            setup.extend(gates.map(|gate| self.solved(player, gate)));
        }
        for (sequence, events) in (1..).zip(setup.chunks(2_000)) {
            let batch = command(&replica, self.batches, sequence, events.to_vec());
            replica.apply([&batch]);
        }
        replica
    }

    /// Returns the batches in which every player solves the last gate.
    fn solve(&self, replica: &Replica) -> Vec<EncodedCommand> {
        let batch = |session| {
            let players = (session..self.players).step_by(self.batches);
            let solved = players.map(|player| self.solved(player, self.last_gate(player).0));
            command(replica, session, 1, solved.collect())
        };
        (0..self.batches).map(batch).collect()
    }

    /// Checks that the answer is within the clients' message size limit, and that it accounts
    /// for every clue.
    fn check_answer(
        &self,
        session: usize,
        outcome: &BatchOutcome,
        duplicate: bool,
    ) -> Result<(), TestCaseError> {
        let name = "s".repeat(limits::ID_BYTES_MAX);
        let answer = append_response(PartitionId(0), name, 1, duplicate, Some(outcome));
        prop_assert!(answer.encoded_len() < CLIENT_DEFAULT_BYTES);
        let players = (session..self.players).step_by(self.batches);
        prop_assert_eq!(answer.outcomes.len(), players.len());
        for (outcome, player) in answer.outcomes.iter().zip(players) {
            let Some(v1::event_outcome::Outcome::Accepted(accepted)) = &outcome.outcome else {
                return Err(TestCaseError::fail("a right answer was rejected"));
            };
            prop_assert_eq!(unlocked(&accepted.effects), self.last_gate(player).1);
        }
        Ok(())
    }
}

/// Counts the clues that an event unlocked, whether its effects list them by name or only give
/// their number.
fn unlocked(effects: &[v1::Effect]) -> usize {
    use v1::effect::Effect;
    let counts = effects.iter().map(|effect| match &effect.effect {
        Some(Effect::ClueUnlocked(_)) => 1,
        Some(Effect::FurtherCluesUnlocked(further)) => further.count as usize,
        _ => 0,
    });
    counts.sum()
}

/// Checks that a message to a reader is within its limit, and counts its events.
fn check_page(page: Page) -> Result<usize, TestCaseError> {
    let message = page.encode_to_vec();
    prop_assert!(message.len() <= limits::READ_MESSAGE_BYTES_MAX);
    let read = v1::ReadResponse::decode(&message[..]).expect("it is one");
    let subscribed = v1::SubscribeResponse::decode(&message[..]).expect("it is one");
    prop_assert_eq!(&read.events, &subscribed.events);
    Ok(read.events.len())
}

fn told(result: &CommandResult) -> Option<&BatchOutcome> {
    match result {
        CommandResult::Batch(BatchResult::Applied(told) | BatchResult::Duplicate(told)) => {
            Some(told)
        }
        _ => None,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]
    #[test]
    #[ignore = "slow: scripts/test --ci"]
    fn the_largest_unlocks_fit_record_and_response_limits(fan in fan()) {
        let mut replica = fan.set_up();
        let commands = fan.solve(&replica);
        let (entry, applied) = replica.apply(&commands);
        prop_assert!(applied.record.len() <= RECORD_BYTES_MAX);
        for (session, result) in applied.results.iter().enumerate() {
            let told = told(result).expect("it was applied");
            fan.check_answer(session, told, false)?;
        }
        // Retry the batches. If a session still has its batch's outcome, check that answer too.
        let (_, again) = replica.apply(&commands);
        for (session, result) in again.results.iter().enumerate() {
            if let Some(told) = told(result) {
                fan.check_answer(session, told, true)?;
            }
        }
        // Put the events into messages like those that readers and subscribers get.
        let (mut read, mut page) = (0, Page::default());
        for committed in events(&entry, &applied.record).expect("sound") {
            encode_committed(PartitionId(0), 3, &committed.expect("sound"), &mut page.events).expect("sound");
            if page.events.size_bytes() >= limits::READ_MESSAGE_BYTES_TARGET {
                read += check_page(std::mem::take(&mut page))?;
            }
        }
        prop_assert_eq!(read + check_page(page)?, fan.players);
        // The player's state lists all open clues, even those whose names did not fit into the
        // append's answer.
        let present = replica.machine.view().hunt("h").expect("created");
        let player = player_to_proto(present.player("0").expect("registered"), present, 0);
        prop_assert_eq!(player.open_clues.len(), fan.clues - fan.gates);
        let head = limits::RESPONSE_HEAD_BYTES_MAX;
        prop_assert!(player.encoded_len() <= limits::PLAYER_BYTES_MAX + head);
        let hunt = hunt_to_proto(replica.machine.view().hunt("h").expect("created"));
        prop_assert!(hunt.encoded_len() <= limits::HUNT_BYTES_MAX + head);
    }
}
