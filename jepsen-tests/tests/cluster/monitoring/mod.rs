//! Metrics, alerts, dashboards, the doctor and bundles, on real nodes beside a real Prometheus.

mod access;
mod alert_cases;
mod bundle;
mod exposition;
mod healthy;
mod hosts;
mod members;
mod monitored_cluster;
pub(crate) mod prometheus;
mod service;

use huntlog_conditions::Condition;

#[test]
fn each_condition_is_provoked_unless_the_table_says_why_not() {
    let tests = [
        include_str!("access.rs"),
        include_str!("hosts.rs"),
        include_str!("members.rs"),
        include_str!("service.rs"),
    ]
    .concat();
    let tests: String = tests.split_whitespace().collect();
    for condition in Condition::ALL {
        let provoked = tests.contains(&format!(".finds({condition:?},"));
        assert_eq!(
            provoked,
            condition.why_not_provoked().is_none(),
            "{condition:?}"
        );
    }
}
