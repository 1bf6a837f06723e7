//! A recorded hunt: a CSV file of every guess and its verdict.

use std::collections::{BTreeSet, HashMap};

use huntlog_client::limits;
use prost_types::Timestamp;
use sha2::{Digest, Sha256};
use unicode_normalization::UnicodeNormalization as _;

use crate::input::{self, LineColumn, TextError};
use crate::output::is_deceptive;
use crate::time::{TimeError, parse_time};

const COLUMNS: [&str; 5] = ["time", "team", "puzzle", "guess", "verdict"];

/// The reason why a file is not a recording.
#[derive(Debug, thiserror::Error)]
pub(super) enum RecordingError {
    /// The file is not text.
    #[error(transparent)]
    Text(#[from] TextError),
    /// A quoted field that does not end at a separator: the rows after it would be read as
    /// a part of the field.
    #[error(
        "{0}: what begins with this quotation mark does not end with one; write each one inside twice"
    )]
    Quote(LineColumn),
    /// A line that is not CSV.
    #[error("line {line}: {source}")]
    Csv {
        /// The line, from 1.
        line: usize,
        /// The fault.
        source: csv::Error,
    },
    /// The header lacks a required column, or repeats one.
    #[error(
        "line 1: needed are the columns time, team, puzzle, guess, verdict, each once and separated by commas; there is not one {}",
        .0.join(", nor one ")
    )]
    Columns(Vec<&'static str>),
    /// A row with more or fewer fields than the header.
    #[error("line {line}: {fields} fields, and the first line has {columns}")]
    Fields {
        /// The line, from 1.
        line: usize,
        /// The number of fields in the line.
        fields: usize,
        /// The number of columns in the header.
        columns: usize,
    },
    /// Text that is not a time.
    #[error("line {line}: time {source}")]
    Time {
        /// The line, from 1.
        line: usize,
        /// The fault.
        source: TimeError,
    },
    /// A verdict that is neither right nor wrong.
    #[error("line {line}: verdict {text:?} is neither Y nor N")]
    Verdict {
        /// The line, from 1.
        line: usize,
        /// The text found instead.
        text: String,
    },
    /// A guess without a team or a puzzle.
    #[error("line {line}: {column} is empty")]
    Empty {
        /// The line, from 1.
        line: usize,
        /// The name of the column.
        column: &'static str,
    },
    /// A field that is too long for the cluster.
    #[error("line {line}: {column} has {bytes} bytes, at most {max} are possible")]
    TooLong {
        /// The line, from 1.
        line: usize,
        /// The name of the column.
        column: &'static str,
        /// The length of the field.
        bytes: usize,
        /// The greatest length allowed.
        max: usize,
    },
    /// More puzzles than a hunt can have clues.
    #[error(
        "line {line}: puzzle is one more than the {} that a hunt can have",
        limits::HUNT_CLUES
    )]
    TooManyPuzzles {
        /// The line, from 1.
        line: usize,
    },
    /// A right answer without a letter or digit, so that there is nothing to compare.
    #[error(
        "line {line}: the right answer {guess:?} has no letter or digit, and answers are compared by those"
    )]
    Unanswerable {
        /// The line, from 1.
        line: usize,
        /// The guess judged right.
        guess: String,
    },
    /// A file without a guess.
    #[error("the file has no guess")]
    NoGuess,
}

/// One guess of the file.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Guess {
    /// The line of the guess, from 1.
    pub line: usize,
    /// The time of the guess.
    pub time: Timestamp,
    /// Index into the teams.
    pub team: usize,
    /// Index into the puzzles.
    pub puzzle: usize,
    /// The guess as it was typed.
    pub text: String,
    /// Whether the guess was judged right.
    pub right: bool,
}

/// A puzzle of the file.
#[derive(Debug, Default)]
pub(super) struct Puzzle {
    /// The puzzle's name in the file.
    pub name: String,
    /// Every guess that was judged right.
    pub answers: BTreeSet<String>,
}

/// A whole file, with all checks passed.
#[derive(Debug)]
pub(super) struct Recording {
    /// The names of the teams, in order of first appearance.
    pub teams: Vec<String>,
    /// The puzzles, in order of first appearance.
    pub puzzles: Vec<Puzzle>,
    /// The guesses, in the file's order.
    pub guesses: Vec<Guess>,
    /// SHA-256 of the file's bytes.
    pub digest: [u8; 32],
}

impl Recording {
    /// Parses the bytes of a whole file.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, RecordingError> {
        let text = input::text(bytes)?;
        if let Some(offset) = stray_quote(text) {
            return Err(RecordingError::Quote(LineColumn::of(text, offset)));
        }
        // Find the columns by their headers.
        let mut reader = csv::ReaderBuilder::new()
            .flexible(true)
            .from_reader(text.as_bytes());
        let headers = reader
            .headers()
            .map_err(|source| RecordingError::Csv { line: 1, source })?;
        let columns = find_columns(headers)?;
        let width = headers.len();
        let mut recording = Self {
            teams: Vec::new(),
            puzzles: Vec::new(),
            guesses: Vec::new(),
            digest: Sha256::digest(bytes).into(),
        };
        let mut teams = HashMap::new();
        let mut puzzles = HashMap::new();
        let mut record = csv::StringRecord::new();
        let (mut line, mut counted) = (1, 0);
        loop {
            // The CSV reader skips empty lines and does not count lines that end in CR
            // alone, so lines are counted here.
            let at = usize::try_from(reader.position().byte()).expect("it is in memory");
            let blank = text[at..]
                .bytes()
                .take_while(|b| matches!(b, b'\r' | b'\n'));
            let begins = at + blank.count();
            line += input::line_ends(text, counted..begins);
            counted = begins;
            let more = reader.read_record(&mut record);
            if !more.map_err(|source| RecordingError::Csv { line, source })? {
                break;
            }
            if record.len() != width {
                return Err(RecordingError::Fields {
                    line,
                    fields: record.len(),
                    columns: width,
                });
            }
            // Check the fields.
            let [time, team, puzzle, guess, verdict] = columns.map(|column| &record[column]);
            for (column, text, max) in [
                ("team", team, limits::TEXT_BYTES),
                ("puzzle", puzzle, limits::TEXT_BYTES),
                ("guess", guess, limits::ANSWER_BYTES),
            ] {
                if column != "guess" && text.trim().is_empty() {
                    return Err(RecordingError::Empty { line, column });
                }
                if text.len() > max {
                    return Err(RecordingError::TooLong {
                        line,
                        column,
                        bytes: text.len(),
                        max,
                    });
                }
            }
            let right = match verdict.trim() {
                "Y" => true,
                "N" => false,
                _ => {
                    let text = verdict.to_owned();
                    return Err(RecordingError::Verdict { line, text });
                }
            };
            if right && !is_answer(guess) {
                let guess = guess.to_owned();
                return Err(RecordingError::Unanswerable { line, guess });
            }
            let time =
                parse_time(time.trim()).map_err(|source| RecordingError::Time { line, source })?;
            // Number teams and puzzles in the order of their first guesses.
            let team = *teams.entry(team.to_owned()).or_insert_with(|| {
                recording.teams.push(team.to_owned());
                recording.teams.len() - 1
            });
            let puzzle = *puzzles.entry(puzzle.to_owned()).or_insert_with(|| {
                recording.puzzles.push(Puzzle {
                    name: puzzle.to_owned(),
                    ..Puzzle::default()
                });
                recording.puzzles.len() - 1
            });
            if recording.puzzles.len() > limits::HUNT_CLUES {
                return Err(RecordingError::TooManyPuzzles { line });
            }
            if right {
                recording.puzzles[puzzle].answers.insert(guess.to_owned());
            }
            recording.guesses.push(Guess {
                line,
                time,
                team,
                puzzle,
                text: guess.to_owned(),
                right,
            });
        }
        if recording.guesses.is_empty() {
            return Err(RecordingError::NoGuess);
        }
        Ok(recording)
    }
}

/// Whether the guess contains a visible letter or digit, so that no answer rule normalises it
/// to an empty string.
fn is_answer(guess: &str) -> bool {
    // Letters in dark circles and squares are symbols, although Unicode counts them among
    // the alphabetic characters.
    let is_symbol = |c| matches!(c, '\u{1f150}'..='\u{1f169}' | '\u{1f170}'..='\u{1f189}');
    guess
        .nfkd()
        .any(|c| c.is_alphanumeric() && !is_symbol(c) && !is_deceptive(c))
}

fn find_columns(headers: &csv::StringRecord) -> Result<[usize; 5], RecordingError> {
    let named = |column: &str| {
        let names = headers.iter().enumerate();
        let mut named = names.filter(|(_, name)| name.trim().eq_ignore_ascii_case(column));
        let (index, _) = named.next()?;
        named.next().is_none().then_some(index)
    };
    let found = COLUMNS.map(named);
    let amiss = COLUMNS.iter().zip(&found);
    let amiss: Vec<_> = amiss.filter(|(_, found)| found.is_none()).collect();
    if !amiss.is_empty() {
        let names = amiss.into_iter().map(|(column, _)| *column);
        return Err(RecordingError::Columns(names.collect()));
    }
    Ok(found.map(|column| column.expect("none is amiss")))
}

/// Finds a quoted field that is not closed, or that continues after its closing quotation mark.
/// CSV readers accept both, and silently merge several rows into one.
fn stray_quote(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let find = |from: usize, wanted: &[u8]| {
        let found = bytes[from..].iter().position(|byte| wanted.contains(byte));
        found.map(|position| from + position)
    };
    let mut field = 0;
    loop {
        let mut end = field;
        if bytes.get(field) == Some(&b'"') {
            end += 1;
            // Two quotation marks stand for one in the text.
            loop {
                let Some(quote) = find(end, b"\"") else {
                    return Some(field);
                };
                end = quote + 1;
                if bytes.get(end) != Some(&b'"') {
                    break;
                }
                end += 1;
            }
            if !matches!(bytes.get(end), None | Some(b',' | b'\r' | b'\n')) {
                return Some(field);
            }
        }
        field = find(end, b",\r\n")? + 1;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(text: &str) -> Result<Recording, String> {
        Recording::parse(text.as_bytes()).map_err(|e| e.to_string())
    }

    #[test]
    fn columns_are_found_by_name_and_fields_may_hold_anything() {
        let recording = parse(
            "\u{feff}verdict,note,guess,puzzle,team,time\n\
             N,x,\"SAY \"\"AH\"\", then\nGO\",Visitor’s Guide,Ünïcode 🦆,2018-03-16T19:18:19Z\n\
             Y,,42,Visitor’s Guide,Ünïcode 🦆,2018-03-16T19:18:20.5+01:00\n",
        )
        .expect("valid");
        assert_eq!(recording.teams, ["Ünïcode 🦆"]);
        assert_eq!(recording.puzzles[0].name, "Visitor’s Guide");
        assert_eq!(recording.guesses[0].text, "SAY \"AH\", then\nGO");
        assert_eq!(recording.guesses[0].line, 2);
        assert_eq!(recording.guesses[1].line, 4);
        assert_eq!(recording.guesses[1].time.nanos, 500_000_000);
        assert_eq!(
            recording.puzzles[0].answers,
            BTreeSet::from(["42".to_owned()])
        );
    }

    #[test]
    fn each_fault_is_named_with_its_line() {
        let good = "time,team,puzzle,guess,verdict\n2018-03-16T19:18:19Z,t,p,g,Y\n";
        for (text, fault) in [
            (
                "time,team,guess,verdict\n",
                "line 1: needed are the columns time, team, puzzle, guess, verdict, each once and separated by commas; there is not one puzzle",
            ),
            ("", "there is not one time, nor one team, nor one puzzle"),
            ("time,team,puzzle,guess,verdict\n", "no guess"),
            (
                &format!("{good}yesterday,t,p,g,N\n"),
                "line 3: time \"yesterday\"",
            ),
            (
                &format!("{good}2018-03-16T25:00:00Z,t,p,g,N\n"),
                "line 3: time",
            ),
            (
                &format!("{good}2018-03-16T19:18:19Z,t,p,g,maybe\n"),
                "line 3: verdict \"maybe\"",
            ),
            (
                &format!("{good}2018-03-16T19:18:19Z,,p,g,N\n"),
                "line 3: team is empty",
            ),
            (
                &format!("{good}2018-03-16T19:18:19Z,t,p,g\n"),
                "line 3: 4 fields, and the first line has 5",
            ),
            (
                &format!("{good}2018-03-16T19:18:19,t,p,g,N\n"),
                "line 3: time \"2018-03-16T19:18:19\" does not say how far it is from UTC",
            ),
            (
                &format!(
                    "{good}2018-03-16T19:18:19Z,t,p,{},N\n",
                    "g".repeat(10 << 20)
                ),
                "line 3: guess has 10485760 bytes",
            ),
            // In each of these, a lenient CSV reader would take two rows for one.
            (
                &format!(
                    "{good}2018-03-16T19:18:19Z,t,p,\"5 in,N\n2018-03-16T19:18:19Z,t,p,6\" in,N\n"
                ),
                "line 3, column 26: what begins with this quotation mark",
            ),
            (
                &format!("{good}2018-03-16T19:18:19Z,t,p,g,\"N\n2018-03-16T19:18:19Z,t,p,g,N\n"),
                "line 3, column 28: what begins with this quotation mark",
            ),
            (
                "time,team,team,puzzle,guess,verdict\n",
                "there is not one team",
            ),
            // Lines end in CR alone, and an empty one counts.
            (
                "time,team,puzzle,guess,verdict\r\r2018-03-16T19:18:19Z,t,p,g,Y\r\rx,t,p,g,N\r",
                "line 5: time \"x\"",
            ),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(fault), "{text:?}: {error}");
        }
        let invalid = Recording::parse(b"time,team,puzzle,guess,verdict\nx,\xff,p,g,N\n");
        let error = invalid.expect_err("not UTF-8").to_string();
        assert!(error.contains("line 2"), "{error}");
    }

    #[test]
    fn a_right_answer_has_something_to_compare() {
        for (guess, is_possible) in [
            ("5", true),
            ("東京", true),
            ("\u{24b7}", true),
            ("\u{338f}", true),
            ("?!", false),
            ("\u{1f171}", false),
            ("\u{3164}", false),
        ] {
            let text =
                format!("time,team,puzzle,guess,verdict\n2018-03-16T19:18:19Z,t,p,{guess},Y\n");
            assert_eq!(parse(&text).is_ok(), is_possible, "{guess:?}");
        }
    }

    #[test]
    fn files_are_taken_as_programs_write_them() {
        let rows = [
            "Time, TEAM ,puzzle,guess,verdict",
            "2018-03-16T19:18:19Z,\"a \"\"b\"\", c\",p,,N",
            "",
            "2018-03-16t19:18:18.250+02:00,t,p,5\" pipe,N",
        ];
        for end in ["\n", "\r\n", "\r"] {
            for last in ["", end, &end.repeat(3)] {
                let recording = parse(&format!("{}{last}", rows.join(end))).expect("valid");
                let lines: Vec<usize> = recording.guesses.iter().map(|g| g.line).collect();
                assert_eq!(lines, [2, 4], "{end:?} {last:?}");
                assert_eq!(recording.teams, ["a \"b\", c", "t"]);
                assert_eq!(recording.guesses[1].text, "5\" pipe");
            }
        }
    }

    #[test]
    fn a_hunt_has_so_many_puzzles() {
        let row = |n: usize| format!("2018-03-16T19:18:19Z,t,{n},g,N\n");
        let file = |rows: usize| {
            let rows: String = (0..rows).map(row).collect();
            parse(&format!("time,team,puzzle,guess,verdict\n{rows}"))
        };
        assert_eq!(
            file(limits::HUNT_CLUES).expect("just enough").puzzles.len(),
            limits::HUNT_CLUES
        );
        let error = file(limits::HUNT_CLUES + 1).expect_err("one too many");
        assert!(error.starts_with("line 4098: puzzle"), "{error}");
    }

    /// A field of a recording, as bytes.
    fn field() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![
            Just(b"2018-03-16T19:18:19Z".to_vec()),
            Just(b"+292278994-08-17T07:12:55Z".to_vec()),
            Just(b"Y".to_vec()),
            Just(b"N".to_vec()),
            Just(Vec::new()),
            "\\PC{0,8}".prop_map(String::into_bytes),
            prop::collection::vec(any::<u8>(), 0..8),
            Just(b"\"a \"\"quoted\"\" one,\nof two lines\"".to_vec()),
        ]
    }

    fn lines(fields: &[Vec<Vec<u8>>]) -> Vec<u8> {
        let lines: Vec<_> = fields.iter().map(|fields| fields.join(&b',')).collect();
        lines.join(&b'\n')
    }

    proptest! {
        /// `PROPTEST_CASES` makes the run longer.
        #[test]
        fn any_bytes_are_a_recording_or_an_error(
            bytes in prop::collection::vec(any::<u8>(), 0..512),
            rows in prop::collection::vec(prop::collection::vec(field(), 0..7), 0..8),
        ) {
            let header = b"time,team,puzzle,guess,verdict\n";
            for file in [
                bytes.clone(),
                lines(&rows),
                [&header[..], &bytes].concat(),
                [&header[..], &lines(&rows)].concat(),
            ] {
                match Recording::parse(&file) {
                    Ok(recording) => {
                        prop_assert!(!recording.guesses.is_empty());
                        for guess in &recording.guesses {
                            prop_assert!(guess.team < recording.teams.len());
                            prop_assert!(guess.puzzle < recording.puzzles.len());
                        }
                    }
                    Err(error) => prop_assert!(!error.to_string().is_empty()),
                }
            }
        }
    }
}
