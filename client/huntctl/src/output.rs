//! Output: tables for people or JSON for programs, and messages on standard error.

use std::io::Write;

use bytesize::ByteSize;
use comfy_table::{Cell, CellAlignment, ContentArrangement, Table, presets};
use huntlog_util::text::printable;
use serde_json::Value;

use crate::failure::Failure;
use crate::stderr::Stderr;

/// The most rows under one heading.
pub(crate) const TABLE_ROWS_MAX: usize = 20_000;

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

/// A JSON array that is printed item by item, in the form of [`json`], so that no listing is held whole.
#[derive(Default)]
pub(crate) struct JsonArray {
    /// The last item, which still lacks its comma or its bracket.
    last: Option<String>,
}

impl JsonArray {
    pub(crate) fn extend(&mut self, items: impl Iterator<Item = Value>) -> Result<(), Failure> {
        for item in items {
            let text = format!("{item:#}");
            let lines = Vec::from_iter(text.lines().map(|line| format!("  {}", printable(line))));
            let before = self.last.replace(lines.join("\n"));
            write(&before.map_or("[".to_owned(), |item| item + ","))?;
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<(), Failure> {
        write(&self.last.map_or("[]".to_owned(), |item| item + "\n]"))
    }
}

pub(crate) fn json_array(items: impl Iterator<Item = Value>) -> Result<(), Failure> {
    let mut array = JsonArray::default();
    array.extend(items)?;
    array.finish()
}

pub(crate) fn json_line(value: &Value) -> Result<(), Failure> {
    line(&value.to_string())
}

/// Prints these rows as a table; columns whose names end in `#` hold numbers. Cells beyond
/// the last column are left out.
pub(crate) fn table(
    columns: &[&str],
    rows: impl IntoIterator<Item = Vec<String>>,
) -> Result<(), Failure> {
    // A table takes many times the memory of its text, so a long one is printed in parts.
    let mut rows = rows.into_iter().peekable();
    loop {
        print_table(columns, rows.by_ref().take(TABLE_ROWS_MAX))?;
        if rows.peek().is_none() {
            return Ok(());
        }
    }
}

fn print_table(columns: &[&str], rows: impl Iterator<Item = Vec<String>>) -> Result<(), Failure> {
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

/// Prints JSON objects as an array, or as a table. See [`table_of_json`].
pub(crate) fn rows(
    format: Format,
    columns: &[(&str, &str)],
    rows: Vec<Value>,
) -> Result<(), Failure> {
    match format {
        Format::Json => json_array(rows.into_iter()),
        Format::Table => table_of_json(columns, &rows),
    }
}

/// Returns a number with its `noun`, such as `1 node` or `3 nodes`.
pub(crate) fn counted(number: impl std::fmt::Display, noun: &str) -> String {
    match number.to_string() {
        one if one == "1" => format!("1 {noun}"),
        several => format!("{several} {noun}s"),
    }
}

/// Formats a size in a suitable unit, such as `1.5 GB`.
#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
pub(crate) fn bytes(count: f64) -> String {
    ByteSize(count as u64).display().si().to_string()
}

pub(crate) fn yes_or_no(is: bool) -> String {
    if is { "yes" } else { "no" }.to_owned()
}

/// Returns the prefix of a line about a partition; empty if the cluster has only one partition.
pub(crate) fn partition_label(partition: u32, count: u32) -> String {
    match count {
        1 => String::new(),
        _ => format!("partition {partition}: "),
    }
}
