//! A recorded hunt: a CSV file of every guess and its verdict.
//!
//! | module | content |
//! |---|---|
//! | `table` | the separator, the header and the rows |
//! | `cells` | times and verdicts |
//! | `names` | the names and ids of teams and puzzles |

mod cells;
mod names;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::Path;

use clap::Args;
use huntlog_client::limits;
use huntlog_json::input;
use huntlog_json::time::ns_of;
use huntlog_machine::AnswerRule;
use jiff::tz::TimeZone;
use prost_types::Timestamp;
use sha2::{Digest, Sha256};

use crate::failure::Failure;
use crate::output;
use names::Names;
pub(super) use names::{Named, is_id};
pub(crate) use table::EXPORT_HEADER;
use table::{Columns, Table};

/// The things about a file that it cannot tell itself.
#[derive(Debug, Default, Args)]
pub(crate) struct Layout {
    /// The file's own columns, each by its name or its number from 1, such as
    /// guess=submission,verdict=6 [default: time, team, puzzle, guess, verdict].
    #[arg(long, value_name = "time=COL,team=COL,...")]
    columns: Option<Columns>,
    /// The first row is a guess. The columns are then in the default order, or given by number.
    #[arg(long)]
    no_header: bool,
    /// The zone of times that have no offset, such as UTC, Europe/Berlin or +02:00.
    #[arg(long, value_parser = cells::parse_zone, value_name = "ZONE", allow_hyphen_values = true)]
    timezone: Option<TimeZone>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Guess {
    /// The line of the guess, from 1.
    pub line: usize,
    pub time: Timestamp,
    /// Index into the teams.
    pub team: usize,
    /// Index into the puzzles.
    pub puzzle: usize,
    pub text: String,
    pub right: bool,
}

#[derive(Debug)]
pub(super) struct Puzzle {
    pub named: Named,
    /// Every guess that was judged right.
    pub answers: BTreeSet<String>,
    /// Whether only an exact comparison gives the file's verdicts.
    pub is_exact: bool,
    pub points: u32,
}

/// A whole file, with all checks passed.
#[derive(Debug)]
pub(super) struct Recording {
    /// The teams, in the order of their first guesses.
    pub teams: Vec<Named>,
    /// The puzzles, in the order of their first guesses.
    pub puzzles: Vec<Puzzle>,
    /// The guesses, in the order of their times.
    pub guesses: Vec<Guess>,
    /// SHA-256 of the file's bytes, and of its layout if one is given.
    pub digest: [u8; 32],
    /// Everything that was not taken as it stands in the file.
    pub notes: Vec<String>,
}

/// A guess with its names as they are spelt.
struct Row {
    guess: Guess,
    team: String,
    /// Empty in a row of an export that only registers its team.
    puzzle: String,
    team_name: String,
    points: Option<u32>,
}

impl Recording {
    /// Reads a file, or standard input where `path` is `-`, and passes the notes on as notices.
    pub(super) fn read(path: &Path, layout: &Layout) -> Result<Self, Failure> {
        let name = path.display();
        let bytes = input::read(path).map_err(Failure::input(&name))?;
        let recording = Self::parse(&bytes, layout)
            .map_err(|error| Failure::Usage(format!("{name}: {error}")))?;
        for note in &recording.notes {
            output::print_message(&format!("{name}: {note}"));
        }
        Ok(recording)
    }

    /// Parses the bytes of a whole file.
    pub(super) fn parse(bytes: &[u8], layout: &Layout) -> Result<Self, String> {
        let text = input::text(bytes).map_err(|error| error.to_string())?;
        let mut notes = Vec::new();
        let columns = layout.columns.clone().unwrap_or_default();
        let table = Table::find(text, &columns, !layout.no_header)?;
        let is_export = table.is_export();
        let mut rows = read_rows(table, layout, &mut notes)?;
        sort(&mut rows, &mut notes);

        let mut teams = Names::new("team", is_export);
        let mut puzzles = Names::new("puzzle", is_export);
        let (mut team_names, mut points) = (HashMap::new(), HashMap::new());
        let mut guesses = Vec::with_capacity(rows.len());
        for row in rows {
            let (guess, team) = (row.guess, teams.number(&row.team));
            if is_export {
                team_names.entry(team).or_insert(row.team_name);
            }
            if row.puzzle.is_empty() {
                continue;
            }
            let puzzle = puzzles.number(&row.puzzle);
            if let Some(worth) = row.points {
                points.entry(puzzle).or_insert(worth);
            }
            if puzzle == limits::HUNT_CLUES {
                let line = guess.line;
                return Err(format!(
                    "line {line}: too many puzzles, a hunt can have at most {puzzle}"
                ));
            }
            guesses.push(Guess {
                team,
                puzzle,
                ..guess
            });
        }
        let mut digest = Sha256::new_with_prefix(bytes);
        if layout.columns.is_some() || layout.no_header || layout.timezone.is_some() {
            digest.update(format!("{guesses:?}"));
        }
        let mut teams = teams.finish(&mut notes);
        let mut puzzles = with_answers(puzzles.finish(&mut notes), &guesses, &mut notes);
        for (team, name) in team_names {
            teams[team].name = name;
        }
        for (puzzle, worth) in points {
            puzzles[puzzle].points = worth;
        }
        Ok(Self {
            teams,
            puzzles,
            guesses,
            digest: digest.finalize().into(),
            notes,
        })
    }
}

/// Reads and checks every row that has a verdict.
fn read_rows(
    mut table: Table<'_>,
    layout: &Layout,
    notes: &mut Vec<String>,
) -> Result<Vec<Row>, String> {
    let fields: Vec<_> = table.by_ref().collect::<Result<_, _>>()?;
    let verdicts = HashSet::<_>::from_iter(fields.iter().map(|(_, it, _)| it[4].to_lowercase()));

    let (mut rows, mut unjudged, mut free, mut twice) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for (line, [time, team, puzzle, text, verdict], [team_name, points]) in fields {
        let only_registers = table.is_export() && puzzle.is_empty() && verdict.is_empty();
        if verdict.is_empty() && !only_registers {
            unjudged.push(line);
            continue;
        }
        let fault =
            |column: &'static str| move |why: String| format!("line {line}: {column} {why}");
        let right = !only_registers
            && cells::read_verdict(&verdict, |it| verdicts.contains(it))
                .map_err(fault("verdict"))?;
        for (column, field, max, is_needed) in [
            ("team", &team, limits::TEXT_BYTES, true),
            ("puzzle", &puzzle, limits::TEXT_BYTES, !only_registers),
            ("guess", &text, limits::ANSWER_BYTES, right),
            ("team_name", &team_name, limits::TEXT_BYTES, false),
        ] {
            match field.len() {
                0 if is_needed => {
                    return Err(fault(column)("is empty".to_owned()));
                }
                bytes if bytes > max => {
                    return Err(fault(column)(format!(
                        "has {bytes} bytes, the limit is {max}"
                    )));
                }
                _ => {}
            }
        }
        let (time, is_twice) =
            cells::read_time(&time, layout.timezone.as_ref()).map_err(fault("time"))?;
        let not_a_number = |_| fault("puzzle_points")(format!("{points:?} is not a whole number"));
        let worth = (!points.is_empty()).then(|| points.parse().map_err(not_a_number));
        twice.extend(is_twice.then_some(line));
        free.extend((right && verdict.eq_ignore_ascii_case("f")).then_some(line));
        let guess = Guess {
            line,
            time,
            team: 0,
            puzzle: 0,
            text,
            right,
        };
        rows.push(Row {
            guess,
            team,
            puzzle,
            team_name,
            points: worth.transpose()?,
        });
    }
    for (lines, what) in [
        (table.titles, "skipped as a title"),
        (
            table.spaced,
            "spaces around a name or another field are left out",
        ),
        (unjudged, "skipped, no verdict"),
        (
            free,
            "verdict F is taken for a free answer, which solves the puzzle",
        ),
        (
            twice,
            "the time occurs twice in that zone, and the earlier is taken",
        ),
    ] {
        notes.extend(lines.split_first().map(|(first, more)| match more.len() {
            0 => format!("line {first}: {what}"),
            1 => format!("line {first} and 1 other: {what}"),
            more => format!("line {first} and {more} others: {what}"),
        }));
    }
    match rows.iter().all(|row| row.puzzle.is_empty()) {
        true => Err("the file has no guess with a verdict".to_owned()),
        false => Ok(rows),
    }
}

/// Puts the rows in the order of their times. Equal times keep the file's own direction.
fn sort(rows: &mut [Row], notes: &mut Vec<String>) {
    let time = |row: &Row| ns_of(row.guess.time);
    let Some([_, early]) = rows.array_windows().find(|[a, b]| time(a) > time(b)) else {
        return;
    };
    let line = early.guess.line;
    notes.push(format!(
        "line {line} is earlier than the one before, so the guesses are sorted by time"
    ));
    let steps = rows
        .array_windows()
        .map(|[a, b]| (time(b) - time(a)).signum());
    if steps.sum::<i128>() < 0 {
        rows.reverse();
    }
    rows.sort_by_key(time);
}

/// Gives each puzzle its answers, and the comparison by which its verdicts were made.
fn with_answers(puzzles: Vec<Named>, guesses: &[Guess], notes: &mut Vec<String>) -> Vec<Puzzle> {
    let puzzle = |named| Puzzle {
        named,
        answers: BTreeSet::new(),
        is_exact: false,
        points: 1,
    };
    let mut puzzles = Vec::from_iter(puzzles.into_iter().map(puzzle));
    let form = |guess: &Guess| (guess.puzzle, AnswerRule::CaseFolding.normalise(&guess.text));
    let mut right_forms = HashSet::new();
    for guess in guesses.iter().filter(|guess| guess.right) {
        puzzles[guess.puzzle].answers.insert(guess.text.clone());
        right_forms.insert(form(guess));
    }
    for guess in guesses {
        let puzzle = &mut puzzles[guess.puzzle];
        let why = match guess.right {
            _ if puzzle.is_exact => continue,
            true if form(guess).1.is_empty() => "is right and has no letter or digit",
            false
                if !puzzle.answers.contains(&guess.text) && right_forms.contains(&form(guess)) =>
            {
                "is wrong and differs from a right answer only in case or signs"
            }
            _ => continue,
        };
        puzzle.is_exact = true;
        let (line, text, name) = (guess.line, &guess.text, &puzzle.named.name);
        notes.push(format!(
            "line {line}: {text:?} {why}, so puzzle {name:?} is compared exactly"
        ));
    }
    puzzles
}
