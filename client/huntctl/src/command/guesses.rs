//! The export of a hunt's guesses, from which `replay` makes the same scoreboard.

use std::collections::{BTreeSet, HashMap, VecDeque};

use huntlog_client::Client;
use huntlog_client::proto::{self, EventType, effect::Effect, event::Kind};
use huntlog_util::csv::Text;
use huntlog_util::time::{format_time, ns_of};
use prost_types::Timestamp;

use super::export::ExportFile;
use crate::failure::Failure;
use crate::output::{self, counted};
use crate::past::moment::Clock;
use crate::replay::recording::EXPORT_HEADER;
use crate::scoreboard;

/// The events that make the file, and the others that change scores. The node leaves out the rest,
/// above all positions.
const TYPES: [EventType; 11] = [
    EventType::HuntCreated,
    EventType::PlayerRegistered,
    EventType::ClueAttempted,
    EventType::HintTaken,
    EventType::TreasureClaimed,
    EventType::TreasureCorrected,
    EventType::AnswersChanged,
    EventType::ClueChanged,
    EventType::ClueCredited,
    EventType::ClueRevoked,
    EventType::PointsAdjusted,
];
const NEEDS_ANSWERS: &str = "exporting guesses needs an identity with `answers = true`";

struct Guesses {
    file: ExportFile,
    clock: Clock,
    /// The players on the scoreboard, with their present names.
    ranked: HashMap<String, String>,
    /// The name of each of those who has registered so far, until it is written.
    names: HashMap<String, String>,
    /// Their ids, in the order of registration.
    unwritten: VecDeque<String>,
    last_time: Option<Timestamp>,
    written: u64,
    left_out: u64,
    erased: u64,
    /// The kinds of events that have changed scores, and have no place in the file.
    other_kinds: BTreeSet<&'static str>,
}

pub(super) async fn export(client: &Client, hunt: &str, clock: Clock) -> Result<(), Failure> {
    let board = scoreboard::fetch(client, hunt, 0, None).await?;
    let as_of = board.as_of.unwrap_or_default();
    if as_of.public_view {
        return Err(Failure::Refused(NEEDS_ANSWERS.to_owned()));
    }
    let request = proto::ReadRequest {
        filter: Some(proto::Filter {
            hunts: vec![hunt.to_owned()],
            types: TYPES.map(i32::from).into(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let mut reader = client.at(as_of.partition).read(request).or_earliest();
    let mut guesses = Guesses {
        file: ExportFile::new(),
        clock,
        ranked: HashMap::from_iter(
            board
                .rows
                .into_iter()
                .map(|row| (row.player, row.display_name)),
        ),
        names: HashMap::new(),
        unwritten: VecDeque::new(),
        last_time: None,
        written: 0,
        left_out: 0,
        erased: 0,
        other_kinds: BTreeSet::new(),
    };
    guesses.file.line(EXPORT_HEADER)?;

    let (bar, mut has_creation, mut revision) = (guesses.file.bar(), false, 0);
    bar.set_length(as_of.revision);
    let incomplete = |failure: Failure| failure.during("the export is incomplete");
    while let Some(event) = reader
        .next()
        .await
        .map_err(|error| incomplete(error.into()))?
    {
        revision = event.revision;
        bar.set_position(revision);
        has_creation |= revision == 1;
        if !has_creation || revision > as_of.revision {
            break;
        }
        guesses.add(event).map_err(incomplete)?;
    }
    drop(bar);
    if !has_creation
        && reader
            .skipped()
            .is_some_and(|skipped| skipped.older_elsewhere)
    {
        return Err(Failure::Unavailable(format!(
            "only a node that was not reached may have the start of {hunt}; `event export --hunt` writes the rest"
        )));
    }
    if !has_creation {
        return Err(Failure::Refused(format!(
            "retention has deleted the start of {hunt}; `event export --hunt` writes what is left"
        )));
    }
    // The filter may leave out the last revision.
    if revision < as_of.revision && reader.next_offset() < as_of.offset {
        let why = "the export is incomplete: the node is behind; try again, or without --stale";
        return Err(Failure::Unavailable(why.to_owned()));
    }
    guesses.finish(as_of.time.unwrap_or_default())
}

impl Guesses {
    fn add(&mut self, committed: proto::CommittedEvent) -> Result<(), Failure> {
        let event = committed.event.unwrap_or_default();
        let kind_name = huntlog_json::kind_name(&event);
        let (player, offset) = (event.player, committed.offset);
        let is_ranked = player.is_empty() || self.ranked.contains_key(&player);
        match event.kind {
            Some(Kind::ClueAttempted(_)) if !is_ranked => self.left_out += 1,
            _ if !is_ranked => {}
            Some(Kind::PlayerRegistered(_)) => {
                self.names
                    .insert(player.clone(), self.ranked[&player].clone());
                self.unwritten.push_back(player);
            }
            Some(Kind::ClueAttempted(_)) if committed.redacted => {
                return Err(Failure::Refused(NEEDS_ANSWERS.to_owned()));
            }
            Some(Kind::ClueAttempted(attempt)) => {
                let time = match self.clock {
                    Clock::Log => committed.committed_at,
                    Clock::Occurred => event.occurred_at,
                };
                // `replay` sorts by time, and the order of solves decides ties.
                let time = time.filter(|it| Some(ns_of(*it)) >= self.last_time.map(ns_of));
                let time = time.ok_or_else(|| Failure::Refused(format!(
                    "the occurred_at of offset {offset} is missing or out of order; use --clock log"
                )))?;
                let points = committed.effects.iter().find_map(|it| match &it.effect {
                    Some(Effect::ClueSolved(solved)) => Some(solved.points),
                    _ => None,
                });
                self.erased += u64::from(committed.erased);
                self.write_guess(time, &player, &attempt, points)?;
            }
            Some(Kind::HuntCreated(_)) => {}
            _ => drop(self.other_kinds.insert(kind_name)),
        }
        Ok(())
    }

    fn write_guess(
        &mut self,
        time: Timestamp,
        player: &str,
        attempt: &proto::ClueAttempted,
        points: Option<u32>,
    ) -> Result<(), Failure> {
        if self.names.contains_key(player) {
            self.write_registrations(time, Some(player))?;
        }
        (self.last_time, self.written) = (Some(time), self.written + 1);
        self.file.row(&[
            &format_time(&time),
            &Text(player),
            &Text(&attempt.clue),
            &Text(&attempt.answer),
            &if points.is_some() { "Y" } else { "N" },
            &Text(&self.names.remove(player).unwrap_or_default()),
            &points.map(|it| it.to_string()).unwrap_or_default(),
        ])
    }

    /// Writes a row for each player who registered before `until`, and has none yet. `replay`
    /// registers players in the order of their first rows, and that order breaks the last ties.
    fn write_registrations(&mut self, time: Timestamp, until: Option<&str>) -> Result<(), Failure> {
        while let Some(player) = self.unwritten.pop_front().filter(|it| Some(&**it) != until) {
            let (time, name) = (format_time(&time), self.names.remove(&player));
            let name = name.unwrap_or_default();
            (self.file).row(&[&time, &Text(&player), &"", &"", &"", &Text(&name), &""])?;
        }
        Ok(())
    }

    fn finish(mut self, now: Timestamp) -> Result<(), Failure> {
        self.write_registrations(self.last_time.unwrap_or(now), None)?;
        self.file.finish()?;
        let mut summary = format!("exported {}", counted(self.written, "attempt"));
        if let count @ 1.. = self.left_out {
            summary += &format!("; left out {count} of players who are not on the scoreboard");
        }
        if let count @ 1.. = self.erased {
            summary += &format!("; {count} with erased answers, which replay as wrong");
        }
        if self.written == 0 {
            summary += "; `replay` needs at least one";
        }
        output::print_message(&summary);
        if !self.other_kinds.is_empty() {
            output::warn(&[format!(
                "the file has only guesses, so a replay's scoreboard lacks the effects of: {}",
                Vec::from_iter(self.other_kinds).join(", ")
            )]);
        }
        Ok(())
    }
}
