//! When work starts, on which thread, and how long it may take.

use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::{Stream, StreamExt as _, stream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The limit of any request, which lets a run end although its cluster has collapsed.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn in_time<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(TIMEOUT, request).await?
}

/// Yields `count` numbers with their due times, evenly spread over `span`. It never skips one.
pub(crate) fn ticks(
    start: Instant,
    span: Duration,
    count: usize,
) -> impl Stream<Item = (usize, Instant)> {
    stream::iter(0..count).then(move |number| async move {
        let due = start + span.mul_f64(number as f64 / count as f64);
        sleep_until(due).await;
        (number, due)
    })
}

/// Yields ticks from now on, for an hour, which is longer than any caller listens.
pub(crate) fn steady_ticks(per_second: usize) -> impl Stream<Item = (usize, Instant)> {
    ticks(Instant::now(), Duration::from_hours(1), per_second * 3_600)
}

/// Starts a request at each tick, whether or not the earlier ones have ended.
pub(crate) async fn open_loop<F>(
    ticks: impl Stream<Item = (usize, Instant)>,
    mut request: impl FnMut(usize, Instant) -> F,
) -> Vec<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let mut ticks = std::pin::pin!(ticks);
    let (mut running, mut results) = (JoinSet::new(), Vec::new());
    while let Some((number, due)) = ticks.next().await {
        running.spawn(request(number, due));
        while let Some(result) = running.try_join_next() {
            results.push(result.expect("requests do not panic"));
        }
    }
    results.extend(running.join_all().await);
    results
}

/// Starts `work` on a new thread and runtime, where the generator's other tasks cannot delay it.
/// Dropping the returned future cancels it.
pub(crate) fn on_own_thread<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> impl Future<Output = Result<T>> {
    let (mut sender, receiver) = oneshot::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime
            .expect("the system has room for a runtime")
            .block_on(async {
                tokio::select! {
                    result = work => drop(sender.send(result)),
                    () = sender.closed() => {}
                }
            });
    });
    async { receiver.await.context("a thread has panicked")? }
}
