//! Tests of error responses. `errors.golden` has the response for each error; run the tests with
//! `UPDATE_GOLDENFILES=1` to write it again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use huntlog_access::{Forbidden, Permission, Quota};
use huntlog_machine::groups::GroupRefusal;
use huntlog_machine::past::Bounds;
use huntlog_machine::{DecodeError, ExpectedRevision, LevelRange, Refusal, SessionRefusal};
use huntlog_raft::{MemberNode, NodeId, PartitionId, Stopped};
use tonic::Code;

use super::*;
use crate::cluster::{InitError, MemberError, keeps_quorum};
use crate::errors::{Resource, Unauthenticated};
use crate::partition::{
    Lack, ReadEventsError, ReadIndexError, RoomResource, TimeJump, UntilTimeError, WriteError,
};
use crate::wire::InvalidRequest;

const TWO: NodeId = NodeId(2);
const JUMP: TimeJump = TimeJump {
    log_ms: 1_000,
    clock_ms: 4_102_444_800_001,
};

fn address() -> String {
    "10.0.0.2:7650".to_owned()
}

#[rustfmt::skip]
fn write_errors() -> Vec<WriteError> {
    use WriteError::*;
    let node = MemberNode { client_address: address(), ..MemberNode::default() };
    let lack = |resource| Lack { node: TWO, resource };
    vec![
        NotLeader { leader: TWO, node: Some(node) },
        NotLeader { leader: TWO, node: None },
        NoLeader, Stopping, LeadershipLost, NodeFailed, TimeJump(JUMP), ClocksUnknown,
        TimeMatters { hunt: "h".into(), doubt: JUMP },
        Overloaded { in_flight_bytes: 64 },
        FeatureLevel { have: 1, need: 2 },
        LevelNotServed { have: 1, need: 2 },
        NoRoom(lack(RoomResource::Memory)), NoRoom(lack(RoomResource::Disk)),
        HandingOver(lack(RoomResource::Memory)), RoomUncertain,
    ]
}

#[rustfmt::skip]
fn member_errors() -> Vec<MemberError> {
    use MemberError::*;
    let set = |ids: &[u64]| BTreeSet::from_iter(ids.iter().copied().map(NodeId));
    let loss = keeps_quorum(&set(&[1, 2, 3]), &set(&[1, 3]), &set(&[1, 2]));
    let (have, need, id, reads) = (1, 2, TWO, |max| LevelRange { min: 1, max });
    let unable = vec![(id, "0.1.0".into(), reads(1)), (NodeId(3), "0.2.0".into(), reads(2))];
    vec![
        QuorumLoss { change: "removing node 2".into(), loss: loss.expect_err("2 is needed") },
        CatchingUp { id, matched: 10, last: 5_000 },
        TooFewNodes { nodes: 2, replicas: 3 }, TooManyPartitions { total: 60, count: 8 },
        Leaving { id, replicas: 4, obstacle: Some("partition 3: it has no quorum".into()) },
        PrefixTaken("gps".into()), OldConsumers(vec!["on node 2, worker `w`".into()]),
        PoolPending { pool: "gps".into(), cause: "partition 3: it has no leader".into() },
        Unfinished { after: Duration::from_secs(5), cause: String::new() },
        InProgress, IdRetired(id), NotAMember(id), LastVoter(id), Silent(id),
        IdTaken { id, known: (address(), address()), wanted: (address(), address()) },
        AddressTaken { address: address(), by: id },
        NoRoom { address: address(), free_bytes: 1 << 20, needed_bytes: 1 << 30 },
        Emptied { id, address: address(), known: "1".repeat(32), found: "2".repeat(32) },
        Unreachable { address: address(), cause: "refused".into() },
        ClientsFindNobody { id, address: address(), cause: "refused".into() },
        WrongNode { address: address(), what: "is node 5, not node 4".into() },
        LevelsDiffer { have, need: 3, unable },
        LevelSilent { have, need, silent: vec![(id, "timed out".into())] },
        LevelInProgress { have, need },
        LevelUnconfirmed { have, need, cause: ReadIndexError::Leader("no quorum".into()) },
        NewcomerLevel { address: address(), levels: reads(1), level: 2 },
    ]
}

#[rustfmt::skip]
fn admin_errors() -> Vec<AdminError> {
    use AdminError::*;
    vec![
        NotLeader(PartitionId(0)), Timeout(Duration::from_secs(2)), Stopped(self::Stopped::ended()),
        NoOtherVoter, Empty, Silent(TWO), Drained(TWO), NoVoter(TWO), ClocksPast(JUMP), ClocksDiffer(JUMP),
        NoSuccessor(vec!["node 2 is drained".into()]), LastInService(Vec::new()),
        NoQuorum { answering: 2, voters: 5 },
        OtherLeads { wanted: TWO, leader: NodeId(3) },
    ]
}

#[rustfmt::skip]
fn errors_of_writes() -> Vec<ApiError> {
    use ApiError as E;
    let (partition, identity) = (PartitionId(7), || "game".to_owned());
    let unreachable = |sent| E::Unreachable { leader: TWO, address: address(), sent, cause: "connection reset".into() };
    let mismatch = |expected| Refusal::RevisionMismatch { hunt: "h".into(), expected, actual: 2 };
    let forbidden = |lack, field| E::Forbidden { identity: identity(), lack, field };
    let quota = Quota { bytes_per_second: 7.try_into().ok(), ..Quota::default() };
    let mut errors = vec![
        E::BackupOmitsPools, E::NoLeader, E::Stopping, E::Starting, E::Deadline, E::WorkerDetached, E::NotAMember(TWO),
        unreachable(true), unreachable(false),
        E::UnknownPartition { partition, partitions: 4 }, E::Quarantined(partition),
        E::Init(InitError::NotCoordinator { id: TWO, client_address: address() }),
        Unauthenticated::NoProof.into(),
        forbidden(Forbidden::Method(Permission::Operate), None),
        forbidden(Forbidden::Hunt("b".into()), Some("hunt".into())),
        E::Quota { identity: identity(), limit: "bytes_per_second", quota, retry_after: Duration::from_millis(1_234) },
        E::AuditUnavailable("audit.log: full".into()),
        E::Group { group: "g".into(), refusal: GroupRefusal::GroupsFull },
        E::SessionRefused(SessionRefusal::TableFull { max_sessions: 7 }),
        E::SessionRefused(SessionRefusal::Contended),
        E::SessionRefused(SessionRefusal::Superseded { current: 9 }),
        E::SessionRefused(SessionRefusal::LoadsFull { limit: 7 }),
        E::SessionRefused(SessionRefusal::Fenced { epoch: 5, current: 9 }),
        E::SessionRefused(SessionRefusal::Forked(huntlog_machine::Forked { partition: PartitionId(1), cut: huntlog_machine::Cut { log_index: 7, offset: 30 } })),
        E::Restored { wanted: "old".into(), own: "new".into(), cuts: [0, 1].map(|id| (PartitionId(id), huntlog_machine::Cut { log_index: 7, offset: 30 })).into() },
        E::LogNotRetained { asked: 4, earliest: 9 },
    ];
    let resources = [Resource::AppendBytes, Resource::Reads, Resource::QueuedReads, Resource::Subscribers, Resource::SubscribingConnections];
    errors.extend(resources.map(|resource| E::TooMuch { resource }));
    errors.extend([
        Refusal::SequenceGap { expected: 4, actual: 6 }, Refusal::Fenced { epoch: 9, actual: 3 },
        Refusal::SessionUnknown, Refusal::PayloadMismatch { sequence: 5 },
        Refusal::KeyReused(huntlog_machine::EarlierBatch { log_index: 7, time_ms: 0, first_offset: Some(3) }),
        Refusal::KeyUsedUp, Refusal::KeysFull { limit: 7 },
        mismatch(ExpectedRevision::Exactly(1)), mismatch(ExpectedRevision::None),
        Refusal::NotHere { hunt: "h".into(), partition, partitions: 12 },
    ].map(E::Refused));
    errors.extend(write_errors().into_iter().map(E::Write));
    errors.extend(admin_errors().into_iter().map(E::Admin));
    errors.extend(member_errors().into_iter().map(E::Member));
    errors
}

#[rustfmt::skip]
fn errors_of_reads() -> Vec<ApiError> {
    use ApiError as E;
    let bounds = Bounds { changes_max: 5, state_bytes_max: 7 };
    vec![
        E::NoLeader, E::Deadline, E::ReplayUnfinished { progress_ppm: 420_000 }, E::Stalled { next_offset: 42 },
        E::BeyondEnd { asked: 9, end: 5 }, E::Behind { asked: 9, end: 5 },
        E::Thawed { partition: PartitionId(0), offset: 5 },
        E::PoolAdded, E::EventsChanged, E::ForeignPosition { wanted: "c1".into(), own: "c2".into() },
        UntilTimeError::TooLate { until_ms: 9_000, present_ms: 5_000 }.into(), UntilTimeError::NoTick { until_ms: 9_000 }.into(),
        E::AmendmentTooSlow, E::BeyondRevision { hunt: "h".into(), asked: 9, revision: 5 },
        E::HuntUnknown("h".into()), E::PlayerUnknown { hunt: "h".into(), player: "p".into() },
        E::ReadIndex(ReadIndexError::NoLeader), E::ReadIndex(ReadIndexError::Stopping),
        E::ReadIndex(ReadIndexError::Leader("no quorum".into())),
        E::ReadIndex(ReadIndexError::Behind { applied: 4, wanted: 6 }),
        E::ReadEvents(ReadEventsError::BeforeHistory { asked: 3, earliest: 100 }),
        E::ReadEvents(ReadEventsError::NoRecord { index: 3 }),
        E::ReadEvents(ReadEventsError::Decode { index: 3, source: DecodeError::Truncated { what: "event" } }),
        PastError::MemoryInUse { bytes: 8 }.into(),
        PastError::TooLarge { changes: 6, state_bytes: 2, bounds }.into(),
    ]
}

/// Returns the error's details, after checking its domain and its reason.
fn details_of(status: &Status) -> (ErrorInfo, Option<Duration>, Vec<FieldViolation>) {
    let info = status.get_details_error_info().expect("it has a reason");
    assert_eq!(info.domain, "huntlog");
    assert!(ErrorReason::named(&info.reason).is_some(), "{info:?}");
    let retry = status.get_details_retry_info();
    let fields = status.get_details_bad_request();
    let fields = fields.map(|it| it.field_violations).unwrap_or_default();
    let delay = retry.and_then(|retry| retry.retry_delay);
    let pushback = status.metadata().get("grpc-retry-pushback-ms");
    let pushback = pushback.and_then(|value| value.to_str().ok()?.parse().ok());
    assert_eq!(pushback.map(Duration::from_millis), delay);
    (info, delay, fields)
}

#[test]
fn each_error_has_its_code_reason_metadata_and_message() {
    let writes = errors_of_writes().into_iter();
    let reads = errors_of_reads().into_iter();
    let statuses = (writes.map(|it| it.into_status(Operation::Write)))
        .chain(reads.map(|it| it.into_status(Operation::Read)));
    let text = String::from_iter(statuses.map(|status| {
        let (info, retry, fields) = details_of(&status);
        let (code, mut metadata) = (status.code(), BTreeMap::from_iter(info.metadata));
        metadata.retain(|key, _| key != CAUSE && key != ADVICE);
        let fields = Vec::from_iter(fields.into_iter().map(|it| it.field));
        let (reason, message) = (info.reason, status.message());
        format!("{reason} {code:?} retry={retry:?} {metadata:?} {fields:?}\n  {message}\n")
    }));
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/errors/errors.golden");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(path, &text).expect("writable");
    }
    let golden = std::fs::read_to_string(path).expect("readable");
    for (line, wanted) in text.lines().zip(golden.lines()) {
        assert_eq!(line, wanted);
    }
    assert_eq!(text.len(), golden.len());
}

#[test]
fn an_in_band_failure_matches_the_status() {
    for (error, again) in errors_of_writes().into_iter().zip(errors_of_writes()) {
        let (status, failure) = (error.into_status(Operation::Write), again.into_failure());
        let (mut info, retry, _) = details_of(&status);
        let disposition = info.metadata.remove(DISPOSITION).expect("it is a write");
        let wanted = format!("DISPOSITION_{disposition}");
        assert_eq!(failure.disposition().as_str_name(), wanted);
        assert_eq!(Code::from_i32(failure.code), status.code());
        assert_eq!(failure.retry_after, retry.and_then(|it| it.try_into().ok()));
        assert_eq!(failure.message, status.message());
        assert_eq!(
            (failure.reason, failure.metadata),
            (info.reason, info.metadata)
        );
    }
}

/// I10: a write is reported as not applied only if that is certain.
#[test]
fn a_write_is_reported_as_not_applied_only_if_that_is_certain() {
    for error in write_errors() {
        let not_applied = error.not_applied();
        let disposition = ApiError::Write(error).into_failure().disposition();
        assert_eq!(disposition == Disposition::NotApplied, not_applied);
    }
}

/// I10: the words must agree with the disposition of the whole write, whatever the last attempt met.
#[test]
fn no_message_denies_a_write_after_an_attempt_of_unknown_outcome() {
    let mut restated = 0;
    for error in errors_of_writes() {
        let status = error.into_status(Operation::Write);
        let Some(whole) = after_unknown_attempt(&status) else {
            continue;
        };
        restated += 1;
        let (message, metadata) = (whole.message(), details_of_metadata(&whole));
        for denial in ["nothing was", "not applied", "here or on another node"] {
            assert!(!message.contains(denial), "{message}");
        }
        assert!(status.message().starts_with(&metadata[CAUSE]), "{message}");
        assert!(message.starts_with(&metadata[CAUSE]), "{message}");
        assert!(message.ends_with(&metadata[ADVICE]), "{message}");
        assert_eq!(message.matches("may or may not be applied").count(), 1);
        assert_eq!(metadata[DISPOSITION], "UNKNOWN");
    }
    assert!(restated > 50, "{restated}");
}

#[test]
fn a_message_without_a_cause_is_quoted_as_that_of_one_attempt() {
    let metadata = [(DISPOSITION.to_owned(), "NOT_APPLIED".to_owned())];
    let details = ErrorDetails::with_error_info("NO_LEADER", "huntlog", metadata);
    let bare =
        Status::with_error_details(Code::Unavailable, "this request was not applied", details);
    assert_eq!(
        after_unknown_attempt(&bare).expect("restated").message(),
        "the last attempt failed with \"this request was not applied\"; it may or may not be applied"
    );
}

#[test]
fn a_change_in_some_partitions_says_what_happened_in_each() {
    let results = [(0, Ok(())), (1, Err(refused(ApiError::NoLeader)))];
    let status = partly_done(results.into_iter()).expect_err("one has failed");
    let wanted = "In partition 1: no leader is known; this request was not applied";
    assert!(status.message().contains(wanted), "{status:?}");
    let metadata = details_of_metadata(&status);
    assert_eq!(
        (&*metadata[DISPOSITION], metadata.get(CAUSE)),
        ("UNKNOWN", None)
    );
}

fn details_of_metadata(status: &Status) -> HashMap<String, String> {
    status.get_details_error_info().expect("details").metadata
}

#[test]
fn malformed_requests_name_every_field() {
    let error = || {
        let fault = |path: &str| FieldFault {
            path: path.to_owned(),
            message: "wrong".to_owned(),
        };
        ApiError::Invalid(InvalidRequest(vec![
            fault("batch.session"),
            fault("batch.events[3].player"),
        ]))
    };
    let status = error().into_status(Operation::Write);
    assert_eq!(status.code(), Code::InvalidArgument);
    let details = status.get_error_details();
    let info = details.error_info().expect("a reason");
    assert_eq!(info.reason, "INVALID");
    assert_eq!(info.metadata[DISPOSITION], "NOT_APPLIED");
    assert!(details.retry_info().is_none());
    let violations = &details.bad_request().expect("the fields").field_violations;
    let fields: Vec<_> = violations.iter().map(|v| v.field.as_str()).collect();
    assert_eq!(fields, ["batch.session", "batch.events[3].player"]);

    let failure = error().into_failure();
    let in_band = |fault: &v1::FieldViolation| (fault.field.clone(), fault.description.clone());
    let in_status = |fault: &FieldViolation| (fault.field.clone(), fault.description.clone());
    assert!(
        failure
            .field_violations
            .iter()
            .map(in_band)
            .eq(violations.iter().map(in_status))
    );
}

/// Clients accept 8 KiB of headers, and refuse an answer that has more.
#[test]
fn a_status_with_many_faults_fits_the_header_limit() {
    let faults = (0..4_096)
        .map(|position| FieldFault {
            path: format!("batch.events[{position}].custom.type"),
            message: "an id is needed".to_owned(),
        })
        .collect();
    let status = ApiError::Invalid(InvalidRequest(faults)).into_status(Operation::Write);
    let headers = status.clone().into_http::<()>();
    let bytes: usize = headers
        .headers()
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len() + 32)
        .sum();
    assert!(bytes < 8 * 1024, "{bytes} bytes of headers");
    let details = status.get_error_details();
    let violations = &details.bad_request().expect("the fields").field_violations;
    let last = violations.last().expect("some");
    assert_eq!(
        last.description,
        format!(
            "{} further violations are left out; correct these first",
            4_096 - (violations.len() - 1)
        )
    );
}
