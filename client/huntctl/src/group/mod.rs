//! `huntctl group`: managing durable groups, and working for one.

pub(crate) mod args;
mod change;
pub(crate) mod handler;
pub(crate) mod show;
pub(crate) mod watchdog;
mod work;

use std::time::Duration;

use huntlog_client::Client;

use crate::failure::Failure;
use crate::output::Format;
use args::{GroupCommand, ParkedCommand};
use change::Change;

/// Runs a command. `timeout` is the value of --timeout, which `work` applies to its handlers.
pub(crate) async fn run(
    client: &Client,
    format: Format,
    command: GroupCommand,
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    let change = Change { client, format };
    match command {
        GroupCommand::Get { group } => show::get(client, format, &group).await,
        GroupCommand::List => show::list(client, format).await,
        GroupCommand::Watch {
            group,
            interval,
            until_done,
        } => show::watch(client, format, &group, interval, until_done).await,
        GroupCommand::Keys { group, all } => show::keys(client, format, &group, all).await,
        GroupCommand::Work(work) => work::run(client, work, timeout).await,
        GroupCommand::Create(arguments) => change.create(arguments).await,
        GroupCommand::Update { group, policy } => change.update(group, policy).await,
        GroupCommand::Delete { group } => change.delete(group).await,
        GroupCommand::Pause { group, reason } => change.pause(group, reason).await,
        GroupCommand::Resume { group, .. } => match group {
            Some(group) => change.resume(group).await,
            None => change.resume_all().await,
        },
        GroupCommand::Reset(arguments) => change.reset(arguments).await,
        GroupCommand::Hold { key, reason } => change.hold(key, reason).await,
        GroupCommand::Release(arguments) => change.release(arguments).await,
        GroupCommand::Skip { key, through } => change.skip(key, through).await,
        GroupCommand::AcknowledgeLoss { group, reason } => change.accept_loss(group, reason).await,
        GroupCommand::Parked(command) => match command {
            ParkedCommand::List { group } => show::parked(client, format, &group).await,
            ParkedCommand::Show {
                group,
                offset,
                partition,
            } => show::parked_event(client, &group, partition, offset).await,
            ParkedCommand::Replay(selection) => change.replay(selection).await,
            ParkedCommand::Discard { selection, reason } => change.discard(selection, reason).await,
        },
    }
}
