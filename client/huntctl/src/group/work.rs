//! `huntctl group work`: a worker whose handler is a command, with its signals and its messages.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Once};
use std::time::Duration;

use huntlog_client::{Client, Delivery, NotDone, Notice, Warning, Worker, WorkerOptions};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::args::WorkArguments;
use super::handler::{GRACE, Handler};
use crate::failure::Failure;
use crate::interrupt::is_hangup_ignored;
use crate::{output, stderr};

const TIMEOUT: Duration = Duration::from_mins(1);
/// The time for which a worker whose commands were killed tries to leave its group.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn run(
    client: &Client,
    work: WorkArguments,
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    let timeout = timeout.unwrap_or(TIMEOUT);
    let handler = Arc::new(Handler::new(&work, timeout)?);
    stderr::start_thread().map_err(Failure::io("starting a thread"))?;
    let random_name = || format!("worker-{:016x}", rand::random::<u64>());
    let name = work.name.unwrap_or_else(random_name);
    let options = WorkerOptions {
        name: Some(name.clone()),
        concurrency: work.jobs.into(),
        // A delivery that waits here cannot go to another worker.
        credit: Some(work.jobs.into()),
        handler_timeout: timeout + 2 * GRACE,
    };

    // The first signal stops the worker, and the second kills its commands.
    let mut next_signal = listen()?;
    let (signals, counted) = watch::channel(0);
    let count_signals = async {
        next_signal().await;
        output::print_message(
            "stopping once the running commands have ended; another signal kills them",
        );
        signals.send_replace(1);
        next_signal().await;
        signals.send_replace(2);
        let _ = tokio::time::timeout(LEAVE_TIMEOUT, next_signal()).await;
    };
    let signalled = move |count| {
        let mut counted = counted.clone();
        async move { _ = counted.wait_for(|it| *it >= count).await }
    };

    let worker = client.worker(&work.group, options).until(signalled(1));
    let own_sessions = work.append.then(|| format!("group/{}/", work.group));
    let feeds_itself = Once::new();
    let working = report(worker, &work.group, &name).run_with_reasons(move |delivery| {
        if own_sessions.as_ref().is_some_and(|own| delivery.events.iter().any(|it| it.session.starts_with(own))) {
            feeds_itself.call_once(|| output::warn(&[
                "the group delivers the events that its own commands append; that may never end".to_owned()
            ]));
        }
        let (handler, killed) = (handler.clone(), signalled(2));
        async move {
            let running = Running(&delivery);
            tokio::select! {
                result = handler.handle(&delivery) => {
                    std::mem::forget(running);
                    result
                }
                // The event is not at fault.
                () = killed => Err(NotDone::Unavailable(Some(Duration::ZERO)).into()),
            }
        }
    });
    let ended = tokio::select! {
        ended = working => ended.map_err(Failure::from),
        () = count_signals => Ok(()),
    };
    let is_interrupted = *signals.borrow() == 2;
    // Each handler's task has a receiver, and kills its command when it is dropped.
    signals.closed().await;
    match is_interrupted {
        true => Err(Failure::Other("interrupted".to_owned())),
        false => ended,
    }
}

/// A delivery whose command runs. Dropping it says that the command was cancelled.
struct Running<'a>(&'a Delivery);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let receipt = &self.0.receipt;
        output::print_message(&format!(
            "offset {} of {}: its command is killed, since the worker has lost the key or is stopping",
            receipt.first_offset, receipt.hunt
        ));
    }
}

/// Makes `worker` say on standard error what happens to it.
fn report(worker: Worker, group: &str, name: &str) -> Worker {
    let (greeting, greeted) = (format!("working for group {group} as {name}"), Once::new());
    let (group, disconnected) = (group.to_owned(), AtomicUsize::new(0));
    let worker = worker.observe(move |partition, notice| match notice {
        Notice::Attached(_) => greeted.call_once(|| output::print_message(&greeting)),
        Notice::Rejected(receipt, reason) => output::print_message(&format!(
            "partition {partition}: offset {} is done, but an event that its command printed was rejected: {} ({})",
            receipt.first_offset,
            reason.as_str_name(),
            crate::append::explain(reason)
        )),
        _ => {}
    });
    // An outage of the cluster is told once, not for each partition.
    worker.on_warning(move |partition, warning| match warning {
        Warning::Disconnected(_) if disconnected.fetch_add(1, Relaxed) > 0 => {}
        Warning::Reconnected if disconnected.fetch_sub(1, Relaxed) > 1 => {}
        Warning::Lost(loss) => output::warn(&[super::show::describe_loss(&group, partition, loss)]),
        _ => output::print_message(&format!("partition {partition}: {warning}")),
    })
}

/// Returns a function that waits for the next signal to stop.
fn listen() -> Result<impl AsyncFnMut(), Failure> {
    let kinds = [
        SignalKind::terminate(),
        SignalKind::interrupt(),
        SignalKind::quit(),
    ];
    let hangup = (!is_hangup_ignored()).then(SignalKind::hangup);
    let signals = kinds.into_iter().chain(hangup).map(signal);
    let signals = signals.collect::<Result<Vec<_>, _>>();
    let mut signals = signals.map_err(Failure::io("listening for signals"))?;
    Ok(async move || {
        _ = futures::future::select_all(signals.iter_mut().map(|it| Box::pin(it.recv()))).await
    })
}
