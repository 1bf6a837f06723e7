//! Appending events, and printing their outcomes.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::sync::Arc;

use huntlog_client::proto::RejectReason as Reason;
use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::{AppendError, Appended, CallError, Client, Conditions, Producer, proto};
use huntlog_util::time::format_time;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::lookup;
use crate::output::{self, Format};

/// Appends a batch under `session` and prints the outcomes.
pub(crate) async fn append_one(
    client: &Client,
    format: Format,
    session: &str,
    events: Vec<proto::Event>,
    conditions: impl Into<Conditions>,
) -> Result<(), Failure> {
    let hunt = events[0].hunt.clone();
    let producer = open(client, session, &hunt).await?;
    let count = client.layout().await?.total();
    let total = events.len();
    let is_about_hunt = total == 1 && events[0].player.is_empty();
    let ticket = producer.append_batch_expecting(events, conditions).await?;
    let appended = ticket.await?;
    let rejected = print_outcomes(format, &appended, count)?;
    match check_none_rejected(rejected, total) {
        Err(failure) if is_about_hunt => Err(name_state(client, &hunt, &appended, failure).await),
        result => result,
    }
}

/// Appends the event that finishes or cancels a hunt, and prints its outcome. A full cluster opens
/// no new session, but takes such an event with a key, so that the hunt can then be deleted.
pub(crate) async fn append_ending(
    client: &Client,
    format: Format,
    ending: proto::Event,
) -> Result<(), Failure> {
    let hunt = ending.hunt.clone();
    let count = client.layout().await?.total();
    // Only this command's own retries repeat the key.
    let client = &client.with_short_keys();
    let key = format!("huntctl-{:016x}", rand::random::<u64>());
    let appended = client.append_keyed(&key, vec![ending]).await?;
    let rejected = print_outcomes(format, &appended, count)?;
    match check_none_rejected(rejected, 1) {
        Err(failure) => Err(name_state(client, &hunt, &appended, failure).await),
        Ok(()) => Ok(()),
    }
}

/// Adds the state of `hunt` to `failure`, if an event was rejected because of that state.
async fn name_state(client: &Client, hunt: &str, appended: &Appended, failure: Failure) -> Failure {
    if let Some(Reason::IllegalTransition | Reason::HuntNotRunning | Reason::HuntOver) =
        appended.outcomes.iter().flatten().find_map(reason_of)
        && let Ok(found) = lookup::hunt(client, hunt).await
    {
        let state = huntlog_json::hunt_state(found.state);
        return failure.during(&format!("{hunt} is in state {state}"));
    }
    failure
}

/// Appends a batch under an idempotency key and prints the outcomes.
pub(crate) async fn append_keyed(
    client: &Client,
    format: Format,
    key: &str,
    events: Vec<proto::Event>,
    conditions: Conditions,
) -> Result<(), Failure> {
    let count = client.layout().await?.total();
    let total = events.len();
    let appended = client.append_keyed_expecting(key, events, conditions).await;
    let appended = appended.map_err(|error| match error {
        AppendError::Unknown { cause } => Failure::Unavailable(format!(
            "unknown whether applied: {cause}; to find out, repeat the command with the same key"
        )),
        other => other.into(),
    })?;
    if appended.duplicate && format == Format::Table {
        output::print_message(
            "duplicate: the events were sent under this key before, with these outcomes",
        );
    }
    let rejected = print_outcomes(format, &appended, count)?;
    check_none_rejected(rejected, total)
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
    opening.await.map_err(not_opened)
}

/// Converts the error of opening a session.
pub(crate) fn not_opened(mut error: CallError) -> Failure {
    // The session may have been opened after all, but the words are about the events.
    if let CallError::Refused(refusal) | CallError::Unavailable { last: refusal, .. } = &mut error {
        Arc::make_mut(refusal).shows_disposition = false;
    }
    let failure = match error {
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
    failure.during("not applied (NOT_APPLIED): the session was not opened")
}

/// Prints the outcome of each event, and returns the number of rejected ones.
fn print_outcomes(
    format: Format,
    appended: &Appended,
    partition_count: u32,
) -> Result<usize, Failure> {
    let (outcomes, mut explained) = (outcomes_of(appended), BTreeSet::new());
    let printed = match format {
        Format::Json => output::json(&outcomes_document(appended, outcomes)),
        Format::Table => outcomes.iter().try_for_each(|outcome| {
            output::line(&describe_outcome(appended, outcome, partition_count))?;
            explain_once(outcome, &mut explained);
            Ok(())
        }),
    };
    printed.map_err(|failure| failure.after("the events are applied"))?;
    Ok(count_rejected(appended))
}

/// Returns the outcomes of a batch, or says that they are gone.
pub(crate) fn outcomes_of(appended: &Appended) -> &[proto::EventOutcome] {
    appended.outcomes.as_deref().unwrap_or_else(|| {
        output::print_message(
            "the batch is applied, but its outcomes are no longer kept; events may have been rejected",
        );
        &[]
    })
}

pub(crate) fn outcomes_document(appended: &Appended, outcomes: &[proto::EventOutcome]) -> Value {
    json!({
        "partition": appended.partition,
        "log_index": appended.log_index,
        "sequence": appended.sequence,
        "duplicate": appended.duplicate,
        "outcomes": outcomes.iter().map(|o| huntlog_json::outcome(Some(o))).collect::<Vec<_>>(),
    })
}

/// Returns the line of an outcome. Scripts match the lines, so only a terminal gets a rejection's
/// explanation in its line.
pub(crate) fn describe_outcome(
    appended: &Appended,
    outcome: &proto::EventOutcome,
    partition_count: u32,
) -> String {
    let line = output::partition_label(appended.partition, partition_count) + &describe(outcome);
    match reason_of(outcome) {
        Some(reason) if std::io::stdout().is_terminal() => format!("{line} ({})", explain(reason)),
        _ => line,
    }
}

/// Explains a rejection on standard error, unless its line has done so or it is in `explained`.
pub(crate) fn explain_once(outcome: &proto::EventOutcome, explained: &mut BTreeSet<Reason>) {
    if let Some(reason) = reason_of(outcome)
        && explained.insert(reason)
        && !std::io::stdout().is_terminal()
    {
        let code = huntlog_json::reject_reason(reason);
        output::print_message(&format!("{code}: {}", explain(reason)));
    }
}

pub(crate) fn count_rejected(appended: &Appended) -> usize {
    let outcomes = appended.outcomes.iter().flatten();
    outcomes.filter_map(reason_of).count()
}

fn reason_of(outcome: &proto::EventOutcome) -> Option<Reason> {
    match &outcome.outcome {
        Some(Outcome::Rejected(rejected)) => Some(rejected.reason()),
        _ => None,
    }
}

pub(crate) fn check_none_rejected(rejected: usize, total: usize) -> Result<(), Failure> {
    match rejected {
        0 => Ok(()),
        _ => Err(Failure::Rejected(format!(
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

pub(crate) fn explain(reason: Reason) -> &'static str {
    match reason {
        Reason::Unspecified => "this release of huntctl does not know the reason",
        Reason::HuntUnknown => "there is no such hunt",
        Reason::HuntExists => "a hunt has this id already",
        Reason::HuntsFull => "the partition has its maximum number of hunts",
        Reason::DefinitionInvalid => "the definition would be invalid, or contradict the past",
        Reason::IllegalTransition => "the state of the hunt or its freeze does not allow this",
        Reason::HuntDeleted => "the hunt is deleted",
        Reason::HuntNotRunning => "the hunt has not started, or is paused",
        Reason::HuntOver => "the hunt is finished or cancelled",
        Reason::RegistrationClosed => "the hunt is a draft; `hunt open` opens registration",
        Reason::HuntFull => "the hunt has its maximum number of players",
        Reason::PlayerUnknown => "the player is not registered in this hunt",
        Reason::PlayerExists => "a player has this id already",
        Reason::PlayerWithdrawn => "the player has withdrawn",
        Reason::PlayerDisqualified => "the player is disqualified",
        Reason::PlayerErased => "the player is erased",
        Reason::AmendmentUnfinished => "an amendment of the hunt has not ended yet; try again soon",
        Reason::BatchRejected => "the batch is atomic, and the rules reject another of its events",
        Reason::ClueUnknown => "the hunt has no such clue",
        Reason::ClueLocked => "the clue is not unlocked for this player",
        Reason::ClueSolved => "the player has solved the clue already",
        Reason::ClueNotSolved => "the player has not solved the clue",
        Reason::AttemptsExhausted => "the player has no attempts left at this clue",
        Reason::LockedOut => "the player must wait after wrong answers",
        Reason::HintUnknown => "the clue has no such hint",
        Reason::HintAlreadyTaken => "the player has this hint already",
        Reason::TreasureUnknown => "the hunt has no such treasure",
        Reason::TreasureLocked => "the player has not solved all clues that the treasure requires",
        Reason::TreasureExhausted => "the treasure has its maximum number of winners",
        Reason::TreasureAlreadyWon => "the player has this treasure already",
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
