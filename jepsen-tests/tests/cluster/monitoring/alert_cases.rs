//! Expands the table of alert test cases, whose header describes its format, and runs promtool.

use std::fs;

use huntlog_conditions::Condition;
use serde_json::{Value, json};

use super::prometheus::{promtool, shipped};

/// Splits `name{labels}` into the name and the labels.
fn selector(text: &str) -> (&str, &str) {
    let (name, labels) = text.split_once('{').unwrap_or((text, ""));
    (name, labels.trim_end_matches('}'))
}

fn three_words(text: &str) -> [&str; 3] {
    Vec::from_iter(text.splitn(3, ' ')).try_into().expect(text)
}

fn case(name: &str, interval: &str, duration: &str) -> Value {
    let (alert, expectation) = name.split_once(' ').expect(name);
    let (id, labels) = selector(alert);
    let condition = Condition::ALL.iter().find(|it| it.row().id == id);
    let alert = condition.expect(id).row().alert;
    let (aggregate, samples) = match expectation {
        it if it.starts_with("fires once") => ("count", json!([{"value": 1}])),
        it if it.starts_with("fires") => ("group", json!([{"value": 1}])),
        it if it.starts_with("is quiet") => ("group", json!([])),
        _ => panic!("no expectation in: {name}"),
    };
    let firing = format!(r#"ALERTS{{alertname="{alert}",alertstate="firing",{labels}}}"#);
    let expr = format!("{aggregate}(max_over_time({firing}[{duration}]))");
    let test = json!({"expr": expr, "eval_time": duration, "exp_samples": samples});
    json!({"name": name, "interval": interval, "input_series": [], "promql_expr_test": [test]})
}

/// Returns promtool's test file for one section of the table.
fn test_file(section: &str) -> Value {
    let (header, rows) = section.split_once("]\n").expect("a header");
    let [interval, evaluation, duration] = three_words(header);
    let mut cases = Vec::new();
    for row in rows.lines() {
        let (name, input) = row.split_once(" | ").expect(row);
        if !name.trim().is_empty() {
            cases.push(case(name.trim(), interval, duration));
        }
        let [target, series, values] = three_words(input);
        let (job, instance) = target.split_once('/').unwrap_or(("huntlog", target));
        let (metric, labels) = selector(series);
        let series = format!(r#"{metric}{{job="{job}",instance="{instance}",{labels}}}"#);
        let inputs = cases.last_mut().expect(row)["input_series"].as_array_mut();
        (inputs.expect("a list")).push(json!({"series": series, "values": values}));
    }
    json!({
        "rule_files": [shipped("prometheus/huntlog.*.yml")],
        "group_eval_order": ["huntlog.rules", "huntlog.alerts"],
        "evaluation_interval": evaluation,
        "tests": cases,
    })
}

#[tokio::test]
#[ignore = "scripts/test --all conditions"]
async fn the_shipped_rules_pass_their_tests() {
    let table = fs::read_to_string(shipped("prometheus/tests/alerts.txt")).expect("readable");
    let file = tempfile::NamedTempFile::new().expect("a file");
    let (_, sections) = table.split_once("\n[").expect("a section");
    for section in sections.split("\n[") {
        // JSON is YAML.
        fs::write(&file, test_file(section).to_string()).expect("written");
        promtool(["test", "rules"], file.path()).await;
    }
    promtool(["test", "rules"], &shipped("prometheus/tests/stories.yml")).await;
}
