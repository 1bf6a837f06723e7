//! Delivery of events to endpoints.
//!
//! | module | content |
//! |---|---|
//! | `worker` | the worker of one endpoint's group |
//! | `breaker` | the decisions to retry, to park, and to open the circuit |
//! | `throttle` | the concurrency and the pace of requests |
//! | `message`, `chat` | the bodies of requests |
//! | `sender` | signing and sending them |
//! | `quote` | the masking of secrets in responses |
//! | `address` | the addresses that are refused |

mod address;
mod breaker;
mod chat;
mod message;
mod quote;
mod sender;
mod throttle;
mod worker;

use huntlog_client::event;
use huntlog_client::proto::{self, effect::Effect};
use huntlog_proto::resolver;
use huntlog_util::time::{timestamp_of_ns, wall_ns};
use hyper::StatusCode;

use message::Message;
pub(crate) use message::path_of;
use sender::{Failed, Sender};
pub(crate) use worker::Worker;

use crate::config::{Endpoint, Format};

/// Returns an event in the endpoint's format. Only chats use `context`.
fn compose(
    endpoint: &Endpoint,
    id: String,
    mut event: proto::CommittedEvent,
    context: &chat::Context,
) -> Message {
    if !endpoint.answers {
        message::redact(&mut event);
    }
    let document = match endpoint.format {
        Format::CloudEvents => message::cloud_event(&id, &event),
        Format::Slack => chat::for_slack(&context.line(&event)),
        Format::Discord => chat::for_discord(&context.line(&event)),
    };
    Message::new(id, &document)
}

/// Sends a solve in the hunt `example`, once.
pub(crate) async fn send_example(endpoint: &Endpoint) -> Result<StatusCode, Failed> {
    let solved = Effect::ClueSolved(proto::ClueSolved {
        clue: "pier".to_owned(),
        rank: 1,
        points: 5,
    });
    let event = proto::CommittedEvent {
        revision: 1,
        committed_at: timestamp_of_ns(wall_ns().into()),
        origin: proto::Origin::Client.into(),
        event: Some(event::clue_attempted("example", "ada", "pier", "seven")),
        effects: vec![proto::Effect {
            effect: Some(solved),
        }],
        ..Default::default()
    };
    let id = format!("example-{:016x}", rand::random::<u64>());
    let message = compose(endpoint, id, event, &chat::Context::default());
    // There is no retry that a slow look-up could serve.
    resolver::refresh(address::dialled_host(endpoint), resolver::LOOKUP_TIMEOUT).await;
    Ok(Sender::new(endpoint).send(&message).await?.0)
}
