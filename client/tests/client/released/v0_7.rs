//! A frozen program: what v0.7.0 added.

use std::error::Error;
use std::fmt::{Debug, Display};
use std::time::Duration;

use huntlog_client::{CallError, Client, Delivery, Done, HandlerError, NotDone, Refusal};
use huntlog_client::{Warning, Worker, proto};

pub fn stale(c: &Client) -> bool {
    let stale: Client = c.stale();
    stale.is_stale()
}

pub async fn work(worker: Worker) -> Result<(), CallError> {
    let worker: Worker = worker.on_warning(|_: u32, warning: Warning<'_>| warned(warning));
    worker.run_with_reasons(|d| async move { handle(d) }).await
}

fn warned(warning: Warning<'_>) {
    fn shown(_: impl Debug + Display + Copy) {}
    fn shown_as<T: Debug>(_: T) {}
    shown(warning);
    match warning {
        Warning::Failed(it) => shown_as::<&proto::Settlement>(it),
        Warning::Lost(it) => shown_as::<proto::GroupLoss>(it),
        Warning::Disconnected(it) => shown_as::<&Refusal>(it),
        Warning::Reconnected => {}
        _ => {}
    }
}

fn handle(_: Delivery) -> Result<Done, HandlerError> {
    fn error(_: impl Error + Clone + Eq) {}
    error(HandlerError::NotDone(NotDone::retry("why")));
    let (reason, delay) = (String::new(), Some(Duration::ZERO));
    error(HandlerError::Unavailable { reason, delay });
    Err(NotDone::retry("why").into())
}
