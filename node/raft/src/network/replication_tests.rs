use peer::append_entries_response::Result as Wire;

use super::*;
use crate::contacts::Contacts;
use crate::leading::Leading;
use crate::network::PeerNetwork;
use crate::peer_wire::vote_to_proto;
use crate::snapshot_source::SnapshotSource;
use crate::types::{LeaderId, RaftNode, Vote};
use crate::{LocalIdentity, NodeId, PartitionId, Peers, Purpose, RaftTimings, Tcp};

const PEER: NodeId = NodeId(2);
const LEADER: LeaderId = LeaderId {
    term: 1,
    node_id: NodeId(1),
};

fn link(dir: &tempfile::TempDir) -> PeerLink {
    let (storage, _) =
        huntlog_storage::Storage::open(dir.path(), Default::default()).expect("a fresh directory");
    let snapshots = SnapshotSource::new(storage.partition(PartitionId(0)), storage.snapshots());
    let timings = RaftTimings {
        heartbeat_ms: 20,
        election_min_ms: 100,
        election_max_ms: 200,
    };
    let contacts = Arc::<Contacts>::default();
    let network = PeerNetwork {
        peers: Arc::new(Peers::new(LocalIdentity::default(), Arc::new(Tcp))),
        partition: PartitionId(0),
        timings,
        leading: Arc::new(Leading::new(timings, contacts.clone())),
        contacts,
        snapshots: Arc::new(snapshots),
        observer: Arc::new(crate::state_machine::tests::Nobody),
    };
    network.link(PEER, &RaftNode::default(), Purpose::Replication)
}

/// Returns a stream on which the requests of `sent` get `results`, and then `status`.
fn responses<'s>(
    link: &'s PeerLink,
    sent: &[Stamp],
    results: Vec<Wire>,
    status: Option<Status>,
) -> Responses<'s> {
    let response = |result| peer::AppendEntriesResponse {
        result: Some(result),
        ..Default::default()
    };
    let incoming = results.into_iter().map(response).map(Ok);
    Responses {
        link,
        incoming: stream::iter(Vec::from_iter(incoming.chain(status.map(Err)))).boxed(),
        _requests: EndRequests(AbortHandle::new_pair().0),
        in_flight: Arc::new(Mutex::new(sent.iter().copied().collect())),
        unanswered_call: Some(Stamp::now(LEADER)),
    }
}

#[tokio::test]
async fn a_stream_fails_if_it_breaks_or_ends_before_its_responses() {
    let dir = tempfile::tempdir().expect("a directory");
    let link = link(&dir);
    let results = async |sent, answered, status| {
        let sent = vec![Stamp::now(LEADER); sent];
        let matched = vec![Wire::Matched(Default::default()); answered];
        let mut responses = responses(&link, &sent, matched, status);
        let mut results = Vec::new();
        while results.last() != Some(&false)
            && let Some(result) = responses.next().await
        {
            results.push(result.is_ok());
        }
        results
    };
    for status in [None, Some(Status::unavailable("connection reset"))] {
        assert_eq!(results(1, 0, status.clone()).await, [false]);
        assert_eq!(results(3, 2, status.clone()).await, [true, true, false]);
        assert_eq!(results(1, 2, status.clone()).await, [true, false]);
    }
    assert_eq!(results(2, 2, None).await, [true, true]);
}

/// I32.
#[tokio::test(start_paused = true)]
async fn a_stream_without_responses_lasts_while_the_peer_reports_progress() {
    let dir = tempfile::tempdir().expect("a directory");
    let link = link(&dir);
    for (receiving, syncing) in [(true, false), (false, true)] {
        let mut responses = responses(&link, &[Stamp::now(LEADER)], Vec::new(), None);
        responses.incoming = stream::pending().boxed();
        let mut next = std::pin::pin!(responses.next());
        let report = peer::AppendEntriesResponse {
            receiving,
            syncing,
            ..Default::default()
        };
        for _ in 0..600 {
            link.network.contacts.note_report(PEER, &report);
            assert!(
                tokio::time::timeout(CHECK_INTERVAL, &mut next)
                    .await
                    .is_err()
            );
        }
        let stalled = tokio::time::timeout(2 * limits::STALL_TIMEOUT_MIN, next).await;
        assert!(matches!(stalled, Ok(Some(Err(_)))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_the_transport_never_takes_stalls_but_an_idle_stream_does_not() {
    let dir = tempfile::tempdir().expect("a directory");
    let link = link(&dir);
    let patience = 2 * limits::STALL_TIMEOUT_MIN;

    let mut stranded = responses(&link, &[], Vec::new(), None);
    stranded.incoming = stream::pending().boxed();
    let ended = tokio::time::timeout(patience, stranded.next()).await;
    assert!(matches!(ended, Ok(Some(Err(_)))));

    let matched = vec![Wire::Matched(Default::default())];
    let mut idle = responses(&link, &[Stamp::now(LEADER)], matched, None);
    assert!(matches!(idle.next().await, Some(Ok(_))));
    idle.incoming = stream::pending().boxed();
    assert!(tokio::time::timeout(patience, idle.next()).await.is_err());
}

#[tokio::test]
async fn a_response_counts_only_for_its_own_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let link = link(&dir);
    let sent = [0, 1, 2].map(|ms| {
        let mut sent = Stamp::now(LEADER);
        sent.at += Duration::from_millis(ms);
        sent
    });
    let higher = vote_to_proto(&Vote::new_committed(2, PEER));
    let matched = Wire::Matched(Default::default());
    let results = vec![matched, matched, Wire::HigherVote(higher)];
    let mut responses = responses(&link, &sent, results, None);
    for expected in [sent[0], sent[1], sent[1]] {
        let result = responses.next().await.expect("a response");
        let _ = result.expect("it is well-formed");
        assert_eq!(link.network.contacts.of_node(LEADER, PEER), Some(expected));
    }
}
