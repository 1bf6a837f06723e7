//! The rows of a CSV file: its separator, its header, and the columns that a replay needs.
//!
//! The `csv` crate is not used. It merges rows after a stray quotation mark, and keeps the quotation
//! marks of a field that follows a space.

use std::collections::BTreeMap;

use huntlog_util::csv;
use huntlog_util::input::{LineColumn, line_ends};
use huntlog_util::text::fitted;

const COLUMNS: [&str; 6] = ["time", "team", "puzzle", "guess", "verdict", "points"];
/// The number of [`COLUMNS`] that every file has. The last is read only if `--columns` names it.
const REQUIRED_COLUMNS: usize = 5;
/// The header of a file from `huntctl hunt export`, whose fields are taken as they stand.
pub(crate) const EXPORT_HEADER: &str = "time,team,puzzle,guess,verdict,team_name,puzzle_points";
const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// The most rows among which the header is looked for.
const HEAD_ROWS_MAX: usize = 20;
/// The most fields of a row. A spreadsheet has no more columns.
const FIELDS_MAX: usize = 16_384;

/// The file's column for some of [`COLUMNS`]: a name in the header, or a number from 1.
#[derive(Debug, Clone, Default)]
pub(crate) struct Columns(BTreeMap<String, String>);

impl std::str::FromStr for Columns {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut columns = BTreeMap::new();
        for pair in text.split(',') {
            let pair = pair.split_once('=').map(|it| (it.0.trim(), it.1.trim()));
            let Some((name, column)) = pair.filter(|it| COLUMNS.contains(&it.0)) else {
                let names = COLUMNS.join(", ");
                return Err(format!(
                    "give pairs such as guess=submission or time=4, for any of {names}"
                ));
            };
            if columns.insert(name.to_owned(), column.to_owned()).is_some() {
                return Err(format!("{name} is given twice"));
            }
        }
        Ok(Self(columns))
    }
}

impl Columns {
    /// Returns the place of each of [`COLUMNS`] in a first row, or the first that it lacks.
    fn find(&self, fields: &[String], is_header: bool) -> Result<Vec<usize>, String> {
        let mut places = vec![0; REQUIRED_COLUMNS + usize::from(self.0.contains_key("points"))];
        for (index, name) in COLUMNS.into_iter().enumerate().take(places.len()) {
            let given = self.0.get(name).map(String::as_str);
            let wanted = given.unwrap_or(name).to_lowercase();
            let mut named =
                (0..fields.len()).filter(|&it| is_header && fields[it].to_lowercase() == wanted);
            let place = match (named.next(), named.next(), given) {
                (Some(_), Some(_), _) => return Err(format!("two columns `{wanted}`")),
                (Some(place), ..) => Some(place),
                (None, _, None) => Some(index).filter(|_| !is_header),
                (None, ..) => wanted
                    .parse::<usize>()
                    .ok()
                    .and_then(|it| it.checked_sub(1)),
            };
            places[index] = (place.filter(|it| *it < fields.len()))
                .ok_or_else(|| format!("no column `{wanted}`"))?;
            if places[..index].contains(&places[index]) {
                return Err(format!("no column of its own for `{name}`"));
            }
        }
        Ok(places)
    }
}

/// A row that is not blank, with its line from 1. Its fields have no spaces around them.
type Row = (usize, Vec<String>);

#[derive(Clone)]
struct Rows<'a> {
    text: &'a str,
    separator: char,
    offset: usize,
    line: usize,
    /// Whether a field of the last row had spaces around it.
    is_spaced: bool,
    /// Whether quoted fields are known to be well-formed, and their spaces to be meant.
    is_export: bool,
}

impl Rows<'_> {
    /// Reads one field and the character after it. Returns whether the row goes on.
    fn read_field(&mut self, fields: &mut Vec<String>) -> Result<bool, String> {
        let separator = self.separator;
        let is_end = |c: char| c == separator || c == '\r' || c == '\n';
        let is_space = |c: char| c.is_whitespace() && !is_end(c);
        let start = self.text[self.offset..].trim_start_matches(is_space);
        let (field, rest) = match start.strip_prefix('"') {
            None => {
                let (field, rest) = start.split_at(start.find(is_end).unwrap_or(start.len()));
                (field.trim().to_owned(), rest)
            }
            Some(quoted) => {
                let closed = unquote(quoted).map(|it| (it.0, it.1.trim_start_matches(is_space)));
                closed.filter(|it| it.1.chars().next().is_none_or(is_end)).ok_or_else(|| {
                    let place = LineColumn::of(self.text, self.text.len() - start.len());
                    format!("{place}: this quoted field has no closing quotation mark; double each quotation mark inside a field")
                })?
            }
        };
        let mut inner = field.split(['\r', '\n']).skip(1);
        if !self.is_export && inner.any(|line| is_guess(line.split(separator).map(str::trim))) {
            let place = LineColumn::of(self.text, self.text.len() - start.len());
            return Err(format!(
                "{place}: this quoted field runs into the next guess; double each quotation mark inside a field"
            ));
        }
        let written = &self.text[self.offset..self.text.len() - rest.len()];
        let unquoted = written.trim_matches('"');
        self.is_spaced |= !self.is_export && unquoted.trim() != unquoted;
        fields.push(match self.is_export {
            true => csv::unguard(&field),
            false => field.trim().to_owned(),
        });
        self.offset = self.text.len() - rest.len().saturating_sub(1);
        Ok(rest.starts_with(separator))
    }
}

/// Whether the fields of a line are those of a guess, and so no title, header or part of a field.
fn is_guess<'a>(mut fields: impl Iterator<Item = &'a str> + Clone) -> bool {
    fields.clone().count() >= REQUIRED_COLUMNS - 1 && fields.any(super::cells::looks_like_time)
}

/// Splits a text after its closing quotation mark. Two quotation marks stand for one.
fn unquote(quoted: &str) -> Option<(String, &str)> {
    let mut end = quoted.find('"')?;
    while quoted[end + 1..].starts_with('"') {
        end += 2 + quoted[end + 2..].find('"')?;
    }
    Some((quoted[..end].replace("\"\"", "\""), &quoted[end + 1..]))
}

impl Iterator for Rows<'_> {
    type Item = Result<Row, String>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.offset < self.text.len() {
            let (start, line, mut fields) = (self.offset, self.line, Vec::new());
            self.is_spaced = false;
            loop {
                match self.read_field(&mut fields) {
                    Ok(true) if fields.len() >= FIELDS_MAX => {
                        return Some(Err(format!(
                            "line {line}: a row has at most {FIELDS_MAX} fields"
                        )));
                    }
                    Ok(true) => {}
                    Ok(false) => break,
                    Err(fault) => return Some(Err(fault)),
                }
            }
            self.line += line_ends(self.text, start..self.offset);
            if fields.iter().any(|field| !field.is_empty()) {
                return Some(Ok((line, fields)));
            }
        }
        None
    }
}

/// The rows of a file after its title and its header.
pub(super) struct Table<'a> {
    rows: Rows<'a>,
    places: Vec<usize>,
    width: usize,
    /// The lines of the rows before the header.
    pub(super) titles: Vec<usize>,
    /// The lines read so far in which spaces around a field were left out.
    pub(super) spaced: Vec<usize>,
}

impl<'a> Table<'a> {
    /// Finds the separator and the first row with which `text` has all `columns`.
    pub(super) fn find(text: &'a str, columns: &Columns, has_header: bool) -> Result<Self, String> {
        // The most fields of a first row that does not fit, and its fault.
        let mut nearest = (0, "the file is empty".to_owned());
        for separator in SEPARATORS {
            let mut rows = Rows {
                text,
                separator,
                offset: 0,
                line: 1,
                is_spaced: false,
                is_export: false,
            };
            let mut titles = Vec::new();
            while titles.len() < HEAD_ROWS_MAX {
                let before = rows.clone();
                let (line, fields) = match rows.next() {
                    Some(Ok(row)) => row,
                    Some(Err(fault)) if nearest.0 == 0 => {
                        nearest.1 = fault;
                        break;
                    }
                    _ => break,
                };
                let filled = fields.iter().filter(|field| !field.is_empty()).count();
                let is_guess = filled > 3 && is_guess(fields.iter().map(String::as_str));
                let found = match columns.find(&fields, has_header) {
                    _ if has_header && is_guess => {
                        Err("no header; if it is the first guess, give --no-header".to_owned())
                    }
                    // A wrong separator can give enough fields too, with other separators in its time.
                    Ok(places) if filled > 2 && !fields[places[0]].contains(&SEPARATORS[1..]) => {
                        Ok(places)
                    }
                    found => {
                        let lack = found.err().unwrap_or("too few fields".to_owned());
                        Err(format!(
                            "{lack}; name the columns with --columns time=COL,team=COL,puzzle=COL,guess=COL,verdict=COL"
                        ))
                    }
                };
                match found {
                    Ok(places) => {
                        rows.is_export = fields.join(",") == EXPORT_HEADER;
                        let (rows, width) = (if has_header { rows } else { before }, fields.len());
                        return Ok(Self {
                            rows,
                            places,
                            width,
                            titles,
                            spaced: Vec::new(),
                        });
                    }
                    Err(fault) if filled > nearest.0 => {
                        let shown = fitted(&fields.join(&separator.to_string()), 80);
                        nearest = (filled, format!("line {line}, `{shown}`, has {fault}"));
                    }
                    Err(_) => {}
                }
                // No guess is skipped as a title.
                if is_guess {
                    break;
                }
                titles.push(line);
            }
        }
        Err(nearest.1)
    }

    /// Whether the file has the [`EXPORT_HEADER`].
    pub(super) fn is_export(&self) -> bool {
        self.rows.is_export
    }
}

/// The line of a row, its required fields, and its team's name and its points, which may be empty.
pub(super) type Fields = (usize, [String; REQUIRED_COLUMNS], [String; 2]);

impl Iterator for Table<'_> {
    type Item = Result<Fields, String>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.rows.next()?.and_then(|(line, mut fields)| {
            self.spaced.extend(self.rows.is_spaced.then_some(line));
            let (count, width) = (fields.len(), self.width);
            let has_all = self.places[..REQUIRED_COLUMNS]
                .iter()
                .all(|place| *place < count);
            let exported = |place: usize| self.is_export().then_some(place);
            let points = self.places.get(REQUIRED_COLUMNS).copied().or(exported(6));
            let further = [exported(5), points].map(|place| fields.get(place?).cloned());
            match has_all && fields.iter().skip(width).all(String::is_empty) {
                true => Ok((
                    line,
                    std::array::from_fn(|it| std::mem::take(&mut fields[self.places[it]])),
                    further.map(Option::unwrap_or_default),
                )),
                false => Err(format!(
                    "line {line}: {count} fields, and the first row has {width}"
                )),
            }
        }))
    }
}
