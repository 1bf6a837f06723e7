//! Cutting the input of `event append` into rounds, which have one batch for each partition. The same
//! events always give the same batches, which --resume relies on.

use std::collections::BTreeMap;

use huntlog_client::Client;
use huntlog_client::limits::{BATCH_BYTES, BATCH_EVENTS};
use huntlog_client::proto::{self, event::Kind};
use prost::Message as _;

use super::event_spool::{Place, Spool};
use crate::failure::Failure;

/// The size of a full batch. Hashed and normalised answers can take twelve times as much in the log.
const BATCH_BYTES_TARGET: usize = 384 << 10;

// A load keeps the number of its batches for ever. With other sizes, a later release would skip or
// repeat lines when it resumes one.
const _: () =
    assert!(BATCH_BYTES_TARGET == 384 << 10 && BATCH_EVENTS == 4_096 && BATCH_BYTES == 4 << 20);

/// Consecutive events of the input.
#[derive(Default)]
pub(super) struct Round {
    /// The partition of each event, in order.
    pub(super) partitions: Vec<u32>,
    pub(super) batches: BTreeMap<u32, Batch>,
    /// The first event of the next round.
    pub(super) after: Option<Place>,
}

#[derive(Default)]
pub(super) struct Batch {
    pub(super) events: Vec<proto::Event>,
    pub(super) places: Vec<Place>,
    bytes: usize,
}

impl Batch {
    fn has_room(&self, bytes: usize) -> bool {
        // A batch can have only one new definition of a hunt.
        let last = self.events.last().and_then(|event| event.kind.as_ref());
        !matches!(
            last,
            Some(Kind::DefinitionReplaced(_) | Kind::DefinitionAmended(_))
        ) && self.events.len() < BATCH_EVENTS
            && self.bytes + bytes <= BATCH_BYTES_TARGET
    }
}

pub(super) struct Rounds {
    spool: Spool,
    next: Option<(Place, proto::Event)>,
}

impl Rounds {
    pub(super) fn new(spool: Spool) -> Self {
        Self { spool, next: None }
    }

    /// Returns the place of the next event.
    pub(super) fn peek(&mut self) -> Result<Option<Place>, Failure> {
        if self.next.is_none() {
            self.next = self.spool.next()?;
        }
        Ok(self.next.as_ref().map(|(place, _)| *place))
    }

    /// Returns the events until one does not fit into its partition's batch; none at the end.
    pub(super) async fn next(&mut self, client: &Client) -> Result<Round, Failure> {
        let (mut round, mut round_bytes, mut located) = (Round::default(), 0, BTreeMap::new());
        round.after = self.peek()?;
        while round_bytes < BATCH_BYTES
            && let Some((_, event)) = &self.next
        {
            let partition = match located.get(&event.hunt) {
                Some(partition) => *partition,
                None => *located
                    .entry(event.hunt.clone())
                    .or_insert(client.locate(&event.hunt).await?),
            };
            let bytes = event.encoded_len();
            if round
                .batches
                .get(&partition)
                .is_some_and(|batch| !batch.has_room(bytes))
            {
                break;
            }
            let (place, event) = self.next.take().expect("it is there");
            let batch = round.batches.entry(partition).or_default();
            batch.events.push(event);
            batch.places.push(place);
            batch.bytes += bytes;
            round_bytes += bytes;
            round.partitions.push(partition);
            round.after = self.peek()?;
        }
        Ok(round)
    }
}
