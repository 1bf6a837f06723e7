//! The plan of a restore, for people.

use std::collections::BTreeSet;
use std::io::{self, Write};

use comfy_table::{Table, presets};
use huntlog_backup::generations::Generation;
use huntlog_backup::name_partitions;
use huntlog_util::text::printable;
use indicatif::BinaryBytes;
use serde::Serialize;

use crate::partition::time_in_words;
use crate::restore::{Placement, Plan};

/// A generation, as the plan lists it.
#[derive(Serialize)]
pub(super) struct Listed<'a> {
    path: String,
    cluster_id: Option<&'a str>,
    started_ms: u64,
    /// `None` if it is unfinished, or its last run was stale.
    complete_until_ms: Option<u64>,
    verification: Option<String>,
}

impl<'a> Listed<'a> {
    pub(super) fn of(generation: &'a Generation) -> Self {
        let manifest = generation.manifest();
        let ends = manifest.into_iter().flat_map(|it| &it.partitions);
        let ends = ends.map(|it| it.head.as_ref()?.complete_until_ms);
        let verification = generation.directory.verification();
        Self {
            path: generation.directory.location().display().to_string(),
            cluster_id: manifest.map(|it| it.cluster_id.as_str()),
            started_ms: generation.started_ms(),
            complete_until_ms: ends.min().flatten(),
            verification: verification.map(|it| it.err().unwrap_or("passed".to_owned())),
        }
    }
}

fn time(time_ms: Option<u64>) -> String {
    time_ms
        .filter(|ms| *ms > 0)
        .map_or("-".to_owned(), time_in_words)
}

fn write_table<const N: usize>(
    out: &mut impl Write,
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> io::Result<()> {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(header);
    table.add_rows(rows.map(|row| row.map(|cell| printable(&cell).to_string())));
    writeln!(out, "{}", table.trim_fmt())
}

pub(super) fn write_generations(out: &mut impl Write, all: &[Listed<'_>]) -> io::Result<()> {
    let header = [
        "GENERATION",
        "STARTED",
        "COMPLETE UNTIL",
        "CLUSTER",
        "VERIFICATION",
    ];
    let rows = all.iter().map(|it| {
        [
            it.path.clone(),
            time(Some(it.started_ms)),
            time(it.complete_until_ms),
            it.cluster_id.unwrap_or("no manifest").to_owned(),
            match it.verification.as_deref() {
                None => "-",
                Some("passed") => "passed",
                Some(_) => "FAILED",
            }
            .to_owned(),
        ]
    });
    write_table(out, header, rows)
}

pub(super) fn write_shares(
    out: &mut impl Write,
    plan: &Plan,
    placement: &Placement,
) -> io::Result<()> {
    let rows = placement.members.iter().map(|member| {
        let share = plan
            .partitions
            .iter()
            .filter(|it| member.keeps(it.partition));
        let numbers = Vec::from_iter(share.clone().map(|it| it.partition.to_string()));
        let bytes = BinaryBytes(share.map(|it| it.log_bytes).sum());
        [member.id.to_string(), numbers.join(", "), bytes.to_string()]
    });
    write_table(out, ["NODE", "PARTITIONS", "LOG"], rows)
}

pub(super) fn write_plan(out: &mut impl Write, plan: &Plan) -> io::Result<()> {
    writeln!(out, "Cluster {}", printable(&plan.parent_cluster_id))?;
    let header = [
        "PARTITION",
        "OFFSETS",
        "CUT LOG INDEX",
        "CUT TIME",
        "DIGEST",
        "COMPLETE UNTIL",
        "SOURCE",
    ];
    let rows = plan.partitions.iter().map(|it| {
        [
            it.partition.to_string(),
            format!("{}..{}", it.first_offset, it.cut_offset),
            (it.cut_log_index).map_or("-".to_owned(), |index| index.to_string()),
            time(Some(it.cut_time_ms)),
            it.digest.clone(),
            time(it.complete_until_ms),
            it.source.clone().unwrap_or("-".to_owned()),
        ]
    });
    write_table(out, header, rows)?;
    let mut notes =
        vec!["Left out: everything that this cluster acknowledged after the cuts.".to_owned()];
    for it in &plan.partitions {
        let of = |what: &dyn std::fmt::Display| format!("partition {}: {what}", it.partition);
        if it.first_offset > 0 {
            let text = format!(
                "the events before offset {}, which the source does not retain; the state includes them",
                it.first_offset
            );
            notes.push(format!("Left out of {}", of(&text)));
        }
        notes.extend(
            it.left_out
                .iter()
                .map(|what| format!("Left out of {}", of(what))),
        );
        if it.overdue_hunt_count > 0 {
            let (count, hunts) = (it.overdue_hunt_count, it.overdue_hunts.join(", "));
            notes.push(format!(
                "Due to start or end at once in {} ({count} in all)",
                of(&hunts)
            ));
        }
    }
    if !plan.left_out_partitions.is_empty() {
        notes.push(format!(
            "Left out: {} with all events, since no source has such a pool at the cuts.",
            name_partitions(&plan.left_out_partitions)
        ));
    }
    if plan.placement.is_none() {
        notes.push("Placement is off afterwards, until `huntctl placement set`.".to_owned());
    }
    let groups = plan
        .partitions
        .iter()
        .flat_map(|it| it.groups.iter().map(String::as_str));
    let groups = Vec::from_iter(BTreeSet::from_iter(groups));
    if !groups.is_empty() {
        notes.push(format!(
            "Paused until `huntctl group resume`: {}",
            groups.join(", ")
        ));
    }
    notes.extend(erasure_notes(plan));
    notes
        .iter()
        .try_for_each(|note| writeln!(out, "{}", printable(note)))
}

fn erasure_notes(plan: &Plan) -> Vec<String> {
    let quoted = |id: &str| format!("'{}'", id.replace('\'', r"'\''"));
    let mut notes = Vec::new();
    for it in &plan.partitions {
        let (partition, count) = (it.partition, it.undone_erasure_count);
        if let repeated @ 1.. = it.repeated_erasures.len() {
            notes.push(format!(
                "Erasures after the cut of partition {partition}: {repeated}. The restore repeats them, unless you pass --undo-erasures."
            ));
        }
        if count > 0 {
            notes.push(format!(
                "Erasures undone in partition {partition}: {count}. To repeat them, run:"
            ));
        }
        for erasure in &it.undone_erasures {
            let hunt = quoted(&erasure.hunt);
            // Without the dashes, `--yes` can be appended.
            let is_like_flag = erasure.hunt.starts_with('-') || erasure.player.starts_with('-');
            let dashes = if is_like_flag { "-- " } else { "" };
            notes.push(match erasure.player.as_str() {
                "" => format!("  huntctl hunt delete {dashes}{hunt}"),
                player => format!("  huntctl player erase {dashes}{hunt} {}", quoted(player)),
            });
        }
    }
    let unsearched = plan.unsearched_generations.iter();
    notes.extend(unsearched.map(|it| format!("Not searched for all erasures: {it}")));
    notes.push("Any erasure after the intact end of the sources is undone, and not listed.".into());
    notes
}
