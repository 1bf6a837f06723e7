//! Reads of a key on a random node, concurrent with writes to the key.

use rand::RngExt as _;
use rand::rngs::SmallRng;

use super::super::stage::Stage;
use super::key::Key;
use crate::history::Client;
use crate::values::EntryPosition;

/// Picks where a read starts: usually near the key's end, sometimes at its beginning.
fn start(random: &mut SmallRng, known: Option<EntryPosition>) -> Option<EntryPosition> {
    known.filter(|_| random.random_range(0..4) > 0)
}

/// Makes a linearizable read through a random node.
pub(super) async fn read(stage: &Stage, random: &mut SmallRng, client: &mut Client, key: &Key) {
    let node = stage.node(random);
    let from = start(random, key.known());
    let read = key.read(client, &node.client, Some(node.id), from).await;
    // The outcome is already recorded in the history.
    let _ = stage.heard_call(read);
}

/// Makes a stale read of a random node's own copy.
pub(super) async fn stale_read(
    stage: &Stage,
    random: &mut SmallRng,
    client: &mut Client,
    key: &Key,
) {
    let node = stage.node(random);
    let known = key.known();
    let from = start(random, known);
    let read = key.stale_read(client, &node, from, known).await;
    // The outcome is already recorded in the history.
    let _ = stage.heard_call(read);
}
