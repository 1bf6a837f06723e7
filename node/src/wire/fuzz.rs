//! Fuzz tests of every client message, with arbitrary bytes and with hostile field values. Each
//! message is either refused with its invalid fields named, or becomes a command that the state
//! machine can apply. `PROPTEST_CASES` makes the run longer.

use bytes::Bytes;
use huntlog_machine::LATEST_LEVEL;
use huntlog_proto::v1;
use huntlog_proto::v1::event::Kind;
use huntlog_raft::NodeId;
use proptest::prelude::*;
use proptest::sample::Index;
use prost::Message;

use super::testing::{Replica, clue_attempted, custom_kind, hint_taken, player_registered};
use super::{
    InvalidRequest, batch_command, consistency_from_proto, filter_from_proto, hunt_id,
    members_from_proto, node_from_proto, open_session_command, page, page_size_within, player_id,
};
use crate::limits;

/// Generates ids, good and bad.
fn id() -> impl Strategy<Value = String> {
    prop_oneof![
        8 => "[a-c]",
        1 => Just(String::new()),
        1 => "\\PC{0,4}",
        1 => "[\\x00-\\x20]{1,3}",
        1 => (120..140_usize).prop_map(|length| "x".repeat(length)),
    ]
}

fn time() -> impl Strategy<Value = Option<prost_types::Timestamp>> {
    let seconds = prop_oneof![0..3_i64, any::<i64>()];
    let nanos = prop_oneof![Just(0), any::<i32>()];
    prop::option::of(
        (seconds, nanos).prop_map(|(seconds, nanos)| prost_types::Timestamp { seconds, nanos }),
    )
}

prop_compose! {
    fn clue()(
        id in id(),
        requires in prop::collection::vec(id(), 0..3),
        points in any::<u32>(),
        answers in prop::collection::vec(id(), 0..3),
        hash_bytes in prop::collection::vec(30..34_usize, 0..2),
        salt in prop::collection::vec(any::<u8>(), 0..4),
        max_attempts in 0..3_u32,
        hints in prop::collection::vec((id(), any::<u32>()), 0..3),
    ) -> v1::Clue {
        v1::Clue {
            id,
            title: String::new(),
            requires,
            points,
            answers,
            answer_hashes: hash_bytes.into_iter().map(|n| vec![7; n].into()).collect(),
            answer_salt: salt.into(),
            max_attempts,
            hints: hints.into_iter().map(|(id, cost)| v1::Hint { id, cost }).collect(),
            ..Default::default()
        }
    }
}

prop_compose! {
    fn definition()(
        clues in prop::collection::vec(clue(), 0..4),
        treasures in prop::collection::vec((id(), 0..3_u32, prop::collection::vec(id(), 0..2)), 0..3),
        starts_at in time(),
        ends_at in time(),
        max_players in 0..3_u32,
        answer_rule in 0..6_u32,
    ) -> v1::HuntDefinition {
        let treasures = treasures.into_iter().map(|(id, limit, requires)| v1::Treasure {
            id,
            limit,
            requires,
            points: u32::MAX,
            ..v1::Treasure::default()
        });
        v1::HuntDefinition {
            title: "t".to_owned(),
            clues,
            treasures: treasures.collect(),
            starts_at,
            ends_at,
            max_players,
            answer_rule,
            ..v1::HuntDefinition::default()
        }
    }
}

fn kind() -> impl Strategy<Value = Option<Kind>> {
    let text = String::new;
    prop_oneof![
        Just(None),
        prop::option::of(definition())
            .prop_map(|definition| Some(Kind::HuntCreated(v1::HuntCreated { definition }))),
        prop::sample::select(vec![
            Some(Kind::HuntOpened(v1::HuntOpened {})),
            Some(Kind::HuntStarted(v1::HuntStarted {})),
            Some(Kind::HuntPaused(v1::HuntPaused {})),
            Some(Kind::HuntResumed(v1::HuntResumed {})),
            Some(Kind::HuntFinished(v1::HuntFinished {})),
            Some(Kind::HuntCancelled(v1::HuntCancelled { reason: text() })),
            Some(player_registered("")),
            Some(Kind::PlayerWithdrawn(v1::PlayerWithdrawn {})),
            Some(Kind::PlayerDisqualified(v1::PlayerDisqualified {
                reason: text(),
            })),
        ]),
        (id(), id()).prop_map(|(clue, answer)| Some(clue_attempted(&clue, &answer))),
        id().prop_map(|treasure| Some(Kind::TreasureClaimed(v1::TreasureClaimed { treasure }))),
        (id(), id()).prop_map(|(clue, hint)| Some(hint_taken(&clue, &hint))),
        (id(), prop::collection::vec(any::<u8>(), 0..64))
            .prop_map(|(name, payload)| Some(custom_kind(&name, &payload))),
        (id(), id()).prop_map(|(clue, text)| Some(Kind::Announced(v1::Announced { clue, text }))),
        (
            id(),
            id(),
            time(),
            any::<(Option<u64>, i64, u32, bool)>(),
            0..16_usize
        )
            .prop_map(any_ruling),
    ]
}

type Numbers = (Option<u64>, i64, u32, bool);

fn any_ruling(
    (clue, reason, solved_at, numbers, which): (
        String,
        String,
        Option<prost_types::Timestamp>,
        Numbers,
        usize,
    ),
) -> Option<Kind> {
    let (attempt_offset, delta, number, flag) = numbers;
    let of_amendment = flag;
    Some(match which {
        0 => Kind::AnswersChanged(v1::AnswersChanged {
            clue,
            remove_hashes: vec![reason.clone().into(); usize::from(flag)],
            add: vec![reason],
            ..Default::default()
        }),
        1 => Kind::ClueChanged(v1::ClueChanged {
            clue,
            points: Some(number),
            max_attempts: flag.then_some(number),
            of_amendment,
        }),
        2 => Kind::ClueCredited(v1::ClueCredited {
            clue,
            attempt_offset,
            rejected_position: number,
            solved_at,
            without_points: flag,
            reason,
            of_amendment,
        }),
        3 => Kind::ClueRevoked(v1::ClueRevoked {
            clue,
            reason,
            of_amendment,
        }),
        4 => Kind::PointsAdjusted(v1::PointsAdjusted {
            delta,
            reason,
            of_amendment,
        }),
        5 => Kind::AttemptsGranted(v1::AttemptsGranted {
            clue,
            extra: number,
        }),
        6 => Kind::PlayerVisibilityChanged(v1::PlayerVisibilityChanged { hidden: flag }),
        7 => Kind::PlayerReinstated(v1::PlayerReinstated { reason }),
        8 => Kind::ProgressCorrected(v1::ProgressCorrected {
            clue,
            attempts: number,
            locked_until: solved_at,
            hints: vec![reason],
            ..Default::default()
        }),
        9 => Kind::TreasureCorrected(v1::TreasureCorrected {
            treasure: clue,
            won: true,
            place: number,
            ..Default::default()
        }),
        10 => Kind::HuntRescheduled(v1::HuntRescheduled {
            ends_at: solved_at,
            reason,
            of_amendment,
        }),
        11 => Kind::PlayerRenamed(v1::PlayerRenamed {
            display_name: reason,
        }),
        12 => Kind::HuntReopened(v1::HuntReopened {
            ends_at: solved_at,
            reason,
        }),
        13 => Kind::PlayerErased(v1::PlayerErased {}),
        14 => Kind::HuntDeleted(v1::HuntDeleted {}),
        _ => Kind::ClueReleased(v1::ClueReleased { clue }),
    })
}

prop_compose! {
    fn request()(
        session in id(),
        epoch in 0..3_u64,
        sequence in prop_oneof![0..6_u64, any::<u64>()],
        events in prop::collection::vec((id(), id(), time(), kind()), 0..12),
        expected in prop::collection::vec((id(), prop::option::of(prop::option::of(0..4_u64))), 0..3),
    ) -> v1::AppendRequest {
        use v1::expected_revision::Expected;
        let events = events.into_iter().map(|(hunt, player, occurred_at, kind)| {
            v1::Event { hunt, player, occurred_at, kind,
metadata: Default::default(),
}
        });
        let expected_revisions = expected.into_iter().map(|(hunt, expected)| v1::ExpectedRevision {
            hunt,
            expected: expected.map(|exactly| exactly.map_or(Expected::None(()), Expected::Exactly)),
        });
        v1::AppendRequest {
            partition: 0,
            batch: Some(v1::Batch {
                session,
                epoch,
                sequence,
                events: events.collect(),
                expected_revisions: expected_revisions.collect(),
                ..v1::Batch::default()
            }),
        }
    }
}

fn consistency() -> impl Strategy<Value = Option<v1::Consistency>> {
    use v1::consistency::Level;
    let level = prop_oneof![
        Just(None),
        Just(Some(Level::Linearizable(()))),
        any::<u64>().prop_map(|min_offset| Some(Level::Stale(v1::Stale { min_offset }))),
    ];
    prop::option::of(level.prop_map(|level| v1::Consistency { level }))
}

/// Generates the size and the token of a page.
fn place() -> impl Strategy<Value = (u32, String)> {
    let size = prop_oneof![0..3_u32, 998..1_003_u32, any::<u32>()];
    let token = prop_oneof!["", "1[A-Za-z0-9_=-]{0,12}", "\\PC{0,6}"];
    (size, token)
}

/// Generates nodes as an operator might name them.
fn node() -> impl Strategy<Value = v1::NodeAddress> {
    let address = prop_oneof![
        4 => "[a-c]:[1-3]",
        1 => "\\[[0-9a-f:]{0,8}\\]:[0-9]{0,6}",
        1 => "[a-zA-Z._-]{0,10}:?[0-9]{0,6}",
        1 => "\\PC{0,8}",
        1 => (250..260_usize).prop_map(|length| format!("{}:1", "x".repeat(length))),
    ];
    let node_id = prop_oneof![0..4_u64, any::<u64>()];
    (node_id, address.clone(), address).prop_map(|(node_id, peer_address, client_address)| {
        v1::NodeAddress {
            node_id,
            peer_address,
            client_address,
        }
    })
}

/// Generates a message of `HuntService` or `AdminService`, as bytes.
fn question() -> impl Strategy<Value = Vec<u8>> {
    let hunts = prop_oneof![
        (id(), consistency()).prop_map(|(hunt, consistency)| {
            let request = v1::GetHuntRequest {
                hunt,
                consistency,
                ..Default::default()
            };
            request.encode_to_vec()
        }),
        (place(), consistency()).prop_map(|((page_size, page_token), consistency)| {
            let request = v1::ListHuntsRequest {
                page_size,
                page_token,
                consistency,
                ..Default::default()
            };
            request.encode_to_vec()
        }),
        (id(), place(), any::<u64>(), consistency()).prop_map(
            |(hunt, (page_size, _), skip, consistency)| {
                let request = v1::GetScoreboardRequest {
                    hunt,
                    page_size,
                    skip,
                    consistency,
                    ..Default::default()
                };
                request.encode_to_vec()
            }
        ),
        (id(), id(), consistency()).prop_map(|(hunt, player, consistency)| {
            let request = v1::GetPlayerRequest {
                hunt,
                player,
                consistency,
                ..Default::default()
            };
            request.encode_to_vec()
        }),
    ];
    let admin = prop_oneof![
        place().prop_map(|(page_size, page_token)| {
            let request = v1::ListSessionsRequest {
                page_size,
                page_token,
                ..Default::default()
            };
            request.encode_to_vec()
        }),
        prop::collection::vec(node(), 0..9)
            .prop_map(|members| v1::InitClusterRequest { members }.encode_to_vec()),
        prop::option::of(node()).prop_map(|node| {
            let request = v1::AddMemberRequest {
                node,
                ..Default::default()
            };
            request.encode_to_vec()
        }),
        (any::<u64>(), any::<bool>(), any::<u32>()).prop_map(|(node_id, force, partition)| {
            let request = v1::PromoteMemberRequest {
                partition,
                node_id,
                force,
            };
            request.encode_to_vec()
        }),
    ];
    prop_oneof![hunts, admin]
}

/// Checks that a refusal has faults, and that each names its field and its cause in few words.
fn checked<T>(taken: Result<T, InvalidRequest>) -> Result<Option<T>, TestCaseError> {
    if let Err(refused) = &taken {
        prop_assert!(!refused.0.is_empty());
        for fault in &refused.0 {
            prop_assert!(!fault.path.is_empty() && !fault.message.is_empty());
            prop_assert!(fault.message.len() <= limits::FAULT_TEXT_BYTES_MAX + 3);
        }
    }
    Ok(taken.ok())
}

/// Returns a replica whose time lies among the small times that [`time`] generates.
fn replica() -> Replica {
    Replica::new(LATEST_LEVEL, 1_500, &["a", "b", "c"])
}

fn append(replica: &mut Replica, request: v1::AppendRequest) -> Result<(), TestCaseError> {
    if let Some(batch) = request.batch
        && let Some(named) = checked(batch_command(batch))?
    {
        replica.apply([&named.command]);
    }
    Ok(())
}

/// Overwrites some bytes of a message.
fn damaged(mut bytes: Vec<u8>, edits: Vec<(Index, u8)>) -> Bytes {
    for (place, byte) in edits {
        if !bytes.is_empty() {
            let place = place.index(bytes.len());
            bytes[place] = byte;
        }
    }
    bytes.into()
}

/// Decodes the bytes as every kind of message, and processes each that decodes.
fn take_as_anything(bytes: &Bytes) -> Result<(), TestCaseError> {
    if let Ok(request) = v1::AppendRequest::decode(bytes.clone()) {
        append(&mut replica(), request)?;
    }
    if let Ok(request) = v1::OpenSessionRequest::decode(bytes.clone())
        && let Some(command) = checked(open_session_command(&request))?
    {
        replica().apply([&command]);
    }
    if let Ok(request) = v1::ReadRequest::decode(bytes.clone()) {
        let _ = consistency_from_proto(request.consistency);
        checked(filter_from_proto(request.filter))?;
    }
    if let Ok(request) = v1::SubscribeRequest::decode(bytes.clone()) {
        checked(filter_from_proto(request.filter))?;
    }
    take_as_a_question(bytes)?;
    take_as_an_operators(bytes)
}

fn take_as_a_question(bytes: &Bytes) -> Result<(), TestCaseError> {
    if let Ok(request) = v1::GetHuntRequest::decode(bytes.clone()) {
        checked(hunt_id(&request.hunt))?;
        let _ = consistency_from_proto(request.consistency);
    }
    if let Ok(request) = v1::ListHuntsRequest::decode(bytes.clone()) {
        checked(page(request.page_size, &request.page_token))?;
        let _ = consistency_from_proto(request.consistency);
    }
    if let Ok(request) = v1::GetScoreboardRequest::decode(bytes.clone()) {
        checked(hunt_id(&request.hunt))?;
        let size = page_size_within(request.page_size, limits::SCOREBOARD_ROWS_MAX);
        if let Some(size) = checked(size)? {
            prop_assert!((1..=limits::SCOREBOARD_ROWS_MAX).contains(&size));
        }
    }
    if let Ok(request) = v1::GetPlayerRequest::decode(bytes.clone()) {
        checked(hunt_id(&request.hunt))?;
        checked(player_id(&request.hunt, &request.player))?;
    }
    Ok(())
}

/// Tries to decode the bytes as each kind of admin request, and validates those that decode.
/// Requests without validation rules are only decoded, which must not panic.
fn take_as_an_operators(bytes: &Bytes) -> Result<(), TestCaseError> {
    if let Ok(request) = v1::ListSessionsRequest::decode(bytes.clone())
        && let Some(page) = checked(page(request.page_size, &request.page_token))?
    {
        prop_assert!((1..=limits::PAGE_ITEMS_MAX).contains(&page.size));
    }
    if let Ok(request) = v1::InitClusterRequest::decode(bytes.clone()) {
        let listed = request.members.len();
        if let Some(members) = checked(members_from_proto(request.members))? {
            prop_assert!(members.len() == listed && listed <= limits::VOTERS_MAX);
            prop_assert!(!members.contains_key(&NodeId(0)));
        }
    }
    if let Ok(request) = v1::AddMemberRequest::decode(bytes.clone())
        && let Some((id, node)) = checked(node_from_proto(request.node))?
    {
        prop_assert!(id != NodeId(0) && node.peer_address != node.client_address);
    }
    let _ = v1::GetStatusRequest::decode(bytes.clone());
    let _ = v1::TransferLeaderRequest::decode(bytes.clone());
    let _ = v1::TakeSnapshotRequest::decode(bytes.clone());
    let _ = v1::ListMembersRequest::decode(bytes.clone());
    let _ = v1::PromoteMemberRequest::decode(bytes.clone());
    let _ = v1::RemoveMemberRequest::decode(bytes.clone());
    let _ = v1::DrainNodeRequest::decode(bytes.clone());
    Ok(())
}

proptest! {
    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..1_024)) {
        take_as_anything(&bytes.into())?;
    }

    /// Every request is refused with its faults or ends up in the log, whatever came before
    /// it.
    #[test]
    fn arbitrary_requests_are_refused_or_applied(requests in prop::collection::vec(request(), 1..6)) {
        let mut replica = replica();
        for request in requests {
            append(&mut replica, request)?;
        }
        // The resulting state can be converted, too.
        let view = replica.machine.view();
        for hunt in view.hunts(None, 10) {
            let _ = super::hunt_to_proto(hunt);
        }
    }

    #[test]
    fn arbitrary_queries_are_accepted_or_refused(
        question in question(),
        edits in prop::collection::vec((any::<Index>(), any::<u8>()), 0..4),
    ) {
        take_as_anything(&damaged(question, edits))?;
    }

    #[test]
    fn damaged_requests_are_accepted_or_refused(
        request in request(),
        edits in prop::collection::vec((any::<Index>(), any::<u8>()), 1..6),
    ) {
        take_as_anything(&damaged(request.encode_to_vec(), edits))?;
    }
}
