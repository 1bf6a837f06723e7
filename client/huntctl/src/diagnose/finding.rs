//! The doctor's findings, and their formatting as text and as JSON.

use std::collections::BTreeSet;

use huntlog_conditions::Condition;
use serde_json::{Value, json};

use super::sample::NodeSample;

/// A detected problem: its condition, and the evidence.
pub(super) struct Finding {
    pub condition: Condition,
    pub evidence: Vec<Evidence>,
}

/// An observation about one node, or about the cluster.
#[derive(Default)]
pub(super) struct Evidence {
    pub node_id: Option<u64>,
    pub address: Option<String>,
    pub data_dir: Option<String>,
    pub text: String,
}

impl Evidence {
    pub(super) fn of_cluster(text: String) -> Self {
        Self {
            text,
            ..Self::default()
        }
    }

    pub(super) fn of_address(node_id: Option<u64>, address: &str, text: String) -> Self {
        Self {
            node_id,
            address: Some(address.to_owned()),
            data_dir: None,
            text,
        }
    }

    pub(super) fn of_node(node: &NodeSample, text: String) -> Self {
        Self {
            data_dir: node.config["node.data_dir"].as_str().map(str::to_owned),
            ..Self::of_address(Some(node.status.node_id), &node.address, text)
        }
    }
}

impl Finding {
    fn commands(&self) -> BTreeSet<String> {
        let commands = self.evidence.iter().map(|it| {
            self.condition.row().command_for(
                &it.node_id.map_or("ID".to_owned(), |id| id.to_string()),
                &shell_word(it.address.as_deref().unwrap_or("ADDRESS")),
                &shell_word(it.data_dir.as_deref().unwrap_or("DATA_DIR")),
            )
        });
        commands.collect()
    }

    fn to_lines(&self) -> Vec<String> {
        let row = self.condition.row();
        let severity = row.severity.name().to_uppercase();
        let mut lines = vec![format!("{severity} {}: {}", row.id, row.meaning)];
        let mut add = |label: &str, text: &str| lines.push(format!("  {label:<9} {text}"));
        for evidence in &self.evidence {
            let place = match (evidence.node_id, &evidence.address) {
                (Some(id), Some(address)) => format!("node {id} ({address}): "),
                (None, Some(address)) => format!("{address}: "),
                (_, None) => String::new(),
            };
            add("evidence", &(place + &evidence.text));
        }
        add("matters", row.impact);
        add("to do", row.next_step);
        for command in self.commands() {
            add("run", &command);
        }
        add("runbook", &row.runbook());
        lines
    }

    pub(super) fn to_json(&self) -> Value {
        let row = self.condition.row();
        let evidence = self.evidence.iter();
        let evidence = evidence
            .map(|it| json!({"node_id": it.node_id, "address": it.address, "text": it.text}));
        json!({
            "id": row.id,
            "severity": row.severity.name(),
            "meaning": row.meaning,
            "evidence": evidence.collect::<Value>(),
            "impact": row.impact,
            "next_step": row.next_step,
            "commands": self.commands(),
            "runbook": row.runbook(),
        })
    }
}

/// Returns the doctor's report for people, line by line.
pub(super) fn report_lines(findings: &[Finding]) -> Vec<String> {
    if findings.is_empty() {
        return vec!["healthy".to_owned()];
    }
    let paragraphs: Vec<_> = findings.iter().map(Finding::to_lines).collect();
    paragraphs.join(&String::new())
}

/// Shell-quotes text from a node, for use in a command that an operator may paste.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "./:_-".contains(c);
    match text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
