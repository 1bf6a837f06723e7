//! I11: the messages prepared for stalled readers are limited, and do not hold up other
//! readers.

use futures::{FutureExt as _, TryStreamExt as _};
use prost::Message as _;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use super::*;
use crate::admission::{PageStream, page_queue};
use crate::api::read::open_stream::OpenStream;
use crate::api::read::start_read;
use crate::routing::Call;

const EVENTS: usize = 8;

impl Cluster {
    /// Begins a read at the first large event, and returns its stream.
    async fn begin_read(&self) -> PageStream {
        let call = Call::new(&MetadataMap::new(), crate::auth::Caller::local());
        let started = start_read(&self.context, from_offset(1), &call).await;
        started.expect("it begins")
    }

    async fn begin_reads(&self, count: usize) -> Vec<PageStream> {
        let mut streams = Vec::new();
        for _ in 0..count {
            streams.push(self.begin_read().await);
        }
        streams
    }

    /// Reads everything, and returns how long that takes.
    async fn read_all(&self) -> Duration {
        let started = Instant::now();
        let messages: Vec<_> = self
            .begin_read()
            .await
            .try_collect()
            .await
            .expect("it goes on to the end");
        let events = messages.iter().map(|page| {
            let response = v1::ReadResponse::decode(&page.encode_to_vec()[..]);
            response.expect("it is one").events.len()
        });
        assert_eq!(events.sum::<usize>(), EVENTS);
        started.elapsed()
    }
}

#[tokio::test]
async fn stalled_readers_hold_bounded_memory_and_block_no_other_reader() {
    let cluster = Cluster::start().await;
    let epoch = cluster.with_hunt().await;
    for sequence in 0..EVENTS as u64 {
        let event = custom("h", "", limits::EVENT_BYTES_MAX - 1024);
        cluster
            .append(batch(epoch, 2 + sequence, vec![event]))
            .await
            .expect("applied");
    }
    // Paused time advances only while all tasks are idle, and then jumps to the next timer.
    tokio::time::pause();

    // The budget has room for two messages for each of these readers, but not for three.
    let mut stalled = cluster.begin_reads(48).await;
    let waited = cluster.read_all().await;
    assert!(waited < Duration::from_secs(1), "{waited:?}");

    // Now the first messages of all readers together exceed the budget.
    stalled.extend(cluster.begin_reads(102).await);
    let waited = cluster.read_all().await;
    assert!(waited < 3 * limits::READER_STALL_MAX, "{waited:?}");

    tokio::time::sleep(limits::READER_STALL_MAX + Duration::from_secs(1)).await;
    for mut stream in stalled {
        let Some(Err(status)) = stream.next().await else {
            panic!("what was prepared is let go, and the client is told");
        };
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert_eq!(info(&status).metadata["next_offset"], "1");
    }

    let streams = cluster.begin_reads(150).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let prepared: usize = streams
        .into_iter()
        .map(|mut stream| {
            let mut bytes = 0;
            // `now_or_never` lets no other task run, so no more messages are prepared.
            while let Some(Some(Ok(message))) = stream.next().now_or_never() {
                bytes += prost::Message::encoded_len(&message);
            }
            bytes
        })
        .sum();
    assert!(prepared <= limits::READ_BUFFERS_BYTES_MAX, "{prepared}");
    assert!(prepared > limits::READ_BUFFERS_BYTES_MAX / 2, "{prepared}");
}

#[tokio::test]
async fn stalled_lookups_lock_no_other_lookup_out() {
    let cluster = Cluster::start().await;
    let call = Call::new(&MetadataMap::new(), crate::auth::Caller::local());
    tokio::time::pause();
    let mut stalled = Vec::new();
    for _ in 0..=limits::LOOKUPS_MAX {
        let lookup = OpenStream::read(&cluster.context, true, &call).await;
        let (queue, stream) = page_queue(0);
        lookup.expect("it opens before its deadline").spawn(
            &call,
            None,
            queue.watch(),
            std::future::pending(),
        );
        stalled.push(stream);
    }
}
