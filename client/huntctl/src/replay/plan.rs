//! The batches of a replay, all known before the first is sent.

use std::ops::Range;

use bytes::Bytes;
use huntlog_client::{event, limits, proto};
use huntlog_machine::{AnswerRule, LATEST_LEVEL};
use huntlog_validation::spellings;
use prost::Message;
use sha2::{Digest, Sha256};

use crate::failure::Failure;
use crate::replay::args::ReplayArguments;
use crate::replay::recording::{Guess, Recording, is_id};
use crate::run::{PlannedBatch, session_names};

const REGISTRATIONS: usize = 512;

/// The content of a batch.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Part {
    /// The creation of the hunt, or the registration of teams.
    Setup,
    /// These guesses of the recording.
    Guesses(Range<usize>),
}

/// Every batch of a replay, by session.
pub(super) struct Plan<'a> {
    recording: &'a Recording,
    pub hunt: &'a str,
    /// The name of each session.
    pub sessions: Vec<String>,
    shares: Vec<Vec<Part>>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(recording: &'a Recording, arguments: &'a ReplayArguments) -> Self {
        let batch = usize::from(arguments.run.batch);
        let sessions = usize::from(arguments.run.sessions);
        let guesses = recording.guesses.len();
        let parts: Vec<Part> = (0..guesses)
            .step_by(batch)
            .map(|from| Part::Guesses(from..(from + batch).min(guesses)))
            .collect();
        let from = |session: usize| session * parts.len() / sessions;
        let mut shares: Vec<Vec<Part>> = (0..sessions)
            .map(|session| parts[from(session)..from(session + 1)].to_vec())
            .collect();
        let setup = 1 + recording.teams.len().div_ceil(REGISTRATIONS);
        shares[0].splice(0..0, vec![Part::Setup; setup]);
        Self {
            recording,
            hunt: &arguments.hunt,
            sessions: name_sessions(recording, arguments),
            shares,
        }
    }

    /// Checks that the cluster will accept every batch, as far as that can be known
    /// without asking. A later refusal would leave half a hunt behind.
    pub(super) fn check(&self) -> Result<(), Failure> {
        if !is_id(self.hunt) {
            return Err(Failure::Usage(format!(
                "--hunt {:?} is not a valid id: give 1 to {} bytes without invisible characters",
                self.hunt,
                limits::NAME_BYTES
            )));
        }
        let definition = self.definition();
        let hashed = hashed_bytes(definition.clone());
        let sent = event::hunt_created(self.hunt, definition).encoded_len();
        for (how, bytes, max) in [
            ("", sent, limits::EVENT_BYTES),
            (", once hashed,", hashed, limits::DEFINITION_BYTES),
        ] {
            if bytes > max {
                return Err(Failure::Usage(format!(
                    "the puzzles and their answers{how} take {bytes} bytes, the limit is {max}; split the file"
                )));
            }
        }
        for batch in (0..self.shares.len()).flat_map(|session| self.share(session, 0)) {
            let Part::Guesses(range) = &batch.tag else {
                continue;
            };
            let guesses = &self.recording.guesses[range.clone()];
            let sent: usize = batch.events.iter().map(proto::Event::encoded_len).sum();
            // The log stores the hunt's id once per batch, and each guess both as typed and
            // normalised.
            let normalised = guesses.iter().map(|guess| normalised_bytes(&guess.text));
            let logged = sent - guesses.len() * self.hunt.len() + normalised.sum::<usize>();
            for (place, bytes, max) in [
                ("", sent, limits::BATCH_BYTES),
                (" in the log", logged, limits::LOGGED_BATCH_BYTES),
            ] {
                if bytes > max {
                    return Err(Failure::Usage(format!(
                        "lines {} to {}, one batch, take {bytes} bytes{place}, the limit is {max}; give a smaller --batch",
                        guesses[0].line,
                        guesses[guesses.len() - 1].line
                    )));
                }
            }
        }
        Ok(())
    }

    /// Returns a session's batches, leaving out the first `skip` batches.
    pub(super) fn share(
        &self,
        session: usize,
        skip: usize,
    ) -> impl Iterator<Item = PlannedBatch<Part>> {
        let places = skip..self.shares[session].len();
        places.map(move |place| self.batch(session, place))
    }

    fn batch(&self, session: usize, place: usize) -> PlannedBatch<Part> {
        let part = self.shares[session][place].clone();
        let mut expected = Vec::new();
        let events = match &part {
            Part::Setup if place == 0 => {
                expected.push(event::expect_no_event(self.hunt));
                self.creation()
            }
            Part::Setup => self.registrations(place - 1),
            Part::Guesses(range) => {
                let guesses = self.recording.guesses[range.clone()].iter();
                guesses.map(|guess| self.guess(guess)).collect()
            }
        };
        PlannedBatch {
            sequence: place as u64 + 1,
            events,
            expected,
            tag: part,
        }
    }

    fn definition(&self) -> proto::HuntDefinition {
        let clues = self.recording.puzzles.iter().map(|puzzle| {
            let mut answers: Vec<String> = puzzle.answers.iter().cloned().collect();
            if answers.is_empty() {
                // A puzzle that no team solved still needs an answer. Use the file's hash,
                // which no guess in the file can match.
                answers.push(hex::encode(self.recording.digest));
            }
            proto::Clue {
                id: puzzle.named.id.clone(),
                title: puzzle.named.name.clone(),
                r#match: match puzzle.is_exact {
                    true => proto::AnswerMatch::Exact.into(),
                    false => proto::AnswerMatch::Unspecified.into(),
                },
                points: puzzle.points,
                answers,
                ..Default::default()
            }
        });
        proto::HuntDefinition {
            title: self.hunt.to_owned(),
            clues: clues.collect(),
            ..Default::default()
        }
    }

    fn creation(&self) -> Vec<proto::Event> {
        vec![
            event::hunt_created(self.hunt, self.definition()),
            event::hunt_opened(self.hunt),
            event::hunt_started(self.hunt),
        ]
    }

    fn registrations(&self, chunk: usize) -> Vec<proto::Event> {
        (self.recording.teams.iter())
            .skip(chunk * REGISTRATIONS)
            .take(REGISTRATIONS)
            .map(|team| event::player_registered(self.hunt, &team.id, &team.name))
            .collect()
    }

    fn guess(&self, guess: &Guess) -> proto::Event {
        let team = &self.recording.teams[guess.team].id;
        let puzzle = &self.recording.puzzles[guess.puzzle].named.id;
        proto::Event {
            occurred_at: Some(guess.time),
            ..event::clue_attempted(self.hunt, team, puzzle, &guess.text)
        }
    }
}

/// Names the sessions after everything that determines the sequence of each batch.
fn name_sessions(recording: &Recording, arguments: &ReplayArguments) -> Vec<String> {
    let mut hash = Sha256::new();
    hash.update(recording.digest);
    hash.update(arguments.run.batch.to_le_bytes());
    hash.update(arguments.run.sessions.to_le_bytes());
    session_names("replay", &arguments.hunt, hash, arguments.run.sessions)
}

/// Returns the size of a definition in which the node has replaced the answers with hashes,
/// and given each clue a salt.
fn hashed_bytes(mut definition: proto::HuntDefinition) -> usize {
    definition.answer_rule = AnswerRule::newest(LATEST_LEVEL).number();
    spellings::add_to_definition("", &mut definition);
    for clue in &mut definition.clues {
        let hashes = clue.answers.drain(..).map(|_| Bytes::from_static(&[0; 32]));
        clue.answer_hashes.extend(hashes);
        clue.answer_salt = Bytes::from_static(&[0; 16]);
    }
    definition.encoded_len()
}

/// Returns the size of a guess's normal form (NFKC, upper case, letters and digits only). The
/// log stores that form only if it differs from the guess.
fn normalised_bytes(guess: &str) -> usize {
    let normalised = AnswerRule::UpperCase.normalise(guess);
    match normalised == guess {
        true => 0,
        false => normalised.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::args::RunArguments;

    fn recording(rows: &str) -> Recording {
        let text = format!("time,team,puzzle,guess,verdict\n{rows}");
        Recording::parse(text.as_bytes(), &Default::default()).expect("valid")
    }

    fn arguments() -> ReplayArguments {
        ReplayArguments {
            file: "hunt.csv".into(),
            hunt: "h".to_owned(),
            layout: Default::default(),
            run: RunArguments {
                sessions: 1,
                batch: 32,
                rate: None,
                ledger: None,
                signal_at: None,
                signal_file: None,
                mark_file: None,
            },
        }
    }

    /// The placeholder answer must be plain text: a definition with answer hashes has to name
    /// its rule.
    #[test]
    fn unsolved_puzzles_leave_the_answer_rule_to_the_cluster() {
        let recording = recording("2018-03-16T19:18:19Z,t,p,g,N\n");
        let arguments = arguments();
        let definition = Plan::new(&recording, &arguments).definition();
        assert_eq!(definition.answer_rule, 0);
        assert_eq!(definition.clues[0].answers.len(), 1);
        assert!(definition.clues[0].answer_hashes.is_empty());
    }

    /// Answer hashes count towards the size limit of a definition, but not towards the smaller
    /// size limit of an event.
    #[test]
    #[ignore = "slow: scripts/test --ci"]
    fn the_plan_checks_definition_size_after_hashing_answers() {
        let check = |answers: usize| {
            let row = |answer: usize| format!("2018-03-16T19:18:19Z,t,p,{answer},Y\n");
            let recording = recording(&(0..answers).map(row).collect::<String>());
            let arguments = arguments();
            Plan::new(&recording, &arguments).check()
        };
        check(40_000).expect("1.4 MB of hashes are possible");
        let refused = check(50_000).expect_err("1.7 MB are not").to_string();
        assert!(refused.contains("once hashed"), "{refused}");
    }
}
