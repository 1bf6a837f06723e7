//! Replay of a recorded hunt: submits every guess in time order, and compares each outcome with
//! the recorded verdict.
//!
//! **Order.** Guesses reach the log in that order regardless of `--sessions`, because the order
//! of solves across teams decides ranks. The batches are split into one contiguous share for
//! each session. Within a session they are pipelined, and a session's share begins once the
//! previous session's share is acknowledged.
//!
//! **Exactly once, even if huntctl crashes.** Session names are derived from the file, the hunt
//! and the flags. A batch's sequence is its position in its session. When the same command runs
//! again, it opens the same sessions, which fences an earlier process that is still running. It
//! learns from each session which batches are applied, reads their outcomes from the log, and
//! submits the rest. A replay with other flags, or into a hunt that something else created,
//! stops before it opens a session. Another client could still create the hunt after that
//! check, so the first batch is conditional on the hunt having no events.

pub(crate) mod args;
mod judge;
mod plan;
pub(crate) mod recording;

use std::collections::HashMap;

use huntlog_client::{Appended, CallError, Client, Producer, Reader, proto};
use serde_json::json;

use crate::failure::Failure;
use crate::output::Format;
use crate::progress;
use crate::run::ledger::{AcknowledgedBatch, fingerprint};
use crate::run::{PlannedBatch, Run};
use args::ReplayArguments;
use judge::{Judge, Observed};
use plan::{Part, Plan};
use recording::Recording;

/// Replays a recorded hunt, or resumes an interrupted replay.
pub(crate) async fn run(
    client: &Client,
    format: Format,
    arguments: ReplayArguments,
) -> Result<(), Failure> {
    let recording = Recording::read(&arguments.file, &arguments.layout)?;
    let plan = Plan::new(&recording, &arguments);
    plan.check()?;
    let client = &client.at(client.locate(plan.hunt).await?);
    check_hunt(client, &plan).await?;
    let total = recording.guesses.len() as u64;
    let bar = progress::bar(total, "replay");
    let run = Run::new(client, &arguments.hunt, total, &arguments.run, bar)?;
    let mut judge = Judge::new(&recording);

    // All sessions are opened before anything is submitted. This fences a former process
    // that is still running, so that it can submit nothing more.
    let mut producers = Vec::new();
    for name in &plan.sessions {
        producers.push(client.session(name).await?);
    }
    recover(client, &run, &plan, &producers, &mut judge).await?;
    for (index, producer) in producers.iter().enumerate() {
        submit_share(&run, &plan, index, producer, &mut judge).await?;
    }
    for producer in producers {
        producer.close().await?;
    }

    let (hunt, agreements, disagreements) = (plan.hunt, judge.agreements, judge.disagreements);
    let late = judge.rejected_as_already_solved;
    let report = json!({
        "hunt": hunt,
        "guesses": total,
        "agreements": agreements,
        "disagreements": disagreements,
        "rejected_as_already_solved": late,
        "first_disagreements": judge.first_disagreements,
        "notes": recording.notes,
    });
    let mut lines = vec![format!(
        "hunt {hunt}: {agreements} of {total} guesses agree with their verdicts, {disagreements} disagree"
    )];
    lines.extend((late > 0).then(|| format!("  {late} not judged: the puzzle was already solved")));
    lines.extend(judge.first_disagreements.iter().map(|it| {
        let [verdict, outcome] = ["verdict", "outcome"].map(|key| it[key].as_str().unwrap_or(""));
        format!(
            "  line {}: {} at {}: {} is judged {verdict}, the cluster says {outcome}",
            it["line"], it["team"], it["puzzle"], it["guess"],
        )
    }));
    run.finish(format, report, &lines)?;
    match total.saturating_sub(agreements + late) {
        0 => Ok(()),
        count => Err(Failure::Refused(format!(
            "{count} of {total} guesses do not agree with their verdicts"
        ))),
    }
}

async fn submit_share(
    run: &Run,
    plan: &Plan<'_>,
    session: usize,
    producer: &Producer,
    judge: &mut Judge<'_>,
) -> Result<(), Failure> {
    let applied = usize::try_from(producer.last_sequence()).unwrap_or(usize::MAX);
    let mut batches = plan.share(session, applied).peekable();
    let mut done = |part: &Part, appended: &Appended| {
        let outcomes = appended.outcomes.as_deref().ok_or_else(|| {
            let why = "the cluster no longer keeps a batch's outcomes; run the same command again to read them from the log";
            Failure::Refused(why.to_owned())
        })?;
        judge.compare_verdicts(part, outcomes.iter().map(Observed::of))
    };
    // The first batch creates the hunt. Send it alone, so that nothing follows if it fails.
    if let Some(first) = batches.next_if(|batch| session == 0 && batch.sequence == 1) {
        let created = run.drive(producer, [first], &mut done).await;
        created.map_err(|failure| match failure {
            Failure::Conflict(why) => already_there(plan.hunt, &why),
            failure => failure,
        })?;
    }
    run.drive(producer, batches, &mut done).await
}

/// Refuses an existing hunt that this replay has not created. This check comes before any
/// session is opened, because the cluster would remember the useless sessions.
async fn check_hunt(client: &Client, plan: &Plan<'_>) -> Result<(), Failure> {
    let request = proto::GetHuntRequest {
        hunt: plan.hunt.to_owned(),
        ..Default::default()
    };
    match client.hunt(request).await {
        Err(CallError::Refused(refusal)) if refusal.reason == proto::ErrorReason::NotFound => {
            return Ok(());
        }
        found => drop(found?),
    }
    match read_hunt(client, plan.hunt, 1).next().await {
        Ok(Some(creation)) if creation.session == plan.sessions[0] => Ok(()),
        Ok(_) => Err(already_there(plan.hunt, "another session created it")),
        // The cluster may have deleted the hunt's first event. A replay cannot be resumed
        // without it, whoever created the hunt.
        Err(CallError::Refused(refusal)) => Err(already_there(plan.hunt, &refusal.to_string())),
        Err(error) => Err(error.into()),
    }
}

/// Reads a hunt's events from the first on; all of them if `max_events` is 0.
fn read_hunt(client: &Client, hunt: &str, max_events: u64) -> Reader {
    client.read(proto::ReadRequest {
        filter: Some(proto::Filter {
            hunts: vec![hunt.to_owned()],
            ..Default::default()
        }),
        max_events,
        ..Default::default()
    })
}

fn already_there(hunt: &str, why: &str) -> Failure {
    Failure::Refused(format!(
        "hunt {hunt} exists already, and a replay can only be resumed with the same file and flags ({why})"
    ))
}

/// Reads from the log the outcomes of the batches that were applied in an earlier run.
async fn recover(
    client: &Client,
    run: &Run,
    plan: &Plan<'_>,
    producers: &[Producer],
    judge: &mut Judge<'_>,
) -> Result<(), Failure> {
    if producers
        .iter()
        .all(|producer| producer.last_sequence() == 0)
    {
        return Ok(());
    }
    let mut applied = read_applied(client, plan.hunt, producers).await?;
    for (session, producer) in producers.iter().enumerate() {
        let last = producer.last_sequence();
        let mut sequences = applied.keys().filter(|(of, _)| *of == session);
        if sequences.any(|(_, sequence)| *sequence > last) {
            return Err(Failure::Refused(format!(
                "the cluster has forgotten session {}; this replay cannot be resumed, choose another --hunt",
                producer.session()
            )));
        }
        let already = plan.share(session, 0);
        for batch in already.take_while(|batch| batch.sequence <= last) {
            let events = applied
                .remove(&(session, batch.sequence))
                .unwrap_or_default();
            recover_batch(run, producer, &batch, &events, judge)?;
        }
    }
    Ok(())
}

type Applied = HashMap<(usize, u64), Vec<proto::CommittedEvent>>;

/// Reads the hunt's events that came from these sessions, by session and batch.
async fn read_applied(
    client: &Client,
    hunt: &str,
    producers: &[Producer],
) -> Result<Applied, Failure> {
    let sessions: HashMap<&str, usize> = producers
        .iter()
        .enumerate()
        .map(|(index, producer)| (producer.session(), index))
        .collect();
    let mut applied = Applied::new();
    let mut reader = read_hunt(client, hunt, 0);
    while let Some(event) = reader.next().await? {
        if let Some(&session) = sessions.get(event.session.as_str()) {
            let batch = applied.entry((session, event.sequence)).or_default();
            batch.push(event);
        }
    }
    Ok(applied)
}

fn recover_batch(
    run: &Run,
    producer: &Producer,
    batch: &PlannedBatch<Part>,
    applied: &[proto::CommittedEvent],
    judge: &mut Judge<'_>,
) -> Result<(), Failure> {
    let part = &batch.tag;
    // Accepted events are in the log in the batch's order; events that are missing there
    // were rejected.
    let mut in_log = applied.iter().peekable();
    let mut accepted = Vec::new();
    let mut observed = Vec::new();
    for planned in &batch.events {
        let print = fingerprint(planned);
        let found = in_log.next_if(|committed| {
            committed.event.as_ref().map(fingerprint).as_ref() == Some(&print)
        });
        observed.push(found.map_or(Observed::Rejected(None), |event| {
            accepted.push((event.offset, print));
            Observed::of_effects(&event.effects)
        }));
    }
    if in_log.next().is_some() {
        return Err(Failure::Refused(format!(
            "session {}, batch {}: the log has other events than this file",
            producer.session(),
            batch.sequence
        )));
    }
    let guesses = match part {
        Part::Setup => 0,
        Part::Guesses(range) => range.len() as u64,
    };
    run.recovered(
        guesses,
        AcknowledgedBatch {
            session: producer.session().to_owned(),
            sequence: batch.sequence,
            log_index: applied.first().map_or(0, |event| event.log_index),
            events: batch.events.len(),
            accepted,
            outcomes_known: true,
            duplicate: false,
            attempts: 0,
            sent_ns: 0,
            acked_ns: 0,
        },
    )?;
    judge.compare_verdicts(part, observed.into_iter())
}
