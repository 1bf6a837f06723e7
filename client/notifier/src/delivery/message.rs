//! The body of a request, and events as CloudEvents.

use bytes::Bytes;
use huntlog_client::proto::{self, event::Kind};
use huntlog_util::time::{format_time_if, ns_of};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

pub(super) struct Message {
    pub id: String,
    pub body: Bytes,
}

impl Message {
    pub(super) fn new(id: String, document: &Value) -> Self {
        let body = document.to_string().into();
        Self { id, body }
    }

    /// Returns a message without an event, which shows whether the endpoint works.
    pub(super) fn ping() -> Self {
        let id = format!("ping-{:016x}", rand::random::<u64>());
        let document = envelope(&id, "/notifier", "ping", json!({}));
        Self::new(id, &document)
    }
}

/// Returns the path of a hunt: the source of its events, and the page of its scoreboard.
pub(crate) fn path_of(hunt: &str) -> String {
    format!("/hunts/{}", utf8_percent_encode(hunt, RESERVED))
}

/// Returns an event's id. A restored cluster reuses the offsets after its cut, so it has the time.
pub(super) fn id_of(event: &proto::CommittedEvent) -> String {
    let ms = ns_of(event.committed_at.unwrap_or_default()) / 1_000_000;
    format!("{}-{}-{ms}", event.partition, event.offset)
}

/// Removes what a node removes for an identity without `answers`. That includes the hashes of the
/// right answers, which a dictionary would reverse.
pub(super) fn redact(committed: &mut proto::CommittedEvent) {
    match committed.event.as_mut().and_then(|it| it.kind.as_mut()) {
        Some(Kind::ClueAttempted(attempt)) => attempt.answer.clear(),
        Some(Kind::AnswersChanged(it)) => (it.add_hashes, it.remove_hashes) = Default::default(),
        Some(
            Kind::HuntCreated(proto::HuntCreated { definition })
            | Kind::DefinitionReplaced(proto::DefinitionReplaced { definition })
            | Kind::AmendmentBegun(proto::AmendmentBegun { definition, .. })
            | Kind::DefinitionAmended(proto::DefinitionAmended { definition, .. }),
        ) => {
            for clue in definition.iter_mut().flat_map(|it| &mut it.clues) {
                (clue.answer_hashes, clue.answer_salt) = Default::default();
            }
        }
        _ => return,
    }
    committed.redacted = true;
}

fn envelope(id: &str, source: &str, kind: &str, data: Value) -> Value {
    let mut document = json!({
        "specversion": "1.0",
        "id": id,
        "source": source,
        "type": format!("huntlog.{kind}"),
        "datacontenttype": "application/json",
    });
    document["data"] = data;
    document
}

pub(super) fn cloud_event(id: &str, committed: &proto::CommittedEvent) -> Value {
    let none = proto::Event::default();
    let event = committed.event.as_ref().unwrap_or(&none);
    let mut data = huntlog_json::committed(committed);
    data["redacted"] = committed.redacted.into();
    data["erased"] = committed.erased.into();
    if committed.redacted
        && let Some(Value::Object(attempt)) = data.pointer_mut("/event/clue_attempted")
    {
        attempt.remove("answer");
    }
    let mut document = envelope(
        id,
        &path_of(&event.hunt),
        huntlog_json::kind_name(event),
        data,
    );
    document["time"] = format_time_if(committed.committed_at.as_ref()).into();
    if !event.player.is_empty() {
        document["subject"] = event.player.as_str().into();
    }
    document
}

#[cfg(test)]
mod tests {
    use huntlog_client::event;

    use super::*;

    #[test]
    fn an_amended_definition_loses_its_answer_hashes() {
        let amended = |hashes: usize| {
            let clue = proto::Clue {
                answer_hashes: vec![vec![7_u8; 32].into(); hashes],
                ..Default::default()
            };
            let definition = proto::HuntDefinition {
                clues: vec![clue],
                ..Default::default()
            };
            let kind = Kind::DefinitionAmended(proto::DefinitionAmended {
                definition: Some(definition),
                ..Default::default()
            });
            proto::CommittedEvent {
                event: Some(event::of_kind("h", "", kind)),
                ..Default::default()
            }
        };
        let mut committed = amended(1);
        redact(&mut committed);
        assert!(committed.redacted);
        assert_eq!(committed.event, amended(0).event);
    }
}
