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

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::Path;

use clap::Args;
use huntlog_client::limits;
use huntlog_machine::{AnswerRule, LATEST_LEVEL, LOWEST_SERVED_LEVEL};
use huntlog_util::input;
use huntlog_util::time::ns_of;
use huntlog_validation::spellings::spellings;
use jiff::tz::TimeZone;
use prost_types::Timestamp;
use sha2::{Digest, Sha256};

use crate::failure::Failure;
use crate::output;
use names::Names;
pub(crate) use names::{Named, is_id};
pub(crate) use table::EXPORT_HEADER;
use table::{Columns, Fields, Table};

/// The things about a file that it cannot tell itself.
#[derive(Debug, Default, Args)]
pub(crate) struct Layout {
    /// The file's own columns, each by its name or its number from 1, such as
    /// guess=submission,verdict=6 [default: time, team, puzzle, guess, verdict]. With
    /// points=COL, that column gives the points of each puzzle.
    #[arg(long, value_name = "time=COL,team=COL,...")]
    columns: Option<Columns>,
    /// The first row is a guess. The columns are then in the default order, or given by number.
    #[arg(long)]
    no_header: bool,
    /// The zone of times that have no offset, such as UTC, Europe/Berlin or +02:00.
    #[arg(long, value_parser = cells::parse_zone, value_name = "ZONE", allow_hyphen_values = true)]
    timezone: Option<TimeZone>,
    /// The format of times that are not ISO 8601, as for strptime, such as '%d.%m.%Y %H:%M:%S'.
    #[arg(long, value_name = "FORMAT")]
    time_format: Option<String>,
    /// The meaning of one of the file's verdicts, such as 'Wrong Answer.=wrong'; may be repeated.
    #[arg(long = "verdict", value_parser = cells::parse_meaning, value_name = "TEXT=right|wrong|skip")]
    meanings: Vec<(String, cells::Meaning)>,
    /// Keep names apart that differ only in case, spacing or invisible characters.
    #[arg(long)]
    exact_names: bool,
    /// Take names that differ only in case, spacing or invisible characters for one name.
    #[arg(long, conflicts_with = "exact_names")]
    merge_names: bool,
    /// Skip and report rows with an unusable field, such as an unknown verdict or too long a guess.
    #[arg(long)]
    skip_bad_rows: bool,
}

impl Layout {
    /// Returns the meaning that the last `--verdict` gives to `verdict`, in any case.
    fn meaning_of(&self, verdict: &str) -> Option<cells::Meaning> {
        let verdict = cells::comparable(verdict);
        let found = self.meanings.iter().rfind(|(text, _)| *text == verdict);
        found.map(|(_, meaning)| *meaning)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Guess {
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
pub(crate) struct Puzzle {
    pub named: Named,
    /// Every guess that was judged right.
    pub answers: BTreeSet<String>,
    /// Whether only an exact comparison gives the file's verdicts.
    pub is_exact: bool,
    pub points: u32,
}

/// A whole file, with all checks passed.
#[derive(Debug)]
pub(crate) struct Recording {
    /// The teams, in the order of their first guesses.
    pub teams: Vec<Named>,
    /// The puzzles, in the order of their first guesses.
    pub puzzles: Vec<Puzzle>,
    /// The guesses, in the order of their times.
    pub guesses: Vec<Guess>,
    /// SHA-256 of the file's bytes, of its layout if one is given, and of the teams' ids.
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
    pub(crate) fn read(path: &Path, layout: &Layout) -> Result<Self, Failure> {
        let name = path.display();
        let bytes = input::read(path, input::DATA_BYTES_MAX).map_err(Failure::input(path))?;
        let recording = Self::parse(&bytes, layout)
            .map_err(|error| Failure::Usage(format!("{name}: {error}")))?;
        for note in &recording.notes {
            output::print_message(&format!("{name}: {note}"));
        }
        Ok(recording)
    }

    /// Parses the bytes of a whole file.
    pub(crate) fn parse(bytes: &[u8], layout: &Layout) -> Result<Self, String> {
        let text = input::text(bytes).map_err(|error| error.to_string())?;
        let mut notes = Vec::new();
        let columns = layout.columns.clone().unwrap_or_default();
        let table = Table::find(text, &columns, !layout.no_header)?;
        let is_export = table.is_export();
        let mut rows = read_rows(table, layout, &mut notes)?;
        sort(&mut rows, &mut notes);
        // An export has ids, and an old hunt can have one id in both encodings.
        if !is_export {
            names::unify_encodings(rows.iter_mut().map(|row| &mut row.team));
            names::unify_encodings(rows.iter_mut().map(|row| &mut row.puzzle));
        }

        let mut teams = Names::new("team", is_export || layout.exact_names);
        let mut puzzles = Names::new("puzzle", is_export || layout.exact_names);
        let solves = rows.iter().filter(|row| row.guess.right);
        teams.keep_apart(solves.clone().map(|row| (&*row.team, &*row.puzzle)));
        puzzles.keep_apart(solves.map(|row| (&*row.puzzle, &*row.team)));
        let (mut team_names, mut points, mut differing) = (HashMap::new(), BTreeMap::new(), vec![]);
        let mut guesses = Vec::with_capacity(rows.len());
        for row in rows {
            let (guess, team) = (row.guess, teams.number(&row.team));
            team_names.entry(team).or_insert(row.team_name);
            if row.puzzle.is_empty() {
                continue;
            }
            let puzzle = puzzles.number(&row.puzzle);
            if let Some(worth) = row.points {
                // A solve takes precedence, since some logs give 0 points for a wrong guess.
                let known = points.entry(puzzle).or_insert((guess.right, worth));
                match (*known, guess.right) {
                    ((false, _), true) => *known = (true, worth),
                    ((true, first), true) if first != worth => differing.push(guess.line),
                    _ => {}
                }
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
        if !layout.merge_names {
            teams.check_unambiguous()?;
            puzzles.check_unambiguous()?;
        }
        let what = "the points differ from those of the puzzle's first solve, which are taken";
        notes.extend(note(&differing, what));
        let mut digest = Sha256::new_with_prefix(bytes);
        let has_times = layout.timezone.is_some() || layout.time_format.is_some();
        if layout.columns.is_some() || layout.no_header || layout.exact_names || has_times {
            // A test pins this text, with the names of the fields.
            digest.update(format!("{guesses:?}"));
        }
        if layout.columns.is_some() && !points.is_empty() {
            digest.update(format!("{points:?}"));
        }
        // An export has ids of its own.
        let mut teams = match is_export {
            true => teams.finish(&mut notes),
            false => teams.finish_opaque(&mut notes),
        };
        teams.iter().for_each(|team| digest.update(&team.id));
        let mut puzzles = with_answers(puzzles.finish(&mut notes), &guesses, &mut notes);
        for (team, name) in team_names.into_iter().filter(|_| is_export) {
            teams[team].name = name;
        }
        for (puzzle, (_, worth)) in points {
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

/// Returns a note about some lines, if there are any.
fn note(lines: &[usize], what: &str) -> Option<String> {
    let (first, more) = lines.split_first()?;
    let others = output::counted(more.len(), "other");
    Some(match more {
        [] => format!("line {first}: {what}"),
        _ => format!("line {first} and {others}: {what}"),
    })
}

/// Reads a row, and tells whether its zone has its time twice. A fault comes with its column.
fn read_row(
    (line, [time, team, puzzle, text, verdict], [team_name, points]): Fields,
    layout: &Layout,
    verdicts: &HashSet<String>,
) -> Result<(Row, bool), (&'static str, String)> {
    let only_registers = verdict.is_empty();
    let right = match layout.meaning_of(&verdict) {
        _ if only_registers => false,
        Some(meaning) => meaning == cells::Meaning::Right,
        None => cells::read_verdict(&verdict, |other| verdicts.contains(other))
            .map_err(|why| ("verdict", why))?,
    };
    for (column, field, max, is_needed) in [
        ("team", &team, limits::TEXT_BYTES, true),
        ("puzzle", &puzzle, limits::TEXT_BYTES, !only_registers),
        ("guess", &text, limits::ANSWER_BYTES, right),
        ("team_name", &team_name, limits::TEXT_BYTES, false),
    ] {
        let why = match field.len() {
            0 if is_needed => "is empty".to_owned(),
            bytes if bytes > max => format!("has {bytes} bytes, the limit is {max}"),
            _ => continue,
        };
        return Err((column, why));
    }
    let iso = (layout.time_format.as_ref()).map(|format| cells::to_iso(&time, format));
    let iso = iso.unwrap_or(Ok(time));
    let time = iso.and_then(|iso| cells::read_time(&iso, layout.timezone.as_ref()));
    let (time, is_twice) = time.map_err(|why| ("time", why))?;
    let not_a_number = |_| {
        (
            "points",
            format!("{points:?} is not a whole number from 0 to {}", u32::MAX),
        )
    };
    let whole = points.strip_suffix(".0").unwrap_or(&points);
    let worth = (!points.is_empty()).then(|| whole.parse().map_err(not_a_number));
    let guess = Guess {
        line,
        time,
        team: 0,
        puzzle: 0,
        text,
        right,
    };
    let row = Row {
        guess,
        team,
        puzzle,
        team_name,
        points: worth.transpose()?,
    };
    Ok((row, is_twice))
}

/// Reads every row that has a verdict, or that registers a team in an export.
fn read_rows(
    mut table: Table<'_>,
    layout: &Layout,
    notes: &mut Vec<String>,
) -> Result<Vec<Row>, String> {
    let all: Vec<_> = table.by_ref().collect::<Result<_, _>>()?;
    let verdicts = HashSet::<_>::from_iter(all.iter().map(|(_, it, _)| it[4].to_lowercase()));

    let (mut rows, mut unjudged, mut free, mut twice) = (vec![], vec![], vec![], vec![]);
    let (mut faults, mut skipped) = (HashMap::new(), Vec::new());
    for fields in all {
        let (line, [_, _, puzzle, _, verdict]) = (fields.0, &fields.1);
        let only_registers = table.is_export() && puzzle.is_empty();
        if verdict.is_empty() && !only_registers {
            unjudged.push(line);
            continue;
        }
        let meaning = layout.meaning_of(verdict);
        if meaning == Some(cells::Meaning::Skip) {
            skipped.push(line);
            continue;
        }
        let verdict = verdict.to_lowercase();
        match read_row(fields, layout, &verdicts) {
            Ok((row, is_twice)) => {
                twice.extend(is_twice.then_some(line));
                let is_free = row.guess.right && verdict == "f" && meaning.is_none();
                free.extend(is_free.then_some(line));
                rows.push(row);
            }
            // Each unknown verdict is reported, since one of them may mean a solve.
            Err((column, why)) => {
                let kind = faults.entry((column, (column == "verdict").then_some(verdict)));
                let (lines, _) = kind.or_insert((Vec::new(), format!("{column} {why}")));
                lines.push(line);
            }
        }
    }
    let mut faults = Vec::from_iter(faults.into_values());
    faults.sort();
    for (lines, why) in faults {
        let fault = format!("line {}: {why}", lines[0]);
        match (rows.is_empty(), layout.skip_bad_rows) {
            (true, _) => return Err(fault),
            (_, false) => return Err(format!("{fault}; --skip-bad-rows skips such rows")),
            _ => notes.extend(note(&lines, &format!("skipped, {why}"))),
        }
    }
    for (lines, what) in [
        (table.titles, "skipped as a title"),
        (
            table.spaced,
            "spaces around a name or another field are left out",
        ),
        (unjudged, "skipped, no verdict"),
        (skipped, "skipped by --verdict"),
        (
            free,
            "verdict F is taken for a free answer, which solves the puzzle",
        ),
        (
            twice,
            "the time occurs twice in that zone, and the earlier is taken",
        ),
    ] {
        notes.extend(note(&lines, what));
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
    // A new hunt gets one of these rules, depending on whether an upgrade is finalized.
    let rules = [LOWEST_SERVED_LEVEL, LATEST_LEVEL].map(AnswerRule::newest);
    let form = |guess: &Guess, rule: AnswerRule, text: &str| {
        (guess.puzzle, rule.number(), rule.normalise(text))
    };
    let forms = |guess: &Guess| rules.map(|rule| form(guess, rule, &guess.text));
    let mut right_forms = HashSet::new();
    for guess in guesses.iter().filter(|guess| guess.right) {
        if !puzzles[guess.puzzle].answers.insert(guess.text.clone()) {
            continue;
        }
        right_forms.extend(forms(guess));
        for rule in rules {
            let others = spellings(&guess.text, rule);
            right_forms.extend(others.iter().map(|text| form(guess, rule, text)));
        }
    }
    for guess in guesses {
        let puzzle = &mut puzzles[guess.puzzle];
        let why = match guess.right {
            _ if puzzle.is_exact => continue,
            true if forms(guess).iter().any(|it| it.2.is_empty()) => {
                "is right and has no letter or digit"
            }
            false
                if !puzzle.answers.contains(&guess.text)
                    && forms(guess).iter().any(|it| right_forms.contains(it)) =>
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
