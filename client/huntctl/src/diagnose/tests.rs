//! Tests with fabricated answers, for cases that cannot be provoked on real nodes. All other
//! checks are tested in `jepsen-tests/tests/cluster/monitoring`.

use huntlog_client::proto;
use huntlog_conditions::Condition;
use serde_json::json;

use super::checks::examine_sample;
use super::partitions::about_partitions;
use super::redact::Redactor;
use super::sample::{NodeSample, Sample};
use crate::exposition::Exposition;

fn healthy_sample() -> Sample {
    let member = |node_id| proto::Member {
        node_id,
        voter: true,
        ..Default::default()
    };
    let replica = proto::PartitionStatus {
        leader_id: 1,
        ready: true,
        members: (1..=3).map(member).collect(),
        digest: vec![1].into(),
        ..Default::default()
    };
    let node = |node_id| NodeSample {
        status: proto::GetStatusResponse {
            node_id,
            partitions: vec![replica.clone()],
            ..Default::default()
        },
        ..Default::default()
    };
    Sample {
        nodes: (1..=3).map(node).collect(),
        ..Default::default()
    }
}

fn found_in(sample: &Sample) -> Vec<Condition> {
    examine_sample(sample)
        .iter()
        .map(|it| it.condition)
        .collect()
}

fn report(node: &mut NodeSample, code: &str) {
    let code = code.to_owned();
    node.diagnostics.conditions.push(proto::ReportedCondition {
        code,
        ..Default::default()
    });
}

#[test]
fn conditions_that_cannot_be_provoked_are_found() {
    for condition in Condition::ALL
        .iter()
        .filter(|it| it.why_not_provoked().is_some())
    {
        let mut sample = healthy_sample();
        let node = &mut sample.nodes[1];
        match condition {
            Condition::Failed => report(node, "failed"),
            Condition::AmendmentUnfinished => report(node, "amendment_unfinished"),
            Condition::DigestsDiffer => node.status.partitions[0].digest = vec![2].into(),
            Condition::ScrubStalled => {
                node.metrics = Exposition::parse("huntlog_storage_scrub_idle_seconds 300000");
            }
            Condition::ErasurePending => {
                node.metrics =
                    Exposition::parse("huntlog_erasure_pending_seconds{partition=\"0\"} 1");
            }
            Condition::BackupOld => {
                node.metrics =
                    Exposition::parse("huntlog_backup_age_seconds{partition=\"0\"} 99000");
            }
            other => panic!("{other:?} has no test"),
        }
        assert_eq!(found_in(&sample), [*condition]);
    }
}

#[test]
fn initial_members_are_outdated_if_one_is_gone_or_alone() {
    let found_with = |ids: &[u64]| {
        let mut sample = healthy_sample();
        let listed = Vec::from_iter(ids.iter().map(|id| json!({"id": id})));
        sample.nodes[0].config = json!({"cluster.initial_members": listed});
        found_in(&sample)
    };
    for harmless in [&[][..], &[1, 2], &[1, 2, 3]] {
        assert_eq!(found_with(harmless), []);
    }
    for outdated in [&[1][..], &[1, 2, 4]] {
        assert_eq!(found_with(outdated), [Condition::SettingsDiffer]);
    }
}

#[test]
fn a_node_that_waits_for_a_cluster_is_not_reported_as_starting() {
    let mut sample = healthy_sample();
    report(&mut sample.nodes[1], "starting");
    report(&mut sample.nodes[1], "forming");
    assert_eq!(found_in(&sample), [Condition::Forming]);
}

#[test]
fn evidence_about_many_partitions_is_one_short_line() {
    let terms = (0..64).map(|it| {
        (
            it,
            format!("term {}", if it < 60 && it != 5 { 1 } else { it }),
        )
    });
    assert_eq!(
        about_partitions(terms).expect("evidence"),
        "partitions 0-4, 6-59: term 1; partition 5: term 5; partition 60: term 60; \
         partitions 61-63: likewise"
    );
}

#[test]
fn balancing_transfers_are_not_reported_as_flapping() {
    let mut sample = healthy_sample();
    sample.nodes[0].diagnostics.uptime = Some(prost_types::Duration::default());
    sample.nodes[0].lately = Exposition::parse("huntlog_leader_changes_total{partition=\"0\"} 5");
    sample.nodes[1].lately = Exposition::parse("huntlog_leaders_balanced_total{partition=\"1\"} 2");
    assert_eq!(found_in(&sample), [Condition::LeaderChanges]);
    sample.nodes[2].lately = Exposition::parse("huntlog_leaders_balanced_total{partition=\"0\"} 2");
    assert_eq!(found_in(&sample), []);
}

#[test]
fn dormant_replicas_are_reported_only_above_zero_and_with_a_unit() {
    let mut sample = healthy_sample();
    sample.nodes[0].metrics = Exposition::parse("huntlog_dormant_bytes 0");
    sample.nodes[1].metrics = Exposition::parse("huntlog_dormant_bytes 1500000000");
    assert_eq!(found_in(&sample), [Condition::DormantReplicas]);
    let findings = examine_sample(&sample);
    let texts = Vec::from_iter(findings[0].evidence.iter().map(|it| it.text.as_str()));
    assert_eq!(texts, ["1.5 GB on disk"]);
}

#[test]
fn a_filling_disk_is_reported_between_two_writes() {
    let free = |bytes: f64| Exposition::parse(&format!("huntlog_disk_free_bytes {bytes}"));
    for last_change in [-1e6, 0.0, 1e6] {
        let mut sample = healthy_sample();
        let node = &mut sample.nodes[0];
        node.diagnostics.earlier_metrics_age = Some(prost_types::Duration {
            seconds: 300,
            nanos: 0,
        });
        (node.metrics, node.lately, node.added) = (free(1e10), free(-1e9), free(last_change));
        assert_eq!(found_in(&sample), [Condition::DiskFilling], "{last_change}");
    }
}

#[test]
fn digests_of_different_indexes_are_not_compared() {
    let mut sample = healthy_sample();
    let replica = &mut sample.nodes[1].status.partitions[0];
    (replica.digest, replica.digest_log_index) = (vec![2].into(), 1);
    assert_eq!(found_in(&sample), []);
}

#[test]
fn nodes_unreachable_only_for_the_doctor_are_not_a_quorum_loss() {
    let mut sample = healthy_sample();
    sample.nodes.truncate(1);
    assert_eq!(found_in(&sample), [Condition::NoQuorum]);
    sample.nodes[0].metrics = Exposition::parse("huntlog_failure_tolerance{partition=\"0\"} 1");
    assert_eq!(found_in(&sample), []);
}

#[test]
fn voters_that_refuse_the_doctor_are_up() {
    let mut sample = healthy_sample();
    sample.nodes.truncate(1);
    for member in &mut sample.nodes[0].status.partitions[0].members[1..] {
        member.client_address = format!("node{}:7650", member.node_id);
        sample
            .refusing
            .push((member.client_address.clone(), String::new()));
    }
    assert_eq!(found_in(&sample), [Condition::PartialAnswer]);
}

#[test]
fn an_unknown_condition_is_reported_as_a_partial_answer() {
    let mut sample = healthy_sample();
    report(&mut sample.nodes[0], "moon_is_full");
    assert_eq!(found_in(&sample), [Condition::PartialAnswer]);
}

#[test]
fn fields_and_keys_of_a_later_release_are_hidden() {
    let redactor = Redactor::new(true);
    let config = redactor.redact_config(&json!({"node.id": 7, "tls.pin": 1234}));
    assert!(config["node.id"] == 7 && config["tls.pin"].is_string());
    for line in [
        r#"{"target":"huntlog_node","token":"secret"}"#,
        r#"{"target":"huntlog_node","span":{"message":"secret"}}"#,
        r#"{"target":"h2","message":"secret","session":"secret"}"#,
        r#"{"target":"huntlog_node","message":"a cut secret"#,
    ] {
        assert!(!redactor.redact_line(line).contains("secret"), "{line}");
    }
    let line = r#"{"session":"ada"}"#;
    assert_eq!(redactor.redact_line(line), redactor.redact_line(line));
    assert_ne!(
        redactor.redact_line(line),
        Redactor::new(true).redact_line(line)
    );
}

#[test]
fn messages_that_can_quote_the_access_file_are_hidden() {
    let codes = [
        "insecure",
        "access_differs",
        "access_reload_failed",
        "moon_is_full",
    ];
    for (names, readable) in [(false, &codes[..1]), (true, &codes[..2])] {
        let mut conditions = codes.map(|code| proto::ReportedCondition {
            code: code.to_owned(),
            partition: None,
            message: "ada".to_owned(),
        });
        Redactor::new(names).redact_conditions(&mut conditions);
        let kept = conditions.iter().filter(|it| it.message == "ada");
        assert_eq!(Vec::from_iter(kept.map(|it| it.code.as_str())), readable);
    }
}

/// Returns nodes 1 to 6 with placement. Partition 0 has the voters 1 to 3. The nodes 4 to 6, with
/// their own retention, hold the six partitions of a pool and lead two each.
fn placed_sample() -> Sample {
    let replica = |node_id: u64, partition: u32| {
        let (leader_id, members) = match partition {
            0 => (1, 1..=6),
            _ => (4 + u64::from(partition) % 3, 4..=6),
        };
        let members = members.map(|node_id| proto::Member {
            node_id,
            voter: partition > 0 || node_id <= 3,
            ..Default::default()
        });
        let role = if node_id == leader_id {
            proto::Role::Leader
        } else {
            proto::Role::Follower
        };
        proto::PartitionStatus {
            partition,
            leader_id,
            role: role.into(),
            ready: true,
            members: members.collect(),
            ..Default::default()
        }
    };
    let node = |node_id| NodeSample {
        status: proto::GetStatusResponse {
            node_id,
            placement_replicas: 3,
            pools: vec![proto::Pool {
                name: "gps".to_owned(),
                first_partition: 1,
                partition_count: 6,
            }],
            partitions: (0..=6)
                .filter(|it| *it == 0 || node_id > 3)
                .map(|it| replica(node_id, it))
                .collect(),
            ..Default::default()
        },
        diagnostics: proto::GetDiagnosticsResponse {
            uptime: Some(prost_types::Duration {
                seconds: 999,
                nanos: 0,
            }),
            ..Default::default()
        },
        config: json!({"retention.max_bytes": node_id / 4}),
        ..Default::default()
    };
    Sample {
        nodes: (1..=6).map(node).collect(),
        ..Default::default()
    }
}

#[test]
fn placed_nodes_are_compared_only_within_their_partitions() {
    assert_eq!(found_in(&placed_sample()), []);

    let mut sample = placed_sample();
    sample.nodes[5].config["retention.max_bytes"] = 7.into();
    assert_eq!(found_in(&sample), [Condition::SettingsDiffer]);

    let mut sample = placed_sample();
    for node in &mut sample.nodes[3..] {
        for replica in &mut node.status.partitions[1..] {
            replica.leader_id = 4;
            replica.set_role(match node.status.node_id {
                4 => proto::Role::Leader,
                _ => proto::Role::Follower,
            });
        }
    }
    assert_eq!(found_in(&sample), [Condition::LeadersUneven]);
}

/// Balancing leaves such a cluster alone, so a finding would never clear.
#[test]
fn pools_that_are_each_led_by_one_node_are_even_if_the_totals_are() {
    let mut sample = placed_sample();
    for node in &mut sample.nodes {
        let pool = |first_partition| proto::Pool {
            name: format!("from-{first_partition}"),
            first_partition,
            partition_count: 2,
        };
        node.status.pools = [1, 3, 5].map(pool).into();
        for replica in &mut node.status.partitions[1..] {
            replica.leader_id = 4 + u64::from(replica.partition - 1) / 2;
            replica.set_role(match node.status.node_id == replica.leader_id {
                true => proto::Role::Leader,
                false => proto::Role::Follower,
            });
        }
    }
    assert_eq!(found_in(&sample), []);
}

#[test]
fn a_partition_of_which_no_replica_responds_has_no_quorum() {
    let mut sample = placed_sample();
    sample.nodes.truncate(3);
    let findings = examine_sample(&sample);
    assert_eq!(findings[0].condition, Condition::NoQuorum);
    assert_eq!(
        findings[0].evidence[0].text,
        "partitions 1-6: no replica responds"
    );
}

#[test]
fn a_group_with_workers_outside_a_pool_only_is_found() {
    for (outside, inside, is_found) in [(1, 0, true), (1, 1, false), (0, 0, false)] {
        let mut sample = placed_sample();
        for (node, partition, count) in [(0, 0, outside), (4, 1, inside)] {
            let series =
                format!("huntlog_group_workers{{partition=\"{partition}\",group=\"g\"}} {count}");
            sample.nodes[node].metrics = Exposition::parse(&series);
        }
        assert_eq!(found_in(&sample) == [Condition::OldConsumers], is_found);
    }
}
