//! Appending events, and printing their outcomes.

use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::{AppendError, Appended, CallError, Client, Producer, proto};
use huntlog_json::time::format_time;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::output::{self, Format};

/// Appends a batch under `session` and prints the outcomes.
pub(crate) async fn append_one(
    client: &Client,
    format: Format,
    session: &str,
    events: Vec<proto::Event>,
    expected: Vec<proto::ExpectedRevision>,
) -> Result<(), Failure> {
    let producer = open(client, session, &events[0].hunt).await?;
    let count = client.layout().await?.total();
    let total = events.len();
    let ticket = producer.append_batch_expecting(events, expected).await?;
    let appended = ticket.await?;
    check_none_rejected(print_outcomes(format, &appended, count)?, total)
}

/// Appends a batch under an idempotency key and prints the outcomes.
pub(crate) async fn append_keyed(
    client: &Client,
    format: Format,
    key: &str,
    events: Vec<proto::Event>,
) -> Result<(), Failure> {
    let count = client.layout().await?.total();
    let total = events.len();
    let appended = client.append_keyed(key, events).await;
    let appended = appended.map_err(|error| match error {
        AppendError::Unknown { cause } => Failure::Unavailable(format!(
            "unknown whether applied: {cause}; to find out, repeat the command with the same key"
        )),
        other => other.into(),
    })?;
    if appended.duplicate && format == Format::Table {
        output::print_message("duplicate: the events were appended under this key before");
    }
    check_none_rejected(print_outcomes(format, &appended, count)?, total)
}

/// Opens the session to append under, in the partition of the first hunt. In other partitions it is
/// opened on demand. If this call fails, no event was sent.
pub(crate) async fn open(
    client: &Client,
    session: &str,
    first_hunt: &str,
) -> Result<Producer, Failure> {
    let opening = async {
        let producer = client.session(session).await?;
        producer.at(client.locate(first_hunt).await?).await?;
        Ok::<_, CallError>(producer)
    };
    let context = "not applied (NOT_APPLIED): the session was not opened";
    let failure = |error| match error {
        CallError::Refused(refusal)
            if refusal
                .metadata
                .get("permission")
                .is_some_and(|it| it == "sessions") =>
        {
            Failure::Refused(format!(
                "{refusal}\nto use a session name that the identity's `sessions` allow, give --session-prefix, or --session to `event append`"
            ))
        }
        other => other.into(),
    };
    opening
        .await
        .map_err(|error| failure(error).during(context))
}

/// Prints the outcome of each event, and returns the number of rejected ones.
pub(crate) fn print_outcomes(
    format: Format,
    appended: &Appended,
    partition_count: u32,
) -> Result<usize, Failure> {
    if appended.outcomes.is_none() {
        output::print_message(
            "the batch is applied, but its outcomes are no longer kept; events may have been rejected",
        );
    }
    let outcomes = appended.outcomes.as_deref().unwrap_or_default();
    match format {
        Format::Json => output::json(&json!({
            "partition": appended.partition,
            "log_index": appended.log_index,
            "sequence": appended.sequence,
            "duplicate": appended.duplicate,
            "outcomes": outcomes.iter().map(|o| huntlog_json::outcome(Some(o))).collect::<Vec<_>>(),
        }))?,
        Format::Table => {
            let label = output::partition_label(appended.partition, partition_count);
            for outcome in outcomes {
                output::line(&format!("{label}{}", describe(outcome)))?;
            }
        }
    }
    Ok(count_rejected(appended))
}

pub(crate) fn count_rejected(appended: &Appended) -> usize {
    let outcomes = appended.outcomes.iter().flatten();
    (outcomes.filter(|outcome| matches!(outcome.outcome, Some(Outcome::Rejected(_))))).count()
}

pub(crate) fn check_none_rejected(rejected: usize, total: usize) -> Result<(), Failure> {
    match rejected {
        0 => Ok(()),
        _ => Err(Failure::Refused(format!(
            "{rejected} of {total} events rejected by the rules of the hunt"
        ))),
    }
}

fn describe(outcome: &proto::EventOutcome) -> String {
    match &outcome.outcome {
        Some(Outcome::Accepted(accepted)) => {
            let effects: Vec<String> = accepted.effects.iter().map(describe_effect).collect();
            let tail = if effects.is_empty() {
                String::new()
            } else {
                format!(": {}", effects.join(", "))
            };
            format!(
                "accepted at offset {}, revision {}{tail}",
                accepted.offset, accepted.revision
            )
        }
        Some(Outcome::Rejected(rejected)) => {
            let until = rejected
                .until
                .map(|until| format!(" until {}", format_time(&until)));
            format!(
                "rejected: {}{}",
                huntlog_json::reject_reason(rejected.reason()),
                until.unwrap_or_default()
            )
        }
        None => "no outcome".to_owned(),
    }
}

/// Describes an effect in a few words, such as `clue_solved clue=c rank=1 points=5`.
pub(crate) fn describe_effect(effect: &proto::Effect) -> String {
    let Value::Object(object) = huntlog_json::effect(effect) else {
        return String::new();
    };
    object
        .into_iter()
        .map(|(name, fields)| {
            let fields = fields.as_object().into_iter().flatten();
            fields.fold(name, |words, (key, value)| {
                let value = value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned);
                format!("{words} {key}={}", value)
            })
        })
        .collect()
}
