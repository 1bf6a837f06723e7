//! `huntctl debug bundle`. Bundles are collected from broken clusters, so a part that cannot be
//! fetched does not fail the whole bundle.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

use flate2::{Compression, write::GzEncoder};
use futures::future::{OptionFuture, join_all};
use huntlog_client::{CallError, Client, proto};
use huntlog_util::path::inherit_owner;
use huntlog_util::time::wall_ns;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::checks::examine_sample;
use super::finding::report_lines;
use super::redact::Redactor;
use super::sample::{NodeSample, Sample, Sampler};
use crate::command::cluster::node_json;
use crate::command::placement::placement_json;
use crate::failure::Failure;
use crate::nodes::NodeReport;
use crate::output::{self, Format};

/// The pause before each sample.
const PAUSES_SECONDS: [u64; 3] = [0, 1, 1];
/// The maximum number of pages of log lines to fetch from a node. A node keeps 4 MiB of lines,
/// which is five pages.
const PAGES_MAX: usize = 16;

/// The files of a bundle by path, and an error line for each part that could not be fetched.
#[derive(Default)]
struct Contents {
    files: BTreeMap<String, String>,
    errors: BTreeSet<String>,
}

pub(super) async fn write_bundle(
    mut sampler: Sampler,
    format: Format,
    path: &Path,
    names: bool,
) -> Result<(), Failure> {
    // Create a temporary file first, so that a bad path fails early and a later failure leaves
    // no partial archive.
    let unwritten = || Failure::io(format!("writing {}", path.display()));
    let file = NamedTempFile::new_in(path.parent().unwrap_or(path)).map_err(unwritten())?;
    inherit_owner(file.path()).map_err(unwritten())?;
    let redactor = Redactor::new(names);
    let mut contents = Contents::default();
    let mut sample = Sample::default();
    for (number, pause) in (1..).zip(PAUSES_SECONDS) {
        sample = sampler.sample_after(Duration::from_secs(pause)).await?;
        for node in &mut sample.nodes {
            redactor.redact_conditions(&mut node.diagnostics.conditions);
        }
        contents.add_sample(&sample, number, &redactor);
    }
    contents.add_logs(&sampler, &sample, &redactor).await?;

    let Contents { mut files, errors } = contents;
    let report = report_lines(&examine_sample(&sample));
    files.insert("doctor.txt".to_owned(), as_text(report));
    files.insert("errors.txt".to_owned(), as_text(errors.iter().cloned()));
    let made_seconds = wall_ns() / 1_000_000_000;
    let manifest = json!({
        "huntctl_version": env!("CARGO_PKG_VERSION"),
        "made_unix_seconds": made_seconds,
        "names_readable": names,
        "files": files.keys().collect::<Vec<_>>(),
        "errors": errors,
    });
    files.insert("manifest.json".to_owned(), format!("{manifest:#}\n"));
    write_archive(file.as_file(), &files, made_seconds).map_err(unwritten())?;
    file.persist(path)
        .map_err(|failed| unwritten()(failed.error))?;

    output::warn(&Vec::from_iter(errors));
    match format {
        Format::Json => output::json(&manifest)?,
        Format::Table => output::line(&format!("{} has {} files", path.display(), files.len()))?,
    }
    sample.require_answer().map(drop)
}

impl Contents {
    fn add_file(&mut self, node: &NodeSample, name: &str, text: String) {
        self.files
            .insert(format!("node-{}/{name}", node.status.node_id), text);
    }

    /// Adds the files of a sample. Metrics are kept for every sample; the other files overwrite
    /// those of earlier samples.
    fn add_sample(&mut self, sample: &Sample, number: u32, redactor: &Redactor) {
        for (address, why) in sample.unseen() {
            self.errors
                .insert(format!("{address}: sample {number}: {why}"));
        }
        for NodeSample { address, .. } in &sample.foreign_nodes {
            self.errors.insert(format!(
                "{address}: skipped, since it belongs to another cluster"
            ));
        }
        for node in &sample.nodes {
            let (address, status) = (node.address.clone(), Ok(node.status.clone()));
            let status = node_json(&NodeReport {
                address,
                status,
                waits_for: None,
            });
            self.add_file(node, "status.json", format!("{status:#}\n"));
            if let Some(why) = &node.missing {
                self.errors
                    .insert(format!("{}: diagnostics: {why}", node.address));
                continue;
            }
            let told = &node.diagnostics;
            let health: Value = (told.conditions.iter())
                .map(
                    |it| json!({"code": it.code, "partition": it.partition, "message": it.message}),
                )
                .collect();
            let config = redactor.redact_config(&node.config);
            self.add_file(node, "health.json", format!("{health:#}\n"));
            self.add_file(node, "config.json", format!("{config:#}\n"));
            self.add_file(node, &format!("metrics-{number}.txt"), told.metrics.clone());
            self.add_file(node, "metrics-earlier.txt", told.earlier_metrics.clone());
        }
    }

    /// Adds the log lines, the slow requests, the host's description and the placement of each node.
    async fn add_logs(
        &mut self,
        sampler: &Sampler,
        sample: &Sample,
        redactor: &Redactor,
    ) -> Result<(), Failure> {
        let questions = sample.nodes.iter().map(async |node| {
            let client = sampler.client_of(&node.address)?;
            let (all, slow) = (fetch_lines(&client, false), fetch_lines(&client, true));
            let placement = async {
                let is_placed = node.status.placement_replicas > 0;
                OptionFuture::from(is_placed.then(|| client.placement())).await
            };
            Ok::<_, Failure>((
                node,
                tokio::join!(all, slow, client.describe_host(), placement),
            ))
        });
        for answers in join_all(questions).await {
            let (node, (all, slow, host, placement)) = answers?;
            let mut failed = Vec::new();
            for (name, (lines, ended)) in [("log.jsonl", all), ("slow-requests.jsonl", slow)] {
                let lines = lines.iter().map(|line| redactor.redact_line(line));
                self.add_file(node, name, as_text(lines));
                failed.extend(ended.err().map(|error| (name, error)));
            }
            match host {
                Ok(host) => self.add_file(node, "host.txt", host.text),
                Err(error) => failed.push(("host.txt", error)),
            }
            match placement.map(|answer| answer.map(|it| placement_json(&it))) {
                Some(Ok(json)) => self.add_file(node, "placement.json", format!("{json:#}\n")),
                Some(Err(error)) => failed.push(("placement.json", error)),
                None => {}
            }
            for (name, error) in failed {
                self.errors
                    .insert(format!("{}: {name}: {error}", node.address));
            }
        }
        Ok(())
    }
}

/// Returns a node's log lines, oldest first. Pages are fetched newest first, so an error loses
/// only the older lines.
pub(super) async fn fetch_lines(
    client: &Client,
    slow_requests: bool,
) -> (Vec<String>, Result<(), CallError>) {
    let (mut lines, mut before) = (Vec::new(), None);
    for _ in 0..PAGES_MAX {
        let page = match client
            .log_lines(proto::ListLogLinesRequest {
                slow_requests,
                before,
            })
            .await
        {
            Ok(page) => page,
            Err(error) => return (lines, Err(error)),
        };
        lines.splice(..0, page.lines);
        before = page.older;
        if before.is_none() {
            break;
        }
    }
    (lines, Ok(()))
}

fn as_text(lines: impl IntoIterator<Item = String>) -> String {
    lines.into_iter().map(|line| line + "\n").collect()
}

fn write_archive(
    out: &File,
    files: &BTreeMap<String, String>,
    made_seconds: u64,
) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(out, Compression::fast()));
    for (path, text) in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(made_seconds);
        header.set_uid(0);
        header.set_gid(0);
        archive.append_data(
            &mut header,
            format!("huntlog-bundle/{path}"),
            text.as_bytes(),
        )?;
    }
    archive.into_inner()?.finish()?.sync_all()
}
