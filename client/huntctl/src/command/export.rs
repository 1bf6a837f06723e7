//! Exports to standard output, and the export of events.

use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal as _, Stdout, Write as _};

use huntlog_client::{CallError, Client, proto};
use huntlog_util::csv::{Json, Text};
use huntlog_util::text::printable;
use indicatif::{ProgressBar, ProgressFinish};
use serde_json::Value;

use super::args::ExportFormat;
use super::selection::note_skipped;
use crate::failure::Failure;
use crate::{lookup, output, progress};

const WRITING: &str = "writing to standard output";

/// Buffered standard output. Text is written unchanged, except to a terminal.
pub(super) struct ExportFile {
    out: BufWriter<Stdout>,
    is_terminal: bool,
}

impl ExportFile {
    pub(super) fn new() -> Self {
        Self {
            out: BufWriter::with_capacity(64 << 10, io::stdout()),
            is_terminal: io::stdout().is_terminal(),
        }
    }

    pub(super) fn line(&mut self, line: &str) -> Result<(), Failure> {
        let written = match self.is_terminal {
            true => writeln!(self.out, "{}", printable(line)),
            false => writeln!(self.out, "{line}"),
        };
        written.map_err(Failure::io(WRITING))
    }

    /// Writes a row of CSV. Fields that come from users have to be [`Text`].
    pub(super) fn row(&mut self, fields: &[&dyn Display]) -> Result<(), Failure> {
        self.line(&Vec::from_iter(fields.iter().map(ToString::to_string)).join(","))
    }

    /// Returns a bar for the offsets of one partition, unless it would run into the output.
    pub(super) fn bar(&self) -> ProgressBar {
        match self.is_terminal {
            true => ProgressBar::hidden(),
            false => progress::bar(0, "export").with_finish(ProgressFinish::AndClear),
        }
    }

    pub(super) fn finish(mut self) -> Result<(), Failure> {
        self.out.flush().map_err(Failure::io(WRITING))
    }
}

/// Checks that a hunt exists, or that it is deleted and still has events.
async fn check_known(client: &Client, hunt: &str) -> Result<(), Failure> {
    let request = proto::GetScoreboardRequest {
        hunt: hunt.to_owned(),
        page_size: 1,
        ..Default::default()
    };
    let Err(error) = client.scoreboard(request).await else {
        return Ok(());
    };
    if matches!(&error, CallError::Refused(refusal) if refusal.reason == proto::ErrorReason::NotFound)
    {
        let filter = proto::Filter {
            hunts: vec![hunt.to_owned()],
            ..Default::default()
        };
        let client = client.at(client.locate(hunt).await?);
        if let Ok(Some(_)) = lookup::earliest_event(&client, Some(filter)).next().await {
            return Ok(());
        }
    }
    Err(error.into())
}

pub(super) async fn events(
    client: &Client,
    format: ExportFormat,
    request: proto::ReadAllRequest,
) -> Result<(), Failure> {
    // A misspelt hunt would give an empty file.
    let hunts = request.filter.iter().flat_map(|filter| &filter.hunts);
    for hunt in hunts.filter(|hunt| !hunt.ends_with('*')) {
        check_known(client, hunt).await?;
    }
    let mut file = ExportFile::new();
    if format == ExportFormat::Csv {
        file.line(
            "partition,offset,committed_at,occurred_at,hunt,revision,player,kind,clue,answer,\
             details,effects,origin,session,sequence,log_index,metadata",
        )?;
    }
    let (mut total, mut redacted, mut erased, mut cut) = (0, 0, 0, 0);
    let bar = file.bar();
    let mut each = |event: proto::CommittedEvent, end_offset| {
        bar.set_length(end_offset);
        bar.set_position(event.offset);
        total += 1;
        redacted += u64::from(event.redacted);
        erased += u64::from(event.erased);
        cut += u64::from(event.texts_cut);
        match format {
            ExportFormat::Jsonl => file.line(&huntlog_json::committed(&event).to_string()),
            ExportFormat::Csv => write_row(&mut file, &event),
        }
    };
    let export = async {
        let count = client.layout().await?.total();
        let mut reader = client.read_all(request);
        while let Some(page) = reader.next_page().await? {
            note_skipped(&page.skipped, count);
            bar.set_message(format!("partition {}", page.partition));
            for event in page.events {
                each(event, page.end_offset)?;
            }
        }
        Ok::<_, Failure>(())
    };
    export
        .await
        .map_err(|failure| failure.during("the export is incomplete"))?;
    drop(bar);
    file.finish()?;
    let mut summary = format!("exported {}", output::counted(total, "event"));
    if redacted > 0 {
        summary += &format!("; {redacted} without answers, which this identity may not see");
    }
    if erased > 0 {
        summary += &format!("; {erased} with erased texts");
    }
    if cut > 0 {
        summary += &format!("; {cut} with texts that are too long, and are cut");
    }
    output::print_message(&summary);
    Ok(())
}

/// Writes an event as CSV. The fields of its kind that have no column are in `details`, as JSON.
fn write_row(file: &mut ExportFile, committed: &proto::CommittedEvent) -> Result<(), Failure> {
    fn text(value: &Value) -> Text<'_> {
        Text(value.as_str().unwrap_or_default())
    }
    let kind = committed.event.as_ref().map_or("", huntlog_json::kind_name);
    let mut document = huntlog_json::committed(committed);
    let mut details = document["event"][kind].take();
    let [clue, answer] = ["clue", "answer"].map(|key| {
        let fields = details.as_object_mut();
        fields.and_then(|it| it.remove(key)).unwrap_or_default()
    });
    if committed.erased {
        details["erased"] = true.into();
    }
    let event = &document["event"];
    file.row(&[
        &committed.partition,
        &committed.offset,
        &text(&document["committed_at"]),
        &text(&event["occurred_at"]),
        &text(&event["hunt"]),
        &committed.revision,
        &text(&event["player"]),
        &kind,
        &text(&clue),
        &text(&answer),
        &Json(&details.to_string()),
        &Json(&document["effects"].to_string()),
        &text(&document["origin"]),
        &Text(&committed.session),
        &committed.sequence,
        &committed.log_index,
        &Json(
            &event
                .get("metadata")
                .map(Value::to_string)
                .unwrap_or_default(),
        ),
    ])
}
