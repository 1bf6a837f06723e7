//! The checks of I21, I36 and I44 as a client can make them, in the simulation and on real clusters.
//!
//! A round plays a small hunt, asks for its scoreboard at random moments, amends it, and asks
//! again. The expected scoreboards come from the rules written out here, not from the machine's.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_client::proto::effect::Effect;
use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::proto::moment::Moment;
use huntlog_client::proto::what_if_request::Change;
use huntlog_client::proto::{self, ErrorReason};
use huntlog_client::{AppendError, CallError, Client, Producer, Reason, event};
use prost_types::Timestamp;

/// The ids of the clues. Each has one point, and all but the first require the one before.
const CLUES: [&str; 3] = ["a", "b", "c"];
const RIGHT: &str = "right";
/// The answer that should have counted for the first clue.
const OVERLOOKED: &str = "overlooked";
/// The players whose effects are compared with their queries.
const FOLLOWED: [&str; 2] = ["p0", "p1"];
const MOMENTS_PER_ROUND: u64 = 8;

/// The reason why a round has ended early.
#[derive(Debug, thiserror::Error)]
pub enum Stop {
    #[error("{0}")]
    Violation(String),
    #[error(transparent)]
    Call(CallError),
    #[error(transparent)]
    Append(#[from] AppendError),
    /// The outcomes of a batch were no longer kept when it was resent.
    #[error("the outcomes of a batch are unknown")]
    OutcomesDropped,
}

impl From<CallError> for Stop {
    fn from(error: CallError) -> Self {
        match &error {
            CallError::Refused(refusal)
                if refusal.reason == Reason::Known(ErrorReason::Damaged) =>
            {
                Self::Violation(format!("I21: the past cannot be folded: {refusal}"))
            }
            _ => Self::Call(error),
        }
    }
}

#[derive(Debug, Default)]
pub struct Checked {
    /// Scoreboards of past moments.
    pub moments: u64,
    /// Scoreboards after an amendment.
    pub amendments: u64,
}

/// A player's attempt at a clue, given by its position in [`CLUES`].
#[derive(Debug, Clone)]
struct Attempt {
    player: String,
    clue: usize,
    answer: &'static str,
}

/// An accepted event.
#[derive(Debug, Clone, Copy)]
struct Mark {
    offset: u64,
    revision: u64,
    time: Timestamp,
    /// The number of attempts up to and including this event, rejected ones too.
    attempts: usize,
}

fn definition() -> proto::HuntDefinition {
    let clues = CLUES.iter().enumerate().map(|(position, id)| proto::Clue {
        id: (*id).to_owned(),
        answers: vec![RIGHT.to_owned()],
        points: 1,
        requires: CLUES[..position]
            .last()
            .map(|it| (*it).to_owned())
            .into_iter()
            .collect(),
        ..Default::default()
    });
    proto::HuntDefinition {
        clues: clues.collect(),
        // The clock starts the hunt, so that its history has an event that no batch has.
        starts_at: Some(Timestamp {
            seconds: 1,
            nanos: 0,
        }),
        ..Default::default()
    }
}

/// Returns the players who have solved something, best first, each with the number of solves.
fn scoreboard_of(attempts: &[Attempt], is_amended: bool) -> Vec<(String, usize)> {
    let mut players: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for (position, attempt) in attempts.iter().enumerate() {
        let solved = players.get(&*attempt.player).map_or(0, |it| it.0);
        let is_right =
            attempt.answer == RIGHT || (is_amended && solved == 0 && attempt.answer == OVERLOOKED);
        if is_right && attempt.clue == solved {
            players.insert(&attempt.player, (solved + 1, position));
        }
    }
    let mut rows: Vec<_> = players.into_iter().collect();
    rows.sort_by_key(|(_, (solved, last))| (std::cmp::Reverse(*solved), *last));
    rows.into_iter()
        .map(|(player, (solved, _))| (player.to_owned(), solved))
        .collect()
}

/// A call can end incomplete because of play, but not again and again.
const AMENDMENT_CALLS_MAX: usize = 20;

/// Previews and confirms an amendment until it is complete or refused. Returns the last what-if.
///
/// # Errors
/// When a call fails, or the amendment comes to no end.
pub(crate) async fn amend_by_leader(
    client: &Client,
    what_if: proto::WhatIfRequest,
    session: &str,
) -> Result<proto::WhatIfResponse, Stop> {
    let hunt = what_if.hunt.clone();
    let mut request = proto::AmendRequest {
        what_if: Some(what_if),
        session: session.to_owned(),
        ..Default::default()
    };
    for _ in 0..AMENDMENT_CALLS_MAX {
        let response = client.amend(request.clone(), |_| {}).await?.response;
        let what_if = response.what_if.unwrap_or_default();
        if response.complete || !what_if.refusals.is_empty() {
            return Ok(what_if);
        }
        request.confirmation = response.confirmation;
    }
    Err(Stop::Violation(format!(
        "I36: the amendment of {hunt} comes to no end"
    )))
}

/// Returns whether an amendment is too large for a running hunt, as it can be with shrunk thresholds.
pub(crate) fn needs_pause(what_if: &proto::WhatIfResponse) -> bool {
    what_if
        .refusals
        .iter()
        .any(|why| why.contains("pause the hunt"))
}

/// One hunt, and everything that was acknowledged of it.
pub struct Round<'a, R> {
    client: &'a Client,
    producer: &'a Producer,
    hunt: &'a str,
    below: R,
    attempts: Vec<Attempt>,
    marks: Vec<Mark>,
}

impl<'a, R: FnMut(u64) -> u64> Round<'a, R> {
    /// Returns a round for a hunt that does not exist yet. `below(n)` draws a number below `n`.
    pub fn new(client: &'a Client, producer: &'a Producer, hunt: &'a str, below: R) -> Self {
        Self {
            client,
            producer,
            hunt,
            below,
            attempts: Vec::new(),
            marks: Vec::new(),
        }
    }

    /// Plays the round.
    ///
    /// # Errors
    /// [`Stop::Violation`] if an answer is wrong. The others only mean that the round is incomplete.
    pub async fn run(mut self, checked: &mut Checked) -> Result<(), Stop> {
        self.play().await?;
        self.check_moments(checked).await?;
        self.amend().await?;
        checked.amendments += 1;
        // An amendment must leave the past as it was.
        self.check_moments(checked).await
    }

    fn index_below(&mut self, len: usize) -> usize {
        usize::try_from((self.below)(len as u64)).expect("it is below a length")
    }

    async fn play(&mut self) -> Result<(), Stop> {
        // A fold makes a checkpoint only after a thousand changes.
        let (players, batch_max) = if (self.below)(5) == 0 {
            (100, 400)
        } else {
            (6, 12)
        };
        let hunt = self.hunt;
        let mut opening = vec![
            event::hunt_created(hunt, definition()),
            event::hunt_opened(hunt),
        ];
        opening
            .extend((0..players).map(|it| event::player_registered(hunt, &format!("p{it}"), "")));
        self.append(opening.into_iter().map(|event| (event, None)).collect())
            .await?;

        for _ in 0..8 {
            let mut events = Vec::new();
            for _ in 0..=(self.below)(batch_max) {
                let attempt = Attempt {
                    player: format!("p{}", (self.below)(players)),
                    clue: self.index_below(CLUES.len()),
                    answer: [RIGHT, RIGHT, OVERLOOKED, "wrong"][self.index_below(4)],
                };
                let event = event::clue_attempted(
                    hunt,
                    &attempt.player,
                    CLUES[attempt.clue],
                    attempt.answer,
                );
                events.push((event, Some(attempt)));
            }
            // A record repeats its changes only if they are the smaller part of its entry.
            if (self.below)(2) == 0 {
                let filler = event::custom(hunt, "", "filler", vec![0; 1_500]);
                events.insert(self.index_below(events.len()), (filler, None));
            }
            self.append(events).await?;
        }
        Ok(())
    }

    async fn append(&mut self, events: Vec<(proto::Event, Option<Attempt>)>) -> Result<(), Stop> {
        let (events, attempts): (Vec<_>, Vec<_>) = events.into_iter().unzip();
        let appended = self.producer.append_batch(events).await?.await?;
        let (outcomes, time) = appended
            .outcomes
            .zip(appended.committed_at)
            .ok_or(Stop::OutcomesDropped)?;
        for (outcome, attempt) in outcomes.into_iter().zip(attempts) {
            self.attempts.extend(attempt);
            if let Some(Outcome::Accepted(accepted)) = outcome.outcome {
                let attempts = self.attempts.len();
                self.marks.push(Mark {
                    offset: accepted.offset,
                    revision: accepted.revision,
                    time,
                    attempts,
                });
            }
        }
        Ok(())
    }

    async fn check_moments(&mut self, checked: &mut Checked) -> Result<(), Stop> {
        for _ in 0..MOMENTS_PER_ROUND {
            let place = self.index_below(self.marks.len());
            let mut mark = self.marks[place];
            let moment = match (self.below)(3) {
                0 => Moment::Offset(mark.offset + 1),
                1 => Moment::Revision(mark.revision),
                // The amendment may have the time of the last batch.
                _ if self.marks.last().is_some_and(|last| last.time == mark.time) => continue,
                _ => {
                    mark = self
                        .marks
                        .iter()
                        .copied()
                        .rfind(|it| it.time == mark.time)
                        .unwrap_or(mark);
                    Moment::Time(mark.time)
                }
            };
            let at = proto::Moment {
                moment: Some(moment),
                without_cache: (self.below)(4) == 0,
                partition: None,
            };
            let expected = scoreboard_of(&self.attempts[..mark.attempts], false);
            self.check_scoreboard(Some(at), &expected).await?;
            checked.moments += 1;
        }
        Ok(())
    }

    /// Amends the answer, alone or together with a title and a new first clue. A limit below the
    /// number of players makes the second amendment impossible.
    async fn amend(&mut self) -> Result<(), Stop> {
        let is_impossible = self.index_below(2) == 0;
        let mut whole = definition();
        whole.max_players = is_impossible.into();
        whole.title = "amended".to_owned();
        whole.clues[0].answers.push(OVERLOOKED.to_owned());
        let added = proto::Clue {
            id: "added".to_owned(),
            answers: vec![RIGHT.to_owned()],
            ..Default::default()
        };
        whole.clues.insert(0, added);
        let has_events = self.bring_about(Change::Definition(whole), false).await?;
        let request = proto::GetHuntRequest {
            hunt: self.hunt.to_owned(),
            ..Default::default()
        };
        let hunt = self.client.hunt(request).await?.hunt.unwrap_or_default();
        let proto::HuntDefinition { title, clues, .. } = hunt.definition.unwrap_or_default();
        if [!title.is_empty(), clues.len() > CLUES.len()] != [has_events; 2]
            || has_events && is_impossible
        {
            return Err(Stop::Violation(format!(
                "I36: {} is amended in part: it has the title {title:?} and {} clues",
                self.hunt,
                clues.len()
            )));
        }

        let clue = proto::ClueChange {
            clue: CLUES[0].to_owned(),
            add_answers: vec![OVERLOOKED.to_owned()],
            ..Default::default()
        };
        let changes = proto::Changes {
            clues: vec![clue],
            ..Default::default()
        };
        let asks_leader = self.attempts.len().is_multiple_of(2);
        if !has_events {
            self.bring_about(Change::Changes(changes), asks_leader)
                .await?;
        }
        self.check_scoreboard(None, &scoreboard_of(&self.attempts, true))
            .await
    }

    /// Makes an amendment, and returns whether it has any events. Unless it `asks_leader`, it appends the
    /// events that the what-if lists, if those are all.
    async fn bring_about(&self, change: Change, asks_leader: bool) -> Result<bool, Stop> {
        let request = proto::WhatIfRequest {
            hunt: self.hunt.to_owned(),
            change: Some(change),
            ..Default::default()
        };
        let before = self.open_clues().await?;
        let mut what_if = self.client.what_if(request.clone()).await?;
        if needs_pause(&what_if) {
            let pause = vec![event::hunt_paused(self.hunt)];
            self.producer.append_batch(pause).await?.await?;
            what_if = self.client.what_if(request.clone()).await?;
        }
        if what_if.event_count == 0 {
            return Ok(false);
        }

        let is_whole = what_if.events.len() as u64 == what_if.event_count;
        if is_whole && !asks_leader {
            let unchanged = event::expect_state_revision(self.hunt, what_if.state_revision);
            let append = (self.producer).append_batch_expecting(what_if.events, vec![unchanged]);
            append.await?.await?;
        } else {
            amend_by_leader(self.client, request, "historian-amends").await?;
        }
        let from_offset = what_if.as_of.unwrap_or_default().offset;
        self.check_effects(before, from_offset).await?;
        Ok(true)
    }

    /// Returns each player's open clues, as pairs of ids.
    async fn open_clues(&self) -> Result<BTreeSet<(String, String)>, Stop> {
        let mut open = BTreeSet::new();
        for player in FOLLOWED {
            let request = proto::GetPlayerRequest {
                hunt: self.hunt.to_owned(),
                player: player.to_owned(),
                ..Default::default()
            };
            let found = self
                .client
                .player(request)
                .await?
                .player
                .unwrap_or_default();
            open.extend(
                found
                    .open_clues
                    .into_iter()
                    .map(|clue| (player.to_owned(), clue)),
            );
        }
        Ok(open)
    }

    /// Checks that the effects of an amendment lead from the `open` clues before it to those after it.
    async fn check_effects(
        &self,
        mut open: BTreeSet<(String, String)>,
        from_offset: u64,
    ) -> Result<(), Stop> {
        let mut reader = self.client.read(proto::ReadRequest {
            from_offset,
            filter: Some(proto::Filter {
                hunts: vec![self.hunt.to_owned()],
                ..Default::default()
            }),
            ..Default::default()
        });
        let mut events = Vec::new();
        while let Some(page) = reader.next_page().await? {
            events.extend(page);
        }
        for committed in events {
            let event = committed.event.unwrap_or_default();
            for effect in committed.effects.into_iter().filter_map(|it| it.effect) {
                let player = event.player.clone();
                match effect {
                    Effect::ClueUnlocked(unlocked) => open.insert((player, unlocked.clue)),
                    Effect::ClueLocked(locked) => open.remove(&(player, locked.clue)),
                    Effect::ClueSolved(solved) => open.remove(&(player, solved.clue)),
                    _ => continue,
                };
            }
        }
        open.retain(|(player, _)| FOLLOWED.contains(&player.as_str()));
        let queried = self.open_clues().await?;
        if open == queried {
            return Ok(());
        }
        Err(Stop::Violation(format!(
            "I44: the effects of amending {} leave {open:?} open, and the queries {queried:?}",
            self.hunt
        )))
    }

    async fn check_scoreboard(
        &self,
        at: Option<proto::Moment>,
        expected: &[(String, usize)],
    ) -> Result<(), Stop> {
        let request = proto::GetScoreboardRequest {
            hunt: self.hunt.to_owned(),
            page_size: 100,
            at,
            ..Default::default()
        };
        let answer = self.client.scoreboard(request).await?;
        let rows = answer.rows.into_iter().filter(|row| row.solved > 0);
        let rows: Vec<_> = rows.map(|row| (row.player, row.solved as usize)).collect();
        if rows == expected {
            return Ok(());
        }
        let moment = at.map_or("after its amendment".to_owned(), |at| {
            format!("at {:?}", at.moment)
        });
        let first = rows
            .iter()
            .zip(expected)
            .take_while(|(a, b)| a == b)
            .count();
        Err(Stop::Violation(format!(
            "I21: the scoreboard of {} {moment} has {:?} at rank {}, and the events give {:?}",
            self.hunt,
            rows.get(first),
            first + 1,
            expected.get(first)
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepting_the_overlooked_answer_counts_rejected_attempts() {
        let attempts = [
            ("x", 0, OVERLOOKED),
            ("x", 1, RIGHT),
            ("y", 0, RIGHT),
            ("y", 1, OVERLOOKED),
            ("x", 0, RIGHT),
        ];
        let attempts = attempts.map(|(player, clue, answer)| Attempt {
            player: player.to_owned(),
            clue,
            answer,
        });
        let row = |player: &str, solved| (player.to_owned(), solved);
        assert_eq!(scoreboard_of(&attempts, false), [row("y", 1), row("x", 1)]);
        assert_eq!(scoreboard_of(&attempts, true), [row("x", 2), row("y", 1)]);
    }
}
