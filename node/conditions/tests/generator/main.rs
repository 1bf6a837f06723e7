//! The generators of alerts, runbooks and dashboards, and the comparison of their output with
//! `cluster-configs`. `UPDATE_DOCUMENTS=1 cargo test -p huntlog-conditions` writes the files.

mod alerts;
mod dashboards;
mod panels;

use std::fs;
use std::path::{Path, PathBuf};

use huntlog_conditions::{Condition, Severity};

fn shipped(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../cluster-configs")
        .join(name)
}

fn compare_file(name: &str, wanted: &str) {
    if std::env::var_os("UPDATE_DOCUMENTS").is_some() {
        fs::write(shipped(name), wanted).expect("writable");
    }
    let same = fs::read_to_string(shipped(name)).is_ok_and(|found| found == wanted);
    assert!(
        same,
        "{name} differs from its table: run this test with UPDATE_DOCUMENTS=1"
    );
}

#[test]
fn the_alerts_match_the_condition_table() {
    compare_file("prometheus/huntlog.alerts.yml", &alerts::rule_file());
}

#[test]
fn the_dashboards_match_the_condition_table() {
    for (name, rows) in panels::DASHBOARDS {
        let dashboard = dashboards::dashboard(name, rows);
        compare_file(
            &format!("grafana/huntlog-{name}.json"),
            &format!("{dashboard:#}\n"),
        );
    }
}

#[test]
fn the_runbooks_match_the_condition_table() {
    let mut page = "<!-- Generated from node/conditions; do not edit. -->\n# Runbooks\n\n\
        One entry for each condition that `huntctl doctor`, an alert or `/readyz` can name.\n\
        [Monitoring](../../docs/operating/monitoring.md) explains how to set them up. Run commands\n\
        that do not contact a node on the affected machine.\n"
        .to_owned();
    for severity in Severity::ALL.into_iter().rev() {
        page += &format!("\n## Severity: {}\n", severity.name());
        let conditions = Condition::ALL.iter().copied();
        page.extend(
            conditions
                .filter(|it| it.row().severity == severity)
                .map(runbook),
        );
    }
    compare_file("operating/runbooks.md", &page);
}

fn runbook(condition: Condition) -> String {
    let row = condition.row();
    let mut seen = match alerts::alert(condition) {
        Some(("0m", _)) => format!("alert `{}` at once", row.alert),
        Some((delay, _)) => format!("alert `{}` after {delay}", row.alert),
        None => format!(
            "alert `{}`, since the node ends",
            Condition::NodeDown.row().alert
        ),
    };
    if let Some(readiness) = row.readiness {
        seen += &format!("; a {} in `/readyz`", readiness.name());
    }
    if let Some(reason) = condition.why_not_provoked() {
        seen += &format!(". Not provoked in tests: {reason}");
    }
    format!(
        "\n### {}\n**{}.** {}\n\n- To do: {}\n- Command: `{}`\n- Seen as: {seen}.\n",
        row.id,
        row.meaning,
        row.impact,
        row.next_step,
        row.command_for("ID", "ADDRESS", "DATA_DIR"),
    )
}

#[test]
fn each_alert_has_a_firing_and_a_non_firing_test_series() {
    let table = fs::read_to_string(shipped("prometheus/tests/alerts.txt")).expect("readable");
    for condition in Condition::ALL {
        let has_alert = alerts::alert(*condition).is_some();
        assert_ne!(has_alert, condition.ends_node(), "{condition:?}");
        let id = condition.row().id;
        let cases = table.lines().filter_map(|line| line.split_once(' '));
        let cases = cases.filter(|(alert, _)| alert.split('{').next() == Some(id));
        for expected in ["fires", "is quiet"] {
            let tested = cases.clone().any(|(_, rest)| rest.starts_with(expected));
            assert_eq!(tested, has_alert, "{id} {expected}");
        }
    }
}
