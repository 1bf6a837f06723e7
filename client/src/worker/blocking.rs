//! Calls of a handler that blocks.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::handler::{Done, HandlerError, NotDone};

/// Makes `call` on a thread of its own. Calls that hang can take all of the runtime's threads, which
/// is no fault of the next event. So without a thread within `start_timeout`, the attempt is not counted.
pub(super) async fn call_on_thread(
    start_timeout: Duration,
    call: impl FnOnce() -> Result<Done, NotDone> + Send + 'static,
) -> Result<Done, HandlerError> {
    let (start, started) = oneshot::channel();
    // A call that is cancelled while it waits for a thread is never made.
    let mut calls = JoinSet::new();
    calls.spawn_blocking(move || match start.send(()) {
        Ok(()) => call(),
        Err(()) => Err(NotDone::Unavailable(None)),
    });
    if !matches!(
        tokio::time::timeout(start_timeout, started).await,
        Ok(Ok(()))
    ) {
        return Err(HandlerError::Unavailable {
            reason: "no thread is free for the handler; earlier calls may hang".to_owned(),
            delay: None,
        });
    }
    let result = match calls.join_next().await.expect("one was spawned") {
        Ok(result) => result,
        Err(error) => Err(error
            .try_into_panic()
            .map_or_else(NotDone::retry, |_| NotDone::panicked())),
    };
    Ok(result?)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use super::*;

    #[test]
    fn a_call_without_a_free_thread_is_unavailable_and_never_made() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.max_blocking_threads(1).enable_time().build();
        runtime.expect("a runtime").block_on(async {
            let (release, released) = std::sync::mpsc::channel::<()>();
            let hung = tokio::task::spawn_blocking(move || released.recv());
            let was_made = Arc::new(AtomicBool::new(false));
            let made = Arc::clone(&was_made);
            let starved = call_on_thread(Duration::from_millis(10), move || {
                made.store(true, Relaxed);
                Ok(Done::default())
            });
            let starved = starved.await;
            drop(release);
            assert!(matches!(starved, Err(HandlerError::Unavailable { .. })));
            assert!(hung.await.is_ok());
            let next = call_on_thread(Duration::from_secs(30), || Ok(Done::default()));
            assert_eq!(next.await, Ok(Done::default()));
            assert!(!was_made.load(Relaxed));
        });
    }
}
