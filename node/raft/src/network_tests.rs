use peer::append_entries_response::Result as Wire;

use super::*;
use crate::types::LeaderId;
use crate::{LocalIdentity, Tcp};

const PEER: NodeId = NodeId(2);
const LEADER: LeaderId = LeaderId {
    term: 1,
    node_id: NodeId(1),
};

fn link(dir: &tempfile::TempDir) -> PeerLink {
    let (storage, _) =
        huntlog_storage::Storage::open(dir.path(), Default::default()).expect("a fresh directory");
    let snapshots = SnapshotSource::new(storage.partition(PartitionId(0)), storage.snapshots());
    let network = PeerNetwork {
        peers: Arc::new(Peers::new(LocalIdentity::default(), Arc::new(Tcp))),
        partition: PartitionId(0),
        lease: Duration::from_secs(1),
        contacts: Arc::default(),
        snapshots: Arc::new(snapshots),
    };
    network.link(PEER, &MemberNode::default(), Purpose::Replication)
}

type Incoming = stream::Iter<std::vec::IntoIter<Result<peer::AppendEntriesResponse, Status>>>;

/// Returns a stream on which the requests of `sent` get `results`, and then `status`.
fn answers<'s>(
    link: &'s PeerLink,
    sent: &[Stamp],
    results: Vec<Wire>,
    status: Option<Status>,
) -> Responses<'s, Incoming> {
    let response = |result| peer::AppendEntriesResponse {
        result: Some(result),
    };
    let incoming = results.into_iter().map(response).map(Ok);
    Responses {
        link,
        incoming: stream::iter(Vec::from_iter(incoming.chain(status.map(Err)))),
        _requests: EndRequests(AbortHandle::new_pair().0),
        unanswered: Arc::new(Mutex::new(sent.iter().copied().collect())),
        received: 0,
        silent: false,
        due: None,
    }
}

#[tokio::test]
async fn a_stream_fails_only_if_it_ends_before_its_answers() {
    let dir = tempfile::tempdir().expect("a directory");
    let link = link(&dir);
    let results = async |sent, answered, status| {
        let sent = vec![link.contacts.stamp(LEADER); sent];
        let matched = vec![Wire::Matched(Default::default()); answered];
        let mut answers = answers(&link, &sent, matched, status);
        let mut results = Vec::new();
        while results.last() != Some(&false)
            && let Some(result) = answers.next().await
        {
            results.push(result.is_ok());
        }
        results
    };
    for status in [None, Some(Status::unavailable("connection reset"))] {
        assert_eq!(results(0, 0, status.clone()).await, [false]);
        assert_eq!(results(1, 0, status.clone()).await, [false]);
        assert_eq!(results(3, 2, status.clone()).await, [true, true, false]);
        assert_eq!(results(1, 2, status.clone()).await, [true, false]);
        assert_eq!(results(2, 2, status).await, [true, true]);
    }
}

#[tokio::test]
async fn a_response_counts_only_for_its_own_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let link = link(&dir);
    let sent = [(); 3].map(|()| link.contacts.stamp(LEADER));
    let higher = vote_to_proto(&Vote::new_committed(2, PEER));
    let matched = Wire::Matched(Default::default());
    let results = vec![matched, matched, Wire::HigherVote(higher)];
    let mut answers = answers(&link, &sent, results, None);
    for expected in [sent[0], sent[1], sent[1]] {
        let result = answers.next().await.expect("a response");
        let _ = result.expect("it is well-formed");
        assert_eq!(link.contacts.of_node(LEADER, PEER), Some(expected));
    }
}

#[test]
fn a_single_partition_uses_the_shared_heartbeat_stream_once_all_releases_have_it() {
    let peers = Peers::new(LocalIdentity::default(), Arc::new(Tcp));
    let after = [1, 3, 4].map(|level| {
        peers.note_level(level);
        peers.coalesces_beats()
    });
    assert_eq!(after, [false, false, true]);
}
