//! huntctl against a fake cluster that refuses writes as NO_ROOM.

use crate::assert_says;
use crate::commands::{Workspace, code, huntctl, json};
use crate::peer::Peers;
use crate::peer::state::refuse_for_room;

async fn cluster_with_a_hunt() -> Peers {
    let peers = Peers::start(1);
    let space = Workspace::new();
    let file = space.write("hunt.toml", "[[clues]]\nid = \"c\"\nanswers = [\"a\"]\n");
    json(&peers, &["hunt", "create", "h", "--file", &file]).await;
    peers
}

#[tokio::test]
async fn a_refusal_exits_with_3_and_shows_the_advice() {
    for refuses_openings in [false, true] {
        let peers = cluster_with_a_hunt().await;
        peers.state().refuses_openings = refuses_openings;
        peers.state().faults = [Some(refuse_for_room())].into();
        let output = huntctl(&peers, &["hunt", "start", "h"]).await;
        assert_eq!(code(&output), 3);
        for words in ["not applied", "NO_ROOM", "delete a hunt"] {
            assert_says(&output, words);
        }
    }
}

#[tokio::test]
async fn ending_and_deleting_a_hunt_need_no_session() {
    for verb in ["finish", "cancel", "delete"] {
        let peers = cluster_with_a_hunt().await;
        peers.state().refuses_openings = true;
        json(&peers, &["hunt", verb, "h", "--yes"]).await;
        assert_eq!(peers.state().log.len(), 2, "{verb}");
    }
}

#[tokio::test]
async fn play_sends_nothing_after_a_refused_batch() {
    let peers = Peers::start(1);
    // Three batches set the hunt up, and the fifth is refused.
    peers.state().faults = [None, None, None, None, Some(refuse_for_room())].into();
    let arguments = ["play", "--events=100", "--sessions=1", "--batch=10"];
    let output = huntctl(&peers, &arguments).await;
    assert_eq!(code(&output), 3);
    assert_says(&output, "batch 5: not applied: NO_ROOM");
    let session = peers.state().sessions().next().expect("opened");
    assert_eq!(session.last_sequence, 4);
}
