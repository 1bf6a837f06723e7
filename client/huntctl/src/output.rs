//! Output: tables for people or JSON for programs, and messages on standard error.

use std::fmt::Write as _;
use std::io::Write;

use comfy_table::{Cell, CellAlignment, ContentArrangement, Table, presets};
use serde_json::Value;
use unicode_width::UnicodeWidthStr as _;

use crate::failure::Failure;
use crate::stderr::Stderr;

/// The format of printed results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// Aligned columns, for people.
    Table,
    /// One JSON document, or one per line where results keep coming.
    Json,
}

/// Prints one line, with deceptive characters escaped.
pub(crate) fn line(text: &str) -> Result<(), Failure> {
    write(&printable(text))
}

/// Prints each line of `text`, as [`line()`] does.
pub(crate) fn lines(text: &str) -> Result<(), Failure> {
    text.lines().try_for_each(line)
}

/// Prints text that is already escaped.
pub(crate) fn write(text: &str) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{text}")
        .and_then(|()| out.flush())
        .map_err(Failure::io("writing to standard output"))
}

/// Prints a message on standard error. Lines after the first are indented, so that text
/// quoted there does not pass for a message of its own.
pub(crate) fn print_message(message: &str) {
    let lines: Vec<String> = message.lines().map(printable).collect();
    // Ignore a write error: there is nowhere else to report it.
    let _ = Stderr.write_all(format!("huntctl: {}\n", lines.join("\n  ")).as_bytes());
}

/// Prints the warnings of a command that succeeded, on standard error.
pub(crate) fn warn(warnings: &[String]) {
    for warning in warnings {
        print_message(&format!("warning: {warning}"));
    }
}

/// Prints one JSON document over several lines.
pub(crate) fn json(value: &Value) -> Result<(), Failure> {
    let text = format!("{value:#}");
    let lines: Vec<String> = text.lines().map(printable).collect();
    write(&lines.join("\n"))
}

/// Prints one JSON document in one line.
pub(crate) fn json_line(value: &Value) -> Result<(), Failure> {
    line(&value.to_string())
}

/// Prints these rows as a table; columns whose names end in `#` hold numbers. Cells beyond
/// the last column are left out.
pub(crate) fn table(
    columns: &[&str],
    rows: impl IntoIterator<Item = Vec<String>>,
) -> Result<(), Failure> {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled)
        .set_header(columns.iter().map(|name| name.trim_end_matches('#')));
    for row in rows {
        table.add_row(row.into_iter().zip(columns).map(|(text, column)| {
            let cell = Cell::new(printable(&text));
            if column.ends_with('#') {
                cell.set_alignment(CellAlignment::Right)
            } else {
                cell
            }
        }));
    }
    write(&table.trim_fmt())
}

/// Prints JSON objects as a table. Each column has a heading, as in [`table`], and a JSON key.
/// The key's suffix, such as `_ms`, selects the number format.
pub(crate) fn table_of_json(columns: &[(&str, &str)], rows: &[Value]) -> Result<(), Failure> {
    let cell = |key: &str, value: &Value| match value.as_f64() {
        Some(ms) if key.ends_with("_ms") => format!("{ms:.1}"),
        Some(rate) if key.ends_with("_per_second") => format!("{rate:.0}"),
        Some(bytes) if key.ends_with("_bytes") && bytes >= 1e9 => format!("{:.1} GB", bytes / 1e9),
        Some(bytes) if key.ends_with("_bytes") => format!("{:.0} MB", bytes / 1e6),
        Some(_) => value.to_string(),
        None => match value {
            Value::Bool(is) => yes_or_no(*is),
            Value::Array(texts) if !texts.is_empty() => {
                Vec::from_iter(texts.iter().filter_map(Value::as_str)).join(", ")
            }
            _ => value.as_str().unwrap_or("-").to_owned(),
        },
    };
    let headings: Vec<&str> = columns.iter().map(|(heading, _)| *heading).collect();
    let cells = |row: &Value| {
        columns
            .iter()
            .map(|(_, key)| cell(key, &row[key]))
            .collect()
    };
    table(&headings, rows.iter().map(cells))
}

/// Returns a number with its `noun`, such as `1 node` or `3 nodes`.
pub(crate) fn counted(number: impl std::fmt::Display, noun: &str) -> String {
    match number.to_string() {
        one if one == "1" => format!("1 {noun}"),
        several => format!("{several} {noun}s"),
    }
}

/// Returns the printable form of `text`, within `width` columns. Long names often differ only in
/// their ends, so an ellipsis replaces the middle.
pub(crate) fn fitted(text: &str, width: usize) -> String {
    let text = printable(text);
    if text.width() <= width {
        return text;
    }
    let starts = || text.char_indices().map(|(start, _)| start);
    let tails = starts().rev().map(|start| &text[start..]);
    let tail = tails
        .take_while(|it| it.width() <= width / 3)
        .last()
        .unwrap_or_default();
    let heads = starts().map(|end| &text[..end]);
    let head = heads
        .take_while(|it| it.width() + tail.width() < width)
        .last();
    format!("{}…{tail}", head.unwrap_or_default())
}

/// Formats a boolean for a column.
pub(crate) fn yes_or_no(is: bool) -> String {
    if is { "yes" } else { "no" }.to_owned()
}

/// Replaces each deceptive character of `text` with `\uXXXX`, because names and answers are
/// untrusted input. JSON uses the same escapes, so a JSON document keeps its meaning.
fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if !is_deceptive(c) {
            shown.push(c);
            continue;
        }
        for unit in c.encode_utf16(&mut [0; 2]) {
            write!(shown, "\\u{unit:04x}").expect("a string grows as needed");
        }
    }
    shown
}

/// Whether the character controls the terminal, is invisible, or reorders the text around
/// it: control characters, line separators, zero-width and bidirectional characters.
pub(crate) fn is_deceptive(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{ad}'
                | '\u{34f}'
                | '\u{61c}'
                | '\u{115f}'
                | '\u{1160}'
                | '\u{17b4}'
                | '\u{17b5}'
                | '\u{180b}'..='\u{180f}'
                | '\u{200b}'..='\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}'
                | '\u{2800}'
                | '\u{3164}'
                | '\u{feff}'
                | '\u{ffa0}'
                | '\u{fff0}'..='\u{fffb}'
                | '\u{fffe}'..='\u{ffff}'
                | '\u{13441}'..='\u{13442}'
                | '\u{16fe4}'
                | '\u{1bca0}'..='\u{1bca3}'
                | '\u{1d159}'
                | '\u{1d173}'..='\u{1d17a}'
                | '\u{e0000}'..='\u{e0fff}'
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_name_keeps_both_ends() {
        assert_eq!(fitted("The Puzzle Society No 17", 12), "The Puz…o 17");
        assert_eq!(fitted("宝宝宝宝宝宝宝1", 9), "宝宝…宝1");
    }

    #[test]
    fn what_deceives_is_spelt_out_and_all_else_stays() {
        let plain = "Ünïcode 🦆, №1 – “ok” שלום";
        assert_eq!(printable(plain), plain);
        let name = "a\u{1b}[2J\u{9b}\u{202e}\u{2028}\u{200d}\u{2800}\u{feff}\n\u{e0041}";
        let shown = r"a\u001b[2J\u009b\u202e\u2028\u200d\u2800\ufeff\u000a\udb40\udc41";
        assert_eq!(printable(name), shown);
        let document = Value::from(name);
        let printed = printable(&document.to_string());
        assert!(printed.is_ascii(), "{printed}");
        assert_eq!(
            serde_json::from_str::<Value>(&printed).expect("JSON"),
            document
        );
    }
}
