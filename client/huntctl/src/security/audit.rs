//! The end of a node's audit log.

use crate::nodes::only;
use serde_json::{Value, json};

use super::args::AuditCommand;
use crate::destination::Destination;
use crate::failure::Failure;
use crate::output::{self, Format};

const COLUMNS: &[(&str, &str)] = &[
    ("TIME", "time"),
    ("EVENT", "event"),
    ("IDENTITY", "identity"),
    ("REMOTE", "remote"),
    ("METHOD", "method"),
    ("OUTCOME", "outcome"),
    ("DETAILS", "details"),
];

pub(crate) async fn run(
    destination: &Destination,
    format: Format,
    command: AuditCommand,
) -> Result<(), Failure> {
    let AuditCommand::Tail { target, lines } = command;
    let client = only(
        &destination.choose_node(target.node).await?,
        &destination.options,
    )?;
    let answer = client.audit_lines(lines).await?;
    if answer.lines.len() == lines as usize {
        output::print_message(&format!(
            "these are the last {lines} lines; -n shows up to 1,000, and the node's file has all"
        ));
    }
    // A crash or a full disk can leave half a line, which is evidence too.
    let mut lines = answer.lines.iter().map(|line| {
        serde_json::from_str(line).map_or_else(
            |_| json!({"event": "damaged", "reason": line}),
            Value::Object,
        )
    });
    match format {
        Format::Json => lines.try_for_each(|line| output::json_line(&line)),
        Format::Table => output::table_of_json(COLUMNS, &Vec::from_iter(lines.map(shorten_line))),
    }
}

/// Fits a line to the table's columns.
fn shorten_line(mut line: Value) -> Value {
    let details = [
        line["arguments"].as_str().map(str::to_owned),
        line["reason"].as_str().map(str::to_owned),
        line.get("via").map(|node| format!("via node {node}")),
        line.get("dropped")
            .map(|count| format!("{count} lines are missing before this one")),
    ];
    line["details"] = details.into_iter().flatten().collect();
    line["method"] = line["method"]
        .as_str()
        .and_then(|name| name.rsplit('/').next())
        .into();
    line
}
