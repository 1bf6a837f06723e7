//! Tests of the manual's text: its links, and that its references are complete.

use std::fs;
use std::path::Path;
use std::process::Command;

use huntlog_client::proto::{EffectType, ErrorReason, EventType, RejectReason};

use crate::documents::repository;

/// Returns the paths of all Markdown files in the repository.
pub(crate) fn pages() -> Vec<String> {
    let listed = Command::new("git")
        .args([
            "ls-files",
            "--cached",
            "--others",
            "--exclude-standard",
            "*.md",
        ])
        .current_dir(repository())
        .output();
    let listed = String::from_utf8(listed.expect("there is git").stdout).expect("text");
    assert!(listed.contains("README.md"), "{listed}");
    listed.lines().map(str::to_owned).collect()
}

/// Returns a page's text without its code blocks.
fn prose(page: impl AsRef<Path>) -> String {
    let text = fs::read_to_string(repository().join(page)).expect("readable");
    text.split("```").step_by(2).collect()
}

/// Returns the anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches('#').trim().to_lowercase();
    let is_dropped = |c: char| !c.is_alphanumeric() && !" -_".contains(c);
    words.replace(is_dropped, "").replace(' ', "-")
}

/// Whether a link on `page` leads to a file of the repository, and to a heading if it names one.
fn resolves(page: &Path, link: &str) -> bool {
    let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => page.to_owned(),
        file => page.with_file_name(file),
    };
    let is_wanted = |line: &str| line.starts_with('#') && anchor(line) == wanted;
    target.exists() && (wanted.is_empty() || prose(&target).lines().any(is_wanted))
}

#[test]
fn every_link_resolves() {
    let readme = repository().join("README.md");
    assert!(!resolves(&readme, "none.md") && !resolves(&readme, "#none"));
    let mut broken = Vec::new();
    for page in pages() {
        for rest in prose(&page).split("](").skip(1) {
            let (link, _) = rest.split_once(')').expect("a link ends");
            if !link.contains("://") && !resolves(&repository().join(&page), link) {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_readme_lists_every_page() {
    let readme = prose("README.md");
    for page in pages().iter().filter(|page| page.starts_with("docs/")) {
        assert!(readme.contains(&format!("]({page})")), "{page}");
    }
}

/// Returns the names of a protobuf enum's values from 1 on, without their `prefix`.
fn names<E: TryFrom<i32>>(name: fn(&E) -> &'static str, prefix: &str) -> Vec<&'static str> {
    let values = (1..1_000).filter_map(|number| E::try_from(number).ok());
    let names = values.map(|value| {
        name(&value)
            .strip_prefix(prefix)
            .expect("it has the prefix")
    });
    names.collect()
}

/// Returns the names in backticks with which the rows of a page's tables begin.
fn rows(page: &str) -> Vec<String> {
    let text = prose(page);
    let rows = text.lines().filter_map(|line| line.strip_prefix("| `"));
    rows.filter_map(|row| Some(row.split_once('`')?.0.to_owned()))
        .collect()
}

#[test]
fn every_error_reason_is_explained() {
    let reasons = names(ErrorReason::as_str_name, "ERROR_REASON_");
    assert_eq!(rows("docs/reference/errors.md"), reasons);
}

#[test]
fn every_event_effect_and_rejection_is_explained() {
    let rows = rows("docs/reference/events.md");
    let all = [
        names(EventType::as_str_name, "EVENT_TYPE_"),
        names(EffectType::as_str_name, "EFFECT_TYPE_"),
        names(RejectReason::as_str_name, "REJECT_REASON_"),
    ];
    for name in all.concat() {
        assert!(rows.contains(&name.to_lowercase()), "{name}");
    }
}
