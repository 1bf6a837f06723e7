use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::Semaphore;
use tonic::Code;
use tonic_types::StatusExt as _;

use crate::admission::page_queue::*;

fn message(next_offset: u64) -> Page {
    let mut page = Page::default();
    page.head.next_offset = next_offset;
    page
}

const SMALL: usize = 100;

#[tokio::test]
async fn messages_arrive_in_order_before_the_stream_ends() {
    let (page_queue, mut stream) = page_queue(0);
    let watch = page_queue.watch();
    let sending = async {
        for offset in 1..=5 {
            page_queue
                .send(message(offset), SMALL, None)
                .await
                .expect("taken");
        }
        watch.finish(Ok(()));
    };
    let taking = async {
        let mut offsets = Vec::new();
        while let Some(item) = stream.next().await {
            offsets.push(item.expect("no failure").head.next_offset);
        }
        offsets
    };
    let ((), offsets) = tokio::join!(sending, taking);
    assert_eq!(offsets, [1, 2, 3, 4, 5]);
    assert!(stream.next().await.is_none());
}

/// I11: no more messages are prepared than the limit allows.
#[tokio::test]
async fn the_queue_stays_within_its_limits() {
    let (sender, mut stream) = page_queue(0);
    for offset in 0..limits::READ_MESSAGES_AHEAD_MAX as u64 {
        let sent = sender.send(message(offset), SMALL, None).now_or_never();
        assert_eq!(sent, Some(Ok(())));
    }
    assert_eq!(sender.send(message(9), SMALL, None).now_or_never(), None);
    stream.next().await.expect("one").expect("no failure");
    assert_eq!(
        sender.send(message(9), SMALL, None).now_or_never(),
        Some(Ok(()))
    );

    let (sender, _stream) = page_queue(0);
    let large = limits::READER_BUFFER_BYTES_MAX;
    let first = sender.send(message(1), large + 1, None).now_or_never();
    assert_eq!(first, Some(Ok(())), "one always has room");
    assert_eq!(sender.send(message(2), 1, None).now_or_never(), None);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_reader_is_disconnected_with_its_resume_offset() {
    let (page_queue, mut stream) = page_queue(7);
    page_queue
        .send(message(8), SMALL, None)
        .await
        .expect("room");
    stream.next().await.expect("one").expect("no failure");
    page_queue
        .send(message(9), SMALL, None)
        .await
        .expect("room");
    page_queue
        .send(message(10), SMALL, None)
        .await
        .expect("room");
    let started = tokio::time::Instant::now();
    assert_eq!(
        page_queue.send(message(11), SMALL, None).await,
        Err(Stopped::Stalled)
    );
    assert_eq!(started.elapsed(), limits::READER_STALL_MAX);
    let status = stream
        .next()
        .await
        .expect("a status")
        .expect_err("disconnected");
    assert_eq!(status.code(), Code::ResourceExhausted);
    let info = status.get_details_error_info().expect("details");
    assert_eq!(
        info.metadata["next_offset"], "8",
        "what was not taken comes again"
    );
    assert!(stream.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_is_not_disconnected() {
    let (page_queue, mut stream) = page_queue(0);
    let sending = async {
        for offset in 1..=5 {
            page_queue
                .send(message(offset), SMALL, None)
                .await
                .expect("taken in time");
        }
    };
    let taking = async {
        for _ in 1..=5 {
            tokio::time::sleep(limits::READER_STALL_MAX - Duration::from_millis(1)).await;
            stream.next().await.expect("one").expect("no failure");
        }
    };
    tokio::join!(sending, taking);
}

#[tokio::test(start_paused = true)]
async fn budget_is_held_until_the_next_message_is_polled() {
    let budget = Arc::new(Semaphore::new(10));
    let permit = || budget.clone().try_acquire_many_owned(3).expect("enough");
    let (page_queue, mut stream) = page_queue(0);
    page_queue
        .send(message(1), SMALL, Some(permit()))
        .await
        .expect("room");
    page_queue
        .send(message(2), SMALL, Some(permit()))
        .await
        .expect("room");
    assert_eq!(budget.available_permits(), 4);
    stream.next().await.expect("one").expect("no failure");
    assert_eq!(budget.available_permits(), 4);
    stream.next().await.expect("one").expect("no failure");
    assert_eq!(budget.available_permits(), 7);
    assert!(stream.next().now_or_never().is_none());
    assert_eq!(budget.available_permits(), 10);

    for offset in 3..=4 {
        page_queue
            .send(message(offset), SMALL, Some(permit()))
            .await
            .expect("room");
    }
    assert_eq!(
        page_queue.send(message(5), SMALL, None).await,
        Err(Stopped::Stalled)
    );
    assert_eq!(
        budget.available_permits(),
        10,
        "a stalled client holds nothing"
    );
}

#[tokio::test]
async fn a_client_disconnect_is_detected() {
    let (page_queue, stream) = page_queue(0);
    let watch = page_queue.watch();
    let abandoned = tokio::spawn(async move { watch.abandoned().await });
    drop(stream);
    abandoned.await.expect("it ends");
    assert_eq!(
        page_queue.send(message(1), SMALL, None).await,
        Err(Stopped::Gone)
    );
}

#[tokio::test]
async fn a_dropped_sender_fails_the_stream() {
    let (page_queue, mut stream) = page_queue(0);
    page_queue
        .send(message(1), SMALL, None)
        .await
        .expect("room");
    drop(page_queue.watch());
    assert!(stream.next().await.expect("one").is_ok());
    let status = stream.next().await.expect("a status").expect_err("failed");
    assert_eq!(status.code(), Code::Unavailable);
}

/// I11: a client that stops reading loses its part of the budget after a timeout, even if
/// nothing more is sent to it.
#[tokio::test(start_paused = true)]
async fn a_stalled_reader_times_out_without_further_sends() {
    let budget = Arc::new(Semaphore::new(3));
    let permit = budget.clone().try_acquire_many_owned(3).expect("enough");
    let (page_queue, mut stream) = page_queue(0);
    assert_eq!(
        page_queue.emptied().await,
        Ok(()),
        "there is nothing to take"
    );
    page_queue
        .send(message(1), SMALL, Some(permit))
        .await
        .expect("room");
    stream.next().await.expect("one").expect("no failure");
    assert_eq!(budget.available_permits(), 0, "it may not have been sent");
    assert_eq!(page_queue.emptied().await, Err(Stopped::Stalled));
    assert_eq!(budget.available_permits(), 3);
}

#[tokio::test]
async fn the_queue_is_empty_once_the_transport_polls_again() {
    let (page_queue, mut stream) = page_queue(0);
    let permit = Arc::new(Semaphore::new(1)).try_acquire_owned();
    page_queue
        .send(message(1), SMALL, permit.ok())
        .await
        .expect("room");
    let emptied = page_queue.emptied();
    let mut emptied = std::pin::pin!(emptied);
    assert_eq!(emptied.as_mut().now_or_never(), None, "queued");
    stream.next().await.expect("one").expect("no failure");
    assert_eq!(emptied.as_mut().now_or_never(), None, "in hand");
    assert!(stream.next().now_or_never().is_none());
    assert_eq!(emptied.await, Ok(()));
}

/// I11: a message being sent holds its budget until its bytes are dropped. The transport
/// asks for the next message before that.
#[tokio::test]
async fn a_message_being_sent_holds_its_budget_until_dropped() {
    let budget = Arc::new(Semaphore::new(1));
    let permit = budget.clone().try_acquire_owned().expect("it is free");
    let (page_queue, mut stream) = page_queue(0);
    page_queue
        .send(message(1), SMALL, Some(permit))
        .await
        .expect("room");
    stream.next().await.expect("one").expect("no failure");
    let sent = stream.in_flight().take_budget();
    assert!(stream.next().now_or_never().is_none());
    assert_eq!(budget.available_permits(), 0);
    drop(sent);
    assert_eq!(budget.available_permits(), 1);
}
