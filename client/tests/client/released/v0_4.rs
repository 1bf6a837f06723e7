//! A frozen program: what v0.4.0 added.

use std::error::Error;
use std::fmt::Debug;
use std::time::Duration;

use huntlog_client::{Appended, CallError, Client, EventAppended, InvalidBatch, InvalidCursor};
use huntlog_client::{Producer, SessionOptions, StartAll, SubscriptionAll, VectorCursor};
use huntlog_client::{limits, narrow_filter, partition_of, proto};

pub async fn route(c: &Client, filter: proto::Filter) -> Result<Producer, CallError> {
    let _: [u32; 2] = [c.partitions().await?, c.locate("h").await?];
    let _: proto::LocateHuntResponse = c.locate_hunt(String::new()).await?;
    let (_, partition): (Client, u32) = (c.at(0_u32), partition_of("h", 4_u32));
    let _: Option<proto::Filter> = narrow_filter(&filter, partition, 4_u32);
    let mut all: SubscriptionAll = c.subscribe_all(StartAll::End, Some(filter)).await?;
    let _: proto::CommittedEvent = all.next().await?;
    let _: Vec<proto::CommittedEvent> = all.next_page().await?;
    let _: VectorCursor = all.cursor();
    let _: &dyn Debug = &all;
    let options = SessionOptions {
        open_all_partitions: true,
        ..Default::default()
    };
    c.session_with("s", options).await?.at(partition).await
}

pub fn rest(batch: &Appended, event: &EventAppended) {
    fn equal(_: impl Debug + Clone + Eq) {}
    let cursor = VectorCursor::from(vec![0_u64]);
    let (_, text): (&[u64], String) = (cursor.offsets(), cursor.to_string());
    let parsed: Result<VectorCursor, InvalidCursor> = text.parse();
    let _: Option<&dyn Error> = parsed.as_ref().err().map(|error| error as &dyn Error);
    equal((parsed, StartAll::Beginning, StartAll::Cursor(cursor)));
    let _: (u32, u32, InvalidBatch) = (batch.partition, event.partition, InvalidBatch::NotPinned);
    let _: [u32; 2] = [limits::CONNECTION_WINDOW_BYTES, limits::STREAM_WINDOW_BYTES];
    let _: [Duration; 2] = [limits::FALLBACK_QUERY_INTERVAL, limits::WATCH_STABLE];
    let _: usize = limits::IN_FLIGHT_BATCHES_PER_SHARED_STREAM;
}
