//! Tests of the client's view of its cluster, without any nodes.

use huntlog_proto::v1::{GetStatusResponse, Member, PartitionStatus, Role};
use tonic::{Code, Response, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::*;
use crate::error::{CallError, Disposition};

#[test]
fn endpoints_are_host_and_port() {
    for good in ["127.0.0.1:7650", "http://node-1:7650", "[::1]:7650"] {
        assert!(
            Cluster::new([good], ClientOptions::default()).is_ok(),
            "{good}"
        );
    }
    for bad in ["", "node", "node:port", "a b:1", "https://x:1/y", ":7650"] {
        let error = Cluster::new([bad], ClientOptions::default()).expect_err(bad);
        assert!(
            matches!(error, ConfigError::InvalidEndpoint { .. }),
            "{bad}"
        );
    }
    let none = Cluster::new(Vec::<String>::new(), ClientOptions::default());
    assert_eq!(none.expect_err("none"), ConfigError::NoEndpoint);
}

#[test]
fn an_out_of_range_option_is_named() {
    let options = ClientOptions {
        timeout: Duration::from_hours(1),
        ..ClientOptions::default()
    };
    let error = Cluster::new(["127.0.0.1:1"], options).expect_err("too long");
    assert!(
        error.to_string().contains("timeout (in ms) is 3600000"),
        "{error}"
    );
}

#[tokio::test]
async fn connections_to_removed_members_are_closed() {
    let cluster = Cluster::new(["127.0.0.1:1"], ClientOptions::default()).expect("one endpoint");
    let status = |member: &str| GetStatusResponse {
        partitions: vec![PartitionStatus {
            ready: true,
            role: Role::Leader.into(),
            members: vec![Member {
                client_address: member.to_owned(),
                ..Member::default()
            }],
            ..PartitionStatus::default()
        }],
        ..GetStatusResponse::default()
    };
    let connect = |address: &str| {
        cluster.attempt(&address.into(), Duration::from_secs(1));
        let channels = cluster.channels.lock().expect("nothing has panicked");
        let mut addresses: Vec<_> = channels.keys().map(|key| key.to_string()).collect();
        addresses.sort_unstable();
        addresses
    };
    connect("127.0.0.1:1");
    cluster
        .learn_members("127.0.0.1:1", &status("127.0.0.2:1"))
        .expect("a leader");
    assert_eq!(connect("127.0.0.2:1"), ["127.0.0.1:1", "127.0.0.2:1"]);
    cluster
        .learn_members("127.0.0.2:1", &status("127.0.0.3:1"))
        .expect("a leader");
    // The given endpoint stays.
    assert_eq!(connect("127.0.0.3:1"), ["127.0.0.1:1", "127.0.0.3:1"]);
}

#[tokio::test]
async fn a_timed_out_call_reports_the_last_refusal() {
    let cluster = Cluster::new(["127.0.0.1:1"], ClientOptions::default()).expect("one endpoint");
    cluster.id.set("known".to_owned()).expect("not yet set");
    for repeat in [Repeat::Idempotent, Repeat::OnlyIfNotApplied] {
        let attempts = AtomicU64::new(0);
        let error = cluster
            .call(0, Duration::from_millis(200), repeat, async |_| {
                if attempts.fetch_add(1, Ordering::Relaxed) > 0 {
                    std::future::pending::<()>().await;
                }
                let not_applied = [("disposition".to_owned(), "NOT_APPLIED".to_owned())];
                let details = ErrorDetails::with_error_info("NO_LEADER", "", not_applied);
                let refused = Status::with_error_details(Code::Unavailable, "none yet", details);
                Err::<Response<()>, _>(refused)
            })
            .await
            .expect_err("there is no time for more");
        for words in ["did not respond in time", "NO_LEADER: none yet"] {
            assert!(error.to_string().contains(words), "{error}");
        }
        let (CallError::Unavailable { last, .. } | CallError::Refused(last)) = error else {
            panic!("{error}");
        };
        // The last attempt may have been applied, regardless of the first one's outcome.
        assert_eq!(last.disposition, Disposition::Unknown);
        assert_eq!(attempts.into_inner(), 2);
    }
}

/// Returns the error of a call whose attempts fail with these statuses. `None` is an attempt that
/// gets no response, like all attempts after the listed ones.
async fn error_after(failures: &[Option<Status>]) -> String {
    let cluster = Cluster::new(["127.0.0.1:1"], ClientOptions::default()).expect("one endpoint");
    cluster.id.set("known".to_owned()).expect("not yet set");
    let failures = Mutex::new(failures.iter());
    let call = cluster.call(0, Duration::from_mins(1), Repeat::Idempotent, async |_| {
        let failure = failures.lock().expect("nothing has panicked").next();
        match failure {
            Some(Some(status)) => Err::<Response<()>, _>(status.clone()),
            _ => std::future::pending().await,
        }
    });
    call.await.expect_err("no attempt succeeds").to_string()
}

#[tokio::test(start_paused = true)]
async fn a_timed_out_call_reports_a_refused_connection() {
    let refused = || Some(Status::unavailable("connection refused"));
    let reset = || Some(Status::unknown("connection reset"));
    let expired = || Some(Status::from_error(tonic::TimeoutExpired(()).into()));
    for failures in [
        vec![refused()],
        vec![reset(), refused()],
        vec![None, refused()],
        vec![expired(), refused(), expired()],
    ] {
        let error = error_after(&failures).await;
        assert!(
            error.contains("127.0.0.1:1: connection refused"),
            "{failures:?}: {error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_timed_out_call_quotes_up_to_four_distinct_failures() {
    let failures =
        [1, 1, 2, 1, 3, 4, 5].map(|number| Some(Status::unavailable(format!("fault {number}"))));
    let error = error_after(&failures).await;
    let counts = [1, 2, 3, 4, 5].map(|number| error.matches(&format!("fault {number}")).count());
    assert_eq!(counts, [1, 1, 1, 1, 0], "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_failed_connection_does_not_hide_the_reason_that_a_node_gave() {
    let details = ErrorDetails::with_error_info("NO_LEADER", "", []);
    let no_leader = Status::with_error_details(Code::Unavailable, "none yet", details);
    let refused = Status::unavailable("connection refused");
    let error = error_after(&[Some(no_leader), Some(refused)]).await;
    assert!(error.contains("NO_LEADER: none yet"), "{error}");
}

#[test]
fn the_partition_count_is_learned_only_from_a_member() {
    let cluster = Cluster::new(["127.0.0.1:1"], ClientOptions::default()).expect("one endpoint");
    for (id, partition_count) in [("", 1), ("formed", 4)] {
        let status = GetStatusResponse {
            cluster_id: id.to_owned(),
            partition_count,
            ..Default::default()
        };
        cluster
            .learn_members("127.0.0.1:1", &status)
            .expect("not foreign");
    }
    assert_eq!(cluster.partitions.get(), Some(&4));
}
